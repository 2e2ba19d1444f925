/* Counts Python's allocations in `heap_live`, so that every value is counted where it is allocated, whatever its type.
 *
 * Blocks of up to BLOCK_MAX come from the heap (store/heap.h), which knows their sizes. Larger ones come from Python's own
 * allocator, and a table records their sizes. Blocks that were allocated before the installation (the program itself) are
 * in neither: they are not counted, and go back to Python's own allocator. */
#ifndef HASHSLOT_STORE_PYTHON_ALLOCATOR_H
#define HASHSLOT_STORE_PYTHON_ALLOCATOR_H

/* Start counting, for the rest of the process's life. Later calls do nothing.
 *
 * only_wrap: take every block from the allocator that is installed now. That is slower, but is required if that allocator
 *   may be restored later, as by tracemalloc. */
void python_allocator_install(int only_wrap);

/* Stop (1) or resume (0) counting new blocks. Calls may nest. */
void python_allocator_pause(int paused);

/* Return a few megabytes of freed huge blocks to the operating system. Return whether there is more to do.
 *
 * Releasing half a gigabyte at once would stall the event loop for tens of milliseconds. */
int python_allocator_release_step(void);

#endif
