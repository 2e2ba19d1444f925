/* Long double arithmetic on decimal strings. algorithms/long_double.h documents the public function. */
#include <stdint.h>
#include "algorithms/long_double.h"

typedef __uint128_t Wide;

/* mantissa * 2^exponent. The highest bit of the mantissa is set unless it is 0. */
typedef struct {
    uint64_t mantissa;
    int exponent, is_negative;
} LongDouble;

enum { DIGITS_MAX = 38, DECIMALS_MAX = 27 /* 5^27 is the last power of five that fits 64 bits */, PRINTED_DECIMALS = 17 };

#define PRINTED_SCALE 100000000000000000ull

/* Return the number of bits in a number that is not 0. */
static int bit_length(Wide number) {
    return number >> 64 ? 128 - __builtin_clzll((uint64_t)(number >> 64)) : 64 - __builtin_clzll((uint64_t)number);
}

/* Return number / 2^shift, rounded to the nearest integer with ties to even. `shift` is from 1 to 127. */
static Wide shift_and_round(Wide number, int shift) {
    Wide result = number >> shift, rest = number - (result << shift), half = (Wide)1 << (shift - 1);
    return result + (rest > half || (rest == half && result & 1));
}

/* Round number * 2^exponent to the nearest long double. */
static LongDouble round_to_long_double(Wide number, int exponent, int is_negative) {
    if (!number) return (LongDouble){0, 0, 0};
    int excess = bit_length(number) - 64;
    number = excess > 0 ? shift_and_round(number, excess) : number << -excess;
    int carry = (int)(number >> 64);
    return (LongDouble){(uint64_t)(number >> carry), exponent + excess + carry, is_negative};
}

/* Return the long double nearest to digits / 10^decimals, which is digits / 5^decimals / 2^decimals. */
static LongDouble from_decimal(Wide digits, int decimals, int is_negative) {
    if (!digits || !decimals) return round_to_long_double(digits, 0, is_negative);
    uint64_t divisor = 1;
    for (int i = 0; i < decimals; i++) divisor *= 5;
    int shift = 128 - bit_length(digits);
    digits <<= shift;
    /* The quotient has at least 65 bits. One more bit below them records whether the division was inexact. */
    Wide quotient = digits / divisor;
    return round_to_long_double(quotient << 1 | (quotient * divisor != digits), -shift - decimals - 1, is_negative);
}

/* Parse digits with an optional sign, point and negative exponent. Return false for anything else. */
static int parse_long_double(const char *text, size_t size, LongDouble *number) {
    const char *end = text + size;
    int is_negative = size && *text == '-', count = 0, decimals = 0, has_point = 0, exponent = 0;
    Wide digits = 0;
    for (text += size && (is_negative || *text == '+'); text < end && (*text | 32) != 'e'; text++) {
        if (*text == '.' && !has_point++) continue;
        if (*text < '0' || *text > '9' || ++count > DIGITS_MAX) return 0;
        digits = digits * 10 + (unsigned)(*text - '0');
        decimals += has_point;
    }
    if (text < end) { /* Python and JavaScript write small numbers as 1e-07 */
        if (end - text < 3 || end - text > 4 || text[1] != '-') return 0;
        for (text += 2; text < end; text++) {
            if (*text < '0' || *text > '9') return 0;
            exponent = exponent * 10 + (*text - '0');
        }
    }
    if (!count || decimals + exponent > DECIMALS_MAX) return 0;
    *number = from_decimal(digits, decimals + exponent, is_negative);
    return 1;
}

/* Set *sum with a single rounding. Return false if the exact sum may not fit 128 bits. */
static int add(LongDouble a, LongDouble b, LongDouble *sum) {
    if (!a.mantissa || !b.mantissa) {
        *sum = a.mantissa ? a : b;
        return 1;
    }
    if (a.exponent < b.exponent) return add(b, a, sum);
    if (a.exponent - b.exponent > 63) return 0;
    Wide aligned = (Wide)a.mantissa << (a.exponent - b.exponent);
    if (a.is_negative == b.is_negative) *sum = round_to_long_double(aligned + b.mantissa, b.exponent, a.is_negative);
    else if (aligned > b.mantissa) *sum = round_to_long_double(aligned - b.mantissa, b.exponent, a.is_negative);
    else *sum = round_to_long_double(b.mantissa - aligned, b.exponent, b.is_negative);
    return 1;
}

/* Write `number` in decimal, padded with zeros to at least `width` digits. Return the address after it. */
static char *write_digits(char *to, uint64_t number, int width) {
    char digits[20];
    int count = 0;
    for (; number || count < width; number /= 10) digits[count++] = (char)('0' + number % 10);
    while (count) *to++ = digits[--count];
    return to;
}

size_t add_long_doubles(const char *left, size_t left_size, const char *right, size_t right_size, char *to) {
    LongDouble a, b, sum;
    if (!parse_long_double(left, left_size, &a) || !parse_long_double(right, right_size, &b)) return 0;
    if (!add(a, b, &sum) || sum.exponent > 0) return 0;
    Wide scaled = (Wide)sum.mantissa * PRINTED_SCALE;
    if (sum.exponent) scaled = sum.exponent < -127 ? 0 : shift_and_round(scaled, -sum.exponent);
    uint64_t whole = (uint64_t)(scaled / PRINTED_SCALE), fraction = (uint64_t)scaled - whole * PRINTED_SCALE;
    char *end = to;
    if (sum.is_negative && scaled) *end++ = '-';
    end = write_digits(end, whole, 1);
    if (fraction) {
        *end++ = '.';
        for (end = write_digits(end, fraction, PRINTED_DECIMALS); end[-1] == '0';) end--;
    }
    return (size_t)(end - to);
}
