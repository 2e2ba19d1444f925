/* The allocator for tables and entries. It always knows exactly how much memory is in use.
 *
 * Blocks of one size class share chunks of 256 KB. A block has no header, so the caller passes its size when freeing it.
 * After many blocks have been freed, the remaining ones can be compacted (store/defrag.c), so that whole chunks return to
 * the operating system. A block larger than BLOCK_MAX gets its own mapping. Not thread-safe: callers hold the GIL. */
#ifndef HASHSLOT_STORE_HEAP_H
#define HASHSLOT_STORE_HEAP_H

#include <stddef.h>
#include <stdint.h>

#define BLOCK_MAX 65536u
#define CHUNK_SIZE (1u << 18)

extern int64_t heap_live;     /* bytes in allocated blocks, rounded up to their size class */
extern int64_t heap_resident; /* heap_live plus the free blocks in between: what the operating system has provided */

/* Allocate a 16-byte aligned block. Return NULL if out of memory. */
void *heap_alloc(size_t size);

/* Like heap_alloc, but fill the block with zeros. */
void *heap_alloc_zeroed(size_t size);

/* Free a block. `size` is the size that was requested for it. Does nothing for NULL. */
void heap_free(void *block, size_t size);

/* Count `size` bytes that were allocated elsewhere for a value as heap usage, until the process is next measured. */
void heap_add_external(size_t size);

/* Stop counting the bytes from heap_add_external. Called when the process's memory is measured. */
void heap_reset_external(void);

/* Return how many bytes a block of the requested `size` really takes. */
size_t heap_block_size(size_t size);

/* Select chunks to evacuate, as many as the other chunks can absorb. Return whether there are any. If so, the caller
 * moves each block for which heap_should_move is true and then calls heap_end_defrag. */
int heap_begin_defrag(void);

/* Return whether a block is in a chunk that is being evacuated. */
int heap_should_move(const void *block, size_t size);

/* Make the selected chunks that are not empty yet available for allocation again. */
void heap_end_defrag(void);

#endif
