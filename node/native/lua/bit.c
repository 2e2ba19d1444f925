/* The `bit` library: 32-bit integer operations, as defined by LuaBitOp (https://bitop.luajit.org/semantics.html). */
#include "lua/sandbox.h"

/* Return an argument modulo 2^32. Adding 1.5 * 2^52 leaves it, rounded half to even, in the low bits of the mantissa. */
static uint32_t check_bits(lua_State *L, int arg) {
    double shifted = luaL.checknumber(L, arg) + 0x1.8p52;
    return shifted == shifted ? (uint32_t)load8(&shifted) : 0;
}

static int push_bits(lua_State *L, uint32_t bits) {
    lua.pushnumber(L, (int32_t)bits);
    return 1;
}

static int bit_tobit(lua_State *L) { return push_bits(L, check_bits(L, 1)); }

static int bit_bnot(lua_State *L) { return push_bits(L, ~check_bits(L, 1)); }

static int bit_bswap(lua_State *L) { return push_bits(L, __builtin_bswap32(check_bits(L, 1))); }

#define DEFINE_VARIADIC(name, operator)                                                                                     \
    static int name(lua_State *L) {                                                                                         \
        uint32_t bits = check_bits(L, 1);                                                                                   \
        for (int arg = lua.gettop(L); arg > 1; arg--) bits = bits operator check_bits(L, arg);                              \
        return push_bits(L, bits);                                                                                          \
    }

#define DEFINE_SHIFT(name, result)                                                                                          \
    static int name(lua_State *L) {                                                                                         \
        uint32_t bits = check_bits(L, 1), count = check_bits(L, 2) % 32;                                                    \
        return push_bits(L, result);                                                                                        \
    }

DEFINE_VARIADIC(bit_band, &)
DEFINE_VARIADIC(bit_bor, |)
DEFINE_VARIADIC(bit_bxor, ^)
DEFINE_SHIFT(bit_lshift, bits << count)
DEFINE_SHIFT(bit_rshift, bits >> count)
DEFINE_SHIFT(bit_arshift, (uint32_t)((int32_t)bits >> count))
DEFINE_SHIFT(bit_rol, bits << count | bits >> -count % 32)
DEFINE_SHIFT(bit_ror, bits >> count | bits << -count % 32)

static int bit_tohex(lua_State *L) {
    uint32_t bits = check_bits(L, 1);
    int64_t digits = lua.type(L, 2) == LUA_TNONE ? 8 : (int32_t)check_bits(L, 2);
    char text[9];
    snprintf(text, sizeof text, digits < 0 ? "%08X" : "%08x", (unsigned)bits);
    lua.pushstring(L, llabs(digits) < 8 ? text + 8 - llabs(digits) : text);
    return 1;
}

void push_bit_library(lua_State *L) {
    static const LibraryFunction FUNCTIONS[] = {
        {"tobit", bit_tobit},
        {"bnot", bit_bnot},
        {"band", bit_band},
        {"bor", bit_bor},
        {"bxor", bit_bxor},
        {"lshift", bit_lshift},
        {"rshift", bit_rshift},
        {"arshift", bit_arshift},
        {"rol", bit_rol},
        {"ror", bit_ror},
        {"bswap", bit_bswap},
        {"tohex", bit_tohex},
        {0},
    };
    push_library(L, FUNCTIONS, 0);
}
