/* The primitives of RDB: lengths, integers and strings. rdb/rdb.h declares them, and node/binary/primitives.py
 * defines the format. */
#include "rdb/rdb.h"
#include "rdb/lzf.h"

enum { COMPRESS_MIN = 21, INT_TEXT_MAX = 11, LENGTH_MAX = 9 };

/* Writing --------------------------------------------------------------------------------------------------------------- */

/* Write the low `bytes` bytes of a number, most significant first. Return the address after them. */
static char *write_big_endian(char *to, uint64_t number, int bytes) {
    while (bytes--) *to++ = (char)(number >> 8 * bytes);
    return to;
}

/* Write a length in RDB's variable-size encoding. Return the address after it. */
static char *encode_length(char *to, uint64_t length) {
    if (length < 64) *to++ = (char)length;
    else if (length < 16384) to = write_big_endian(to, 0x4000 | length, 2);
    else {
        *to++ = (char)(length <= UINT32_MAX ? 0x80 : 0x81);
        to = write_big_endian(to, length, length <= UINT32_MAX ? 4 : 8);
    }
    return to;
}

bool rdb_write_length(Buffer *out, uint64_t length) {
    char *to = buffer_reserve(out, LENGTH_MAX);
    if (!to) return false;
    out->size += (size_t)(encode_length(to, length) - to);
    return true;
}

bool rdb_write_integer(Buffer *out, int64_t number) {
    char *to = buffer_reserve(out, 24);
    if (!to) return false;
    int bytes = number == (int8_t)number ? 1 : number == (int16_t)number ? 2 : number == (int32_t)number ? 4 : 0;
    if (bytes) {
        *to = (char)(bytes == 4 ? 0xc2 : 0xbf + bytes);
        memcpy(to + 1, &number, (size_t)bytes); /* little-endian: the low bytes come first */
        out->size += 1 + (size_t)bytes;
    } else {
        *to = (char)format_int64(to + 1, number);
        out->size += 1 + (size_t)*to;
    }
    return true;
}

bool rdb_write_string(Buffer *out, const char *text, size_t size, size_t compress_max) {
    int64_t number;
    if (size <= INT_TEXT_MAX && parse_int64(text, size, &number) && number == (int32_t)number)
        return rdb_write_integer(out, number);
    char *to = buffer_reserve(out, size + 2 * LENGTH_MAX + 1);
    if (!to) return false;
    if (size >= COMPRESS_MIN && size <= compress_max) {
        /* The compressed bytes follow two lengths, neither of which takes more space than the length `size`. */
        char head[2 * LENGTH_MAX + 1], *head_end = head;
        size_t length_size = (size_t)(encode_length(head, size) - head),
               compressed_size = lzf_compress(text, size, to + 1 + 2 * length_size, size - 4);
        if (compressed_size) {
            *head_end++ = (char)RDB_LZF;
            head_end = encode_length(encode_length(head_end, compressed_size), size);
            size_t head_size = (size_t)(head_end - head);
            memmove(to + head_size, to + 1 + 2 * length_size, compressed_size);
            memcpy(to, head, head_size);
            out->size += head_size + compressed_size;
            return true;
        }
    }
    char *from = to;
    to = encode_length(to, size);
    memcpy(to, text, size);
    out->size += (size_t)(to - from) + size;
    return true;
}

/* Reading --------------------------------------------------------------------------------------------------------------- */

int rdb_read_length(RdbInput *in, uint64_t *length) {
    if (!input_has(in, 1)) return 0;
    unsigned first = *in->pos++, more = first < 64 ? 0 : first < 128 ? 1 : first == 0x80 ? 4 : first == 0x81 ? 8 : 9;
    if (more == 9 || !input_has(in, more)) return 0;
    for (*length = first < 128 ? first & 63 : 0; more; more--) *length = *length << 8 | *in->pos++;
    return 1;
}

int rdb_read_integer(RdbInput *in, int64_t *number) {
    if (!input_has(in, 1) || *in->pos < 0xc0 || *in->pos > 0xc2) return 0;
    size_t bytes = 1u << (*in->pos & 3);
    if (!input_has(in, 1 + bytes)) return 0;
    int32_t value = 0;
    memcpy((char *)&value + 4 - bytes, in->pos + 1, bytes); /* into the high bytes, so that the shift extends the sign */
    *number = value >> 8 * (4 - bytes);
    in->pos += 1 + bytes;
    return 1;
}

int rdb_read_string(RdbInput *in, Slice *text, Buffer *scratch) {
    int64_t number;
    uint64_t size, compressed_size;
    if (!input_has(in, 1)) return 0;
    scratch->size = 0;
    if (*in->pos < 0xc0) {
        if (!rdb_read_length(in, &size) || size > INLINE_STRING_MAX || !input_has(in, size)) return 0;
        *text = (Slice){(const char *)in->pos, size};
        in->pos += size;
        return 1;
    }
    if (rdb_read_integer(in, &number)) {
        if (!buffer_reserve(scratch, 24)) return 0;
        *text = (Slice){scratch->data, (size_t)format_int64(scratch->data, number)};
        return 1;
    }
    if (*in->pos++ != RDB_LZF || !rdb_read_length(in, &compressed_size) || !rdb_read_length(in, &size)
        || size > INLINE_STRING_MAX || !input_has(in, compressed_size))
        return 0;
    /* Beyond LZF's maximum ratio: corrupt. */
    if (!size || size / 88 > compressed_size || !buffer_reserve(scratch, size)) return 0;
    if (!lzf_expand((const char *)in->pos, compressed_size, scratch->data, size)) return 0;
    in->pos += compressed_size;
    in->saved_bytes += (int64_t)size - (int64_t)compressed_size;
    *text = (Slice){scratch->data, size};
    return 1;
}
