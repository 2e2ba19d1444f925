/* Keeps the cost of passing many similar long strings to a script linear.
 *
 * Lua 5.1 interns every string in a chained hash table, and hashes at most 32 of its bytes. Documents that differ only in
 * an ID therefore form one chain, and creating each of them compares it with all others. The hash cannot be replaced,
 * because the VM computes it too. Instead, the strings of a long chain are also entered in an index by a hash of all their
 * bytes. The index says whether a string exists. While lua_pushlstring runs, its bucket holds only that answer.
 *
 * This needs Lua's private structures. Those of 5.1.5 are final, and init_string_index verifies them.
 *
 * Invariant: a string is in the index if and only if it has the mark INDEXED, and in each chain all strings after an
 * indexed one are indexed too. Lua preserves this, because it adds strings at the front. Only resizing its table reorders
 * chains, and that empties the index. */
#include "lua/memory.h"
#include "store/table.h"

/* The header of a string. Its bytes and a NUL follow. */
struct LuaString {
    LuaString *next;
    uint8_t type, marks, reserved;
    uint32_t hash;
    size_t size;
};

/* The start of the structure that all coroutines of a state share. */
struct LuaGlobals {
    LuaString **buckets;
    uint32_t string_count;
    int bucket_count;
    lua_Alloc allocate;
    void *allocator_data;
    uint8_t collector_state[2];
    int sweep_position;
    void *collector_lists[6], *buffer;
    size_t buffer_sizes[2], collect_at, allocated;
};

/* The start of a lua_State. */
typedef struct {
    void *next;
    uint8_t type, marks, status;
    void *top, *base;
    LuaGlobals *globals;
} LuaThread;

enum { INDEXED = 0x80 /* the one bit of `marks` that Lua does not use */, LONG_CHAIN = 12 };

static inline const char *string_text(const LuaString *string) { return (const char *)(string + 1); }

static inline LuaString *string_on_top(lua_State *L) { return (LuaString *)lua.tolstring(L, -1, NULL) - 1; }

/* Return the hash that Lua gives a string. */
static uint32_t sample_hash(const char *text, size_t size) {
    uint32_t hash = (uint32_t)size;
    size_t stride = size / 32 + 1;
    for (size_t end = size; end >= stride; end -= stride) hash ^= hash * 32 + hash / 4 + (uint8_t)text[end - 1];
    return hash;
}

static inline LuaString **find_bucket(const LuaGlobals *globals, uint32_t hash) {
    return &globals->buckets[hash & (uint32_t)(globals->bucket_count - 1)];
}

void init_string_index(lua_State *L, LuaMemory *memory) {
    static const char PROBE[] = "a string that is long enough for Lua to hash only every second or third of its bytes";
    const LuaThread *thread = (const LuaThread *)L;
    lua.pushstring(L, PROBE);
    const LuaString *probe = string_on_top(L);
    /* Lua allocates the shared structure right after the main thread, so this pointer can be checked before it is used. */
    int is_valid = thread->type == LUA_TTHREAD && (uintptr_t)thread->globals - (uintptr_t)thread < 512
                   && thread->globals->allocator_data == memory && thread->globals->allocated == memory->used
                   && probe->type == LUA_TSTRING && probe->size == sizeof PROBE - 1
                   && probe->hash == sample_hash(PROBE, sizeof PROBE - 1);
    const LuaString *found = is_valid ? *find_bucket(thread->globals, probe->hash) : NULL;
    while (found && found != probe) found = found->next;
    if (found) memory->strings.globals = thread->globals;
    pop_values(L, 1);
}

/* The index: open addressing with linear probing ------------------------------------------------------------------------ */

/* Return the entry of the string with these bytes, or the empty entry where it belongs. */
static IndexedString *find_entry(const StringIndex *index, uint64_t hash, const char *text, size_t size) {
    for (size_t position = hash;; position++) {
        IndexedString *entry = &index->entries[position & (index->capacity - 1)];
        const LuaString *string = entry->string;
        if (!string || (entry->hash == hash && string->size == size && !memcmp(string_text(string), text, size)))
            return entry;
    }
}

