/* Fast paths for string commands. node/commands/strings/commands.py and its neighbors define the commands.
 * commands/handler.h lists the cases in which every handler declines.
 *
 * A string has the same three forms as in node/types/string.py: STRING, INTEGER if it is the canonical form of an int64,
 * or a bytearray (OBJECT) if it is long or APPEND has modified it in place.
 *
 * A handler that writes replies first and modifies the key last, so that it can decline until then. */
#include "store/heap.h"
#include "bridge/pyvalue.h"

#define OK "+OK\r\n"

enum { DIGITS = 20 };

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* Set *text to the string in an entry, formatting an INTEGER into `digits`. Return false if the value is not a string. */
static int get_string(const Entry *e, char *digits, Slice *text) {
    unsigned kind = entry_kind(e);
    if (kind == STRING) *text = (Slice){entry_value(e), entry_value_size(e)};
    else if (kind == INTEGER) *text = (Slice){digits, (size_t)format_int64(digits, (int64_t)load8(entry_value(e)))};
    else if (is_bytearray(e))
        *text = (Slice){PyByteArray_AS_STRING(entry_object(e)), (size_t)PyByteArray_GET_SIZE(entry_object(e))};
    else return 0;
    return 1;
}

/* Look up the request's key for reading and set *text to its string; `text->data` is NULL if the key does not exist.
 * Return false if the handler must decline. */
static int find_string(Call *call, Request *r, char *digits, Slice *text) {
    uint64_t *bucket;
    *text = (Slice){NULL, 0};
    return find_for_read(call, r, &bucket) && (!bucket || get_string(bucket_entry(*bucket), digits, text));
}

/* Fast path for GET. */
static int get_command(Call *call, Request *r) {
    char digits[DIGITS];
    Slice text;
    if (r->argc != 2 || !find_string(call, r, digits, &text)) return DECLINED;
    return text.data ? reply_bulk(call, text.data, text.size) : reply_nil(call);
}

/* Fast path for STRLEN. */
static int strlen_command(Call *call, Request *r) {
    char digits[DIGITS];
    Slice text;
    if (r->argc != 2 || !find_string(call, r, digits, &text)) return DECLINED;
    return reply_integer(call, (int64_t)text.size);
}

/* Fast path for GETRANGE. */
static int getrange_command(Call *call, Request *r) {
    char digits[DIGITS];
    Slice text;
    int64_t first, last;
    if (r->argc != 4 || !parse_int64(r->argv[2].data, r->argv[2].size, &first)) return DECLINED;
    if (!parse_int64(r->argv[3].data, r->argv[3].size, &last) || !find_string(call, r, digits, &text)) return DECLINED;
    int64_t size = (int64_t)text.size;
    if (first < 0 && last < 0 && first > last) return reply_bulk(call, "", 0);
    if (first < 0) first = first + size < 0 ? 0 : first + size;
    if (last < 0) last = last + size < 0 ? 0 : last + size;
    if (last >= size) last = size - 1;
    return first > last ? reply_bulk(call, "", 0) : reply_bulk(call, text.data + first, (size_t)(last - first + 1));
}

/* Fast path for MGET. */
static int mget_command(Call *call, Request *r) {
    char digits[DIGITS];
    if (r->argc < 2 || !keys_share_slot(call, r, 1) || !reply_array(call, r->argc - 1)) return DECLINED;
    for (int i = 1; i < r->argc; i++) {
        Slice *key = &r->argv[i], text;
        uint64_t *bucket;
        if (!find_key(call, r->table, i > 1 ? hash_bytes(key->data, key->size) : r->hash, key, 0, &bucket)) return DECLINED;
        int is_text = bucket && get_string(bucket_entry(*bucket), digits, &text); /* other types give nil */
        if (!(is_text ? reply_bulk(call, text.data, text.size) : reply_nil(call))) return DECLINED;
    }
    return DONE;
}

/* Setting --------------------------------------------------------------------------------------------------------------- */

/* Set the request's key to an integer. `bucket` is the result of find_key. */
static int store_integer(Call *call, const Request *r, uint64_t *bucket, int64_t number, int64_t expire_at) {
    char *to = store_value(call, r->table, r->hash, &r->argv[1], bucket, INTEGER, 8, expire_at, NULL);
    if (!to) return DECLINED;
    memcpy(to, &number, 8);
    return DONE;
}

PyObject *bytearray_concat(const Slice *text, const Slice *suffix) {
    PyObject *value = PyByteArray_FromStringAndSize(NULL, (Py_ssize_t)(text->size + suffix->size));
    if (!value) {
        PyErr_Clear();
        return NULL;
    }
    memcpy(PyByteArray_AS_STRING(value), text->data, text->size);
    memcpy(PyByteArray_AS_STRING(value) + text->size, suffix->data, suffix->size);
    heap_add_external(text->size + suffix->size);
    return value;
}

