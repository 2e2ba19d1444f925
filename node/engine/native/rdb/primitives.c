/* The atoms of RDB, lengths, numbers and strings: rdb.h. node/persistence/wire.py defines them. */
#include "rdb/rdb.h"
#include "rdb/lzf.h"

enum { COMPRESSED_FROM = 21, INT_TEXT_MAX = 11, LENGTH_MAX = 9 };

/* Writing ------------------------------------------------------------------------------------------------------------ */

static char *big_endian(char *to, uint64_t number, int bytes) {
    while (bytes--) *to++ = (char)(number >> 8 * bytes);
    return to;
}

static char *write_length(char *to, uint64_t length) {
    if (length < 64) *to++ = (char)length;
    else if (length < 16384) to = big_endian(to, 0x4000 | length, 2);
    else {
        *to++ = (char)(length <= UINT32_MAX ? 0x80 : 0x81);
        to = big_endian(to, length, length <= UINT32_MAX ? 4 : 8);
    }
    return to;
}

int rdb_add_length(Buffer *out, uint64_t length) {
    char *to = buffer_room(out, LENGTH_MAX);
    if (!to) return -1;
    out->size += (size_t)(write_length(to, length) - to);
    return 0;
}

int rdb_add_number(Buffer *out, int64_t number) {
    char *to = buffer_room(out, 24);
    if (!to) return -1;
    int bytes = number == (int8_t)number ? 1 : number == (int16_t)number ? 2 : number == (int32_t)number ? 4 : 0;
    if (bytes) {
        *to = (char)(bytes == 4 ? 0xc2 : 0xbf + bytes);
        memcpy(to + 1, &number, (size_t)bytes);         /* its lowest ones, which come first */
        out->size += 1 + (size_t)bytes;
    } else {
        *to = (char)write_number(to + 1, number);
        out->size += 1 + (size_t)*to;
    }
    return 0;
}

int rdb_add_string(Buffer *out, const char *text, size_t size, size_t compress) {
    int64_t number;
    if (size <= INT_TEXT_MAX && read_number(text, size, &number) && number == (int32_t)number) return rdb_add_number(out, number);
    char *to = buffer_room(out, size + 2 * LENGTH_MAX + 1);
    if (!to) return -1;
    if (size >= COMPRESSED_FROM && size <= compress) {
        /* The packed bytes stand behind both lengths, which take as much room as lengths of `size` at the most. */
        char head[2 * LENGTH_MAX + 1], *behind = head;
        size_t room = (size_t)(write_length(head, size) - head), packed = lzf_compress(text, size, to + 1 + 2 * room, size - 4);
        if (packed) {
            *behind++ = (char)RDB_LZF;
            behind = write_length(write_length(behind, packed), size);
            size_t before = (size_t)(behind - head);
            memmove(to + before, to + 1 + 2 * room, packed);
            memcpy(to, head, before);
            out->size += before + packed;
            return 0;
        }
    }
    char *from = to;
    to = write_length(to, size);
    memcpy(to, text, size);
    out->size += (size_t)(to - from) + size;
    return 0;
}

/* Reading ------------------------------------------------------------------------------------------------------------ */

int rdb_read_length(Input *in, uint64_t *length) {
    if (!input_has(in, 1)) return 0;
    unsigned first = *in->at++, more = first < 64 ? 0 : first < 128 ? 1 : first == 0x80 ? 4 : first == 0x81 ? 8 : 9;
    if (more == 9 || !input_has(in, more)) return 0;
    for (*length = first < 128 ? first & 63 : 0; more; more--) *length = *length << 8 | *in->at++;
    return 1;
}

int rdb_read_number(Input *in, int64_t *number) {
    if (!input_has(in, 1) || *in->at < 0xc0 || *in->at > 0xc2) return 0;
    size_t bytes = 1u << (*in->at & 3);
    if (!input_has(in, 1 + bytes)) return 0;
    int32_t value = 0;
    memcpy((char *)&value + 4 - bytes, in->at + 1, bytes);          /* its highest bytes, so that the sign is right */
    *number = value >> 8 * (4 - bytes);
    in->at += 1 + bytes;
    return 1;
}

int rdb_read_string(Input *in, Text *text, Buffer *made) {
    int64_t number;
    uint64_t size, packed;
    if (!input_has(in, 1)) return 0;
    made->size = 0;
    if (*in->at < 0xc0) {
        if (!rdb_read_length(in, &size) || !input_has(in, size)) return 0;
        *text = (Text){(const char *)in->at, size};
        in->at += size;
        return 1;
    }
    if (rdb_read_number(in, &number)) {
        if (!buffer_room(made, 24)) return 0;
        *text = (Text){made->at, (size_t)write_number(made->at, number)};
        return 1;
    }
    if (*in->at++ != RDB_LZF || !rdb_read_length(in, &packed) || !rdb_read_length(in, &size) || !input_has(in, packed)) return 0;
    if (!size || size / 88 > packed || !buffer_room(made, size)) return 0;       /* more than it can be: a lie */
    if (!lzf_expand((const char *)in->at, packed, made->at, size)) return 0;
    in->at += packed;
    *text = (Text){made->at, size};
    return 1;
}
