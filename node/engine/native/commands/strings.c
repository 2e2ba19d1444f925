/* Strings: GET, SET and their kin for the usual case. node/commands/strings*.py define them.
 *
 * A string lies in its entry as TEXT, as NUMBER when its text is the canonical form of one, or it is a bytearray (OBJECT) when it
 * is long, or once APPEND has changed it in place: the same three forms as in node/types/string.py.
 *
 * Whoever changes something replies first and changes last: until then it can still decline. */
#include "store/heap.h"
#include "bridge/pyvalue.h"

#define OK "+OK\r\n"
enum { DIGITS = 20 };

/* Reading ------------------------------------------------------------------------------------------------------------ */

/* The text of a string; `digits` is room for one that is kept as a number. False for a value of another type. */
static int read_text(const Entry *e, char *digits, Text *text) {
    unsigned kind = entry_kind(e);
    if (kind == TEXT) *text = (Text){entry_value(e), entry_size(e)};
    else if (kind == NUMBER) *text = (Text){digits, (size_t)write_number(digits, (int64_t)load8(entry_value(e)))};
    else if (is_buffer(e))
        *text = (Text){PyByteArray_AS_STRING(entry_object(e)), (size_t)PyByteArray_GET_SIZE(entry_object(e))};
    else return 0;
    return 1;
}

/* The string at the request's key, which counts as read. `text->at` is NULL when there is none; false for another type. */
static int find_text(Call *call, Request *r, char *digits, Text *text) {
    uint64_t *at;
    *text = (Text){NULL, 0};
    return find_to_read(call, r, &at) && (!at || read_text(word_entry(*at), digits, text));
}

static int get(Call *call, Request *r) {
    char digits[DIGITS];
    Text text;
    if (r->argc != 2 || !find_text(call, r, digits, &text)) return DECLINED;
    return text.at ? reply_text(call, text.at, text.size) : reply_nil(call);
}

static int string_length(Call *call, Request *r) {
    char digits[DIGITS];
    Text text;
    if (r->argc != 2 || !find_text(call, r, digits, &text)) return DECLINED;
    return reply_number(call, (int64_t)text.size);
}

static int get_range(Call *call, Request *r) {
    char digits[DIGITS];
    Text text;
    int64_t first, last;
    if (r->argc != 4 || !read_number(r->argv[2].at, r->argv[2].size, &first)) return DECLINED;
    if (!read_number(r->argv[3].at, r->argv[3].size, &last) || !find_text(call, r, digits, &text)) return DECLINED;
    int64_t size = (int64_t)text.size;
    if (first < 0 && last < 0 && first > last) return reply_text(call, "", 0);
    if (first < 0) first = first + size < 0 ? 0 : first + size;
    if (last < 0) last = last + size < 0 ? 0 : last + size;
    if (last >= size) last = size - 1;
    return first > last ? reply_text(call, "", 0) : reply_text(call, text.at + first, (size_t)(last - first + 1));
}

static int get_many(Call *call, Request *r) {
    char digits[DIGITS];
    if (r->argc < 2 || !are_in_one_slot(call, r, 1) || !reply_array(call, r->argc - 1)) return DECLINED;
    for (int i = 1; i < r->argc; i++) {
        Text *key = &r->argv[i], text;
        uint64_t *at;
        if (!find_key(call, r->table, i > 1 ? hash_of(key->at, key->size) : r->hash, key, 0, &at)) return DECLINED;
        int is_text = at && read_text(word_entry(*at), digits, &text);       /* what is no string shows as nil */
        if (!(is_text ? reply_text(call, text.at, text.size) : reply_nil(call))) return DECLINED;
    }
    return DONE;
}

/* Setting ------------------------------------------------------------------------------------------------------------ */

/* Give the request's key a number. `at`: what find_key said. */
static int store_number(Call *call, const Request *r, uint64_t *at, int64_t number, int64_t deadline) {
    char *to = store_value(call, r->table, r->hash, &r->argv[1], at, NUMBER, 8, deadline, NULL);
    if (!to) return DECLINED;
    memcpy(to, &number, 8);
    return DONE;
}