/* Return whether `text` fills most of the bytearray that the request arrived in, which can then become the value without
 * a copy. */
static int is_most_of_chunk(const Call *call, const Request *r, const Slice *text) {
    if (!call->chunk) return 0;
    const char *begin = PyByteArray_AS_STRING(call->chunk);
    size_t size = (size_t)PyByteArray_GET_SIZE(call->chunk);
    return r->end == size && text->data >= begin && text->data < begin + size && text->size > size / 2;
}

/* Return a new reference to the request's bytearray for use as a value. It is trimmed to `text` after the request. */
static PyObject *adopt_chunk(Call *call, const Slice *text) {
    call->adopted = *text;
    heap_add_external(text->size);
    return Py_NewRef(call->chunk);
}

void trim_adopted_chunk(Call *call) {
    Py_ssize_t offset = call->adopted.data - PyByteArray_AS_STRING(call->chunk);
    if (PySequence_DelSlice(call->chunk, 0, offset) || PyByteArray_Resize(call->chunk, (Py_ssize_t)call->adopted.size))
        Py_FatalError("out of memory while trimming an adopted string");
}

/* Set the request's key to a bytearray of `text` followed by `suffix`. */
static int store_bytearray(Call *call, const Request *r, uint64_t *bucket, const Slice *text, const Slice *suffix,
                           int64_t expire_at) {
    Entry *old_entry;
    PyObject *value =
        !suffix->size && is_most_of_chunk(call, r, text) ? adopt_chunk(call, text) : bytearray_concat(text, suffix);
    if (!value) return DECLINED;
    char *to = store_value(call, r->table, r->hash, &r->argv[1], bucket, OBJECT, sizeof value, expire_at, &old_entry);
    if (!to) {
        Py_DECREF(value);
        call->adopted.data = NULL;
        return DECLINED;
    }
    memcpy(to, &value, sizeof value);
    if (old_entry) entry_free(old_entry);
    return DONE;
}

/* Set the request's key to `text`, in the form that suits it. The previous value must be quick to free. */
static int store_string(Call *call, const Request *r, uint64_t *bucket, const Slice *text, int64_t expire_at) {
    int64_t number;
    if (text->size > INLINE_STRING_MAX) return store_bytearray(call, r, bucket, text, &(Slice){"", 0}, expire_at);
    if (parse_int64(text->data, text->size, &number)) return store_integer(call, r, bucket, number, expire_at);
    char *to = store_value(call, r->table, r->hash, &r->argv[1], bucket, STRING, text->size, expire_at, NULL);
    if (!to) return DECLINED;
    memcpy(to, text->data, text->size);
    return DONE;
}

/* Look up the request's key in order to overwrite a value of any type. Return false if that value may be slow to free. */
static int find_for_overwrite(Call *call, Request *r, uint64_t **bucket) {
    return find_for_write(call, r, bucket) && (!*bucket || is_quick_to_free(bucket_entry(**bucket)));
}

/* Parse a TTL (if `relative`) or an expiry time, given in units of `unit_ms`, into Unix ms. Return false if it is
 * invalid. */
static int parse_expiry(const Call *call, const Slice *amount, int64_t unit_ms, int relative, int64_t *expire_at) {
    int64_t number, base = relative ? call->now_ms : 0;
    if (!parse_int64(amount->data, amount->size, &number) || number <= 0 || number > (INT64_MAX - base) / unit_ms) return 0;
    *expire_at = number * unit_ms + base;
    return 1;
}

/* The options of SET. `expire_at` is -1 for none. `condition` is 'N' for NX, 'X' for XX or 0. */
typedef struct {
    int64_t expire_at;
    char condition, get, keep_ttl;
} SetOptions;

/* Parse the options of SET. Return false for unknown or conflicting options, and for a repeated expiry or condition. */
static int parse_set_options(const Call *call, const Request *r, SetOptions *options) {
    *options = (SetOptions){-1, 0, 0, 0};
    for (int i = 3; i < r->argc; i++) {
        const Slice *option = &r->argv[i];
        int seconds = is_keyword(option, "EX") || is_keyword(option, "EXAT");
        if (seconds || is_keyword(option, "PX") || is_keyword(option, "PXAT")) {
            if (++i == r->argc || options->expire_at >= 0) return 0;
            if (!parse_expiry(call, &r->argv[i], seconds ? 1000 : 1, option->size == 2, &options->expire_at)) return 0;
        } else if (is_keyword(option, "NX") || is_keyword(option, "XX")) {
            if (options->condition) return 0;
            options->condition = option->data[0] & ~32;
        } else if (is_keyword(option, "GET")) options->get = 1;
        else if (is_keyword(option, "KEEPTTL")) options->keep_ttl = 1;
        else return 0;
    }
    return !(options->keep_ttl && options->expire_at >= 0);
}

