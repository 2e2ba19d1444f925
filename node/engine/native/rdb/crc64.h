/* The checksum of RDB: node/persistence/crc64.py says which one it is. */
#ifndef HASHSLOT_CRC64_H
#define HASHSLOT_CRC64_H
#include <stddef.h>
#include <stdint.h>

/* That of `size` more bytes, behind those that gave `crc`. */
uint64_t crc64(uint64_t crc, const char *data, size_t size);

#endif
