/* Small lists and sorted sets. Each is one packed string, stored either in the entry (kinds LIST and ZSET) or, after a
 * Python handler has used it, in a bytes attribute of a Python object. PackedSeq hides the difference:
 *
 *      PackedSeq list;
 *      if (!packed_seq_open(entry, &LIST_LAYOUT, &list) || list.needs_encoding) return DECLINED;
 *      char *to = packed_seq_begin_write(call, request, bucket, &list, size, count, listpack);  // old bytes stay valid
 *      ...                                                                                      // fill `to` from them
 *      packed_seq_end_write(&list);                                                             // frees the old bytes */
#ifndef HASHSLOT_STORE_PACKED_SEQUENCE_H
#define HASHSLOT_STORE_PACKED_SEQUENCE_H
#include "bridge/pyclass.h"
#include "store/packed.h"

/* Describes how one type is stored: its entry kind, its Python class, and the indexes of these attributes of the class:
 * - packed: the packed bytes, or None while the value is not packed
 * - count: the number of elements
 * - needs_encoding: False once the encoding has been chosen
 * - listpack: a list's size as a listpack */
typedef struct {
    unsigned kind;
    ClassLayout *class;
    int packed, count, needs_encoding, listpack; /* listpack is -1 for sorted sets */
} SeqLayout;

#define FLOAT_SCORES 0x80000000u /* flag in the count at the start of a ZSET entry */

typedef struct {
    const SeqLayout *layout;
    PyObject *object;   /* NULL if the bytes are in the entry */
    int needs_encoding; /* loaded from a file: Python must choose its encoding before it is modified */
    const char *text;
    size_t size;
    int64_t count, listpack;
    int has_float_scores; /* a sorted set's scores take four bytes each instead of eight */
    void *old_value;      /* the entry or bytes object that packed_seq_end_write frees */
} PackedSeq;

/* Fill *seq from an entry. Return false if the entry holds another type or a collection that is not packed. */
int packed_seq_open(const Entry *entry, const SeqLayout *layout, PackedSeq *seq);

/* Replace the value with `size` new bytes, which the caller fills in, and record its `count` and `listpack` size.
 * `bucket` is NULL for a new key. Return NULL if out of memory (nothing is changed). */
char *packed_seq_begin_write(Call *call, Request *r, uint64_t *bucket, PackedSeq *seq, size_t size, int64_t count,
                             int64_t listpack);

/* Free the old bytes after packed_seq_begin_write. */
void packed_seq_end_write(PackedSeq *seq);

/* Return the zero byte that ends an element. Here and below, elements have a zero byte before, between and after them,
 * and `ptr` points to the zero byte before an element. */
static inline const char *element_end(const char *ptr, const char *end) {
    return memchr(ptr + 1, 0, (size_t)(end - ptr - 1));
}

/* Return the zero byte before the element that is `count` elements after `ptr`. */
const char *elements_skip(const char *ptr, int64_t count);

/* Return the zero byte before the element that is `count` elements before `ptr`. */
const char *elements_back(const char *ptr, int64_t count);

/* An inline version of reply_bulk for the elements of a long reply. */
static inline int reply_element(Call *call, const char *text, size_t size) {
    char *to = buffer_reserve(call->out, size + 26);
    if (!to) return DECLINED;
    char *from = to;
    *to++ = '$';
    if (size < 10) *to++ = (char)('0' + size);
    else if (size < 100) {
        *to++ = (char)('0' + size / 10);
        *to++ = (char)('0' + size % 10);
    } else to += format_int64(to, (int64_t)size);
    memcpy(to, "\r\n", 2);
    memcpy(to + 2, text, size);
    memcpy(to + 2 + size, "\r\n", 2);
    call->out->size += (size_t)(to - from) + size + 4;
    return DONE;
}

#endif
