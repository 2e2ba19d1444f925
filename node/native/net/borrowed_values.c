/* Replies with gaps for large values. net/borrowed_values.h documents the public functions. */
#include "net/borrowed_values.h"
#include "net/engine.h"
#include "net/system.h"
#include <sys/uio.h>

BorrowedValues borrowed;

int reply_borrowed(Call *call, PyObject *owner, const Slice *value) {
    Buffer *out = call->out;
    const Engine *engine = (const Engine *)call;
    /* The next command of a transaction or script may change the value, and push messages move replies. */
    if (out != borrowed.out || engine->atomic_depth || engine->receives_pushes || borrowed.count == BORROWED_VALUES_MAX)
        return reply_slice(call, value);
    char *to = buffer_reserve(out, value->size + 26);
    if (!to) return DECLINED;
    *to++ = '$';
    to += format_int64(to, (int64_t)value->size);
    memcpy(to, "\r\n", 2);
    memcpy(to + 2 + value->size, "\r\n", 2);
    size_t offset = (size_t)(to + 2 - out->data);
    borrowed.has_bytearrays |= PyByteArray_Check(owner);
    borrowed.gaps[borrowed.count].owner = Py_NewRef(owner);
    borrowed.gaps[borrowed.count].offset = offset;
    borrowed.gaps[borrowed.count++].value = *value;
    out->size = offset + value->size + 2;
    return DONE;
}

void fill_gaps(size_t start) {
    for (int i = 0; i < borrowed.count; i++) {
        const Slice *value = &borrowed.gaps[i].value;
        size_t offset = borrowed.gaps[i].offset;
        if (offset + value->size > start) memcpy(borrowed.out->data + offset, value->data, value->size);
        Py_DECREF(borrowed.gaps[i].owner);
    }
    borrowed.count = borrowed.has_bytearrays = 0;
}

ssize_t send_with_borrowed_values(int fd, size_t start) {
    struct iovec pieces[2 * BORROWED_VALUES_MAX + 1], *next = pieces;
    const Buffer *out = borrowed.out;
    size_t position = start;
    for (int i = 0; i < borrowed.count; i++) {
        const Slice *value = &borrowed.gaps[i].value;
        *next++ = (struct iovec){out->data + position, borrowed.gaps[i].offset - position};
        *next++ = (struct iovec){(void *)value->data, value->size};
        position = borrowed.gaps[i].offset + value->size;
    }
    *next++ = (struct iovec){out->data + position, out->size - position};
    ssize_t sent = sendmsg(fd, &(struct msghdr){.msg_iov = pieces, .msg_iovlen = (int)(next - pieces)}, MSG_NOSIGNAL);
    fill_gaps(start + (size_t)(sent > 0 ? sent : 0));
    return sent;
}