PyObject *buffer_with(const Text *text, const Text *more) {
    PyObject *made = PyByteArray_FromStringAndSize(NULL, (Py_ssize_t)(text->size + more->size));
    if (!made) { PyErr_Clear(); return NULL; }
    memcpy(PyByteArray_AS_STRING(made), text->at, text->size);
    memcpy(PyByteArray_AS_STRING(made) + text->size, more->at, more->size);
    heap_lend(text->size + more->size);
    return made;
}

/* Whether a text is most of the bytearray in which its request has come: then that can become the value as it is. */
static int is_most_of_chunk(const Call *call, const Request *r, const Text *text) {
    if (!call->chunk) return 0;
    const char *begin = PyByteArray_AS_STRING(call->chunk);
    size_t size = (size_t)PyByteArray_GET_SIZE(call->chunk);
    return r->end == size && text->at >= begin && text->at < begin + size && text->size > size / 2;
}

static PyObject *adopt(Call *call, const Text *text) {
    call->adopted = *text;
    heap_lend(text->size);
    return Py_NewRef(call->chunk);
}

void cut_adopted(Call *call) {
    Py_ssize_t before = call->adopted.at - PyByteArray_AS_STRING(call->chunk);
    if (PySequence_DelSlice(call->chunk, 0, before) || PyByteArray_Resize(call->chunk, (Py_ssize_t)call->adopted.size))
        Py_FatalError("no memory for a string that is there already");
}

/* Give it a bytearray of a text and more behind it. */
static int store_buffer(Call *call, const Request *r, uint64_t *at, const Text *text, const Text *more, int64_t deadline) {
    Entry *before;
    PyObject *made = !more->size && is_most_of_chunk(call, r, text) ? adopt(call, text) : buffer_with(text, more);
    if (!made) return DECLINED;
    char *to = store_value(call, r->table, r->hash, &r->argv[1], at, OBJECT, sizeof made, deadline, &before);
    if (!to) { Py_DECREF(made); call->adopted.at = NULL; return DECLINED; }
    memcpy(to, &made, sizeof made);
    if (before) entry_free(before);
    return DONE;
}

/* Give it a string that is set whole; the value before it is quick to free. */
static int store_text(Call *call, const Request *r, uint64_t *at, const Text *text, int64_t deadline) {
    int64_t number;
    if (text->size > TEXT_MAX) return store_buffer(call, r, at, text, &(Text){"", 0}, deadline);
    if (read_number(text->at, text->size, &number)) return store_number(call, r, at, number, deadline);
    char *to = store_value(call, r->table, r->hash, &r->argv[1], at, TEXT, text->size, deadline, NULL);
    if (!to) return DECLINED;
    memcpy(to, text->at, text->size);
    return DONE;
}

/* Find the request's key to replace its value, whatever that is. */
static int find_to_replace(Call *call, Request *r, uint64_t **at) {
    return find_to_write(call, r, at) && (!*at || is_quick_to_free(word_entry(**at)));
}

/* Read an amount of time as an option gives it; the result is unix time in ms. False for what Python refuses. */
static int read_deadline(const Call *call, const Text *amount, int64_t unit_ms, int relative, int64_t *deadline) {
    int64_t number, base = relative ? call->now_ms : 0;
    if (!read_number(amount->at, amount->size, &number) || number <= 0 || number > (INT64_MAX - base) / unit_ms) return 0;
    *deadline = number * unit_ms + base;
    return 1;
}

/* What stands behind SET's key and value. deadline: -1 for none. condition: 'N' for NX, 'X' for XX. */
typedef struct { int64_t deadline; char condition, get, keep_ttl; } Options;

/* False for everything unusual: words that are unknown, that do not go together, or that come twice. */
static int read_options(const Call *call, const Request *r, Options *options) {
    *options = (Options){-1, 0, 0, 0};
    for (int i = 3; i < r->argc; i++) {
        const Text *word = &r->argv[i];
        int seconds = is_word(word, "EX") || is_word(word, "EXAT");
        if (seconds || is_word(word, "PX") || is_word(word, "PXAT")) {
            if (++i == r->argc || options->deadline >= 0) return 0;
            if (!read_deadline(call, &r->argv[i], seconds ? 1000 : 1, word->size == 2, &options->deadline)) return 0;
        } else if (is_word(word, "NX") || is_word(word, "XX")) {
            if (options->condition) return 0;
            options->condition = word->at[0] & ~32;
        } else if (is_word(word, "GET")) options->get = 1;
        else if (is_word(word, "KEEPTTL")) options->keep_ttl = 1;
        else return 0;
    }
    return !(options->keep_ttl && options->deadline >= 0);
}

