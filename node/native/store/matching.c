/* Selecting keys by a glob pattern. store/matching.h documents the public function. */
#include "store/matching.h"
#include "algorithms/glob.h"

enum { GROUP_SLOTS = 128 };

/* Implement match_keys for the keys of an iterator. Return false if out of memory. */
static bool append_matches(PyObject *found, TableIterator it, Slice pattern, int64_t cutoff_ms) {
    int matches_all = pattern.size == 1 && *pattern.data == '*';
    for (const uint64_t *bucket; (bucket = iterator_next(&it));) {
        const Entry *e = bucket_entry(*bucket);
        Slice key = {entry_key(e), entry_key_size(e)};
        if (!matches_all && !glob_match(pattern.data, pattern.size, key.data, key.size)) continue;
        if (e->meta & HAS_EXPIRY && entry_expiry(e) <= cutoff_ms) continue;
        PyObject *name = PyBytes_FromStringAndSize(key.data, (Py_ssize_t)key.size);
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
