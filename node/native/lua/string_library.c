/* Replacements for the functions of Lua's `string` library that cannot be interrupted or that overflow the C stack: those
 * that match patterns (https://www.lua.org/manual/5.1/manual.html#5.4.1), and `rep`. */
#include "lua/sandbox.h"
#include <ctype.h>

enum { CAPTURES_MAX = 32, PATTERN_DEPTH_MAX = 1000, CAPTURE_OPEN = -1, CAPTURE_POSITION = -2 };

typedef struct {
    lua_State *L;
    Sandbox *sandbox;
    const char *subject, *end;
    int capture_count;

    struct {
        const char *start;
        ptrdiff_t size; /* or CAPTURE_OPEN or CAPTURE_POSITION */
    } captures[CAPTURES_MAX];
} Matcher;

/* Single characters ----------------------------------------------------------------------------------------------------- */

/* Return whether `byte` matches `%letter`. */
static int is_in_class(int byte, int letter) {
    int is_member;
    switch (letter | 0x20) {
    case 'a': is_member = isalpha(byte); break;
    case 'c': is_member = iscntrl(byte); break;
    case 'd': is_member = isdigit(byte); break;
    case 'l': is_member = islower(byte); break;
    case 'p': is_member = ispunct(byte); break;
    case 's': is_member = isspace(byte); break;
    case 'u': is_member = isupper(byte); break;
    case 'w': is_member = isalnum(byte); break;
    case 'x': is_member = isxdigit(byte); break;
    case 'z': is_member = !byte; break;
    default: return byte == letter;
    }
    return !is_member == (letter < 'a');
}

/* Return whether `byte` matches the set between the brackets at `open` and `close`. */
static int is_in_set(int byte, const uint8_t *open, const uint8_t *close) {
    int is_negated = open[1] == '^', found = 0;
    for (const uint8_t *member = open + 1 + is_negated; member < close && !found;) {
        int size = *member == '%' ? 2 : member[1] == '-' && member + 2 < close ? 3 : 1;
        found = size == 2 ? is_in_class(byte, member[1]) : byte >= member[0] && byte <= member[size - 1];
        member += size;
    }
    return found != is_negated;
}

/* Return the position after the part of a pattern at `item` that matches one character. */
static const char *skip_item(Matcher *matcher, const char *item) {
    if (*item == '%' && !item[1]) luaL.error(matcher->L, "malformed pattern (ends with '%%')");
    if (*item != '[') return item + 1 + (*item == '%');
    const char *first = item + 1 + (item[1] == '^'), *member = first;
    for (; member == first || *member != ']'; member += 1 + (*member == '%' && member[1]))
        if (!*member) luaL.error(matcher->L, "malformed pattern (missing ']')");
    count_work(matcher->L, matcher->sandbox, member - first);
    return member + 1;
}

/* Return whether there is a character at `at`, and the pattern from `item` to `item_end` matches it. */
static inline int matches_item(Matcher *matcher, const char *at, const char *item, const char *item_end) {
    count_work(matcher->L, matcher->sandbox, item_end - item);
    if (at >= matcher->end) return 0;
    if (*item == '%') return is_in_class((uint8_t)*at, (uint8_t)item[1]);
    if (*item == '[') return is_in_set((uint8_t)*at, (const uint8_t *)item, (const uint8_t *)item_end - 1);
    return *item == '.' || *item == *at;
}

/* Patterns: each function returns the position in the subject at which the match ends, or NULL -------------------------- */

static const char *match_pattern(Matcher *matcher, const char *at, const char *pattern, int depth);

