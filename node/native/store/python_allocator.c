/* The allocator that Python uses in a node. store/python_allocator.h documents the public functions. */
#include <Python.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>
#include "store/heap.h"
#include "store/poison.h"
#include "store/python_allocator.h"

static PyMemAllocatorEx original_mem, original_object;
static size_t pinned_limit; /* smaller blocks come from the heap */
static int pause_depth;

/* Add to the count of Python's bytes. */
static inline void count_bytes(int64_t size) {
    heap_live += size;
    heap_python_live += size;
}

/* Blocks of the original allocator -------------------------------------------------------------------------------------- */

/* The address is stored inverted, so that a leak checker does not take it for a reference. 0 marks a free position. */
typedef struct {
    uintptr_t inverted_address;
    size_t size;
} BlockRecord;

static BlockRecord *records; /* a hash table with linear probing, at most half full */
static size_t record_count, record_capacity;

/* Return the position at which the search for a block starts. */
static inline size_t record_home(uintptr_t inverted_address) {
    return (size_t)((uint64_t)inverted_address * 0x9e3779b97f4a7c15ull >> 32) & (record_capacity - 1);
}

/* Return the record of a block, or the free position where it belongs. The table must exist. */
static BlockRecord *seek_record(uintptr_t inverted_address) {
    size_t pos = record_home(inverted_address);
    while (records[pos].inverted_address && records[pos].inverted_address != inverted_address)
        pos = (pos + 1) & (record_capacity - 1);
    return records + pos;
}

/* Ensure space for one more record. Return false if out of memory. */
static bool reserve_record(void) {
    if (2 * (record_count + 1) <= record_capacity) return true;
    BlockRecord *old = records;
    size_t old_capacity = record_capacity, capacity = old_capacity ? 2 * old_capacity : 256;
    BlockRecord *grown = calloc(capacity, sizeof *grown);
    if (!grown) return false;
    records = grown;
    record_capacity = capacity;
    for (size_t i = 0; i < old_capacity; i++)
        if (old[i].inverted_address) *seek_record(old[i].inverted_address) = old[i];
    free(old);
    return true;
}

/* Count a block. Call reserve_record first. */
static void add_record(const void *block, size_t size) {
    *seek_record(~(uintptr_t)block) = (BlockRecord){~(uintptr_t)block, size};
    record_count++;
    count_bytes((int64_t)size);
}

/* Stop counting a block. Return its size, or 0 if it was not counted. */
static size_t remove_record(const void *block) {
    if (!record_count) return 0;
    BlockRecord *record = seek_record(~(uintptr_t)block);
    if (!record->inverted_address) return 0;
    size_t size = record->size, mask = record_capacity - 1, gap = (size_t)(record - records);
    for (size_t pos = (gap + 1) & mask; records[pos].inverted_address; pos = (pos + 1) & mask)
        if (((pos - record_home(records[pos].inverted_address)) & mask) >= ((pos - gap) & mask)) {
            records[gap] = records[pos];
            gap = pos;
        }
    records[gap].inverted_address = 0;
    record_count--;
    count_bytes(-(int64_t)size);
    return size;
}

/* Huge blocks ----------------------------------------------------------------------------------------------------------- */

enum { HUGE_MIN = 32 << 20, RELEASE_STEP = 8 << 20, DROPPED_MAX = 64 };

/* Huge blocks that Python has freed. The first `resident` bytes of each have yet to be released. */
static struct {
    PyMemAllocatorEx *origin;
    char *block;
    size_t resident;
} dropped[DROPPED_MAX];

static int dropped_count;

/* Free the last of the dropped blocks. */
static void free_last_dropped(void) {
    PyMemAllocatorEx *origin = dropped[--dropped_count].origin;
    origin->free(origin->ctx, dropped[dropped_count].block);
    dropped[dropped_count].block = NULL;
}

int python_allocator_release_step(void) {
    if (!dropped_count) return 0;
    size_t *resident = &dropped[dropped_count - 1].resident;
    if (*resident < 2 * RELEASE_STEP) {
        free_last_dropped();
        return dropped_count > 0;
    }
    uintptr_t page_mask = (uintptr_t)sysconf(_SC_PAGESIZE) - 1, start = (uintptr_t)dropped[dropped_count - 1].block;
    uintptr_t from = ((start + *resident) & ~page_mask) - RELEASE_STEP;
    madvise((void *)from, RELEASE_STEP, MADV_DONTNEED);
    *resident = from - start;
    return 1;
}

/* Before a huge allocation, free the dropped blocks, so that they cannot pile up. */
static void prepare_allocation(size_t size) {
    while (size >= HUGE_MIN && dropped_count) free_last_dropped();
}

/* Make memory available after an allocation of `size` bytes has failed. Return whether to try again. */
static int recover_memory(size_t size) {
    if (!dropped_count) return heap_spend_reserve(size);
    while (dropped_count) free_last_dropped();
    return 1;
}

enum { OWN_MAPPING_MIN = 1 << 20 };

