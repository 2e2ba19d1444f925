/* Stream IDs. store/stream_ids.h documents the functions. */
#include "store/stream_ids.h"

static bool reject_id(void) {
    PyErr_SetString(PyExc_OverflowError, "a stream ID must be an integer of 128 bits without a sign");
    return false;
}

#if PY_VERSION_HEX >= 0x030d0000
enum { CONVERSION = Py_ASNATIVEBYTES_LITTLE_ENDIAN | Py_ASNATIVEBYTES_UNSIGNED_BUFFER | Py_ASNATIVEBYTES_REJECT_NEGATIVE };

bool stream_id_from_int(PyObject *number, StreamId *id) {
    return (size_t)PyLong_AsNativeBytes(number, id, sizeof *id, CONVERSION) <= sizeof *id || reject_id();
}

PyObject *stream_id_to_int(StreamId id) {
    return id.ms ? PyLong_FromUnsignedNativeBytes(&id, sizeof id, CONVERSION) : PyLong_FromUnsignedLongLong(id.sequence);
}
#else
/* These versions have no public conversion. In both, an integer is a size and then its digits. The size is the signed
 * number of digits in Python 3.11. In 3.12 it is that number, followed by three bits of which the middle one is the sign. */
typedef struct {
    PyObject base;
    Py_ssize_t size;
    digit digits[];
} LongLayout;

enum { HAS_TAG = PY_VERSION_HEX >= 0x030c0000 };

bool stream_id_from_int(PyObject *number, StreamId *id) {
    const LongLayout *layout = (const LongLayout *)(void *)number;
    unsigned __int128 bits = 0;
    if (!PyLong_Check(number) || (HAS_TAG ? layout->size & 2 : layout->size < 0)) return reject_id();
    for (Py_ssize_t i = HAS_TAG ? layout->size >> 3 : layout->size; i--; bits = bits << PyLong_SHIFT | layout->digits[i])
        if (bits >> (128 - PyLong_SHIFT)) return reject_id();
    *id = (StreamId){(uint64_t)bits, (uint64_t)(bits >> 64)};
    return true;
}

PyObject *stream_id_to_int(StreamId id) {
    if (!id.ms) return PyLong_FromUnsignedLongLong(id.sequence);
    unsigned __int128 bits = (unsigned __int128)id.ms << 64 | id.sequence;
    int count = (127 - __builtin_clzll(id.ms)) / PyLong_SHIFT + 1;
    LongLayout *number = (LongLayout *)(void *)_PyLong_New(count);
    for (int i = 0; number && i < count; i++, bits >>= PyLong_SHIFT) number->digits[i] = (digit)bits & PyLong_MASK;
    return (PyObject *)number;
}
#endif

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
