/* Fast paths for string commands. node/commands/strings/commands.py and its neighbors define the commands.
 * commands/handler.h lists the cases in which every handler declines. Commands that replace a value of any type also
 * decline if it must be freed incrementally, and those with a condition decline for IFDEQ and IFDNE.
 *
 * A handler that writes one key replies first and modifies the key last, because that may overwrite it in place. */
#include "commands/string_value.h"
#include "algorithms/long_double.h"
#include "net/borrowed_values.h"

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* Fast path for GET. */
static int get_command(Call *call, Request *r) {
    char digits[INT64_DIGITS];
    uint64_t *bucket;
    Slice text;
    if (!find_for_read(call, r, &bucket)) return DECLINED;
    if (!bucket) return reply_nil(call);
    if (!get_string(bucket_entry(*bucket), digits, &text)) return DECLINED;
    return text.size < BORROWED_BYTES_MIN ? reply_slice(call, &text) : reply_borrowed(call, r, &text);
}

/* Fast path for STRLEN. */
static int strlen_command(Call *call, Request *r) {
    StringRef string;
    return open_string(call, r, 1, 0, &string) && reply_integer(call, (int64_t)string.text.size);
}

/* Fast path for GETRANGE and SUBSTR. */
static int getrange_command(Call *call, Request *r) {
    StringRef string;
    int64_t first, last;
    if (!parse_int_arg(r, 2, &first) || !parse_int_arg(r, 3, &last) || !open_string(call, r, 1, 0, &string)) return DECLINED;
    int64_t size = (int64_t)string.text.size;
    if (first < 0 && last < 0 && first > last) return reply_bulk(call, "", 0);
    if (first < 0) first = first + size < 0 ? 0 : first + size;
    if (last < 0) last = last + size < 0 ? 0 : last + size;
    if (last >= size) last = size - 1;
    return first > last ? reply_bulk(call, "", 0) : reply_bulk(call, string.text.data + first, (size_t)(last - first + 1));
}

/* Fast path for MGET. */
static int mget_command(Call *call, Request *r) {
    char digits[INT64_DIGITS];
    if (!reply_array(call, r->argc - 1)) return DECLINED;
    for (int i = 1; i < r->argc; i++) {
        Slice text;
        uint64_t *bucket;
        if (!find_key_at(call, r, i, 0, &bucket)) return DECLINED;
        int is_text = bucket && get_string(bucket_entry(*bucket), digits, &text); /* other types give nil */
        if (!(is_text ? reply_slice(call, &text) : reply_nil(call))) return DECLINED;
    }
    return DONE;
}

/* Fast path for LCS of short strings, with Redis's table. Declines for IDX, and for longer strings, whose table Python
 * computes with a bit per cell. */
static int lcs_command(Call *call, Request *r) {
    enum { CELLS_MAX = 1 << 17 }; /* so that a length fits in 16 bits */

    static Buffer storage = SCRATCH_BUFFER;
    StringRef first, second;
    int only_length = r->argc == 4 && is_keyword(r->argv + 3, "LEN");
    if (r->argc != 3 + only_length || !open_string(call, r, 1, 0, &first) || !open_string(call, r, 2, 0, &second))
        return DECLINED;
    const char *a = first.text.data, *b = second.text.data;
    size_t i = first.text.size, j = second.text.size, width = j + 1;
    if (i >= CELLS_MAX || j >= CELLS_MAX || (i + 1) * width > CELLS_MAX) return DECLINED;
    uint16_t *row = (uint16_t *)(void *)buffer_reserve(&storage, (i + 1) * width * sizeof *row + j);
    if (!row) return DECLINED;
    memset(row, 0, width * sizeof *row);
    for (size_t y = 0; y < i; y++, row += width) {
        uint16_t *next = row + width, length = next[0] = 0;
        for (size_t x = 0; x < j; x++) {
            uint16_t other = a[y] == b[x] ? row[x] + 1 : row[x + 1];
            next[x + 1] = length = other > length ? other : length;
        }
    }
    if (only_length) return reply_integer(call, row[j]);
    size_t size = row[j], remaining = size;
    char *text = (char *)(row + width);
    while (remaining) {
        int is_match = a[i - 1] == b[j - 1], moves_up = is_match || (row - width)[j] > row[j - 1];
        if (is_match) text[--remaining] = a[i - 1];
        if (is_match || !moves_up) j--;
        if (moves_up) i--, row -= width;
    }
    return reply_bulk(call, text, size);
}

