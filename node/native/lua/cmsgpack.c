/* The `cmsgpack` library: MessagePack (https://github.com/msgpack/msgpack/blob/master/spec.md), as lua-cmsgpack encodes it.
 */
#include "lua/sandbox.h"
#include <math.h>

enum { PACK_DEPTH_MAX = 16 };

/* Packing --------------------------------------------------------------------------------------------------------------- */

/* Write `marker`, and the low `size` bytes of `bits` in big-endian order. */
static void pack_marked(lua_State *L, Sandbox *sandbox, int marker, uint64_t bits, int size) {
    char *to = reserve_output(L, sandbox, 9);
    *to = (char)marker;
    for (int i = size; i > 0; i--, bits >>= 8) to[i] = (char)bits;
    sandbox->output.size += 1 + (size_t)size;
}

static void pack_number(lua_State *L, Sandbox *sandbox, double number) {
    int64_t integer = truncate_number(number);
    if ((double)integer != number) {
        float single = (float)number;
        if (single == number) pack_marked(L, sandbox, 0xca, load4(&single), 4);
        else pack_marked(L, sandbox, 0xcb, load8(&number), 8);
    } else if (integer >= -32 && integer < 128) write_output_byte(L, sandbox, (int)integer);
    else {
        uint64_t magnitude = integer < 0 ? ~(uint64_t)integer << 1 : (uint64_t)integer; /* with a bit for the sign */
        int width = (magnitude > UINT8_MAX) + (magnitude > UINT16_MAX) + (magnitude > UINT32_MAX);
        pack_marked(L, sandbox, (integer < 0 ? 0xd0 : 0xcc) + width, (uint64_t)integer, 1 << width);
    }
}

/* Write the header of an array or map. `marker16` is the marker for a 16-bit count. */
static void pack_header(lua_State *L, Sandbox *sandbox, size_t count, int short_marker, int marker16) {
    if (count < 16) write_output_byte(L, sandbox, short_marker + (int)count);
    else pack_marked(L, sandbox, marker16 + (count > UINT16_MAX), count, count > UINT16_MAX ? 4 : 2);
}

static void pack_value(lua_State *L, Sandbox *sandbox, int index, int depth);

static void pack_table(lua_State *L, Sandbox *sandbox, int index, int depth) {
    luaL.checkstack(L, 4, "too many arguments");
    int top = lua.gettop(L), count = 0;
    double largest = 0;
    for (lua.pushnil(L); lua.next(L, index); count++) {
        double key = lua.type(L, -2) == LUA_TNUMBER ? lua.tonumber(L, -2) : 0;
        if (key < 1 || key != (double)truncate_number(key)) key = INFINITY;
        if (key > largest) largest = key;
        lua.settop(L, top + 1);
    }
    if (largest == count) {
        pack_header(L, sandbox, (size_t)count, 0x90, 0xdc);
        for (int i = 1; i <= count; i++) {
            lua.rawgeti(L, index, i);
            pack_value(L, sandbox, top + 1, depth);
            lua.settop(L, top);
        }
        return;
    }
    pack_header(L, sandbox, (size_t)count, 0x80, 0xde);
    for (lua.pushnil(L); lua.next(L, index); lua.settop(L, top + 1)) {
        pack_value(L, sandbox, top + 1, depth);
        pack_value(L, sandbox, top + 2, depth);
    }
}

/* Write the value at the absolute stack position `index`. */
static void pack_value(lua_State *L, Sandbox *sandbox, int index, int depth) {
    int type = lua.type(L, index);
    count_value(L, sandbox);
    if (type == LUA_TSTRING) {
        size_t size;
        const char *text = lua.tolstring(L, index, &size);
        int width = (size > UINT8_MAX) + (size > UINT16_MAX);
        if (size < 32) write_output_byte(L, sandbox, 0xa0 + (int)size);
        else pack_marked(L, sandbox, 0xd9 + width, size, 1 << width);
        write_output(L, sandbox, text, size);
    } else if (type == LUA_TNUMBER) pack_number(L, sandbox, lua.tonumber(L, index));
    else if (type == LUA_TTABLE && depth < PACK_DEPTH_MAX) pack_table(L, sandbox, index, depth + 1);
    else write_output_byte(L, sandbox, type == LUA_TBOOLEAN ? 0xc2 + lua.toboolean(L, index) : 0xc0);
}

static int cmsgpack_pack(lua_State *L) {
    Sandbox *sandbox = get_sandbox(L);
    int count = lua.gettop(L);
    if (!count) luaL.argerror(L, 0, "MessagePack pack needs input.");
    begin_output(sandbox);
    for (int index = 1; index <= count; index++) pack_value(L, sandbox, index, 0);
    return push_output(L, sandbox);
}

/* Unpacking ------------------------------------------------------------------------------------------------------------- */

typedef struct {
    lua_State *L;
    Sandbox *sandbox;
    const char *next, *end;
} Unpacker;

static const char *take_bytes(Unpacker *unpacker, uint64_t size) {
    if (size > (uint64_t)(unpacker->end - unpacker->next)) luaL.error(unpacker->L, "Missing bytes in input.");
    unpacker->next += size;
    return unpacker->next - size;
}