/* Match `%bxy`, `%f[set]` or `%1`, and advance *pattern past it. */
static const char *match_special(Matcher *matcher, const char *at, const char **pattern) {
    const char *item = *pattern, *start = at;
    if (item[1] == 'b') {
        if (!item[2] || !item[3]) luaL.error(matcher->L, "unbalanced pattern");
        *pattern += 4;
        if (*at != item[2]) return NULL;
        ptrdiff_t open = 1;
        while (open && ++at < matcher->end) open += *at == item[3] ? -1 : *at == item[2];
        count_work(matcher->L, matcher->sandbox, at - start);
        return open ? NULL : at + 1;
    }
    if (item[1] == 'f') {
        if (item[2] != '[') luaL.error(matcher->L, "missing '[' after '%%f' in pattern");
        *pattern = skip_item(matcher, item + 2);
        const uint8_t *open = (const uint8_t *)item + 2, *close = (const uint8_t *)*pattern - 1;
        int previous = at > matcher->subject ? (uint8_t)at[-1] : 0;
        return !is_in_set(previous, open, close) && is_in_set((uint8_t)*at, open, close) ? at : NULL;
    }
    int index = item[1] - '1';
    if (index < 0 || index >= matcher->capture_count || matcher->captures[index].size == CAPTURE_OPEN)
        luaL.error(matcher->L, "invalid capture index");
    ptrdiff_t size = matcher->captures[index].size;
    *pattern += 2;
    if (size < 0 || size > matcher->end - at) return NULL;
    count_work(matcher->L, matcher->sandbox, 1 + size / 16);
    return memcmp(matcher->captures[index].start, at, (size_t)size) ? NULL : at + size;
}

/* Match a pattern that starts with a parenthesis. */
static const char *match_capture(Matcher *matcher, const char *at, const char *pattern, int depth) {
    int index = matcher->capture_count;
    if (*pattern == '(') {
        int is_position = pattern[1] == ')';
        if (index == CAPTURES_MAX) luaL.error(matcher->L, "too many captures");
        matcher->captures[index].start = at;
        matcher->captures[index].size = is_position ? CAPTURE_POSITION : CAPTURE_OPEN;
        matcher->capture_count++;
        at = match_pattern(matcher, at, pattern + 1 + is_position, depth + 1);
        if (!at) matcher->capture_count--;
        return at;
    }
    while (--index >= 0 && matcher->captures[index].size != CAPTURE_OPEN);
    if (index < 0) luaL.error(matcher->L, "invalid pattern capture");
    matcher->captures[index].size = at - matcher->captures[index].start;
    at = match_pattern(matcher, at, pattern + 1, depth + 1);
    if (!at) matcher->captures[index].size = CAPTURE_OPEN;
    return at;
}

/* Match a pattern that starts with an item and the `quantifier` after it, trying the numbers of repetitions in order. */
static const char *match_repeated(Matcher *matcher, const char *at, const char *item, const char *quantifier, int depth) {
    const char *end;
    ptrdiff_t count = 0;
    if (*quantifier == '-') {
        while (!(end = match_pattern(matcher, at, quantifier + 1, depth + 1)))
            if (!matches_item(matcher, at++, item, quantifier)) break;
        return end;
    }
    while ((*quantifier != '?' || !count) && matches_item(matcher, at + count, item, quantifier)) count++;
    for (; count >= (*quantifier == '+'); count--)
        if ((end = match_pattern(matcher, at + count, quantifier + 1, depth + 1))) return end;
    return NULL;
}

static const char *match_pattern(Matcher *matcher, const char *at, const char *pattern, int depth) {
    if (depth > PATTERN_DEPTH_MAX) luaL.error(matcher->L, "pattern too complex");
    count_work(matcher->L, matcher->sandbox, 1);
    while (at && *pattern) {
        if (*pattern == '(' || *pattern == ')') return match_capture(matcher, at, pattern, depth);
        if (*pattern == '$' && !pattern[1]) return at == matcher->end ? at : NULL;
        if (*pattern == '%' && (pattern[1] == 'b' || pattern[1] == 'f' || (unsigned)(pattern[1] - '0') <= 9)) {
            at = match_special(matcher, at, &pattern);
            continue;
        }
        const char *next = skip_item(matcher, pattern);
        if (*next == '*' || *next == '+' || *next == '-' || *next == '?')
            return match_repeated(matcher, at, pattern, next, depth);
        at = matches_item(matcher, at, pattern, next) ? at + 1 : NULL;
        pattern = next;
    }
    return at;
}

/* Find the first match that starts at or after *start, or only there if `is_anchored`, and set *start to its start. */
static const char *search(Matcher *matcher, const char **start, const char *pattern, int is_anchored) {
    for (; *start <= matcher->end; ++*start) {
        matcher->capture_count = 0;
        const char *end = match_pattern(matcher, *start, pattern, 0);
        if (end || is_anchored) return end;
    }
    return NULL;
}