/* Reply with the string of a key that was looked up for writing, or with nil, and count the lookup as a read. */
static int reply_old_string(Call *call, const KeyRef *key) {
    char digits[INT64_DIGITS];
    Slice text;
    count_lookup(call, key->name, key->entry != NULL);
    return key->entry ? get_string(key->entry, digits, &text) && reply_slice(call, &text) : reply_nil(call);
}

/* Storing --------------------------------------------------------------------------------------------------------------- */

/* Whether a store is the last step of its request, and so need not be undoable. */
enum Step { MORE_STEPS, LAST_STEP };

/* Give a key a copy of `value`. The last step reuses an entry of the same layout. */
static inline int store_inline(KeyRef *key, unsigned kind, const Slice *value, enum Step step) {
    Entry *e = key->entry;
    if (step != LAST_STEP || !e || entry_kind(e) != kind || entry_value_size(e) != value->size
        || !(e->meta & HAS_EXPIRY) != (key->expire_at < 0))
        return stage_copy(key, kind, value);
    if (key->expire_at >= 0) entry_overwrite_expiry(key->slots, e, key->expire_at);
    copy_bytes(entry_value(e), value->data, value->size);
    return 1;
}

static inline int store_integer(KeyRef *key, int64_t number, enum Step step) {
    return store_inline(key, INTEGER, &(Slice){(const char *)&number, sizeof number}, step);
}

/* Return whether `text` fills most of the bytearray that the request arrived in, which can then become the value without
 * a copy. */
static int is_most_of_chunk(const Call *call, const Request *r, const Slice *text) {
    if (!call->chunk) return 0;
    const char *begin = PyByteArray_AS_STRING(call->chunk);
    size_t size = (size_t)PyByteArray_GET_SIZE(call->chunk);
    return r->end == size && text->data >= begin && text->data < begin + size && text->size > size / 2;
}

void trim_adopted_chunk(Call *call) {
    Py_ssize_t offset = call->adopted.data - PyByteArray_AS_STRING(call->chunk);
    if (PySequence_DelSlice(call->chunk, 0, offset) || PyByteArray_Resize(call->chunk, (Py_ssize_t)call->adopted.size))
        Py_FatalError("out of memory while trimming an adopted string");
}

/* Set a key to a bytearray of `text`: the request's own if possible, which is trimmed to `text` after the request. */
static int store_long_string(Call *call, const Request *r, KeyRef *key, const Slice *text) {
    if (!is_most_of_chunk(call, r, text)) return stage_object(key, create_bytearray(text, text->size));
    if (!stage_object(key, Py_NewRef(call->chunk))) return 0;
    call->adopted = *text;
    return 1;
}

/* Set a key to `text`, in the form that suits it. */
static inline int store_string(Call *call, const Request *r, KeyRef *key, const Slice *text, enum Step step) {
    int64_t number;
    if (text->size > INLINE_STRING_MAX) return store_long_string(call, r, key, text);
    if (parse_int64(text->data, text->size, &number)) return store_integer(key, number, step);
    return store_inline(key, STRING, text, step);
}

/* SET and its options --------------------------------------------------------------------------------------------------- */

enum {
    OPT_EXPIRY = 1,
    OPT_KEEPTTL = 2,
    OPT_PERSIST = 4,
    OPT_NX = 8,
    OPT_XX = 16,
    OPT_IFEQ = 32,
    OPT_IFNE = 64,
    OPT_GET = 128,
    OPT_BYINT = 256, /* this and the following are options of INCREX */
    OPT_LBOUND = 512,
    OPT_UBOUND = 1024,
    OPT_SATURATE = 2048,
    OPT_ENX = 4096,
    TTL_OPTIONS = OPT_EXPIRY | OPT_KEEPTTL | OPT_PERSIST,
    COMPARISONS = OPT_IFEQ | OPT_IFNE,
    CONDITIONS = OPT_NX | OPT_XX | COMPARISONS,
};

/* The options of SET, MSETEX, GETEX or DELEX. */
typedef struct {
    int flags;
    int64_t expire_at;     /* with OPT_EXPIRY */
    const Slice *compared; /* with OPT_IFEQ or OPT_IFNE */
} SetOptions;

/* Parse the TTL (if `is_relative`) or expiry time at argv[index], in units of `unit_ms`, into Unix ms. Return false if it
 * is invalid. */
