/* Fast path for SCAN, and what the other scans share with it. commands/scan.h documents the public functions. */
#include "commands/key_values.h"
#include "commands/scan.h"

enum { DEFAULT_COUNT = 10, GROUP_SLOTS = 128 };

int parse_scan_options(const Request *r, const char *names_only, ScanOptions *options) {
    int64_t cursor;
    int index = r->first_key + 1;
    if (!parse_int_arg(r, index, &cursor) || cursor < 0) return 0;
    *options = (ScanOptions){.cursor = (uint64_t)cursor, .count = DEFAULT_COUNT};
    while (++index < r->argc) {
        const Slice *option = &r->argv[index], *value = option + 1;
        if (names_only && is_keyword(option, names_only)) options->names_only = 1;
        else if (++index == r->argc) return 0;
        else if (is_keyword(option, "MATCH") && value->size <= NATIVE_PATTERN_MAX)
            options->pattern = value->size == 1 && *value->data == '*' ? NULL : value;
        else if (!r->first_key && is_keyword(option, "TYPE")) options->type = value;
        else if (!is_keyword(option, "COUNT") || !parse_int_arg(r, index, &options->count) || options->count < 1) return 0;
    }
    return 1;
}

const Entry **scan_table(SlotTables *slots, ScanOptions *options, size_t *count) {
    static Buffer page = SCRATCH_BUFFER;
    uint32_t slot = options->cursor & ((1 << CURSOR_SLOT_BITS) - 1);
    TableIterator it = iterator_at(slots, slot, slots->count, options->cursor >> CURSOR_SLOT_BITS << CURSOR_SHIFT);
    uint64_t *bucket, last = 0;
    page.size = options->cursor = 0;
    if (!buffer_reserve(&page, 1)) return NULL;
    for (int64_t visited = 0; slot < slots->count && (bucket = iterator_next(&it)); visited++) {
        uint64_t cursor = it.hash >> CURSOR_SHIFT << CURSOR_SLOT_BITS | it.slot;
        if (visited >= options->count && cursor != last) { /* a page never ends between keys with the same cursor */
            options->cursor = cursor;
            break;
        }
        last = cursor;
        const Entry *e = bucket_entry(*bucket);
        if (scan_matches(options, &(Slice){entry_key(e), entry_key_size(e)}) && !buffer_append(&page, (char *)&e, sizeof e))
            return NULL;
    }
    *count = page.size / sizeof(Entry *);
    return (const Entry **)page.data;
}

int reply_scan_begin(Call *call, uint64_t cursor, size_t *mark) {
    return reply_array(call, 2) && reply_bulk_integer(call, (int64_t)cursor) && reply_deferred_begin(call, mark);
}

/* Implement match_keys for the keys of an iterator. Return false if out of memory. */
static bool append_matches(PyObject *found, TableIterator it, Slice pattern, int64_t cutoff_ms) {
    int matches_all = pattern.size == 1 && *pattern.data == '*';
    for (const uint64_t *bucket; (bucket = iterator_next(&it));) {
        const Entry *e = bucket_entry(*bucket);
        Slice key = {entry_key(e), entry_key_size(e)};
        if (!matches_all && !glob_match(pattern.data, pattern.size, key.data, key.size)) continue;
        if (e->meta & HAS_EXPIRY && entry_expiry(e) <= cutoff_ms) continue;
        PyObject *name = slice_to_bytes(&key);
        int failed = !name || PyList_Append(found, name);
        Py_XDECREF(name);
        if (failed) return false;
    }
    return true;
}

PyObject *match_keys(SlotTables *slots, uint32_t slot, uint32_t end, Slice pattern, int64_t cutoff_ms) {
    PyObject *found = PyList_New(0);
    for (uint32_t next; found && slot < end; slot = next) {
        next = (slot / GROUP_SLOTS + 1) * GROUP_SLOTS;
        if (slots->group_counts && !slots->group_counts[slot / GROUP_SLOTS]) continue;
        if (!append_matches(found, iterator_at(slots, slot, next < end ? next : end, 0), pattern, cutoff_ms))
            Py_CLEAR(found);
    }
    return found;
}

/* Return whether a type name equals the TYPE option, ignoring case. */
static int is_same_type(const char *name, const Slice *wanted) {
    if (strlen(name) != wanted->size) return 0;
    for (size_t i = 0; i < wanted->size; i++)
        if (Py_TOLOWER(name[i]) != Py_TOLOWER(wanted->data[i])) return 0;
    return 1;
}

/* Fast path for SCAN. Declines if the reply would contain an expired key, which Python deletes. */
static int scan_command(Call *call, Request *r) {
    ScanOptions options;
    size_t count, mark;
    int64_t found = 0;
    if (call->has_hidden_slots || !parse_scan_options(r, NULL, &options)) return DECLINED;
    const Entry **page = scan_table(call->slots, &options, &count);
    if (!page || !reply_scan_begin(call, options.cursor, &mark)) return DECLINED;
    for (const Entry **e = page; e < page + count; e++) {
        if (options.type) {
            const char *name = get_type_name(*e);
            if (!name) return DECLINED;
            if (!is_same_type(name, options.type)) continue;
        }
        if (is_entry_expired(call, *e) || !reply_bulk(call, entry_key(*e), entry_key_size(*e))) return DECLINED;
        found++;
    }
    return reply_deferred_end(call, mark, reply_array, found);
}

static const HandlerSpec HANDLERS[] = {{"SCAN", scan_command, CMD_READ}, {0}};
REGISTER_HANDLERS(HANDLERS)
