/* Floating point numbers: doubles.h says what each of these does. */
#include "commands/doubles.h"
#include <math.h>

/* Reading ------------------------------------------------------------------------------------------------------------ */

#define PLAIN_MAX 32            /* longer texts are odd ones */
#define EXACT_MAX (1ull << 53)  /* integers up to here are doubles */

static int read_infinity(const char *text, size_t size, double *number) {
    int sign = size == 4 && (*text == '-' || *text == '+');
    Text word = {text + sign, size - (size_t)sign};
    *number = sign && *text == '-' ? -INFINITY : INFINITY;
    return is_word(&word, "INF");
}

int read_double(const char *text, size_t size, double *number) {
    static const double tens[] = {1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15};
    if (!size || size > PLAIN_MAX) return 0;
    uint64_t value = 0;
    int minus = *text == '-', digits = 0, behind = -1;      /* behind: digits behind the point, -1 before there was one */
    for (size_t at = (size_t)minus; at < size; at++) {
        unsigned digit = (unsigned)(text[at] - '0');
        if (text[at] == '.' && behind < 0) behind = 0;
        else if (digit > 9) return read_infinity(text, size, number);
        else {
            if (digits++ < 18) value = value * 10 + digit;
            behind += behind >= 0;
        }
    }
    if (!digits) return 0;
    if (behind < 0) behind = 0;
    if (digits <= 18 && value <= EXACT_MAX && behind < 16) {
        *number = (double)value / tens[behind];             /* of two exact numbers: rounded once, so it is the nearest */
        if (minus) *number = -*number;
        return 1;
    }
    char ended[PLAIN_MAX + 1];
    memcpy(ended, text, size);
    ended[size] = 0;
    *number = PyOS_string_to_double(ended, NULL, NULL);
    if (*number != -1 || !PyErr_Occurred()) return 1;
    PyErr_Clear();
    return 0;
}

/* Writing ------------------------------------------------------------------------------------------------------------ */

/* node/text/double_digits.py has the method, and computes these powers of ten from 10^-348 on, in steps of 10^8. */
#define POWERS 87
#define FIRST_POWER (-348)
static struct { uint64_t mantissa; int exponent; } powers[POWERS];

int doubles_known(void) {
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

/* The upper 64 bits of a product of two 64-bit mantissas, rounded. */
static uint64_t product(uint64_t mantissa, uint64_t factor) {
    return (uint64_t)(((unsigned __int128)mantissa * factor + (1ull << 63)) >> 64);
}

/* Lower the last digit while that comes nearer to the exact value and stays within bounds. */
static void approach(char *last, uint64_t delta, uint64_t rest, uint64_t unit, uint64_t distance) {
    while (rest < distance && delta - rest >= unit && (rest + unit < distance || distance - rest > rest + unit - distance)) {
        --*last;
        rest += unit;
    }
}

/* Digits of high * 2^-shift until what is left is within `delta`; how many, and the exponent of the last one. */
static int generate(char *digits, uint64_t high, uint64_t delta, uint64_t distance, int shift, int *exponent) {
    uint64_t whole = high >> shift, part = high & ((1ull << shift) - 1), power = 1000000000;
    int count = 0;
    for (*exponent = 9; *exponent >= 0; --*exponent, power /= 10) {
        if (whole / power || count) digits[count++] = (char)('0' + whole / power);
        whole %= power;
        uint64_t rest = (whole << shift) + part;
        if (rest <= delta) {
            approach(digits + count - 1, delta, rest, power << shift, distance);
            return count;
        }
    }
    for (*exponent = -1;; --*exponent) {
        part *= 10;
        delta *= 10;
        distance *= 10;
        if (part >> shift || count) digits[count++] = (char)('0' + (part >> shift));
        part &= (1ull << shift) - 1;
        if (part < delta) {
            approach(digits + count - 1, delta, part, 1ull << shift, distance);
            return count;
        }
    }
}

/* Digits of a positive finite number: it reads back from digits * 10^exponent. */
static int digits_of(double number, char *digits, int *exponent) {
    uint64_t bits = load8(&number), fraction = bits & ((1ull << 52) - 1);
    int biased = (int)(bits >> 52), binary = biased ? biased - 1075 : -1074;
    uint64_t mantissa = biased ? fraction | 1ull << 52 : fraction;
    int shift = __builtin_clzll(mantissa);          /* binary - shift: the exponent of all three that follow */
    uint64_t exact = mantissa << shift, upper = (2 * mantissa + 1) << (shift - 1);
    uint64_t lower = fraction ? (2 * mantissa - 1) << (shift - 1) : (4 * mantissa - 1) << (shift - 2);
    int index = ((int)(-(binary - shift + 87) * 0.30102999566398114) - FIRST_POWER) / 8, scaled;
    while ((scaled = binary - shift + powers[index].exponent + 64) < -60 || scaled > -32) index += scaled < -60 ? 1 : -1;
    uint64_t factor = powers[index].mantissa, high = product(upper, factor) - 1, low = product(lower, factor) + 1;
    int count = generate(digits, high, high - low, high - product(exact, factor), -scaled, exponent);
    *exponent -= FIRST_POWER + index * 8;
    return count;
}

/* Digits and their exponent as text: with a point, or in scientific form when that is much shorter. */
static int place_point(char *to, const char *digits, int count, int exponent) {
    int scientific = count + exponent - 1, far = scientific < 0 ? -scientific : scientific, point = count + exponent;
    if (exponent >= 0 && far < count + 7) {
        memcpy(to, digits, (size_t)count);
        memset(to + count, '0', (size_t)exponent);
        return point;
    }
    if (exponent < 0 && (exponent > -7 || far < 4)) {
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
    return size + write_number(to + size, far);
}

int write_double(char *to, double number) {
    if (number >= -0x1p62 && number <= 0x1p62 && number == (double)(int64_t)number) {
        if (number || !signbit(number)) return write_number(to, (int64_t)number);
        memcpy(to, "-0", 2);
        return 2;
    }
    int minus = number < 0, count, exponent;
    if (minus) *to++ = '-';
    if (isinf(number)) {
        memcpy(to, "inf", 3);
        return minus + 3;
    }
    if (number != number || !doubles_known()) return 0;
    char digits[24];
    count = digits_of(fabs(number), digits, &exponent);
    for (; digits[count - 1] == '0'; count--) exponent++;
    return minus + place_point(to, digits, count, exponent);
}

int reply_double(Call *call, double number) {
    char text[DOUBLE_TEXT_MAX + 3] = ",";
    int size = write_double(text + 1, number);
    if (!size) return DECLINED;
    if (call->resp != 3) return reply_text(call, text + 1, (size_t)size);
    memcpy(text + 1 + size, "\r\n", 2);
    return reply_line(call, text, (size_t)size + 3);
}