static int parse_expiry(const Call *call, const Request *r, int index, int64_t unit_ms, int is_relative,
                        int64_t *expire_at) {
    int64_t number;
    return parse_int_arg(r, index, &number) && number > 0 && !__builtin_mul_overflow(number, unit_ms, &number)
           && !__builtin_add_overflow(number, is_relative ? call->now_ms : 0, expire_at);
}

/* Parse the option at argv[*index] and its argument, and advance *index to the last of them. Return its flag, or 0 if it
 * is invalid. */
static int parse_set_option(const Call *call, const Request *r, int *index, SetOptions *options) {
    const Slice *option = &r->argv[*index];
    int in_seconds = is_keyword(option, "EX") || is_keyword(option, "EXAT");
    if (in_seconds || is_keyword(option, "PX") || is_keyword(option, "PXAT"))
        return parse_expiry(call, r, ++*index, in_seconds ? 1000 : 1, option->size == 2, &options->expire_at) ? OPT_EXPIRY
                                                                                                              : 0;
    if (is_keyword(option, "NX")) return OPT_NX;
    if (is_keyword(option, "XX")) return OPT_XX;
    if (is_keyword(option, "GET")) return OPT_GET;
    if (is_keyword(option, "KEEPTTL")) return OPT_KEEPTTL;
    if (is_keyword(option, "PERSIST")) return OPT_PERSIST;
    if (++*index == r->argc) return 0;
    options->compared = option + 1;
    return is_keyword(option, "IFEQ") ? OPT_IFEQ : is_keyword(option, "IFNE") ? OPT_IFNE : 0;
}

/* Parse the options from argv[first] on. Return false for one that is not `allowed`, or a second of the same group. */
static int parse_set_options(const Call *call, const Request *r, int first, int allowed, SetOptions *options) {
    *options = (SetOptions){0};
    for (int i = first; i < r->argc; i++) {
        int flag = parse_set_option(call, r, &i, options) & allowed;
        if (!flag) return 0;
        options->flags |= flag;
        allowed &= ~(flag & TTL_OPTIONS ? TTL_OPTIONS : flag & CONDITIONS ? CONDITIONS : flag);
    }
    return 1;
}

/* Return 1 if a key meets the condition of the options, 0 if it does not, or -1 if it holds the wrong type. */
static int check_condition(const KeyRef *key, const SetOptions *options) {
    char digits[INT64_DIGITS];
    Slice text;
    if (!(options->flags & COMPARISONS)) return !(options->flags & (key->entry ? OPT_NX : OPT_XX));
    if (key->entry && !get_string(key->entry, digits, &text)) return -1;
    int is_equal =
        key->entry && text.size == options->compared->size && bytes_equal(text.data, options->compared->data, text.size);
    return is_equal == !!(options->flags & OPT_IFEQ);
}

/* Propagate SET key text, with PXAT or KEEPTTL as the options ask. Return false if out of memory. */
static bool propagate_set(Call *call, const Slice *key, const Slice *text, const SetOptions *options) {
    char digits[INT64_DIGITS];
    if (!call->propagates) return true;
    if (options->flags & OPT_EXPIRY) {
        Slice time = {digits, (size_t)format_int64(digits, options->expire_at)};
        return propagate_command(call, "SET", (Slice[]){*key, *text, {"PXAT", 4}, time}, 4);
    }
    return propagate_command(call, "SET", (Slice[]){*key, *text, {"KEEPTTL", 7}}, options->flags & OPT_KEEPTTL ? 3 : 2);
}

/* Propagate a SET request without its GET option. Return false if out of memory. */
static bool propagate_set_without_get(Call *call, const Request *r) {
    if (!call->propagates) return true;
    if (!propagate_begin(call, r->argc - 1)) return false;
    for (int i = 0; i < r->argc; i++)
        if ((i < 3 || !is_keyword(&r->argv[i], "GET")) && !propagate_slice(call, &r->argv[i])) return false;
    return true;
}

/* Replace a key's value with `text` and its expiry time as the options ask, and report the events. */
static inline int set_key(Call *call, const Request *r, KeyRef *key, const Slice *text, const SetOptions *options,
                          enum Step step) {
    if (key->entry && !is_cheap_to_free(key->entry)) return DECLINED;
    if (!(options->flags & OPT_KEEPTTL)) key->expire_at = options->flags & OPT_EXPIRY ? options->expire_at : -1;
    key_modified(call, key->name, "set");
    if (options->flags & OPT_EXPIRY) notify_key_event(call, key->name, "expire");
    return store_string(call, r, key, text, step);
}

