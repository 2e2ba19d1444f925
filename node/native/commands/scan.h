/* The shared part of SCAN, HSCAN, SSCAN and ZSCAN. node/commands/collection_scan.py defines the options, and `scan` in
 * store/keyspace.pxi the cursor. */
#ifndef HASHSLOT_COMMANDS_SCAN_H
#define HASHSLOT_COMMANDS_SCAN_H
#include "algorithms/glob.h"
#include "commands/handler.h"

typedef struct {
    uint64_t cursor;
    int64_t count;
    const Slice *pattern; /* NULL matches everything */
    const Slice *type;    /* the TYPE option of SCAN, or NULL */
    int names_only;       /* NOVALUES or NOSCORES */
} ScanOptions;

/* Parse the cursor and the options. `names_only` is the option that the command accepts for that, or NULL. Return false if
 * the handler must decline: they are invalid, or the pattern is so long that Python matches it faster. */
int parse_scan_options(const Request *r, const char *names_only, ScanOptions *options);

/* Return whether a name passes the MATCH option. */
static inline int scan_matches(const ScanOptions *options, const Slice *name) {
    return !options->pattern || glob_match(options->pattern->data, options->pattern->size, name->data, name->size);
}

/* Return the entries of the next page whose keys pass the MATCH option, and set *count to their number. They are valid
 * until the next call. Advances `options->cursor`, to 0 at the end. Return NULL if out of memory. */
const Entry **scan_table(SlotTables *slots, ScanOptions *options, size_t *count);

/* Start the reply with `cursor`, and set *mark for reply_deferred_end, which ends the array of results. */
int reply_scan_begin(Call *call, uint64_t cursor, size_t *mark);

/* Return a new list of the keys in the slots from `slot` up to `end` that match the pattern of KEYS and have not expired by
 * `cutoff_ms`. Return NULL, with MemoryError set, if out of memory. */
PyObject *match_keys(SlotTables *slots, uint32_t slot, uint32_t end, Slice pattern, int64_t cutoff_ms);

#endif
