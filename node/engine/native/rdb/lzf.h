/* LZF, the compression of strings in RDB: the same bytes as the servers make, which keeps payloads comparable. */
#ifndef HASHSLOT_LZF_H
#define HASHSLOT_LZF_H
#include <stddef.h>

/* Compress into at most `room` bytes; how many it took, 0 when they are not enough. */
size_t lzf_compress(const char *text, size_t size, char *to, size_t room);
/* Expand to exactly `size` bytes. False when the packed bytes are damaged or make more or less. */
int lzf_expand(const char *packed, size_t packed_size, char *to, size_t size);

#endif