static const SetOptions NO_OPTIONS;

/* Run a SET that has options. */
static int set_with_options(Call *call, Request *r) {
    SetOptions options;
    KeyRef key;
    if (!parse_set_options(call, r, 3, ~OPT_PERSIST, &options) || !open_key(call, r, 1, 1, &key)) return DECLINED;
    if (options.flags & OPT_EXPIRY && options.expire_at <= call->now_ms) return DECLINED; /* it may delete the key */
    int gets = options.flags & OPT_GET, is_met = check_condition(&key, &options);
    if (is_met < 0 || !(gets ? reply_old_string(call, &key) : is_met ? reply_ok(call) : reply_nil(call))) return DECLINED;
    if (!is_met) return DONE;
    if (options.flags & (OPT_EXPIRY | COMPARISONS) ? !propagate_set(call, key.name, &r->argv[2], &options)
                                                   : gets && !propagate_set_without_get(call, r))
        return DECLINED;
    return set_key(call, r, &key, &r->argv[2], &options, LAST_STEP);
}

/* Fast path for SET. */
static int set_command(Call *call, Request *r) {
    KeyRef key;
    if (r->argc > 3) return journal_end(set_with_options(call, r));
    return journal_end(open_key(call, r, 1, 1, &key) && reply_ok(call)
                       && set_key(call, r, &key, &r->argv[2], &NO_OPTIONS, LAST_STEP));
}

/* Fast path for SETNX. */
static int setnx_command(Call *call, Request *r) {
    KeyRef key;
    if (!open_key(call, r, 1, 1, &key) || !reply_integer(call, !key.entry)) return DECLINED;
    return key.entry ? DONE : journal_end(set_key(call, r, &key, &r->argv[2], &NO_OPTIONS, LAST_STEP));
}

/* Run SETEX or PSETEX. Propagated as SET with PXAT. */
static int set_with_ttl(Call *call, Request *r, int64_t unit_ms) {
    SetOptions options = {.flags = OPT_EXPIRY};
    KeyRef key;
    if (!parse_expiry(call, r, 2, unit_ms, 1, &options.expire_at) || !open_key(call, r, 1, 1, &key)) return DECLINED;
    if (!reply_ok(call) || !propagate_set(call, key.name, &r->argv[3], &options)) return DECLINED;
    return journal_end(set_key(call, r, &key, &r->argv[3], &options, LAST_STEP));
}

static int setex_command(Call *call, Request *r) { return set_with_ttl(call, r, 1000); }

static int psetex_command(Call *call, Request *r) { return set_with_ttl(call, r, 1); }

/* Fast path for GETSET. Propagated as SET. */
static int getset_command(Call *call, Request *r) {
    KeyRef key;
    if (!open_key(call, r, 1, 1, &key) || !reply_old_string(call, &key)) return DECLINED;
    if (!propagate_command(call, "SET", &r->argv[1], 2)) return DECLINED;
    return journal_end(set_key(call, r, &key, &r->argv[2], &NO_OPTIONS, LAST_STEP));
}

/* Several keys ---------------------------------------------------------------------------------------------------------- */

/* Set the key-value pairs from the first key up to argv[end]. */
static int set_pairs(Call *call, Request *r, int end, const SetOptions *options) {
    KeyRef key;
    for (int i = r->first_key; i < end; i += 2)
        if (!open_key(call, r, i, 1, &key) || !set_key(call, r, &key, &r->argv[i + 1], options, MORE_STEPS)) return DECLINED;
    return DONE;
}

/* Set the pairs and reply with 1, or reply with 0 if any key fails the condition NX or XX. */
static int set_pairs_if(Call *call, Request *r, int end, const SetOptions *options) {
    KeyRef key;
    for (int i = r->first_key; options->flags & CONDITIONS && i < end; i += 2) {
        if (!open_key(call, r, i, 1, &key)) return DECLINED;
        if (!check_condition(&key, options)) return reply_integer(call, 0);
    }
    return reply_integer(call, 1) && set_pairs(call, r, end, options);
}

/* Fast path for MSET. */
static int mset_command(Call *call, Request *r) {
    return journal_end(r->argc & 1 && reply_ok(call) && set_pairs(call, r, r->argc, &NO_OPTIONS));
}

