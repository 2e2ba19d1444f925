/* The allocator of a Lua state. It enforces the memory limit, and serves the small, short-lived objects of typical scripts
 * from a fixed arena. Everything else comes from malloc, so that the garbage of a large script can be given back to the
 * system. Neither counts as data for maxmemory. */
#include "lua/memory.h"
#include "store/poison.h"
#include <stdlib.h>
#include <string.h>

enum { ARENA_BYTES = 4 << 20, SMALL_BLOCK_MAX = SIZE_CLASS_BYTES * SIZE_CLASSES, LARGE_BLOCK_MIN = 1 << 20 };

static inline size_t size_class(size_t size) { return (size - 1) / SIZE_CLASS_BYTES; }

static inline int is_in_arena(const LuaMemory *memory, const void *block) {
    return (uintptr_t)block - (uintptr_t)memory->arena < (uintptr_t)memory->arena_end - (uintptr_t)memory->arena;
}

static inline void *allocate_block(LuaMemory *memory, size_t size) {
    if (size > SMALL_BLOCK_MAX) return malloc(size);
    void **list = &memory->free_blocks[size_class(size)], *block = *list;
    if (block) {
        UNPOISON(block, sizeof block);
        *list = *(void **)block;
        UNPOISON(block, size);
        __builtin_prefetch(*list, 1); /* it was freed a whole collection ago, so it has left the cache */
        return block;
    }
    size_t rounded = (size_class(size) + 1) * SIZE_CLASS_BYTES;
    if ((size_t)(memory->arena_end - memory->arena_next) < rounded) return malloc(size);
    UNPOISON(memory->arena_next, size);
    memory->arena_next += rounded;
    return memory->arena_next - rounded;
}

static inline void free_block(LuaMemory *memory, void *block, size_t size) {
    if (is_in_arena(memory, block)) {
        void **list = &memory->free_blocks[size_class(size)];
        UNPOISON(block, sizeof block);
        *(void **)block = *list;
        POISON(block, (size_class(size) + 1) * SIZE_CLASS_BYTES);
        *list = block;
    } else if (block == memory->main) {
        free(block);
        free(memory->arena);
        free(memory->strings.entries);
        memory->on_close(memory);
    } else free(block);
}

/* Return a block of `size` bytes with the contents of `block`, or NULL if out of memory. */
static void *resize_block(LuaMemory *memory, void *block, size_t old_size, size_t size) {
    if (!is_in_arena(memory, block)) return realloc(block, size);
    if (size_class(size) == size_class(old_size)) {
        UNPOISON(block, size);
        return block;
    }
    void *resized = allocate_block(memory, size);
    if (!resized) return NULL;
    memcpy(resized, block, size < old_size ? size : old_size);
    free_block(memory, block, old_size);
    return resized;
}

/* The lua_Alloc function. `old_size` is 0 if `block` is NULL. */
static void *allocate(void *data, void *block, size_t old_size, size_t size) {
    LuaMemory *memory = data;
    if (memory->strings.count) update_string_index(&memory->strings, block, old_size);
    if (!size) {
        memory->used -= old_size;
        if (block) free_block(memory, block, old_size);
        return NULL;
    }
    size_t used = memory->used + size - old_size;
    if (used > LUA_ALLOCATION_MAX && size > old_size && memory->is_limited) return NULL;
    if (size >= LARGE_BLOCK_MIN) memory->on_large_block(memory);
    block = block ? resize_block(memory, block, old_size, size) : allocate_block(memory, size);
    if (block) memory->used = used;
    return block;
}

void install_allocator(lua_State *L, LuaMemory *memory) {
    memory->main = L;
    memory->is_limited = 1;
    memory->used = (size_t)lua.gc(L, LUA_GCCOUNT, 0) * 1024 + (size_t)lua.gc(L, LUA_GCCOUNTB, 0);
    memory->arena = memory->arena_next = malloc(ARENA_BYTES);
    if (memory->arena) memory->arena_end = memory->arena + ARENA_BYTES;
    POISON(memory->arena, memory->arena_end - memory->arena);
    lua.setallocf(L, allocate, memory);
    init_string_index(L, memory);
}

void collect_garbage(lua_State *L, LuaMemory *memory) {
    memory->is_limited = 0; /* the collector allocates when it shrinks the string table */
    lua.gc(L, LUA_GCCOLLECT, 0);
    memory->is_limited = 1;
}
