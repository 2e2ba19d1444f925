/* Memory for tables and their entries: heap.h says what each of these does. */
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include "store/heap.h"

int64_t heap_live, heap_held;

#ifndef MAP_ANONYMOUS
#define MAP_ANONYMOUS MAP_ANON
#endif
#ifndef MAP_POPULATE
#define MAP_POPULATE 0
#endif

/* Sizes --------------------------------------------------------------------------------------------------------------- */

enum { FINE = 64, CLASSES = FINE + 6 * 8 };     /* steps of 16 bytes up to 1 KB, then eight for each doubling */

static inline unsigned class_of(size_t size) {
    if (size <= FINE * 16) return size ? (unsigned)((size - 1) >> 4) : 0;
    unsigned top = 63 - (unsigned)__builtin_clzll(size - 1);
    return FINE + (top - 10) * 8 + (unsigned)((size - 1) >> (top - 3)) - 8;
}

static inline size_t size_of(unsigned class) {
    if (class < FINE) return (class + 1) * 16;
    return (size_t)((class - FINE) % 8 + 9) << ((class - FINE) / 8 + 7);
}

/* Mappings ------------------------------------------------------------------------------------------------------------ */

enum { PAGE = 4096, HEAD = 16 };    /* What is mapped begins with how it was got: MAPPED, or ALIGNED when there are no more maps. */
enum { MAPPED = 1, ALIGNED = 2 };

static size_t mapped_size(size_t size) { return (size + HEAD + PAGE - 1) & ~(size_t)(PAGE - 1); }

static void *map(size_t size, int flags) {
    void *at = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | flags, -1, 0);
    return at == MAP_FAILED ? NULL : at;
}

static void unmap(void *at, size_t size) {
    if (munmap(at, size)) madvise(at, size, MADV_DONTNEED);     /* The system has no room to note one more gap. */
}

static void *take_mapping(size_t size) {
    size_t whole = mapped_size(size);
    uint64_t how = MAPPED;
    void *at = map(whole, MAP_POPULATE);
    if (!at) {
        how = ALIGNED;
        if (posix_memalign(&at, PAGE, whole)) return NULL;
    }
    memcpy(at, &how, sizeof how);
    heap_live += (int64_t)whole;
    heap_held += (int64_t)whole;
    return (char *)at + HEAD;
}

static void give_mapping(void *block, size_t size) {
    uint64_t how;
    void *at = (char *)block - HEAD;
    memcpy(&how, at, sizeof how);
    heap_live -= (int64_t)mapped_size(size);
    heap_held -= (int64_t)mapped_size(size);
    if (how == MAPPED) unmap(at, mapped_size(size));
    else free(at);
}

size_t heap_room(size_t size) { return size > BLOCK_MAX ? mapped_size(size) : size_of(class_of(size)); }

static int64_t lent;

void heap_lend(size_t size) {
    lent += (int64_t)size;
    heap_live += (int64_t)size;
    heap_held += (int64_t)size;
}

void heap_settle(void) {
    heap_live -= lent;
    heap_held -= lent;
    lent = 0;
}

void *heap_take_zeros(size_t size) {
    void *block = heap_take(size);
    return block ? memset(block, 0, size) : NULL;
}

#ifdef __SANITIZE_ADDRESS__
/* Every block for itself, so that whoever reads behind one is caught; all of them leave whenever some are asked to. */

static int leaving;

void *heap_take(size_t size) {
    if (size > BLOCK_MAX) return take_mapping(size);
    void *block = malloc(size);
    if (block) heap_live += (int64_t)heap_room(size), heap_held += (int64_t)heap_room(size);
    return block;
}

void heap_give(void *block, size_t size) {
    if (!block) return;
    if (size > BLOCK_MAX) { give_mapping(block, size); return; }
    heap_live -= (int64_t)heap_room(size), heap_held -= (int64_t)heap_room(size);
    free(block);
}

int heap_choose(void) { return leaving = 1; }
int heap_is_leaving(const void *block, size_t size) { return leaving && size <= BLOCK_MAX; }
void heap_stay(void) { leaving = 0; }

#else

/* Chunks -------------------------------------------------------------------------------------------------------------- */

/* Its blocks stand behind it. freed: those that were given back, each with the address of the next in it. touched: up to where
 * there were blocks yet; what is behind has cost nothing so far. */
typedef struct Chunk {
    struct Chunk *next, *before;
    void *freed;
    uint32_t touched, size, live, room, class;
    int leaves;
} Chunk;

enum { FIRST = 64, LITTLE = 65536 };

typedef char the_head_has_room[sizeof(Chunk) <= FIRST ? 1 : -1];

static Chunk *open_chunks[CLASSES];     /* those with a free block */
static Chunk *leaving;                  /* those that are to become free */

static inline Chunk *chunk_of(const void *block) { return (Chunk *)((uintptr_t)block & ~(uintptr_t)(CHUNK_SIZE - 1)); }

