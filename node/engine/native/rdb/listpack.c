/* Elements of listpacks: listpack.h says what each of these does. */
#include "rdb/listpack.h"

size_t listpack_number_size(int64_t number) {
    if (number >= 0 && number <= 127) return 2;
    if (number >= -4096 && number <= 4095) return 3;
    if (number >= -32768 && number <= 32767) return 4;
    if (number >= -8388608 && number <= 8388607) return 5;
    return number >= INT32_MIN && number <= INT32_MAX ? 6 : 10;
}

/* Bytes of the length behind an element of `size` bytes; the bounds are one short of what seven bits hold. */
static size_t tail_size(size_t size) {
    return size < 128 ? 1 : size < 16383 ? 2 : size < 2097151 ? 3 : size < 268435455 ? 4 : 5;
}

size_t listpack_text_size(const char *text, size_t size) {
    int64_t number;
    if (read_number(text, size, &number)) return listpack_number_size(number);
    if (size < 64) return size + 2;
    size += size < 4096 ? 2 : 5;
    return size + tail_size(size);
}

char *listpack_number(char *to, int64_t number) {
    size_t size = listpack_number_size(number);
    if (size == 2) *to++ = (char)number;
    else if (size == 3) {
        *to++ = (char)(0xc0 | (number >> 8 & 31));
        *to++ = (char)number;
    } else {
        *to++ = (char)(size == 10 ? 0xf4 : 0xed + size);        /* f1, f2, f3: of 2, 3 and 4 bytes */
        memcpy(to, &number, size - 2);                          /* its lowest ones, which come first */
        to += size - 2;
    }
    *to++ = (char)(size - 1);
    return to;
}

char *listpack_tail(char *to, size_t size) {
    size_t bytes = tail_size(size);
    for (size_t at = bytes; at; at--, size >>= 7) to[at - 1] = (char)((size & 127) | (at > 1 ? 128 : 0));
    return to + bytes;
}

char *listpack_text(char *to, const char *text, size_t size) {
    int64_t number;
    if (read_number(text, size, &number)) return listpack_number(to, number);
    size_t head = size < 64 ? 1 : size < 4096 ? 2 : 5;
    if (head == 1) *to = (char)(0x80 | size);
    else if (head == 2) {
        to[0] = (char)(0xe0 | size >> 8);
        to[1] = (char)size;
    } else {
        uint32_t length = (uint32_t)size;
        *to = (char)0xf0;
        memcpy(to + 1, &length, 4);
    }
    memcpy(to + head, text, size);
    return listpack_tail(to + head + size, head + size);
}

void listpack_limits(int64_t setting, int64_t *size, int64_t *count) {
    static const int64_t sizes[] = {4096, 8192, 16384, 32768, 65536};
    *size = setting >= 0 ? LISTPACK_NO_LIMIT : sizes[(setting < -5 ? 5 : -setting) - 1];
    *count = setting < 0 ? LISTPACK_NO_LIMIT : setting ? setting : 1;
}

void listpack_room(int64_t setting, int64_t *size, int64_t *count) {
    listpack_limits(setting, size, count);
    if (setting >= 0) *size = 8192;
}

/* Reading ------------------------------------------------------------------------------------------------------------ */

int pack_open(Pack *pack, const Text *listpack) {
    uint32_t size;
    uint16_t count;
    if (listpack->size < LISTPACK_AROUND) return 0;
    memcpy(&size, listpack->at, 4);
    memcpy(&count, listpack->at + 4, 2);
    pack->at = (const uint8_t *)listpack->at + 6;
    pack->end = (const uint8_t *)listpack->at + listpack->size - 1;
    pack->count = 0;
    pack->announced = count;
    pack->number = 0;
    return size == listpack->size && *pack->end == 0xff;
}

int pack_is_read(const Pack *pack) {
    return pack->at == pack->end && pack->count && (pack->announced == 0xffff || pack->announced == pack->count);
}

int pack_item(Pack *pack) {
    const uint8_t *at = pack->at, *end = pack->end;
    if (end - at < 2) return 0;
    unsigned head = *at;
    size_t before = 1, size = 0;        /* bytes of the head, and of the text or number behind it */
    pack->is_number = head < 0x80 || (head >= 0xc0 && head < 0xe0) || head > 0xf0;
    if (head < 0x80) pack->number = head;
    else if (head < 0xc0) size = head & 63;
    else if (head < 0xe0) {
        pack->number = (int64_t)((head & 31) << 8 | at[1]);
        if (pack->number > 4095) pack->number -= 8192;
        size = 1;
    } else if (head < 0xf0) {
        size = (size_t)(head & 15) << 8 | at[1];
        before = 2;
    } else if (head == 0xf0) {
        uint32_t length;
        if (end - at < 6) return 0;
        memcpy(&length, at + 1, 4);
        size = length;
        before = 5;
    } else {
        size = head == 0xf4 ? 8 : head - 0xef;
        if (head > 0xf4 || (size_t)(end - at) <= size) return 0;
        pack->number = 0;
        memcpy((char *)&pack->number + 8 - size, at + 1, size);         /* its highest bytes, so that the sign is right */
        pack->number >>= 8 * (8 - size);
    }
    if ((size_t)(end - at) <= before + size) return 0;
    pack->text = (Text){(const char *)at + before, size};
    if (before + size < 128) {
        if (at[before + size] != before + size) return 0;
        pack->at = at + before + size + 1;
        pack->count++;
        return 1;
    }
    char tail[8];
    size_t bytes = (size_t)(listpack_tail(tail, before + size) - tail);
    at += before + size;
    if ((size_t)(end - at) < bytes || memcmp(at, tail, bytes)) return 0;
    pack->at = at + bytes;
    pack->count++;
    return 1;
}

int pack_next(Pack *pack, Text *element) {
    if (!pack_item(pack)) return 0;
    *element = pack->is_number ? (Text){pack->digits, (size_t)write_number(pack->digits, pack->number)} : pack->text;
    return 1;
}
