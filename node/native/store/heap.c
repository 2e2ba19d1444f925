/* The allocator for tables, entries and Python's objects. store/heap.h documents the public functions. */
#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include "store/check.h"
#include "store/heap.h"
#include "store/poison.h"

int64_t heap_live, heap_python_live, heap_resident;
uint64_t heap_failures;
static int64_t pinned_gaps; /* the bytes of the free blocks between the pinned ones */

int64_t heap_count_gaps(void) { return heap_resident - (heap_live - heap_python_live) + pinned_gaps; }

#ifndef MAP_ANONYMOUS
#define MAP_ANONYMOUS MAP_ANON
#endif
#ifndef MAP_POPULATE
#define MAP_POPULATE 0
#endif

/* Size classes ---------------------------------------------------------------------------------------------------------- */

/* Steps of 16 bytes up to 1 KB, then eight classes per doubling. */
enum { FINE_CLASSES = 64, CLASSES = FINE_CLASSES + 6 * 8 };

/* Return the size class for a request of `size` bytes. */
static inline unsigned size_class(size_t size) {
    if (size <= FINE_CLASSES * 16) return size ? (unsigned)((size - 1) >> 4) : 0;
    unsigned top = 63 - (unsigned)__builtin_clzll(size - 1);
    return FINE_CLASSES + (top - 10) * 8 + (unsigned)((size - 1) >> (top - 3)) - 8;
}

/* Return the block size of a size class. */
static inline size_t class_size(unsigned class) {
    if (class < FINE_CLASSES) return (class + 1) * 16;
    return (size_t)((class - FINE_CLASSES) % 8 + 9) << ((class - FINE_CLASSES) / 8 + 7);
}

/* Large blocks ---------------------------------------------------------------------------------------------------------- */

/* The header records the origin: MAPPED, or ALIGNED (posix_memalign) if mmap failed. */
enum { PAGE = 4096, MAPPING_HEADER = 16 };

enum { MAPPED = 1, ALIGNED = 2 };

/* Return the size of the mapping for a large block: its header plus `size`, in whole pages. */
static size_t mapped_size(size_t size) { return (size + MAPPING_HEADER + PAGE - 1) & ~(size_t)(PAGE - 1); }

/* Map anonymous memory. Return NULL on failure. */
static void *map_pages(size_t size, int flags) {
    void *ptr = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | flags, -1, 0);
    return ptr == MAP_FAILED ? NULL : ptr;
}

/* Return memory to the operating system. */
static void unmap_pages(void *ptr, size_t size) {
    UNPOISON(ptr, size);
    if (munmap(ptr, size)) madvise(ptr, size, MADV_DONTNEED); /* munmap fails at the limit on the number of mappings */
}

enum { RESERVE_SIZE = 32 << 20, RESERVE_MARGIN = 4 << 20 };

static void *reserve; /* never touched, so it takes no physical memory */

int heap_spend_reserve(size_t size) {
    heap_failures++;
    if (!reserve || size > RESERVE_SIZE / 4) return 0;
    unmap_pages(reserve, RESERVE_SIZE);
    reserve = NULL;
    heap_live += HEAP_EXHAUSTED;
    heap_python_live += HEAP_EXHAUSTED;
    return 1;
}

void heap_restore_reserve(void) {
    if (reserve || !(reserve = map_pages(RESERVE_SIZE + RESERVE_MARGIN, 0))) return;
    unmap_pages((char *)reserve + RESERVE_SIZE, RESERVE_MARGIN);
    heap_live %= HEAP_EXHAUSTED;
    heap_python_live %= HEAP_EXHAUSTED;
}

/* Allocate a block larger than BLOCK_MAX. Return NULL if out of memory. */
static void *alloc_large(size_t size) {
    size_t total = mapped_size(size);
    uint64_t origin = MAPPED;
    void *ptr = map_pages(total, MAP_POPULATE);
    if (!ptr) {
        origin = ALIGNED;
        if (posix_memalign(&ptr, PAGE, total)) return heap_spend_reserve(total) ? alloc_large(size) : NULL;
    }
    memcpy(ptr, &origin, sizeof origin);
    POISON((char *)ptr + MAPPING_HEADER + size, total - MAPPING_HEADER - size);
    heap_live += (int64_t)total;
    heap_resident += (int64_t)total;
    return (char *)ptr + MAPPING_HEADER;
}

/* Free a block from alloc_large. */
static void free_large(void *block, size_t size) {
    uint64_t origin;
    void *ptr = (char *)block - MAPPING_HEADER;
    memcpy(&origin, ptr, sizeof origin);
    assert(origin == MAPPED || origin == ALIGNED);
    heap_live -= (int64_t)mapped_size(size);
    heap_resident -= (int64_t)mapped_size(size);
    if (origin == MAPPED) unmap_pages(ptr, mapped_size(size));
    else free(ptr);
}

