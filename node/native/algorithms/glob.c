/* Glob matching. algorithms/glob.h documents the public function. */
#include "algorithms/glob.h"

/* Test `byte` against the `[...]` whose contents start at *ptr, and advance *ptr past its end. */
static int match_bracket(const char **ptr, const char *end, signed char byte) {
    const char *at = *ptr;
    int negated = at < end && *at == '^', found = 0;
    for (at += negated; at < end && *at != ']'; at++) {
        if (*at == '\\' && end - at > 1) found |= (signed char)*++at == byte;
        else if (end - at > 2 && at[1] == '-') {
            signed char from = (signed char)at[0], to = (signed char)at[2];
            found |= (from <= byte && byte <= to) || (to <= byte && byte <= from);
            at += 2;
        } else found |= (signed char)*at == byte;
    }
    *ptr = at + (at < end);
    return found != negated;
}

/* Test `byte` against the token at *ptr, which is not a star, and advance *ptr past the token. */
static inline int match_token(const char **ptr, const char *end, char byte) {
    char token = *(*ptr)++;
    if (token == '?') return 1;
    if (token == '[') return match_bracket(ptr, end, (signed char)byte);
    if (token == '\\' && *ptr < end) token = *(*ptr)++;
    return token == byte;
}

/* Every token but a star matches exactly one byte, so after a mismatch only the latest star needs to take more. */
int glob_match(const char *pattern, size_t pattern_size, const char *text, size_t text_size) {
    const char *end = pattern + pattern_size, *after_star = NULL;
    size_t pos = 0, star_end = 0;
    if (!text_size) return !pattern_size;
    while (pos < text_size) {
        if (pattern < end && *pattern == '*') {
            after_star = ++pattern;
            star_end = pos;
            if (pattern == end) return 1;
        } else if (pattern < end && match_token(&pattern, end, text[pos])) pos++;
        else if (after_star) {
            pattern = after_star;
            pos = ++star_end;
        } else return 0;
    }
    while (pattern < end && *pattern == '*') pattern++;
    return pattern == end;
}