/* Reallocate a block of the original allocator. One that grows gradually past OWN_MAPPING_MIN gets a mapping of its own.
 *
 * glibc resizes a mapping without copying it, but may keep a block below HUGE_MIN in its heap, where each growth can copy
 * it and pause the node. A huge allocation gets a mapping, unless the heap has a gap of that size, and keeps it when it
 * shrinks. A block that is created larger than OWN_MAPPING_MIN is left where it is. */
static void *resize_block(PyMemAllocatorEx *origin, void *block, size_t old_size, size_t size) {
    bool is_passing = pinned_limit && old_size < OWN_MAPPING_MIN && size >= OWN_MAPPING_MIN && size < 2 * old_size;
    void *huge = is_passing ? origin->malloc(origin->ctx, 2 * HUGE_MIN) : NULL;
    if (!huge) return origin->realloc(origin->ctx, block, size);
    void *shrunk = origin->realloc(origin->ctx, huge, size);
    void *moved = memcpy(shrunk ? shrunk : huge, block, old_size);
    origin->free(origin->ctx, block);
    return moved;
}

/* The allocator's functions. Their context is the original allocator ---------------------------------------------------- */

/* Allocate and count a block of the original allocator. Return NULL if out of memory. */
static void *alloc_recorded(PyMemAllocatorEx *origin, size_t size, int zeroed) {
    void *block;
    if (!reserve_record()) return NULL;
    prepare_allocation(size);
    do block = zeroed ? origin->calloc(origin->ctx, 1, size) : origin->malloc(origin->ctx, size);
    while (!block && recover_memory(size));
    if (block && !pause_depth) add_record(block, size);
    return block;
}

static void *counting_malloc(void *context, size_t size) {
    return size < pinned_limit && !pause_depth ? heap_alloc_pinned(size) : alloc_recorded(context, size, 0);
}

static void *counting_calloc(void *context, size_t count, size_t item_size) {
    size_t size = count * item_size; /* Python has checked for overflow */
    if (size >= pinned_limit || pause_depth) return alloc_recorded(context, size, 1);
    void *block = heap_alloc_pinned(size);
    return block ? memset(block, 0, size) : NULL;
}

static void counting_free(void *context, void *block) {
    PyMemAllocatorEx *origin = context;
    if (!block || heap_free_pinned(block)) return;
    size_t size = remove_record(block);
    if (size < HUGE_MIN || dropped_count == DROPPED_MAX) {
        origin->free(origin->ctx, block);
        return;
    }
    dropped[dropped_count].origin = origin;
    dropped[dropped_count].block = block;
    dropped[dropped_count++].resident = size;
}

/* Move the contents of a block of `old_size` bytes to a new block. Shrinking never fails. */
static void *move_to_new_block(void *context, void *block, size_t old_size, size_t size) {
    void *moved = counting_malloc(context, size);
    if (!moved) return size <= old_size ? block : NULL;
    memcpy(moved, block, size < old_size ? size : old_size);
    counting_free(context, block);
    return moved;
}

static void *counting_realloc(void *context, void *block, size_t size) {
    PyMemAllocatorEx *origin = context;
    if (!block) return counting_malloc(context, size);
    size_t old_size = heap_pinned_size(block);
    UNPOISON(block, old_size); /* the whole block is copied, or grown into */
    if (old_size && size <= old_size && heap_block_size(size) == old_size) return block;
    if (old_size) return move_to_new_block(context, block, old_size, size);
    if (!reserve_record()) return NULL;
    BlockRecord *record = seek_record(~(uintptr_t)block);
    if (record->inverted_address && size < pinned_limit) return move_to_new_block(context, block, record->size, size);
    old_size = remove_record(block);
    void *moved;
    prepare_allocation(size);
    do moved = resize_block(origin, block, old_size, size);
    while (!moved && recover_memory(size));
    if (moved && (old_size || !pause_depth)) add_record(moved, size);
    else if (old_size) add_record(block, old_size);
    return moved;
}

/* Installation ---------------------------------------------------------------------------------------------------------- */

/* Put the counting functions in front of the allocator of `domain`, which is saved in *original. */
static void install_in_domain(PyMemAllocatorDomain domain, PyMemAllocatorEx *original) {
    PyMemAllocatorEx counting = {original, counting_malloc, counting_calloc, counting_realloc, counting_free};
    PyMem_GetAllocator(domain, original);
    PyMem_SetAllocator(domain, &counting);
}

void python_allocator_install(int only_wrap) {
    if (original_mem.malloc) return;
    /* LeakSanitizer can find a leaked Python object only if it comes from malloc, which that variable then asks for. */
    pinned_limit = only_wrap || (IS_SANITIZED && getenv("PYTHONMALLOC")) ? 0 : BLOCK_MAX + 1;
    install_in_domain(PYMEM_DOMAIN_MEM, &original_mem);
    install_in_domain(PYMEM_DOMAIN_OBJ, &original_object);
}

void python_allocator_pause(int paused) { pause_depth += paused ? 1 : -1; }
