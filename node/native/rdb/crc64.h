/* The checksum of RDB files. node/binary/crc64.py specifies it. */
#ifndef HASHSLOT_RDB_CRC64_H
#define HASHSLOT_RDB_CRC64_H
#include <stddef.h>
#include <stdint.h>

/* Return the checksum `crc` extended by `size` more bytes. */
uint64_t crc64(uint64_t crc, const char *data, size_t size);

#endif
