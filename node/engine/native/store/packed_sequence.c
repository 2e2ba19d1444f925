/* Small lists and sorted sets. store/packed_sequence.h documents the public functions. */
#include "store/packed_sequence.h"

int packed_seq_open(const Entry *entry, const SeqLayout *layout, PackedSeq *seq) {
    seq->layout = layout;
    seq->needs_encoding = 0;
    seq->listpack = 0;
    seq->has_float_scores = 0;
    seq->old_value = NULL;
    if (entry_kind(entry) == layout->kind) {
        uint32_t header[2];
        size_t header_size = layout->listpack < 0 ? 4 : 8;
        memcpy(header, entry_value(entry), header_size);
        seq->object = NULL;
        seq->count = header[0] & ~FLOAT_SCORES;
        seq->has_float_scores = (header[0] & FLOAT_SCORES) != 0;
        if (header_size == 8) seq->listpack = header[1];
        seq->text = entry_value(entry) + header_size;
        seq->size = entry_value_size(entry) - header_size;
        return 1;
    }
    PyObject *object = entry_instance(entry, layout->class), *packed;
    if (!object || !PyBytes_Check(packed = attr_get(object, layout->class, layout->packed))) return 0;
    seq->object = object;
    seq->needs_encoding = attr_get(object, layout->class, layout->needs_encoding) != Py_False;
    seq->count = attr_get_int(object, layout->class, layout->count);
    if (layout->listpack >= 0) seq->listpack = attr_get_int(object, layout->class, layout->listpack);
    seq->text = PyBytes_AS_STRING(packed);
    seq->size = (size_t)PyBytes_GET_SIZE(packed);
    return 1;
}

/* Implement packed_seq_begin_write for a value that is a Python object. */
static char *begin_write_in_object(PackedSeq *seq, size_t size, int64_t count, int64_t listpack) {
    const SeqLayout *layout = seq->layout;
    PyObject *objects[] = {PyBytes_FromStringAndSize(NULL, (Py_ssize_t)size), PyLong_FromLongLong(count),
                           PyLong_FromLongLong(listpack)};
    if (!check_all_created(objects, 3)) return NULL;
    seq->old_value = Py_NewRef(attr_get(seq->object, layout->class, layout->packed));
    attr_set(seq->object, layout->class, layout->packed, objects[0]);
    attr_set(seq->object, layout->class, layout->count, objects[1]);
    if (layout->listpack < 0) Py_DECREF(objects[2]);
    else attr_set(seq->object, layout->class, layout->listpack, objects[2]);
    return PyBytes_AS_STRING(objects[0]);
}

char *packed_seq_begin_write(Call *call, Request *r, uint64_t *bucket, PackedSeq *seq, size_t size, int64_t count,
                             int64_t listpack) {
    if (seq->object) return begin_write_in_object(seq, size, count, listpack);
    uint32_t header[2] = {(uint32_t)count, (uint32_t)listpack};
    size_t header_size = seq->layout->listpack < 0 ? 4 : 8;
    Entry *old;
    char *to = store_value(call, r->table, r->hash, &r->argv[1], bucket, seq->layout->kind, header_size + size,
                           bucket ? entry_expiry(bucket_entry(*bucket)) : -1, &old);
    if (!to) return NULL;
    seq->old_value = old;
    memcpy(to, header, header_size);
    return to + header_size;
}

void packed_seq_end_write(PackedSeq *seq) {
    if (seq->object) Py_DECREF((PyObject *)seq->old_value);
    else if (seq->old_value) entry_free(seq->old_value);
}

/* Return how many of eight bytes are zero. Each zero byte sets its highest bit, and the multiplication sums those bits. */
static inline int64_t count_zero_bytes(uint64_t bytes) {
    const uint64_t low = 0x7f7f7f7f7f7f7f7full;
    return (int64_t)((~(((bytes & low) + low) | bytes | low) >> 7) * 0x0101010101010101ull >> 56);
}

const char *elements_skip(const char *ptr, int64_t count) {
    if (!count) return ptr;
    ptr++;
    /* While more than eight zero bytes remain, it is safe to load eight bytes. */
    for (; count > 8; ptr += 8) count -= count_zero_bytes(load8(ptr));
    for (ptr += strlen(ptr); --count; ptr += strlen(ptr)) ptr++;
    return ptr;
}

const char *elements_back(const char *ptr, int64_t count) {
    for (; count > 8; ptr -= 8) count -= count_zero_bytes(load8(ptr - 8));
    for (; count; count--)
        for (ptr--; *ptr; ptr--);
    return ptr;
}
