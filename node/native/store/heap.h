/* The allocator for tables, entries and Python's objects. It always knows exactly how much memory is in use.
 *
 * Blocks of one size class share chunks of 256 KB. A block has no header, so the caller passes its size when freeing it.
 * After many blocks have been freed, the remaining ones can be compacted (store/defrag.c), so that whole chunks return to
 * the operating system. Python's objects are "pinned" blocks in chunks of their own, because only those that belong to a
 * value can be moved (store/defrag_objects.h). A block larger than BLOCK_MAX gets its own mapping. Not thread-safe: callers
 * hold the GIL. */
#ifndef HASHSLOT_STORE_HEAP_H
#define HASHSLOT_STORE_HEAP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define BLOCK_MAX 65536u
#define CHUNK_SIZE (1u << 18)

extern int64_t heap_live;        /* bytes in all allocated blocks, rounded up to their size class */
extern int64_t heap_python_live; /* the part of heap_live that Python has allocated (store/python_allocator.h) */
extern int64_t heap_resident;    /* the rest of heap_live plus the free blocks in between */
extern uint64_t heap_failures;   /* how often the operating system has refused memory, for this heap or a Buffer */

/* Return the resident bytes that are free between blocks, pinned or not. */
int64_t heap_count_gaps(void);

/* Allocate a 16-byte aligned block. Return NULL if out of memory. */
void *heap_alloc(size_t size);

/* Like heap_alloc, but fill the block with zeros. */
void *heap_alloc_zeroed(size_t size);

/* Free a block. `size` is the size that was requested for it. Does nothing for NULL. */
void heap_free(void *block, size_t size);

/* Allocate a block of at most BLOCK_MAX bytes for Python. Return NULL if out of memory. */
void *heap_alloc_pinned(size_t size);

/* Return the size of a block if it is from heap_alloc_pinned, and 0 for any other pointer. */
size_t heap_pinned_size(const void *block);

/* Free a block if it is from heap_alloc_pinned. Return whether it is. */
int heap_free_pinned(void *block);

/* Return the empty chunks that were retained for Python's temporary objects to the operating system. */
void heap_release_idle(void);

/* The reserve is address space that is given up when the operating system refuses an allocation, so that the running
 * command can finish instead of leaving half a change. Until it is restored, heap_live and heap_python_live include
 * HEAP_EXHAUSTED. That is above any limit, so the next write finds the node full. */
#define HEAP_EXHAUSTED ((int64_t)1 << 62)

/* Give up the reserve after an allocation of `size` bytes has failed. Return false if that cannot help. */
int heap_spend_reserve(size_t size);

/* Create the reserve if there is none, provided that a few megabytes remain available. */
void heap_restore_reserve(void);

/* Return how many bytes a block of the requested `size` really takes. */
size_t heap_block_size(size_t size);

/* Select chunks to evacuate, as many as the other chunks can absorb. Return whether there are any. If so, the caller
 * moves each block for which heap_should_move is true and then calls heap_end_defrag. */
int heap_begin_defrag(void);

/* Return whether a block is in a chunk that is being evacuated. */
int heap_should_move(const void *block, size_t size);

/* Move a block from heap_alloc if it should move and memory is available. Return its address. */
void *heap_move(void *block, size_t size);

/* Return whether `ptr`, which may come from any allocator, points into a pinned block that is being evacuated. */
bool heap_should_move_pinned(const void *ptr);

/* Like heap_move, for the pinned block that `ptr` points into, if any. Return the new address of that byte. */
void *heap_move_pinned(void *ptr);

/* Unmap a few of the chunks that evacuation has emptied. Return whether there were any.
 *
 * Entries are moved in hash order, so every chunk keeps some until the very end of a pass, and then all become empty at
 * once. Unmapping them there would stall the event loop in proportion to the memory recovered. */
int heap_release_evacuated(void);

/* Make the selected chunks that are not empty yet available for allocation again. Return the bytes that the
 * others have given back. */
int64_t heap_end_defrag(void);

#endif