/* Like search, for the `size` bytes at `text`. */
static const char *search_plain(Matcher *matcher, const char **start, const char *text, size_t size) {
    if (!size) return *start;
    for (; (size_t)(matcher->end - *start) >= size; ++*start) {
        const char *candidate = memchr(*start, *text, (size_t)(matcher->end - *start) - size + 1);
        count_work(matcher->L, matcher->sandbox,
                   2 + ((candidate ? candidate : matcher->end) - *start + (ptrdiff_t)size) / 64);
        if (!candidate) break;
        *start = candidate;
        if (!memcmp(candidate, text, size)) return candidate + size;
    }
    return NULL;
}

/* Library functions ----------------------------------------------------------------------------------------------------- */

static void init_matcher(Matcher *matcher, lua_State *L, int subject_index) {
    size_t size;
    matcher->L = L;
    matcher->sandbox = get_sandbox(L);
    matcher->subject = luaL.checklstring(L, subject_index, &size);
    matcher->end = matcher->subject + size;
    matcher->capture_count = 0;
}

/* Push a capture of the match from `start` to `end`. Without captures, the first one is the whole match. */
static void push_capture(Matcher *matcher, int index, const char *start, const char *end) {
    ptrdiff_t size = end - start;
    if (index < matcher->capture_count) {
        start = matcher->captures[index].start;
        size = matcher->captures[index].size;
    } else if (index) luaL.error(matcher->L, "invalid capture index");
    if (size == CAPTURE_OPEN) luaL.error(matcher->L, "unfinished capture");
    if (size == CAPTURE_POSITION) lua.pushnumber(matcher->L, (double)(start - matcher->subject + 1));
    else push_string(matcher->L, &matcher->sandbox->memory, start, (size_t)size);
}

/* Push all captures, and at least `minimum`. Return their number. */
static int push_captures(Matcher *matcher, const char *start, const char *end, int minimum) {
    int count = matcher->capture_count > minimum ? matcher->capture_count : minimum;
    luaL.checkstack(matcher->L, count + 2, "too many captures");
    for (int index = 0; index < count; index++) push_capture(matcher, index, start, end);
    return count;
}

static int find_or_match(lua_State *L, int is_find) {
    Matcher matcher;
    size_t pattern_size;
    init_matcher(&matcher, L, 1);
    const char *pattern = luaL.checklstring(L, 2, &pattern_size), *end;
    int64_t size = matcher.end - matcher.subject, position = optional_integer(L, 3, 1);
    if (position < 0) position += size + 1;
    const char *start = matcher.subject + (position < 1 ? 0 : position > size ? size : position - 1);
    if (is_find && (lua.toboolean(L, 4) || !strpbrk(pattern, "^$*+?.([%-")))
        end = search_plain(&matcher, &start, pattern, pattern_size);
    else end = search(&matcher, &start, pattern + (*pattern == '^'), *pattern == '^');
    if (!end) {
        lua.pushnil(L);
        return 1;
    }
    if (!is_find) return push_captures(&matcher, start, end, 1);
    lua.pushnumber(L, (double)(start - matcher.subject + 1));
    lua.pushnumber(L, (double)(end - matcher.subject));
    return 2 + push_captures(&matcher, start, end, 0);
}

static int string_find(lua_State *L) { return find_or_match(L, 1); }

static int string_match(lua_State *L) { return find_or_match(L, 0); }

/* The iterator of gmatch. Its upvalues are the subject, the pattern and the offset of the next search. */
static int next_match(lua_State *L) {
    Matcher matcher;
    init_matcher(&matcher, L, UPVALUE(1));
    const char *start = matcher.subject + (size_t)lua.tonumber(L, UPVALUE(3));
    const char *end = search(&matcher, &start, lua.tolstring(L, UPVALUE(2), NULL), 0);
    if (!end) return 0;
    lua.pushnumber(L, (double)(end - matcher.subject + (end == start)));
    lua.replace(L, UPVALUE(3));
    return push_captures(&matcher, start, end, 1);
}

static int string_gmatch(lua_State *L) {
    luaL.checklstring(L, 1, NULL);
    luaL.checklstring(L, 2, NULL);
    lua.settop(L, 2);
    lua.pushnumber(L, 0);
    lua.pushcclosure(L, next_match, 3);
    return 1;
}

