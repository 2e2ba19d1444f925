/* Buffers, integers and replies. bridge/call.h documents the public functions. */
#include "bridge/call.h"
#include "store/heap.h"

/* Buffers --------------------------------------------------------------------------------------------------------------- */

enum { RETAINED_BYTES_MAX = 1 << 20, SCRATCH_BUFFERS_MAX = 64 };

static Buffer *large_scratch[SCRATCH_BUFFERS_MAX]; /* those that have outgrown RETAINED_BYTES_MAX */
static int large_scratch_count;

void buffer_release_if_large(Buffer *buffer) {
    if (buffer->capacity <= RETAINED_BYTES_MAX) return;
    free(buffer->data);
    *buffer = (Buffer){.is_scratch = buffer->is_scratch};
}

void release_scratch_buffers(void) {
    while (large_scratch_count) buffer_release_if_large(large_scratch[--large_scratch_count]);
}

char *buffer_grow(Buffer *buffer, size_t size) {
    size_t capacity = buffer->capacity ? buffer->capacity : 1024;
    while (capacity - buffer->size < size) capacity *= 2;
    char *ptr = realloc(buffer->data, capacity);
    heap_failures += !ptr;
    if (!ptr) return NULL;
    int becomes_large = buffer->capacity <= RETAINED_BYTES_MAX && capacity > RETAINED_BYTES_MAX;
    assert(large_scratch_count < SCRATCH_BUFFERS_MAX);
    if (buffer->is_scratch && becomes_large && large_scratch_count < SCRATCH_BUFFERS_MAX)
        large_scratch[large_scratch_count++] = buffer;
    buffer->data = ptr;
    buffer->capacity = capacity;
    return ptr + buffer->size;
}

bool buffer_append(Buffer *buffer, const char *text, size_t size) {
    char *to = buffer_reserve(buffer, size);
    if (!to) return false;
    copy_bytes(to, text, size);
    buffer->size += size;
    return true;
}

/* Arguments ------------------------------------------------------------------------------------------------------------- */

int format_int64(char *to, int64_t number) {
    char digits[20];
    int count = 0, size = 0;
    uint64_t remaining = number < 0 ? -(uint64_t)number : (uint64_t)number;
    if (number < 0) to[size++] = '-';
    do digits[count++] = (char)('0' + remaining % 10);
    while (remaining /= 10);
    while (count) to[size++] = digits[--count];
    return size;
}

int parse_int64(const char *text, size_t size, int64_t *number) {
    if (!size || size > 20 || text[0] > '9') return 0;
    int minus = text[0] == '-';
    size_t pos = (size_t)minus;
    if (pos == size || size - pos > 19 || (text[pos] == '0' && size > 1)) return 0;
    uint64_t value = 0;
    for (; pos < size; pos++) {
        unsigned digit = (unsigned)(text[pos] - '0');
        if (digit > 9) return 0;
        value = value * 10 + digit;
    }
    if (value > (1ull << 63) - (minus ? 0 : 1)) return 0;
    *number = (int64_t)(minus ? -value : value);
    return 1;
}

int is_keyword(const Slice *arg, const char *keyword) {
    size_t pos = 0;
    for (; pos < arg->size && keyword[pos]; pos++)
        if (arg->data[pos] != keyword[pos] && (keyword[pos] < 'A' || (arg->data[pos] & ~32) != keyword[pos])) return 0;
    return pos == arg->size && !keyword[pos];
}

/* Replies --------------------------------------------------------------------------------------------------------------- */

int reply_raw(Call *call, const char *line, size_t size) { return buffer_append(call->out, line, size); }

/* Write a RESP type byte, a number and CRLF. Return the address after them. */
static inline char *write_header(char *to, char type, int64_t number) {
    *to++ = type;
    if (number >= 0 && number < 10) *to++ = (char)('0' + number);
    else if (number >= 10 && number < 100) {
        *to++ = (char)('0' + number / 10);
        *to++ = (char)('0' + number % 10);
    } else to += format_int64(to, number);
    *to++ = '\r';
    *to++ = '\n';
    return to;
}

bool append_header(Buffer *out, char type, int64_t number) {
    char *to = buffer_reserve(out, 24);
    if (!to) return false;
    out->size += (size_t)(write_header(to, type, number) - to);
    return true;
}

bool append_bulk(Buffer *out, const char *text, size_t size) {
    char *start = buffer_reserve(out, size + 26);
    if (!start) return false;
    char *to = write_header(start, '$', (int64_t)size);
    copy_bytes(to, text, size);
    to[size] = '\r';
    to[size + 1] = '\n';
    out->size += (size_t)(to - start) + size + 2;
    return true;
}

int reply_integer(Call *call, int64_t number) { return append_header(call->out, ':', number); }

int reply_bulk(Call *call, const char *text, size_t size) { return append_bulk(call->out, text, size); }

int reply_nil(Call *call) { return call->resp == 3 ? reply_raw(call, "_\r\n", 3) : reply_raw(call, "$-1\r\n", 5); }

int reply_null_array(Call *call) { return call->resp == 3 ? reply_raw(call, "_\r\n", 3) : reply_raw(call, "*-1\r\n", 5); }

int reply_ok(Call *call) { return reply_raw(call, "+OK\r\n", 5); }

int reply_error(Call *call, const char *text, size_t size) {
    call->failed = 1;
    return reply_raw(call, "-", 1) && reply_raw(call, text, size) && reply_raw(call, "\r\n", 2);
}

int reply_array(Call *call, int64_t count) { return append_header(call->out, '*', count); }

int reply_set(Call *call, int64_t count) { return append_header(call->out, call->resp == 3 ? '~' : '*', count); }

int reply_map(Call *call, int64_t pairs) {
    return append_header(call->out, call->resp == 3 ? '%' : '*', call->resp == 3 ? pairs : 2 * pairs);
}
