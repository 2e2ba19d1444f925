/* Parsing and formatting of floating-point numbers. algorithms/doubles.h documents the public functions. */
#include "algorithms/doubles.h"
#include <math.h>

/* Parsing --------------------------------------------------------------------------------------------------------------- */

#define PLAIN_MAX 32           /* longer strings are left to Python */
#define EXACT_MAX (1ull << 53) /* integers up to this are exact as doubles */

/* Parse `inf` with an optional sign, ignoring case. Return false for anything else. */
static int parse_infinity(const char *text, size_t size, double *number) {
    int sign = size == 4 && (*text == '-' || *text == '+');
    Slice rest = {text + sign, size - (size_t)sign};
    *number = sign && *text == '-' ? -INFINITY : INFINITY;
    return is_keyword(&rest, "INF");
}

/* Parse a number with an exponent, a plus sign or many digits. */
static int parse_general(const char *text, size_t size, double *number) {
    char terminated[PLAIN_MAX + 1], *end;
    memcpy(terminated, text, size);
    terminated[size] = 0;
    if (strspn(terminated, "0123456789+-.eE") != size) return 0;
    *number = PyOS_string_to_double(terminated, &end, NULL);
    if (*number == -1 && PyErr_Occurred()) {
        PyErr_Clear();
        return 0;
    }
    return end == terminated + size && !isinf(*number) && *number != 0; /* zero may be an underflow */
}

int parse_double(const char *text, size_t size, double *number) {
    static const double tens[] = {1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15};
    if (!size || size > PLAIN_MAX) return 0;
    uint64_t value = 0;
    int minus = *text == '-', digits = 0, decimals = -1; /* decimals: digits after the point, or -1 before the point */
    for (size_t pos = (size_t)minus; pos < size; pos++) {
        unsigned digit = (unsigned)(text[pos] - '0');
        if (text[pos] == '.' && decimals < 0) decimals = 0;
        else if (digit > 9)
            return (text[size - 1] | 32) == 'f' ? parse_infinity(text, size, number) : parse_general(text, size, number);
        else {
            if (digits++ < 18) value = value * 10 + digit;
            decimals += decimals >= 0;
        }
    }
    if (!digits) return 0;
    if (decimals < 0) decimals = 0;
    if (digits <= 18 && (value <= EXACT_MAX || !decimals) && decimals < 16) {
        *number = (double)value / tens[decimals]; /* at most one of the two operations rounds */
        if (minus) *number = -*number;
        return 1;
    }
    return parse_general(text, size, number);
}

/* Formatting ------------------------------------------------------------------------------------------------------------ */

/* node/text/double_digits.py describes the algorithm and computes these powers of ten, from 10^-348 in steps of 10^8. */
#define POWERS 87
#define FIRST_POWER (-348)

static struct {
    uint64_t mantissa;
    int exponent;
} powers[POWERS];

int init_double_formatting(void) {
    if (powers[0].mantissa) return 1;
    PyObject *module = PyImport_ImportModule("hashslot.node.text.double_digits");
    PyObject *list = module ? PyObject_GetAttrString(module, "_POWERS") : NULL;
    for (int i = 0; list && i < POWERS && !PyErr_Occurred(); i++) {
        PyObject *power = PySequence_GetItem(list, i);
        if (!power || !PyArg_ParseTuple(power, "Ki", &powers[i].mantissa, &powers[i].exponent)) powers[0].mantissa = 0;
        Py_XDECREF(power);
    }
    int failed = PyErr_Occurred() != NULL;
    if (failed) powers[0].mantissa = 0;
    PyErr_Clear();
    Py_XDECREF(list);
    Py_XDECREF(module);
    return !failed;
}

/* Return the upper 64 bits of the product of two 64-bit mantissas, rounded. */
static uint64_t multiply_high(uint64_t mantissa, uint64_t factor) {
    return (uint64_t)(((unsigned __int128)mantissa * factor + (1ull << 63)) >> 64);
}

/* Decrement the last digit while that moves closer to the exact value and stays within bounds. */
static void round_last_digit(char *last, uint64_t delta, uint64_t rest, uint64_t unit, uint64_t distance) {
    while (rest < distance && delta - rest >= unit && (rest + unit < distance || distance - rest > rest + unit - distance)) {
        --*last;
        rest += unit;
    }
}

/* Write the digits of high * 2^-shift until the remainder is within `delta`. Return their count, and set *exponent to the
 * exponent of the last one. */
static int generate_digits(char *digits, uint64_t high, uint64_t delta, uint64_t distance, int shift, int *exponent) {
    uint64_t whole = high >> shift, fraction = high & ((1ull << shift) - 1), power = 1000000000;
    int count = 0;
    for (*exponent = 9; *exponent >= 0; --*exponent, power /= 10) {
        if (whole / power || count) digits[count++] = (char)('0' + whole / power);
        whole %= power;
        uint64_t rest = (whole << shift) + fraction;
        if (rest <= delta) {
            round_last_digit(digits + count - 1, delta, rest, power << shift, distance);
            return count;
        }
    }
    for (*exponent = -1;; --*exponent) {
        fraction *= 10;
        delta *= 10;
        distance *= 10;
        if (fraction >> shift || count) digits[count++] = (char)('0' + (fraction >> shift));
        fraction &= (1ull << shift) - 1;
        if (fraction < delta) {
            round_last_digit(digits + count - 1, delta, fraction, 1ull << shift, distance);
            return count;
        }
    }
}

