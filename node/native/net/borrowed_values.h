/* Sending large values straight from the keyspace, without copying them to the reply buffer.
 *
 * The reply buffer gets a gap of the value's size, so that all offsets and limits hold as if it had been copied. Invariant:
 * gaps exist only while one client's input is served and its replies are sent at once. Whatever may read the buffer or
 * change a borrowed bytearray in that time must call copy_borrowed_values first. */
#ifndef HASHSLOT_NET_BORROWED_VALUES_H
#define HASHSLOT_NET_BORROWED_VALUES_H
#include "net/command_table.h"

enum {
    BORROWED_BYTES_MIN = 4096, /* a smaller value is copied faster than the kernel handles two more pieces */
    BORROWED_VALUES_MAX = 64
};

typedef struct {
    Buffer *out; /* the reply buffer that may have gaps; NULL if none may */
    int count;
    bool has_bytearrays;

    struct {
        size_t offset; /* of the gap in `out`, in ascending order */
        Slice value;
        PyObject *owner; /* the object that holds `value`; owned */
    } gaps[BORROWED_VALUES_MAX];
} BorrowedValues;

extern __attribute__((visibility("hidden"))) BorrowedValues borrowed;

/* Like reply_slice, for the `value` of at least BORROWED_BYTES_MIN bytes of `owner`, a bytes object or a bytearray. */
int reply_borrowed(Call *call, PyObject *owner, const Slice *value);

/* Return whether the gaps may stay while `command` runs. */
static inline bool may_keep_gaps(const Command *command) {
    return command->traits & IS_DATA && !(borrowed.has_bytearrays && command->flags & CMD_WRITE);
}

/* Fill the gaps that end after offset `start`, and forget all of them. */
void fill_gaps(size_t start);

/* Fill all gaps, so that the reply buffer is complete and no longer depends on the keyspace. */
static inline void copy_borrowed_values(void) {
    if (borrowed.count) fill_gaps(0);
}

/* Send `borrowed.out` from offset `start`, like `send`, and fill the gaps in what the socket has not accepted. */
ssize_t send_with_borrowed_values(int fd, size_t start);

#endif