/* Fast path for MSETNX. */
static int msetnx_command(Call *call, Request *r) {
    return journal_end(r->argc & 1 && set_pairs_if(call, r, r->argc, &(SetOptions){.flags = OPT_NX}));
}

/* Fast path for MSETEX. Propagated as one SET per key. */
static int msetex_command(Call *call, Request *r) {
    SetOptions options;
    int64_t count;
    if (is_replicated(call) || !parse_int_arg(r, 1, &count) || count < 1 || count > (r->argc - 2) / 2) return DECLINED;
    int end = 2 + 2 * (int)count;
    if (!parse_set_options(call, r, end, OPT_EXPIRY | OPT_KEEPTTL | OPT_NX | OPT_XX, &options)) return DECLINED;
    int result = set_pairs_if(call, r, end, &options);
    for (int i = 2; result && call->changes && i < end; i += 2)
        result = propagate_set(call, &r->argv[i], &r->argv[i + 1], &options);
    return journal_end(result);
}

/* Deleting and expiring ------------------------------------------------------------------------------------------------- */

/* Fast path for GETDEL. */
static int getdel_command(Call *call, Request *r) {
    KeyRef key;
    if (!open_key(call, r, 1, 1, &key) || !reply_old_string(call, &key)) return DECLINED;
    return journal_end(!key.entry || delete_and_propagate(call, &key, call->limits->lazy_user_del));
}

/* Run DELEX or DELIFEQ: delete an existing key if it meets the condition of the options. */
static int delete_if(Call *call, Request *r, const SetOptions *options) {
    KeyRef key;
    if (!open_key(call, r, 1, 1, &key)) return DECLINED;
    int is_met = key.entry ? check_condition(&key, options) : 0;
    if (is_met < 0 || !reply_integer(call, is_met)) return DECLINED;
    return journal_end(!is_met || delete_and_propagate(call, &key, call->limits->lazy_user_del));
}

static int delex_command(Call *call, Request *r) {
    SetOptions options;
    return parse_set_options(call, r, 2, COMPARISONS, &options) && delete_if(call, r, &options);
}

static int delifeq_command(Call *call, Request *r) {
    return !is_replicated(call) && delete_if(call, r, &(SetOptions){.flags = OPT_IFEQ, .compared = &r->argv[2]});
}

/* Fast path for GETEX. Propagated as PEXPIREAT, PERSIST or a deletion. */
static int getex_command(Call *call, Request *r) {
    char digits[INT64_DIGITS];
    SetOptions options;
    KeyRef key;
    if (!parse_set_options(call, r, 2, OPT_EXPIRY | OPT_PERSIST, &options)) return DECLINED;
    if (!open_key(call, r, 1, 1, &key) || !reply_old_string(call, &key)) return DECLINED;
    if (key.entry && options.flags & OPT_EXPIRY) {
        Slice args[] = {*key.name, {digits, (size_t)format_int64(digits, options.expire_at)}};
        if (options.expire_at <= call->now_ms)
            return journal_end(may_expire_keys(call) && delete_and_propagate(call, &key, call->limits->lazy_expire));
        if (!propagate_command(call, "PEXPIREAT", args, 2)) return DECLINED;
        key_modified(call, key.name, "expire");
        return journal_end(stage_expiry(&key, options.expire_at));
    }
    if (!(options.flags & OPT_PERSIST) || key.expire_at < 0) return DONE;
    key_modified(call, key.name, "persist");
    return journal_end(propagate_command(call, "PERSIST", key.name, 1) && stage_expiry(&key, -1));
}

/* Counters -------------------------------------------------------------------------------------------------------------- */

/* Look up the integer at argv[1] for writing. A missing key holds 0. */
static inline int open_counter(Call *call, Request *r, KeyRef *key, int64_t *number) {
    char digits[INT64_DIGITS];
    Slice text;
    if (!open_key(call, r, 1, 1, key)) return DECLINED;
    if (key->entry && entry_kind(key->entry) != INTEGER)
        return get_string(key->entry, digits, &text) && parse_int64(text.data, text.size, number);
    *number = key->entry ? (int64_t)load8(entry_value(key->entry)) : 0;
    return DONE;
}

/* Run INCR, DECR, INCRBY or DECRBY. */
static int increment(Call *call, Request *r, int64_t amount) {
    KeyRef key;
    int64_t number;
    if (!open_counter(call, r, &key, &number)) return DECLINED;
    if (__builtin_add_overflow(number, amount, &number) || !reply_integer(call, number)) return DECLINED;
    key_modified(call, key.name, "incrby");
    return journal_end(store_integer(&key, number, LAST_STEP));
}