size_t heap_block_size(size_t size) { return size > BLOCK_MAX ? mapped_size(size) : class_size(size_class(size)); }

void *heap_alloc_zeroed(size_t size) {
    void *block = heap_alloc(size);
    return block ? memset(block, 0, size) : NULL;
}

/* Chunks ---------------------------------------------------------------------------------------------------------------- */

/* The header of a chunk, followed by its blocks.
 *
 * free_list: freed blocks, each of which stores the address of the next.
 * touched: the offset up to which blocks have ever been allocated. Memory after it is not resident yet. */
typedef struct Chunk {
    struct Chunk *next, *prev;
    void *free_list;
    uint32_t touched, size, live, capacity, class;
    int is_evacuating, is_idle;
} Chunk;

enum { CHUNK_HEADER = 64, RETAIN_MAX = 65536 };

typedef char chunk_header_fits[sizeof(Chunk) <= CHUNK_HEADER ? 1 : -1];

/* Per size class, the chunks that have a free block. The class of a pinned chunk is its size class plus CLASSES. */
static Chunk *open_chunks[2 * CLASSES];
static Chunk *evacuating;       /* the chunks that defragmentation is emptying */
static Chunk *evacuated;        /* those that it has emptied; they are unmapped a few at a time */
static int64_t evacuated_bytes; /* the resident bytes of the chunks that the current pass has emptied */

/* Return the chunk that contains a block. */
static inline Chunk *containing_chunk(const void *block) {
    return (Chunk *)((uintptr_t)block & ~(uintptr_t)(CHUNK_SIZE - 1));
}

/* Insert a chunk at the head of a doubly linked list. */
static void chunk_list_add(Chunk **list, Chunk *chunk) {
    chunk->prev = NULL;
    chunk->next = *list;
    if (chunk->next) chunk->next->prev = chunk;
    *list = chunk;
}

/* Remove a chunk from a doubly linked list. */
static void chunk_list_remove(Chunk **list, Chunk *chunk) {
    if (chunk->prev) chunk->prev->next = chunk->next;
    else *list = chunk->next;
    if (chunk->next) chunk->next->prev = chunk->prev;
}

