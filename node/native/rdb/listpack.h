/* Redis's listpack format: element sizes, encoding and sequential reading. node/binary/listpack.py describes the
 * format. */
#ifndef HASHSLOT_RDB_LISTPACK_H
#define HASHSLOT_RDB_LISTPACK_H
#include "bridge/call.h"

#define LISTPACK_OVERHEAD 7 /* bytes of the header and the terminator */

/* Return the encoded size of an integer or string element. */
size_t listpack_int_size(int64_t number);
size_t listpack_string_size(const char *text, size_t size);

/* Return whether a string is certainly no integer, and takes only one byte for its header and one for its backward length.
 */
static inline int listpack_is_short_text(const char *text, size_t size) { return size && size < 64 && (uint8_t)*text > '9'; }

/* Write an element in the smallest encoding, as Redis would, and return the address after it. A string that is the
 * canonical form of an integer is written as that integer. */
char *listpack_write_int(char *to, int64_t number);
char *listpack_write_string(char *to, const char *text, size_t size);
#define LISTPACK_INT_MAX 10
#define LISTPACK_STRING_OVERHEAD 10 /* maximum bytes that the encoding adds to a string */

/* Write the backward length that follows an element of `size` bytes, in seven bits per byte. Return the address after it. */
char *listpack_write_backlen(char *to, size_t size);

/* Reads a listpack: open it, read elements until there are none, then check listpack_is_complete. On invalid input the
 * caller declines, and Python reports the error. */
typedef struct {
    const uint8_t *pos, *end; /* the next element, and the terminator */
    int64_t count, header_count;
    int is_integer; /* describes the element that was read last */
    int64_t number;
    Slice text; /* set if that element is not an integer */
    char digits[24];
} ListpackReader;

/* Start reading a listpack. Return false if its size or terminator is wrong. */
int listpack_open(ListpackReader *reader, const Slice *listpack);

/* Return the string with a 12-bit or 32-bit length at `ptr` in *text, and the address after it. Return NULL if it is
 * invalid. */
const uint8_t *listpack_read_long_string(const uint8_t *ptr, const uint8_t *end, Slice *text);

/* Read the next element into the reader's fields. Return false at the end or if it is invalid. */
static inline __attribute__((always_inline)) int listpack_next(ListpackReader *reader) {
    const uint8_t *ptr = reader->pos;
    size_t available = (size_t)(reader->end - ptr);
    if (available < 2) return 0;
    unsigned head = *ptr;
    size_t size = 1; /* without the backward length */
    reader->is_integer = 1;
    if (head < 0x80) reader->number = head;
    else if (head < 0xc0) {
        reader->is_integer = 0;
        reader->text = (Slice){(const char *)ptr + 1, head & 63};
        size += head & 63;
    } else if (head < 0xe0) {
        reader->number = (int64_t)(((head & 31) << 8 | ptr[1]) ^ 4096) - 4096;
        size = 2;
    } else if (head > 0xf0) {
        size += head == 0xf4 ? 8 : head - 0xef;
        if (head > 0xf4 || available <= size) return 0;
        int64_t number = (int8_t)ptr[size - 1];
        for (size_t i = size - 2; i; i--) number = number * 256 + ptr[i];
        reader->number = number;
    } else {
        Slice text;
        if (!(ptr = listpack_read_long_string(ptr, reader->end, &text))) return 0;
        reader->is_integer = 0;
        reader->text = text;
        reader->pos = ptr;
        reader->count++;
        return 1;
    }
    if (available <= size || ptr[size] != size) return 0;
    reader->pos = ptr + size + 1;
    reader->count++;
    return 1;
}

/* Like listpack_next, but return the element as a string, which is valid until the next call. */
int listpack_next_string(ListpackReader *reader, Slice *element);

/* Return whether the listpack has been read to its end, is not empty and has as many elements as its header says. */
int listpack_is_complete(const ListpackReader *reader);

/* Return a new Python list of the elements of a listpack as bytes, or None if it is empty or invalid. Return NULL, with
 * MemoryError set, if out of memory. */
PyObject *listpack_to_list(Slice listpack);

/* Return a new bytes object with the listpack of a Python list of bytes. Return NULL, with an exception set, on failure. */
PyObject *listpack_from_list(PyObject *items);

/* Convert a value of list-max-listpack-size to the maximum bytes and elements of a list node. */
void listpack_limits(int64_t setting, int64_t *size, int64_t *count);

/* Like listpack_limits, but for adding elements: a limit by count also implies at most 8 KiB. */
void listpack_insert_limits(int64_t setting, int64_t *size, int64_t *count);
#define LISTPACK_NO_LIMIT (1ll << 62)

/* Read an integer element that has been validated, and advance *ptr past it. */
static inline int64_t listpack_read_trusted_int(const uint8_t **ptr) {
    const uint8_t *p = *ptr;
    if (*p < 0x80) return *ptr += 2, *p;
    if (*p < 0xe0) return *ptr += 3, (((*p & 31) << 8 | p[1]) ^ 4096) - 4096;
    size_t size = *p == 0xf4 ? 8 : (size_t)*p - 0xef;
    int64_t number = 0;
    memcpy((char *)&number + 8 - size, p + 1, size); /* into the high bytes, so that the shift extends the sign */
    *ptr += size + 2;
    return number >> 8 * (8 - size);
}

#endif