static void link_to(Chunk **list, Chunk *chunk) {
    chunk->before = NULL;
    chunk->next = *list;
    if (chunk->next) chunk->next->before = chunk;
    *list = chunk;
}

static void unlink_from(Chunk **list, Chunk *chunk) {
    if (chunk->before) chunk->before->next = chunk->next;
    else *list = chunk->next;
    if (chunk->next) chunk->next->before = chunk->before;
}

/* A new chunk, at an address that is a multiple of its size. */
static Chunk *map_chunk(void) {
    char *at = map(CHUNK_SIZE, 0);
    if (at && chunk_of(at) != (Chunk *)at) {
        unmap(at, CHUNK_SIZE);
        at = map(2 * CHUNK_SIZE, 0);
        if (!at) return NULL;
        char *aligned = (char *)chunk_of(at + CHUNK_SIZE - 1);
        if (aligned > at) unmap(at, (size_t)(aligned - at));
        unmap(aligned + CHUNK_SIZE, (size_t)(at + CHUNK_SIZE - aligned));
        at = aligned;
    }
#ifdef MADV_NOHUGEPAGE
    if (at) madvise(at, CHUNK_SIZE, MADV_NOHUGEPAGE);   /* Of most chunks only the beginning is used at first. */
#endif
    return (Chunk *)at;
}

static Chunk *open_chunk(unsigned class) {
    Chunk *chunk = map_chunk();
    if (!chunk) return NULL;
    uint32_t size = (uint32_t)size_of(class);
    *chunk = (Chunk){.touched = FIRST, .size = size, .room = (CHUNK_SIZE - FIRST) / size, .class = class};
    link_to(&open_chunks[class], chunk);
    return chunk;
}

void *heap_take(size_t size) {
    if (size > BLOCK_MAX) return take_mapping(size);
    unsigned class = class_of(size);
    Chunk *chunk = open_chunks[class];
    if (!chunk && !(chunk = open_chunk(class))) return NULL;
    void *block = chunk->freed;
    if (block) memcpy(&chunk->freed, block, sizeof block);
    else {
        block = (char *)chunk + chunk->touched;
        chunk->touched += chunk->size;
        heap_held += chunk->size;
    }
    heap_live += chunk->size;
    if (++chunk->live == chunk->room) unlink_from(&open_chunks[class], chunk);
    return block;
}

/* Nobody has a block of this chunk any more. One of its kind is kept while it is small: the next block will come. */
static void leave_chunk(Chunk *chunk) {
    Chunk **list = chunk->leaves ? &leaving : &open_chunks[chunk->class];
    heap_held -= chunk->touched - FIRST;
    if (!chunk->leaves && chunk->touched <= LITTLE && *list == chunk && !chunk->next) {
        chunk->freed = NULL;
        chunk->touched = FIRST;
        return;
    }
    unlink_from(list, chunk);
    unmap(chunk, CHUNK_SIZE);
}

void heap_give(void *block, size_t size) {
    if (!block) return;
    if (size > BLOCK_MAX) { give_mapping(block, size); return; }
    Chunk *chunk = chunk_of(block);
    memcpy(block, &chunk->freed, sizeof block);
    chunk->freed = block;
    heap_live -= chunk->size;
    if (chunk->live-- == chunk->room) link_to(&open_chunks[chunk->class], chunk);
    if (!chunk->live) leave_chunk(chunk);
}

/* Moving together ------------------------------------------------------------------------------------------------------ */

enum { FILLS = 16 };

static unsigned fill_of(const Chunk *one) { return (unsigned)((uint64_t)one->live * FILLS / one->room); }

/* Of one size: as many chunks leave as the free blocks would fill, the emptiest ones. */
static void choose_of(unsigned class) {
    uint64_t with[FILLS] = {0}, idle = 0;
    for (Chunk *one = open_chunks[class]; one; one = one->next) {
        with[fill_of(one)]++;
        idle += one->room - one->live;
    }
    uint64_t left = idle / ((CHUNK_SIZE - FIRST) / size_of(class));
    for (unsigned fill = 0; left; fill++)
        for (Chunk *one = with[fill] ? open_chunks[class] : NULL, *next; one && left; one = next) {
            next = one->next;
            if (fill_of(one) != fill) continue;
            unlink_from(&open_chunks[class], one);
            link_to(&leaving, one);
            one->leaves = 1;
            left--;
        }
}

int heap_choose(void) {
    for (unsigned class = 0; class < CLASSES; class++) choose_of(class);
    return leaving != NULL;
}

int heap_is_leaving(const void *block, size_t size) { return size <= BLOCK_MAX && chunk_of(block)->leaves; }

void heap_stay(void) {
    while (leaving) {
        Chunk *chunk = leaving;
        unlink_from(&leaving, chunk);
        chunk->leaves = 0;
        link_to(&open_chunks[chunk->class], chunk);
    }
}
#endif