/* Map memory for a chunk, aligned to CHUNK_SIZE. Return NULL on failure. */
static Chunk *map_chunk(void) {
    static uintptr_t hint; /* the aligned space below the previous chunk is mostly free, which saves three system calls */
    char *ptr = mmap((void *)hint, CHUNK_SIZE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (ptr == MAP_FAILED) return NULL;
    if (containing_chunk(ptr) != (Chunk *)ptr) {
        unmap_pages(ptr, CHUNK_SIZE);
        ptr = map_pages(2 * CHUNK_SIZE, 0);
        if (!ptr) return NULL;
        char *aligned = (char *)containing_chunk(ptr + CHUNK_SIZE - 1);
        if (aligned > ptr) unmap_pages(ptr, (size_t)(aligned - ptr));
        unmap_pages(aligned + CHUNK_SIZE, (size_t)(ptr + CHUNK_SIZE - aligned));
        ptr = aligned;
    }
#ifdef MADV_NOHUGEPAGE
    madvise(ptr, CHUNK_SIZE, MADV_NOHUGEPAGE); /* most chunks start out mostly unused */
#endif
    hint = (uintptr_t)ptr - CHUNK_SIZE;
    return (Chunk *)ptr;
}

/* One byte for each possible chunk, which is set if it is pinned. There is a table for each 4 GB of address space. */
enum { REGION_SHIFT = 32, REGIONS = 1 << 16, CHUNKS_PER_REGION = (1ull << REGION_SHIFT) / CHUNK_SIZE };

static unsigned char *pinned_flags[REGIONS];

/* Return whether a pointer, which may come from any allocator, is in a pinned chunk. */
static inline int is_pinned(const void *block) {
    uint64_t address = (uintptr_t)block;
    const unsigned char *flags = address >> REGION_SHIFT < REGIONS ? pinned_flags[address >> REGION_SHIFT] : NULL;
    return flags && flags[address / CHUNK_SIZE % CHUNKS_PER_REGION];
}

/* Record whether a chunk is pinned. Return false if out of memory. */
static bool set_pinned(const Chunk *chunk, unsigned char pinned) {
    uint64_t address = (uintptr_t)chunk;
    unsigned char **flags = &pinned_flags[address >> REGION_SHIFT];
    if (!*flags && !(*flags = calloc(CHUNKS_PER_REGION, 1))) return false;
    (*flags)[address / CHUNK_SIZE % CHUNKS_PER_REGION] = pinned;
    return true;
}

/* Create an empty chunk for a class and add it to `open_chunks`. Return NULL if out of memory. */
static Chunk *new_chunk(unsigned class) {
    Chunk *chunk = map_chunk();
    if (!chunk) return heap_spend_reserve(CHUNK_SIZE) ? new_chunk(class) : NULL;
    if (class >= CLASSES && !set_pinned(chunk, 1)) {
        unmap_pages(chunk, CHUNK_SIZE);
        return NULL;
    }
    uint32_t size = (uint32_t)class_size(class % CLASSES);
    *chunk = (Chunk){.touched = CHUNK_HEADER, .size = size, .capacity = (CHUNK_SIZE - CHUNK_HEADER) / size, .class = class};
    POISON((char *)chunk + CHUNK_HEADER, CHUNK_SIZE - CHUNK_HEADER);
    chunk_list_add(&open_chunks[class], chunk);
    return chunk;
}

/* Take a block of at least `size` bytes from a chunk. Return NULL if out of memory. */
static inline void *take_block(size_t size, int pinned) {
    unsigned class = size_class(size) + (pinned ? CLASSES : 0);
    Chunk *chunk = open_chunks[class];
    if (!chunk && !(chunk = new_chunk(class))) return NULL;
    void *block = chunk->free_list;
    if (block) {
        UNPOISON(block, sizeof block);
        memcpy(&chunk->free_list, block, sizeof block);
        POISON(block, sizeof block);
        if (pinned) pinned_gaps -= chunk->size;
    } else {
        block = (char *)chunk + chunk->touched;
        chunk->touched += chunk->size;
        if (!pinned) heap_resident += chunk->size;
    }
    UNPOISON(block, size);
    heap_live += chunk->size;
    if (pinned) heap_python_live += chunk->size;
    if (++chunk->live == chunk->capacity) chunk_list_remove(&open_chunks[class], chunk);
    return block;
}

#ifndef NDEBUG
/* Assert that each block of a chunk that has ever been allocated is either live or in its free list. */
__attribute__((no_sanitize_address)) static void check_chunk(const Chunk *chunk) {
    uint32_t count = chunk->live;
    for (void **block = chunk->free_list; block; block = *block, count++)
        assert(containing_chunk(block) == chunk && count < chunk->capacity);
    assert(CHUNK_HEADER + count * chunk->size == chunk->touched);
}
#endif

/* Put a block back into its chunk. */
static inline void return_block(Chunk *chunk, void *block) {
    assert(chunk->live && block != chunk->free_list && ((char *)block - (char *)chunk - CHUNK_HEADER) % chunk->size == 0);
    CHECK_STRUCTURE(check_chunk(chunk), chunk->touched / chunk->size - chunk->live);
    UNPOISON(block, sizeof block);
    memcpy(block, &chunk->free_list, sizeof block);
    POISON(block, chunk->size);
    chunk->free_list = block;
    heap_live -= chunk->size;
    if (chunk->live-- == chunk->capacity) chunk_list_add(&open_chunks[chunk->class], chunk);
}

/* Return whether an empty chunk is worth keeping: it is the only open chunk of its class, and little of it was touched. */
static inline int is_worth_retaining(const Chunk *chunk) {
    return chunk->touched <= RETAIN_MAX && !chunk->is_evacuating && !chunk->prev && !chunk->next;
}

/* Unmap an empty chunk, unless it is worth retaining. */
static void release_chunk(Chunk *chunk) {
    if (chunk->class < CLASSES) heap_resident -= chunk->touched - CHUNK_HEADER;
    else pinned_gaps -= chunk->touched - CHUNK_HEADER;
    if (is_worth_retaining(chunk)) {
        chunk->free_list = NULL;
        chunk->touched = CHUNK_HEADER;
        return;
    }
    chunk_list_remove(chunk->is_evacuating ? &evacuated : &open_chunks[chunk->class], chunk);
    if (chunk->class >= CLASSES) set_pinned(chunk, 0);
    unmap_pages(chunk, CHUNK_SIZE);
}

/* Queue a chunk that evacuation has emptied for heap_release_evacuated. */
static void finish_evacuation(Chunk *chunk) {
    chunk_list_remove(&evacuating, chunk);
    chunk_list_add(&evacuated, chunk);
    evacuated_bytes += chunk->touched - CHUNK_HEADER;
}

void *heap_alloc(size_t size) { return size > BLOCK_MAX ? alloc_large(size) : take_block(size, 0); }

void heap_free(void *block, size_t size) {
    if (!block) return;
    if (size > BLOCK_MAX) {
        free_large(block, size);
        return;
    }
    Chunk *chunk = containing_chunk(block);
    assert(chunk->class == size_class(size));
    return_block(chunk, block);
    if (chunk->live) return;
    if (chunk->is_evacuating) finish_evacuation(chunk);
    else release_chunk(chunk);
}

/* Pinned blocks --------------------------------------------------------------------------------------------------------- */

/* Pinned chunks that have become empty since the last heap_release_idle, and may be in use again. Without them, the
 * temporary objects of each large request would map and unmap memory. */
enum { IDLE_MAX = 8 };

static Chunk *idle_chunks[IDLE_MAX];
static int idle_count;

void *heap_alloc_pinned(size_t size) { return take_block(size, 1); }

size_t heap_pinned_size(const void *block) { return is_pinned(block) ? containing_chunk(block)->size : 0; }

int heap_free_pinned(void *block) {
    if (!is_pinned(block)) return 0;
    Chunk *chunk = containing_chunk(block);
    heap_python_live -= chunk->size;
    pinned_gaps += chunk->size;
    return_block(chunk, block);
    if (chunk->live || chunk->is_idle || is_worth_retaining(chunk)) return 1;
    if (chunk->is_evacuating) finish_evacuation(chunk);
    else if (idle_count == IDLE_MAX) release_chunk(chunk);
    else (idle_chunks[idle_count++] = chunk)->is_idle = 1;
    return 1;
}

void heap_release_idle(void) {
    while (idle_count) {
        Chunk *chunk = idle_chunks[--idle_count];
        chunk->is_idle = 0;
        if (!chunk->live) release_chunk(chunk);
    }
}

/* Defragmentation ------------------------------------------------------------------------------------------------------- */

enum { FILL_LEVELS = 16 };

/* Return how full a chunk is, in sixteenths. */
static unsigned fill_level(const Chunk *chunk) { return (unsigned)((uint64_t)chunk->live * FILL_LEVELS / chunk->capacity); }

/* Mark the emptiest chunks of a size class for evacuation: as many as its free blocks add up to. */
static void select_for_evacuation(unsigned class) {
    uint64_t chunks_by_fill[FILL_LEVELS] = {0}, free_blocks = 0;
    for (Chunk *chunk = open_chunks[class]; chunk; chunk = chunk->next) {
        chunks_by_fill[fill_level(chunk)]++;
        free_blocks += chunk->capacity - chunk->live;
    }
    uint64_t remaining = free_blocks / ((CHUNK_SIZE - CHUNK_HEADER) / class_size(class % CLASSES));
    for (unsigned fill = 0; remaining; fill++)
        for (Chunk *chunk = chunks_by_fill[fill] ? open_chunks[class] : NULL, *next; chunk && remaining; chunk = next) {
            next = chunk->next;
            if (fill_level(chunk) != fill) continue;
            chunk_list_remove(&open_chunks[class], chunk);
            chunk_list_add(&evacuating, chunk);
            chunk->is_evacuating = 1;
            /* No heap_free will ever release a retained chunk, because it is empty already. */
            if (!chunk->live) finish_evacuation(chunk);
            remaining--;
        }
}

int heap_begin_defrag(void) {
    heap_release_idle(); /* an idle chunk must not be selected, and a selected one never becomes idle */
    evacuated_bytes = 0;
    for (unsigned class = 0; class < 2 * CLASSES; class++) select_for_evacuation(class);
    return evacuating != NULL;
}

int heap_should_move(const void *block, size_t size) { return size <= BLOCK_MAX && containing_chunk(block)->is_evacuating; }

void *heap_move(void *block, size_t size) {
    void *to = heap_should_move(block, size) ? heap_alloc(size) : NULL;
    if (!to) return block;
    memcpy(to, block, size);
    heap_free(block, size);
    return to;
}

bool heap_should_move_pinned(const void *ptr) { return is_pinned(ptr) && containing_chunk(ptr)->is_evacuating; }

void *heap_move_pinned(void *ptr) {
    if (!heap_should_move_pinned(ptr)) return ptr;
    const Chunk *chunk = containing_chunk(ptr);
    size_t size = chunk->size, offset = (size_t)((char *)ptr - (const char *)chunk - CHUNK_HEADER) % size;
    char *from = (char *)ptr - offset, *to = heap_alloc_pinned(size);
    if (!to) return ptr;
    UNPOISON(from, size);
    memcpy(to, from, size);
    heap_free_pinned(from);
    return to + offset;
}

int heap_release_evacuated(void) {
    enum { CHUNKS_PER_STEP = 8 };

    if (!evacuated) return 0;
    for (int count = 0; evacuated && count < CHUNKS_PER_STEP; count++) release_chunk(evacuated);
    return 1;
}

int64_t heap_end_defrag(void) {
    while (evacuating) {
        Chunk *chunk = evacuating;
        chunk_list_remove(&evacuating, chunk);
        chunk->is_evacuating = 0;
        chunk_list_add(&open_chunks[chunk->class], chunk);
    }
    return evacuated_bytes;
}