/* Propagate the request as SET key text PXAT expire_at. */
static int propagate_set_pxat(Call *call, const Slice *key, const Slice *text, int64_t expire_at) {
    char digits[DIGITS];
    if (!call->propagates) return DONE;
    if (propagate_begin(call, 5) || propagate_arg(call, "SET", 3) || propagate_arg(call, key->data, key->size))
        return DECLINED;
    if (propagate_arg(call, text->data, text->size) || propagate_arg(call, "PXAT", 4)) return DECLINED;
    return propagate_arg(call, digits, (size_t)format_int64(digits, expire_at)) ? DECLINED : DONE;
}

/* Propagate a SET request without its GET option. */
static int propagate_set_without_get(Call *call, const Request *r) {
    if (!call->propagates) return DONE;
    int count = 0;
    for (int i = 0; i < r->argc; i++) count += i < 3 || !is_keyword(&r->argv[i], "GET");
    if (propagate_begin(call, count)) return DECLINED;
    for (int i = 0; i < r->argc; i++)
        if ((i < 3 || !is_keyword(&r->argv[i], "GET")) && propagate_arg(call, r->argv[i].data, r->argv[i].size))
            return DECLINED;
    return DONE;
}

/* Fast path for SET with EX, PX, EXAT, PXAT, KEEPTTL, NX, XX or GET. Declines for any other option. */
static int set_with_options(Call *call, Request *r) {
    SetOptions options;
    char digits[DIGITS];
    uint64_t *bucket;
    Slice old_value;
    if (!parse_set_options(call, r, &options) || !find_for_overwrite(call, r, &bucket)) return DECLINED;
    if (options.get) {
        if (bucket) call->hits++;
        else call->misses++;
        if (bucket && !get_string(bucket_entry(*bucket), digits, &old_value)) return DECLINED;
        if (bucket ? !reply_bulk(call, old_value.data, old_value.size) : !reply_nil(call)) return DECLINED;
    }
    if (options.condition && !bucket != (options.condition == 'N')) return options.get ? DONE : reply_nil(call);
    if (!options.get && !reply_raw(call, OK, 5)) return DECLINED;
    if (options.expire_at >= 0) {
        if (!propagate_set_pxat(call, &r->argv[1], &r->argv[2], options.expire_at)) return DECLINED;
    } else if (options.get && !propagate_set_without_get(call, r)) return DECLINED;
    if (options.keep_ttl && bucket) options.expire_at = entry_expiry(bucket_entry(*bucket));
    call->changes = 1;
    return store_string(call, r, bucket, &r->argv[2], options.expire_at);
}

/* Fast path for SET. Declines if the old value is a Python object that may be slow to free. */
static int set_command(Call *call, Request *r) {
    uint64_t *bucket;
    if (r->argc != 3) return r->argc > 3 ? set_with_options(call, r) : DECLINED;
    if (!find_for_overwrite(call, r, &bucket) || !reply_raw(call, OK, 5)) return DECLINED;
    call->changes = 1;
    return store_string(call, r, bucket, &r->argv[2], -1);
}

/* Fast path for SETNX. */
static int setnx_command(Call *call, Request *r) {
    uint64_t *bucket;
    if (r->argc != 3 || !find_for_write(call, r, &bucket)) return DECLINED;
    if (bucket) return reply_integer(call, 0);
    call->changes = 1;
    return reply_integer(call, 1) ? store_string(call, r, bucket, &r->argv[2], -1) : DECLINED;
}

/* Fast path for SETEX and PSETEX. Propagated as SET with PXAT. Declines if the old value may be slow to free. */
static int setex_generic(Call *call, Request *r, int64_t unit_ms) {
    uint64_t *bucket;
    int64_t expire_at;
    if (r->argc != 4 || !parse_expiry(call, &r->argv[2], unit_ms, 1, &expire_at)) return DECLINED;
    if (!find_for_overwrite(call, r, &bucket) || !reply_raw(call, OK, 5)) return DECLINED;
    if (!propagate_set_pxat(call, &r->argv[1], &r->argv[3], expire_at)) return DECLINED;
    call->changes = 1;
    return store_string(call, r, bucket, &r->argv[3], expire_at);
}

static int setex_command(Call *call, Request *r) { return setex_generic(call, r, 1000); }

static int psetex_command(Call *call, Request *r) { return setex_generic(call, r, 1); }

/* Return a copy of the request in which the key at argv[index] is the first key. */
static Request request_for_key(const Request *r, int index) {
    Request key_request = *r;
    key_request.argv += index - 1;
    if (index > 1) key_request.hash = hash_bytes(r->argv[index].data, r->argv[index].size);
    return key_request;
}

