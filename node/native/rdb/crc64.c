/* Reflected CRC-64 "Jones" by slicing-by-16: tables[k] is the contribution of a byte that is followed by k more bytes. */
#include "rdb/crc64.h"
#include <string.h>

#define POLYNOMIAL 0x95ac9329ac4bc9b5ull /* 0xad93d23594c935a9 with its bits reversed */

enum { STEP = 16 };

static uint64_t tables[STEP][256];

/* Compute the tables when the module is loaded. */
__attribute__((constructor)) static void init_tables(void) {
    for (int i = 0; i < 256; i++) {
        uint64_t crc = (uint64_t)i;
        for (int bit = 0; bit < 8; bit++) crc = crc & 1 ? crc >> 1 ^ POLYNOMIAL : crc >> 1;
        tables[0][i] = crc;
    }
    for (int k = 1; k < STEP; k++)
        for (int i = 0; i < 256; i++) tables[k][i] = tables[k - 1][i] >> 8 ^ tables[0][tables[k - 1][i] & 255];
}

uint64_t crc64(uint64_t crc, const char *data, size_t size) {
    const uint8_t *p = (const uint8_t *)data;
    for (; size >= STEP; size -= STEP, p += STEP) {
        uint64_t sum = 0;
#pragma GCC unroll 8
        for (int i = 0; i < 8; i++) sum ^= tables[STEP - 1 - i][(p[i] ^ crc >> 8 * i) & 255];
#pragma GCC unroll 8
        for (int i = 8; i < STEP; i++) sum ^= tables[STEP - 1 - i][p[i]];
        crc = sum;
    }
    for (; size; size--, p++) crc = crc >> 8 ^ tables[0][(crc ^ *p) & 255];
    return crc;
}