/* Append the third argument of gsub, a string, with the captures of the match from `start` to `end` filled in. */
static void append_template(Matcher *matcher, luaL_Buffer *result, const char *start, const char *end) {
    size_t size;
    const char *text = lua.tolstring(matcher->L, 3, &size), *text_end = text + size, *escape;
    count_work(matcher->L, matcher->sandbox, (int64_t)size);
    for (; text < text_end && (escape = memchr(text, '%', (size_t)(text_end - text))); text = escape + 2) {
        luaL.addlstring(result, text, (size_t)(escape - text));
        if (escape[1] == '0') luaL.addlstring(result, start, (size_t)(end - start));
        else if ((unsigned)(escape[1] - '0') > 9) luaL.addlstring(result, escape + 1, 1);
        else {
            push_capture(matcher, escape[1] - '1', start, end);
            luaL.addvalue(result);
        }
    }
    if (text < text_end) luaL.addlstring(result, text, (size_t)(text_end - text));
}

/* Append what the third argument of gsub, a table or a function, gives for the match from `start` to `end`. */
static void append_computed(Matcher *matcher, luaL_Buffer *result, const char *start, const char *end) {
    lua_State *L = matcher->L;
    if (lua.type(L, 3) == LUA_TTABLE) {
        push_capture(matcher, 0, start, end);
        lua.gettable(L, 3);
    } else {
        lua.pushvalue(L, 3);
        lua.call(L, push_captures(matcher, start, end, 1), 1);
    }
    int type = lua.type(L, -1);
    if (type == LUA_TSTRING || type == LUA_TNUMBER) luaL.addvalue(result);
    else if (lua.toboolean(L, -1)) luaL.error(L, "invalid replacement value (a %s)", lua.typename(L, type));
    else {
        pop_values(L, 1);
        luaL.addlstring(result, start, (size_t)(end - start));
    }
}

static int string_gsub(lua_State *L) {
    Matcher matcher;
    luaL_Buffer result;
    init_matcher(&matcher, L, 1);
    const char *pattern = luaL.checklstring(L, 2, NULL), *copied = matcher.subject, *start = copied, *end;
    int type = lua.type(L, 3), limit = (int)optional_integer(L, 4, INT32_MAX), is_anchored = *pattern == '^', count = 0;
    if (type < LUA_TNUMBER || type > LUA_TFUNCTION) luaL.argerror(L, 3, "string/function/table expected");
    if (is_anchored && limit > 1) limit = 1;
    luaL.buffinit(L, &result);
    for (; count < limit && (end = search(&matcher, &start, pattern + is_anchored, is_anchored)); count++) {
        luaL.addlstring(&result, copied, (size_t)(start - copied));
        (type <= LUA_TSTRING ? append_template : append_computed)(&matcher, &result, start, end);
        copied = end;
        start = end + (end == start);
    }
    luaL.addlstring(&result, copied, (size_t)(matcher.end - copied));
    luaL.pushresult(&result);
    lua.pushnumber(L, count);
    return 2;
}

static int string_rep(lua_State *L) {
    Sandbox *sandbox = get_sandbox(L);
    size_t size;
    const char *text = luaL.checklstring(L, 1, &size);
    int count = (int)check_integer(L, 2);
    uint64_t total = count > 0 ? (uint64_t)size * (uint64_t)count : 0;
    if (total >= LUA_MEMORY_MAX) raise_out_of_memory(L);
    begin_output(sandbox);
    char *to = reserve_output(L, sandbox, (size_t)total);
    if (total) memcpy(to, text, size);
    for (; size < total; size *= 2) memcpy(to + size, to, size < total - size ? size : (size_t)total - size);
    sandbox->output.size = (size_t)total;
    return push_output(L, sandbox);
}

void push_string_library(lua_State *L) {
    static const LibraryFunction FUNCTIONS[] = {
        {"find", string_find},
        {"match", string_match},
        {"gmatch", string_gmatch},
        {"gfind", string_gmatch},
        {"gsub", string_gsub},
        {"rep", string_rep},
        {0},
    };
    push_library(L, FUNCTIONS, 0);
}