static uint64_t take_unsigned(Unpacker *unpacker, int size) {
    const uint8_t *bytes = (const uint8_t *)take_bytes(unpacker, (uint64_t)size);
    uint64_t bits = 0;
    while (size--) bits = bits << 8 | *bytes++;
    return bits;
}

/* Read the number that follows a `marker` from 0xca to 0xd3. */
static double take_number(Unpacker *unpacker, int marker) {
    int size = 1 << (marker & 3);
    uint64_t bits = take_unsigned(unpacker, size);
    if (marker >= 0xd0) return (double)((int64_t)(bits << (64 - 8 * size)) >> (64 - 8 * size));
    return marker >= 0xcc ? (double)bits : bits_to_float(bits, size);
}

static void unpack_value(Unpacker *unpacker, int slots);

static void unpack_string(Unpacker *unpacker, uint64_t size) {
    push_string(unpacker->L, &unpacker->sandbox->memory, take_bytes(unpacker, size), (size_t)size);
}

/* Tables are not presized: `count` is not trustworthy, and the layout decides the order of `pairs` and the result of `#`. */
static void unpack_table(Unpacker *unpacker, uint64_t count, int is_map, int slots) {
    lua_State *L = unpacker->L;
    lua.createtable(L, 0, 0);
    lua.checkstack(L, 4);
    for (uint64_t i = 1; i <= count; i++) {
        unpack_value(unpacker, slots + 1 + is_map);
        if (is_map) {
            unpack_value(unpacker, slots + 2);
            lua.rawset(L, -3);
        } else lua.rawseti(L, -2, (int)i);
    }
}

/* Push the next value. `slots` is the number of stack slots that earlier results and enclosing tables need. */
static void unpack_value(Unpacker *unpacker, int slots) {
    lua_State *L = unpacker->L;
    if (slots >= RESULTS_MAX)
        luaL.error(L, "stack overflow (too many values or nested tables; use unpack_limit for many values)");
    count_work(L, unpacker->sandbox, 4);
    int marker = (uint8_t)*take_bytes(unpacker, 1);
    if (marker < 0x80 || marker >= 0xe0) lua.pushnumber(L, (int8_t)marker);
    else if (marker < 0xa0) unpack_table(unpacker, marker & 15, marker < 0x90, slots);
    else if (marker < 0xc0) unpack_string(unpacker, marker & 31);
    else if (marker == 0xc0) lua.pushnil(L);
    else if (marker == 0xc2 || marker == 0xc3) lua.pushboolean(L, marker & 1);
    else if (marker >= 0xca && marker <= 0xd3) lua.pushnumber(L, take_number(unpacker, marker));
    else if (marker >= 0xd9 && marker <= 0xdb) unpack_string(unpacker, take_unsigned(unpacker, 1 << (marker - 0xd9)));
    else if (marker >= 0xdc) unpack_table(unpacker, take_unsigned(unpacker, 2 << (marker & 1)), marker >= 0xde, slots);
    else luaL.error(L, "Bad data format in input.");
}

/* Unpack up to `limit` values of the first argument, skipping `offset` bytes. Return the next offset (-1 at the end), then
 * the values. If `limit` and `offset` are both 0, return all values without an offset. */
static int unpack_values(lua_State *L, int limit, int offset) {
    size_t size;
    const char *text = lua.tolstring(L, 1, &size);
    if (offset < 0 || limit < 0)
        luaL.error(L, "Invalid request to unpack with offset of %d and limit of %d.", offset, (int)size);
    if ((size_t)offset > size) luaL.error(L, "Start offset %d greater than input length %d.", offset, (int)size);
    Unpacker unpacker = {L, get_sandbox(L), text + offset, text + size};
    int is_all = !limit && !offset, count = 0;
    lua.settop(L, 1);
    for (; unpacker.next < unpacker.end && (is_all || count < limit); count++) {
        lua.checkstack(L, 4);
        unpack_value(&unpacker, count);
    }
    if (is_all) return count;
    lua.pushnumber(L, unpacker.next == unpacker.end ? -1 : (double)(unpacker.next - text));
    lua.replace(L, 1);
    return count + 1;
}

static int cmsgpack_unpack(lua_State *L) {
    luaL.checklstring(L, 1, NULL);
    return unpack_values(L, 0, 0);
}

static int cmsgpack_unpack_one(lua_State *L) {
    luaL.checklstring(L, 1, NULL);
    return unpack_values(L, 1, (int)optional_integer(L, 2, 0));
}

static int cmsgpack_unpack_limit(lua_State *L) {
    luaL.checklstring(L, 1, NULL);
    int limit = (int)check_integer(L, 2);
    return unpack_values(L, limit, (int)optional_integer(L, 3, 0));
}

void push_cmsgpack_library(lua_State *L) {
    static const LibraryFunction FUNCTIONS[] = {
        {"pack", cmsgpack_pack},
        {"unpack", cmsgpack_unpack},
        {"unpack_one", cmsgpack_unpack_one},
        {"unpack_limit", cmsgpack_unpack_limit},
        {0},
    };
    push_library(L, FUNCTIONS, 0);
}