static void insert_entry(StringIndex *index, IndexedString entry) {
    size_t position = entry.hash;
    while (index->entries[position & (index->capacity - 1)].string) position++;
    index->entries[position & (index->capacity - 1)] = entry;
}

static void remove_entry(StringIndex *index, IndexedString *entry) {
    entry->string = NULL;
    index->count--;
    for (size_t position = (size_t)(entry - index->entries) + 1;; position++) {
        IndexedString *follower = &index->entries[position & (index->capacity - 1)], moved = *follower;
        if (!moved.string) return;
        follower->string = NULL;
        insert_entry(index, moved);
    }
}

/* Ensure space for `count` more entries. Return false if out of memory. */
static int reserve_entries(StringIndex *index, size_t count) {
    size_t old_capacity = index->capacity, capacity = old_capacity ? old_capacity : 64;
    while (capacity < 2 * (index->count + count)) capacity *= 2;
    if (capacity == old_capacity) return 1;
    IndexedString *old = index->entries, *entries = calloc(capacity, sizeof *entries);
    if (!entries) return 0;
    index->entries = entries;
    index->capacity = capacity;
    for (size_t i = 0; i < old_capacity; i++)
        if (old[i].string) insert_entry(index, old[i]);
    free(old);
    return 1;
}

static void clear_index(StringIndex *index) {
    for (size_t i = 0; i < index->capacity; i++)
        if (index->entries[i].string) index->entries[i].string->marks &= (uint8_t)~INDEXED;
    free(index->entries);
    index->entries = NULL;
    index->count = index->capacity = 0;
}

/* Index a chain if it is long or partly indexed. Return whether all its strings are indexed now. */
static int index_chain(StringIndex *index, LuaString *chain) {
    size_t count = 0;
    LuaString *end = chain;
    for (; end && !(end->marks & INDEXED); end = end->next) count++;
    if ((!end && count < LONG_CHAIN) || !reserve_entries(index, count)) return 0;
    for (LuaString *string = chain; string != end; string = string->next) {
        string->marks |= INDEXED;
        insert_entry(index, (IndexedString){hash_bytes(string_text(string), string->size), string});
    }
    index->count += count;
    return 1;
}

/* Creating strings ------------------------------------------------------------------------------------------------------ */

static void restore_hidden_chain(StringIndex *index) {
    if (!index->hidden_bucket) return;
    *index->hidden_bucket = index->hidden_chain;
    index->globals->collect_at = index->hidden_threshold;
    index->hidden_bucket = NULL;
}

void update_string_index(StringIndex *index, void *block, size_t size) {
    /* Lua allocates a new string after its search and before it links it, and it raises an error if that fails. */
    restore_hidden_chain(index);
    const LuaString *string = block;
    if (block == index->globals->buckets) clear_index(index);
    else if (size > sizeof *string && string->type == LUA_TSTRING && string->marks & INDEXED
             && string->size == size - sizeof *string - 1) {
        const char *text = string_text(string);
        IndexedString *entry = find_entry(index, hash_bytes(text, string->size), text, string->size);
        if (entry->string != string) return; /* another kind of block that happens to look like a string */
        remove_entry(index, entry);
        if (!index->count) clear_index(index);
    }
}

void push_long_string(lua_State *L, StringIndex *index, const char *text, size_t size) {
    LuaGlobals *globals = index->globals;
    if (!index->count) {
        lua.pushlstring(L, text, size);
        index_chain(index, *find_bucket(globals, string_on_top(L)->hash));
        return;
    }
    if (globals->allocated >= globals->collect_at) { /* take the collector's step now: it must not run below */
        lua.pushlstring(L, "", 0);
        pop_values(L, 1);
    }
    LuaString **bucket = find_bucket(globals, sample_hash(text, size));
    if (index_chain(index, *bucket)) {
        index->hidden_bucket = bucket;
        index->hidden_chain = *bucket;
        index->hidden_threshold = globals->collect_at;
        globals->collect_at = SIZE_MAX;
        *bucket = find_entry(index, hash_bytes(text, size), text, size)->string;
    }
    lua.pushlstring(L, text, size);
    restore_hidden_chain(index);
}