/* Tell replicas a string with its deadline: SET key text PXAT deadline. */
static int tell_deadline(Call *call, const Text *key, const Text *text, int64_t deadline) {
    char digits[DIGITS];
    if (!call->feeds) return DONE;
    if (told_begin(call, 5) || told_text(call, "SET", 3) || told_text(call, key->at, key->size)) return DECLINED;
    if (told_text(call, text->at, text->size) || told_text(call, "PXAT", 4)) return DECLINED;
    return told_text(call, digits, (size_t)write_number(digits, deadline)) ? DECLINED : DONE;
}

/* Tell replicas a SET without its GET. */
static int tell_without_get(Call *call, const Request *r) {
    if (!call->feeds) return DONE;
    int count = 0;
    for (int i = 0; i < r->argc; i++) count += i < 3 || !is_word(&r->argv[i], "GET");
    if (told_begin(call, count)) return DECLINED;
    for (int i = 0; i < r->argc; i++)
        if ((i < 3 || !is_word(&r->argv[i], "GET")) && told_text(call, r->argv[i].at, r->argv[i].size)) return DECLINED;
    return DONE;
}

static int set_with_options(Call *call, Request *r) {
    Options options;
    char digits[DIGITS];
    uint64_t *at;
    Text before;
    if (!read_options(call, r, &options) || !find_to_replace(call, r, &at)) return DECLINED;
    if (options.get) {
        if (at) call->hits++;
        else call->misses++;
        if (at && !read_text(word_entry(*at), digits, &before)) return DECLINED;
        if (at ? !reply_text(call, before.at, before.size) : !reply_nil(call)) return DECLINED;
    }
    if (options.condition && !at != (options.condition == 'N')) return options.get ? DONE : reply_nil(call);
    if (!options.get && !reply_line(call, OK, 5)) return DECLINED;
    if (options.deadline >= 0) {
        if (!tell_deadline(call, &r->argv[1], &r->argv[2], options.deadline)) return DECLINED;
    } else if (options.get && !tell_without_get(call, r)) return DECLINED;
    if (options.keep_ttl && at) options.deadline = entry_deadline(word_entry(*at));
    call->changes = 1;
    return store_text(call, r, at, &r->argv[2], options.deadline);
}

static int set(Call *call, Request *r) {
    uint64_t *at;
    if (r->argc != 3) return r->argc > 3 ? set_with_options(call, r) : DECLINED;
    if (!find_to_replace(call, r, &at) || !reply_line(call, OK, 5)) return DECLINED;
    call->changes = 1;
    return store_text(call, r, at, &r->argv[2], -1);
}

static int set_if_new(Call *call, Request *r) {
    uint64_t *at;
    if (r->argc != 3 || !find_to_write(call, r, &at)) return DECLINED;
    if (at) return reply_number(call, 0);
    call->changes = 1;
    return reply_number(call, 1) ? store_text(call, r, at, &r->argv[2], -1) : DECLINED;
}

/* SETEX and PSETEX: key, time, value. */
static int set_until(Call *call, Request *r, int64_t unit_ms) {
    uint64_t *at;
    int64_t deadline;
    if (r->argc != 4 || !read_deadline(call, &r->argv[2], unit_ms, 1, &deadline)) return DECLINED;
    if (!find_to_replace(call, r, &at) || !reply_line(call, OK, 5)) return DECLINED;
    if (!tell_deadline(call, &r->argv[1], &r->argv[3], deadline)) return DECLINED;
    call->changes = 1;
    return store_text(call, r, at, &r->argv[3], deadline);
}

static int set_for_seconds(Call *call, Request *r) { return set_until(call, r, 1000); }
static int set_for_ms(Call *call, Request *r) { return set_until(call, r, 1); }

/* Point a request at another of its keys, as if that were the only one. */
static Request at_key(const Request *r, int place) {
    Request one = *r;
    one.argv += place - 1;
    if (place > 1) one.hash = hash_of(r->argv[place].at, r->argv[place].size);
    return one;
}