/* Fast path for MSET. Declines if any old value may be slow to free.
 *
 * All keys are checked before the first one is set. If memory runs out halfway, the Python handler sets them all again. */
static int mset_command(Call *call, Request *r) {
    uint64_t *bucket;
    if (r->argc < 3 || !(r->argc & 1) || !keys_share_slot(call, r, 2)) return DECLINED;
    for (int i = 1; i < r->argc; i += 2) {
        Request key_request = request_for_key(r, i);
        if (!find_for_overwrite(call, &key_request, &bucket)) return DECLINED;
    }
    if (!reply_raw(call, OK, 5)) return DECLINED;
    for (int i = 1; i < r->argc; i += 2) {
        Request key_request = request_for_key(r, i);
        bucket = table_find(r->table, key_request.hash, r->argv[i].data, r->argv[i].size);
        if (!store_string(call, &key_request, bucket, &r->argv[i + 1], -1)) return DECLINED;
    }
    call->changes = r->argc / 2;
    return DONE;
}

/* Modifying in place ---------------------------------------------------------------------------------------------------- */

/* Fast path for INCR, DECR, INCRBY and DECRBY. Declines on overflow or if the value is not an integer. */
static int incr_generic(Call *call, Request *r, int64_t amount) {
    char digits[DIGITS];
    Slice text;
    uint64_t *bucket;
    int64_t number = 0, expire_at = -1;
    if (!find_for_write(call, r, &bucket)) return DECLINED;
    if (bucket) {
        Entry *e = bucket_entry(*bucket);
        expire_at = entry_expiry(e);
        if (entry_kind(e) == INTEGER) number = (int64_t)load8(entry_value(e));
        else if (!get_string(e, digits, &text) || !parse_int64(text.data, text.size, &number)) return DECLINED;
    }
    if (__builtin_add_overflow(number, amount, &number) || !reply_integer(call, number)) return DECLINED;
    call->changes = 1;
    return store_integer(call, r, bucket, number, expire_at);
}

static int incr_command(Call *call, Request *r) { return r->argc == 2 ? incr_generic(call, r, 1) : DECLINED; }

static int decr_command(Call *call, Request *r) { return r->argc == 2 ? incr_generic(call, r, -1) : DECLINED; }

static int incrby_command(Call *call, Request *r) {
    int64_t amount;
    return r->argc == 3 && parse_int64(r->argv[2].data, r->argv[2].size, &amount) ? incr_generic(call, r, amount) : DECLINED;
}

static int decrby_command(Call *call, Request *r) {
    int64_t amount;
    if (r->argc != 3 || !parse_int64(r->argv[2].data, r->argv[2].size, &amount) || amount == INT64_MIN) return DECLINED;
    return incr_generic(call, r, -amount);
}

/* Fast path for APPEND. Declines if the result would exceed proto-max-bulk-len. */
static int append_command(Call *call, Request *r) {
    char digits[DIGITS];
    Slice text = {NULL, 0}, *suffix = &r->argv[2];
    uint64_t *bucket;
    if (r->argc != 3 || !find_for_write(call, r, &bucket)) return DECLINED;
    if (bucket && !get_string(bucket_entry(*bucket), digits, &text)) return DECLINED;
    if (bucket && text.size + suffix->size > (size_t)call->limits->bulk_max) return DECLINED;
    if (!reply_integer(call, (int64_t)(text.size + suffix->size))) return DECLINED;
    call->changes = 1;
    if (!bucket) return store_string(call, r, bucket, suffix, -1);
    if (entry_kind(bucket_entry(*bucket)) != OBJECT)
        return store_bytearray(call, r, bucket, &text, suffix, entry_expiry(bucket_entry(*bucket)));
    /* A bytearray over-allocates, so repeated appends copy little. Resizing fails while Python holds a view of it. */
    PyObject *buffer = entry_object(bucket_entry(*bucket));
    if (PyByteArray_Resize(buffer, (Py_ssize_t)(text.size + suffix->size))) {
        PyErr_Clear();
        return DECLINED;
    }
    memcpy(PyByteArray_AS_STRING(buffer) + text.size, suffix->data, suffix->size);
    return DONE;
}

const HandlerSpec STRING_HANDLERS[] = {
    {"GET", get_command, 0},           {"MGET", mget_command, 0},     {"STRLEN", strlen_command, 0},
    {"GETRANGE", getrange_command, 0}, {"SET", set_command, 1},       {"MSET", mset_command, 1},
    {"SETNX", setnx_command, 1},       {"SETEX", setex_command, 1},   {"PSETEX", psetex_command, 1},
    {"INCR", incr_command, 1},         {"DECR", decr_command, 1},     {"INCRBY", incrby_command, 1},
    {"DECRBY", decrby_command, 1},     {"APPEND", append_command, 1}, {0},
};