static int incr_command(Call *call, Request *r) { return increment(call, r, 1); }

static int decr_command(Call *call, Request *r) { return increment(call, r, -1); }

static int incrby_command(Call *call, Request *r) {
    int64_t amount;
    return parse_int_arg(r, 2, &amount) && increment(call, r, amount);
}

static int decrby_command(Call *call, Request *r) {
    int64_t amount;
    return parse_int_arg(r, 2, &amount) && amount != INT64_MIN && increment(call, r, -amount);
}

/* Fast path for INCRBYFLOAT. Propagated as SET with KEEPTTL. Declines for numbers that add_long_doubles does not cover. */
static int incrbyfloat_command(Call *call, Request *r) {
    char digits[LONG_DOUBLE_TEXT_MAX];
    StringRef string;
    if (!open_string(call, r, 1, 1, &string)) return DECLINED;
    Slice old = string.key.entry ? string.text : (Slice){"0", 1};
    Slice sum = {digits, add_long_doubles(old.data, old.size, r->argv[2].data, r->argv[2].size, digits)};
    if (!sum.size || !reply_slice(call, &sum)) return DECLINED;
    if (!propagate_set(call, &r->argv[1], &sum, &(SetOptions){.flags = OPT_KEEPTTL})) return DECLINED;
    key_modified(call, &r->argv[1], "incrbyfloat");
    return journal_end(store_inline(&string.key, STRING, &sum, LAST_STEP));
}

/* The options of INCREX. `set` has the flags of all of them. */
typedef struct {
    SetOptions set;
    int64_t amount, low, high;
} IncrexOptions;

/* Parse the options of INCREX. Return false for BYFLOAT, and if they are invalid or conflict. */
static int parse_increx_options(const Call *call, const Request *r, IncrexOptions *options) {
    int flags = 0;
    for (int i = 2, flag; i < r->argc; i++, flags |= flag) {
        const Slice *option = r->argv + i;
        if (is_keyword(option, "BYINT")) flag = parse_int_arg(r, ++i, &options->amount) ? OPT_BYINT : 0;
        else if (is_keyword(option, "LBOUND")) flag = parse_int_arg(r, ++i, &options->low) ? OPT_LBOUND : 0;
        else if (is_keyword(option, "UBOUND")) flag = parse_int_arg(r, ++i, &options->high) ? OPT_UBOUND : 0;
        else if (is_keyword(option, "SATURATE")) flag = OPT_SATURATE;
        else if (is_keyword(option, "ENX")) flag = OPT_ENX;
        else flag = parse_set_option(call, r, &i, &options->set) & (OPT_EXPIRY | OPT_PERSIST);
        if (!flag || flags & flag) return 0;
    }
    options->set.flags = flags;
    return options->low <= options->high && !(flags & (flags & OPT_EXPIRY ? OPT_PERSIST : OPT_ENX));
}

/* Fast path for INCREX with integers. Propagated as SET. Declines if the expiry time has passed. */
static int increx_command(Call *call, Request *r) {
    IncrexOptions options = {.amount = 1, .low = INT64_MIN, .high = INT64_MAX};
    SetOptions *set = &options.set;
    KeyRef key;
    int64_t before, applied;
    char digits[INT64_DIGITS];
    if (is_replicated(call) || !parse_increx_options(call, r, &options) || !open_counter(call, r, &key, &before))
        return DECLINED;
    __int128 sum = (__int128)before + options.amount;
    int64_t after = sum > options.high ? options.high : sum < options.low ? options.low : (int64_t)sum;
    if (!reply_array(call, 2)) return DECLINED;
    if (after != sum && !(set->flags & OPT_SATURATE)) return reply_integer(call, before) && reply_integer(call, 0);
    if (set->flags & OPT_ENX && key.expire_at >= 0) set->flags &= ~OPT_EXPIRY;
    if (!(set->flags & TTL_OPTIONS)) set->flags |= OPT_KEEPTTL;
    if (__builtin_sub_overflow(after, before, &applied) || (set->flags & OPT_EXPIRY && set->expire_at <= call->now_ms))
        return DECLINED;
    Slice text = {digits, (size_t)format_int64(digits, after)};
    if (!reply_integer(call, after) || !reply_integer(call, applied) || !propagate_set(call, key.name, &text, set))
        return DECLINED;
    key_modified(call, key.name, "incrby");
    if (set->flags & OPT_EXPIRY) notify_key_event(call, key.name, "expire");
    else if (set->flags & OPT_PERSIST && key.expire_at >= 0) notify_key_event(call, key.name, "persist");
    if (!(set->flags & OPT_KEEPTTL)) key.expire_at = set->flags & OPT_EXPIRY ? set->expire_at : -1;
    return journal_end(store_integer(&key, after, LAST_STEP));
}

