/* The allocator of a Lua state, and a remedy for collisions in Lua's string table. */
#ifndef HASHSLOT_LUA_MEMORY_H
#define HASHSLOT_LUA_MEMORY_H
#include "lua/api.h"
#include "generated/constants.h"
#include <stdint.h>

enum { SIZE_CLASS_BYTES = 16, SIZE_CLASSES = 48 };

/* Lua hashes every byte only of strings shorter than this. */
enum { SAMPLED_STRING_MIN = 32 };

typedef struct LuaString LuaString;
typedef struct LuaGlobals LuaGlobals;

typedef struct {
    uint64_t hash;
    LuaString *string;
} IndexedString;

/* See similar_strings.c. */
typedef struct {
    LuaGlobals *globals; /* NULL if Lua's internal layout is not the expected one */
    IndexedString *entries;
    size_t count, capacity;
    LuaString **hidden_bucket, *hidden_chain; /* set while Lua must not see a bucket's chain */
    size_t hidden_threshold;
} StringIndex;

typedef struct LuaMemory {
    lua_State *main;
    size_t used;
    int is_limited;                             /* whether allocations beyond LUA_ALLOCATION_MAX fail */
    char *arena, *arena_next, *arena_end;       /* small blocks come from here while it has space */
    void *free_blocks[SIZE_CLASSES];            /* a list of the arena's free blocks for each size */
    void (*on_large_block)(struct LuaMemory *); /* may not call functions of Lua that allocate */
    void (*on_close)(struct LuaMemory *);       /* called when Lua has freed its last block */
    StringIndex strings;
} LuaMemory;

/* Make the Lua state `L`, whose blocks so far came from malloc, allocate through the zeroed `memory`. */
void install_allocator(lua_State *L, LuaMemory *memory);

/* Run a full garbage collection. Cannot raise an error. */
void collect_garbage(lua_State *L, LuaMemory *memory);

/* Check Lua's internal layout, and enable the index if it is the expected one. */
void init_string_index(lua_State *L, LuaMemory *memory);

/* Update a non-empty index before Lua allocates, resizes or frees `block`, which has `size` bytes. */
void update_string_index(StringIndex *index, void *block, size_t size);

/* The slow part of push_string. */
void push_long_string(lua_State *L, StringIndex *index, const char *text, size_t size);

/* Push a string like lua_pushlstring, in a time that does not depend on how many similar strings exist. */
static inline void push_string(lua_State *L, LuaMemory *memory, const char *text, size_t size) {
    if (size < SAMPLED_STRING_MIN || !memory->strings.globals) lua.pushlstring(L, text, size);
    else push_long_string(L, &memory->strings, text, size);
}

#endif
