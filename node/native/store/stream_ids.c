/* Stream IDs. store/stream_ids.h documents the functions. */
#include "store/stream_ids.h"

/* Python's own conversions of so large an integer go byte by byte, which took a tenth of a stream command's time. */
#if PY_VERSION_HEX >= 0x030c0000
#define LONG_DIGITS(number) ((PyLongObject *)(number))->long_value.ob_digit
#define LONG_DIGIT_COUNT(number) (((PyLongObject *)(number))->long_value.lv_tag >> _PyLong_NON_SIZE_BITS)
#define LONG_IS_NEGATIVE(number) ((((PyLongObject *)(number))->long_value.lv_tag & _PyLong_SIGN_MASK) == 2)
#else
#define LONG_DIGITS(number) ((PyLongObject *)(number))->ob_digit
#define LONG_DIGIT_COUNT(number) ((size_t)Py_SIZE(number))
#define LONG_IS_NEGATIVE(number) (Py_SIZE(number) < 0)
#endif
#pragma GCC diagnostic ignored "-Wdeprecated-declarations" /* _PyLong_New */

static bool reject_id(void) {
    PyErr_SetString(PyExc_OverflowError, "a stream ID must be an integer of 128 bits without a sign");
    return false;
}

bool stream_id_from_int(PyObject *number, StreamId *id) {
    unsigned __int128 bits = 0;
    if (!PyLong_Check(number) || LONG_IS_NEGATIVE(number)) return reject_id();
    for (size_t i = LONG_DIGIT_COUNT(number); i--; bits = bits << PyLong_SHIFT | LONG_DIGITS(number)[i])
        if (bits >> (128 - PyLong_SHIFT)) return reject_id();
    *id = (StreamId){(uint64_t)bits, (uint64_t)(bits >> 64)};
    return true;
}

PyObject *stream_id_to_int(StreamId id) {
    if (!id.ms) return PyLong_FromUnsignedLongLong(id.sequence);
    unsigned __int128 bits = (unsigned __int128)id.ms << 64 | id.sequence;
    int count = (127 - __builtin_clzll(id.ms)) / PyLong_SHIFT + 1;
    PyObject *number = (PyObject *)_PyLong_New(count);
    for (int i = 0; number && i < count; i++, bits >>= PyLong_SHIFT) LONG_DIGITS(number)[i] = (digit)bits & PyLong_MASK;
    return number;
}

static size_t format_uint64(char *to, uint64_t number) {
    if (number <= INT64_MAX) return (size_t)format_int64(to, (int64_t)number);
    size_t size = (size_t)format_int64(to, (int64_t)(number / 10));
    to[size] = (char)('0' + number % 10);
    return size + 1;
}

size_t format_stream_id(char *to, StreamId id) {
    size_t size = format_uint64(to, id.ms);
    to[size++] = '-';
    return size + format_uint64(to + size, id.sequence);
}