/* Modifying in place ---------------------------------------------------------------------------------------------------- */

/* Append to an existing string. A bytearray over-allocates, so repeated appends copy little. */
static int append_to_string(StringRef *string, const Slice *suffix) {
    KeyRef *key = &string->key;
    size_t size = string->text.size + suffix->size;
    /* A snapshot may be reading the bytearray: appending does not change the bytes that it needs. */
    if (is_bytearray(key->entry) ? PyByteArray_Resize(entry_object(key->entry), (Py_ssize_t)size)
                                 : !stage_object(key, create_bytearray(&string->text, size)))
        return DECLINED;
    memcpy(PyByteArray_AS_STRING(entry_object(key->entry)) + string->text.size, suffix->data, suffix->size);
    return DONE;
}

/* Fast path for APPEND. */
static int append_command(Call *call, Request *r) {
    StringRef string;
    const Slice *suffix = &r->argv[2];
    if (!open_string(call, r, 1, 1, &string)) return DECLINED;
    int64_t size = (int64_t)(string.text.size + suffix->size);
    if (size > call->limits->bulk_max || !reply_integer(call, size)) return DECLINED;
    key_modified(call, &r->argv[1], "append");
    return journal_end(string.key.entry ? append_to_string(&string, suffix)
                                        : store_string(call, r, &string.key, suffix, LAST_STEP));
}

/* Fast path for SETRANGE. */
static int setrange_command(Call *call, Request *r) {
    StringRef string;
    const Slice *text = &r->argv[3];
    int64_t offset;
    if (!parse_int_arg(r, 2, &offset) || offset < 0 || !open_string(call, r, 1, 1, &string)) return DECLINED;
    if (!text->size) return reply_integer(call, (int64_t)string.text.size);
    if (offset > call->limits->bulk_max - (int64_t)text->size || !buffer_reserve(call->out, 24)) return DECLINED;
    uint8_t *bytes = stage_string_bytes(&string, (size_t)offset + text->size);
    if (!bytes) return journal_end(DECLINED);
    memcpy(bytes + offset, text->data, text->size);
    key_modified(call, &r->argv[1], "setrange");
    return journal_end(reply_integer(call, (int64_t)string.text.size));
}

static const HandlerSpec HANDLERS[] = {
    {"GET", get_command, CMD_READ},
    {"MGET", mget_command, CMD_READ},
    {"STRLEN", strlen_command, CMD_READ},
    {"GETRANGE", getrange_command, CMD_READ},
    {"SUBSTR", getrange_command, CMD_READ},
    {"LCS", lcs_command, CMD_READ},
    {"SET", set_command, CMD_WRITE},
    {"SETNX", setnx_command, CMD_WRITE},
    {"SETEX", setex_command, CMD_WRITE},
    {"PSETEX", psetex_command, CMD_WRITE},
    {"GETSET", getset_command, CMD_WRITE},
    {"MSET", mset_command, CMD_WRITE},
    {"MSETNX", msetnx_command, CMD_WRITE},
    {"MSETEX", msetex_command, CMD_WRITE},
    {"GETDEL", getdel_command, CMD_WRITE},
    {"DELEX", delex_command, CMD_WRITE},
    {"DELIFEQ", delifeq_command, CMD_WRITE},
    {"GETEX", getex_command, CMD_WRITE},
    {"INCR", incr_command, CMD_WRITE},
    {"DECR", decr_command, CMD_WRITE},
    {"INCRBY", incrby_command, CMD_WRITE},
    {"DECRBY", decrby_command, CMD_WRITE},
    {"INCRBYFLOAT", incrbyfloat_command, CMD_WRITE},
    {"INCREX", increx_command, CMD_WRITE},
    {"APPEND", append_command, CMD_WRITE},
    {"SETRANGE", setrange_command, CMD_WRITE},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
