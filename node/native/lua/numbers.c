/* Shortcuts around printf and strtod for the short numbers that scripts mostly handle. */
#include "lua/sandbox.h"
#include <math.h>

int format_lua_number(char *to, double number, int precision) {
    enum { DECIMALS = 6, SCALE = 1000000 };

    double magnitude = fabs(number);
    if (precision == 14 && magnitude >= 1e-4 && magnitude < 1e14) {
        if (number == (double)(int64_t)number) return format_int64(to, (int64_t)number);
        /* If a decimal number of at most 14 digits is parsed as this number, printf gives those digits. */
        int64_t scaled = magnitude < 1e8 ? (int64_t)(magnitude * SCALE + 0.5) : 0;
        if ((double)scaled / SCALE == magnitude) {
            int size = 0;
            if (number < 0) to[size++] = '-';
            size += format_int64(to + size, scaled / SCALE);
            format_int64(to + size, SCALE + scaled % SCALE); /* the leading 1 becomes the point */
            to[size] = '.';
            for (size += 1 + DECIMALS; to[size - 1] == '0';) size--;
            return size;
        }
    }
    if (number != 0 || signbit(number)) return snprintf(to, NUMBER_TEXT_MAX, "%.*g", precision, number);
    *to = '0';
    return 1;
}

const char *parse_short_number(const char *text, double *number) {
    enum { DIGITS_MAX = 15 };

    int is_negative = *text == '-', digits = 0;
    uint64_t value = 0, divisor = 1;
    for (text += is_negative; (unsigned)(*text - '0') <= 9 && digits <= DIGITS_MAX; digits++)
        value = value * 10 + (unsigned)(*text++ - '0');
    if (digits && *text == '.')
        for (text++; (unsigned)(*text - '0') <= 9 && digits <= DIGITS_MAX; digits++, divisor *= 10)
            value = value * 10 + (unsigned)(*text++ - '0');
    if (!digits || digits > DIGITS_MAX || (*text | 0x20) == 'e' || (*text | 0x20) == 'x') return NULL;
    *number = (double)(int64_t)value / (double)(int64_t)divisor; /* both are exact, so the result is correctly rounded */
    if (is_negative) *number = -*number;
    return text;
}

double bits_to_float(uint64_t bits, int size) {
    uint32_t low = (uint32_t)bits;
    double number;
    float single;
    memcpy(&number, &bits, sizeof number);
    memcpy(&single, &low, sizeof single);
    if (size == 4) number = single;
    return number == number ? number : copysign(NAN, number);
}