/* All keys are looked at before the first one changes. Without memory halfway Python sets them all once more. */
static int set_many(Call *call, Request *r) {
    uint64_t *at;
    if (r->argc < 3 || !(r->argc & 1) || !are_in_one_slot(call, r, 2)) return DECLINED;
    for (int i = 1; i < r->argc; i += 2) {
        Request one = at_key(r, i);
        if (!find_to_replace(call, &one, &at)) return DECLINED;
    }
    if (!reply_line(call, OK, 5)) return DECLINED;
    for (int i = 1; i < r->argc; i += 2) {
        Request one = at_key(r, i);
        at = table_find(r->table, one.hash, r->argv[i].at, r->argv[i].size);
        if (!store_text(call, &one, at, &r->argv[i + 1], -1)) return DECLINED;
    }
    call->changes = r->argc / 2;
    return DONE;
}

/* Changing ----------------------------------------------------------------------------------------------------------- */

static int add(Call *call, Request *r, int64_t amount) {
    char digits[DIGITS];
    Text text;
    uint64_t *at;
    int64_t number = 0, deadline = -1;
    if (!find_to_write(call, r, &at)) return DECLINED;
    if (at) {
        Entry *e = word_entry(*at);
        deadline = entry_deadline(e);
        if (entry_kind(e) == NUMBER) number = (int64_t)load8(entry_value(e));
        else if (!read_text(e, digits, &text) || !read_number(text.at, text.size, &number)) return DECLINED;
    }
    if (__builtin_add_overflow(number, amount, &number) || !reply_number(call, number)) return DECLINED;
    call->changes = 1;
    return store_number(call, r, at, number, deadline);
}

static int increment(Call *call, Request *r) { return r->argc == 2 ? add(call, r, 1) : DECLINED; }
static int decrement(Call *call, Request *r) { return r->argc == 2 ? add(call, r, -1) : DECLINED; }

static int increment_by(Call *call, Request *r) {
    int64_t amount;
    return r->argc == 3 && read_number(r->argv[2].at, r->argv[2].size, &amount) ? add(call, r, amount) : DECLINED;
}

static int decrement_by(Call *call, Request *r) {
    int64_t amount;
    if (r->argc != 3 || !read_number(r->argv[2].at, r->argv[2].size, &amount) || amount == INT64_MIN) return DECLINED;
    return add(call, r, -amount);
}

static int append(Call *call, Request *r) {
    char digits[DIGITS];
    Text text = {NULL, 0}, *more = &r->argv[2];
    uint64_t *at;
    if (r->argc != 3 || !find_to_write(call, r, &at)) return DECLINED;
    if (at && !read_text(word_entry(*at), digits, &text)) return DECLINED;
    if (at && text.size + more->size > (size_t)call->limits->bulk_max) return DECLINED;
    if (!reply_number(call, (int64_t)(text.size + more->size))) return DECLINED;
    call->changes = 1;
    if (!at) return store_text(call, r, at, more, -1);
    if (entry_kind(word_entry(*at)) != OBJECT) return store_buffer(call, r, at, &text, more, entry_deadline(word_entry(*at)));
    /* A bytearray grows with room for more, so that many appends copy little. One that Python is looking into does not. */
    PyObject *buffer = entry_object(word_entry(*at));
    if (PyByteArray_Resize(buffer, (Py_ssize_t)(text.size + more->size))) { PyErr_Clear(); return DECLINED; }
    memcpy(PyByteArray_AS_STRING(buffer) + text.size, more->at, more->size);
    return DONE;
}

const Native STRINGS[] = {
    {"GET", get, 0}, {"MGET", get_many, 0}, {"STRLEN", string_length, 0}, {"GETRANGE", get_range, 0},
    {"SET", set, 1}, {"MSET", set_many, 1}, {"SETNX", set_if_new, 1}, {"SETEX", set_for_seconds, 1}, {"PSETEX", set_for_ms, 1},
    {"INCR", increment, 1}, {"DECR", decrement, 1}, {"INCRBY", increment_by, 1}, {"DECRBY", decrement_by, 1},
    {"APPEND", append, 1}, {0},
};