/* Write the digits of a positive finite number, such that digits * 10^exponent parses back to it. Return their count. */
static int double_to_digits(double number, char *digits, int *exponent) {
    uint64_t bits = load8(&number), fraction = bits & ((1ull << 52) - 1);
    int biased = (int)(bits >> 52), binary = biased ? biased - 1075 : -1074;
    uint64_t mantissa = biased ? fraction | 1ull << 52 : fraction;
    int shift = __builtin_clzll(mantissa); /* binary - shift is the exponent of the three values below */
    uint64_t exact = mantissa << shift, upper = (2 * mantissa + 1) << (shift - 1);
    uint64_t lower = fraction ? (2 * mantissa - 1) << (shift - 1) : (4 * mantissa - 1) << (shift - 2);
    int index = ((int)(-(binary - shift + 87) * 0.30102999566398114) - FIRST_POWER) / 8, scaled;
    while ((scaled = binary - shift + powers[index].exponent + 64) < -60 || scaled > -32) index += scaled < -60 ? 1 : -1;
    uint64_t factor = powers[index].mantissa, high = multiply_high(upper, factor) - 1,
             low = multiply_high(lower, factor) + 1;
    int count = generate_digits(digits, high, high - low, high - multiply_high(exact, factor), -scaled, exponent);
    *exponent -= FIRST_POWER + index * 8;
    return count;
}

/* Format digits and their exponent with a decimal point, or in scientific notation if that is much shorter. Return the
 * length. */
static int format_digits(char *to, const char *digits, int count, int exponent) {
    int scientific = count + exponent - 1, magnitude = scientific < 0 ? -scientific : scientific, point = count + exponent;
    if (exponent >= 0 && magnitude < count + 7) {
        memcpy(to, digits, (size_t)count);
        memset(to + count, '0', (size_t)exponent);
        return point;
    }
    if (exponent < 0 && (exponent > -7 || magnitude < 4)) {
        int zeros = point > 0 ? 0 : 2 - point, before = point > 0 ? point : 0;
        memset(to, '0', (size_t)zeros);
        if (zeros) to[1] = '.';
        memcpy(to + zeros, digits, (size_t)before);
        if (!zeros) to[before] = '.';
        memcpy(to + zeros + before + !zeros, digits + before, (size_t)(count - before));
        return zeros + count + !zeros;
    }
    int size = 0;
    to[size++] = digits[0];
    if (count > 1) {
        to[size++] = '.';
        memcpy(to + size, digits + 1, (size_t)count - 1);
        size += count - 1;
    }
    to[size++] = 'e';
    to[size++] = scientific < 0 ? '-' : '+';
    return size + format_int64(to + size, magnitude);
}

int format_double(char *to, double number) {
    if (number >= -0x1p62 && number <= 0x1p62 && number == (double)(int64_t)number) {
        if (number || !signbit(number)) return format_int64(to, (int64_t)number);
        memcpy(to, "-0", 2);
        return 2;
    }
    int minus = number < 0, count, exponent;
    if (minus) *to++ = '-';
    if (isinf(number)) {
        memcpy(to, "inf", 3);
        return minus + 3;
    }
    if (number != number || !init_double_formatting()) return 0;
    char digits[24];
    count = double_to_digits(fabs(number), digits, &exponent);
    for (; digits[count - 1] == '0'; count--) exponent++;
    return minus + format_digits(to, digits, count, exponent);
}

int format_fixed(char *to, double number, int decimals) {
    int exponent, size = 0;
    uint64_t unit = 1;
    for (int i = 0; i < decimals; i++) unit *= 10;
    unsigned __int128 scaled = (unsigned __int128)(uint64_t)(frexp(fabs(number), &exponent) * 0x1p53) * unit;
    int shift = 53 - exponent > 127 ? 127 : 53 - exponent;
    unsigned __int128 half = (unsigned __int128)1 << (shift - 1), rest = scaled & (2 * half - 1);
    uint64_t digits = (uint64_t)(scaled >> shift);
    digits += rest > half || (rest == half && digits % 2); /* round half to even */
    if (number < 0) to[size++] = '-';
    size += format_int64(to + size, (int64_t)(digits / unit));
    format_int64(to + size, (int64_t)(unit + digits % unit)); /* the point replaces the leading 1 */
    to[size] = '.';
    return size + 1 + decimals;
}

/* Reply with a number whose `size` characters are at text + 1. `text` has space for two more. */
static inline int reply_formatted_double(Call *call, char *text, int size) {
    if (call->resp != 3) return reply_bulk(call, text + 1, (size_t)size);
    text[0] = ',';
    memcpy(text + 1 + size, "\r\n", 2);
    return reply_raw(call, text, (size_t)size + 3);
}

int reply_double(Call *call, double number) {
    char text[DOUBLE_TEXT_MAX + 3];
    int size = format_double(text + 1, number);
    return size ? reply_formatted_double(call, text, size) : DECLINED;
}
