/* LZF, the string compression of RDB. The output is byte for byte the same as Redis's, which keeps DUMP payloads
 * comparable. */
#ifndef HASHSLOT_RDB_LZF_H
#define HASHSLOT_RDB_LZF_H
#include <stddef.h>

/* Compress into at most `capacity` bytes. Return the compressed size, or 0 if it does not fit. */
size_t lzf_compress(const char *text, size_t size, char *to, size_t capacity);

/* Decompress to exactly `size` bytes. Return false if the input is corrupt or has a different uncompressed size. */
int lzf_expand(const char *packed, size_t packed_size, char *to, size_t size);

#endif
