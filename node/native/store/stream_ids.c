/* Stream IDs. store/stream_ids.h documents the functions. */
#include "store/stream_ids.h"

static bool reject_id(void) {
    PyErr_SetString(PyExc_OverflowError, "a stream ID must be an integer of 128 bits without a sign");
    return false;
}

enum { CONVERSION = Py_ASNATIVEBYTES_LITTLE_ENDIAN | Py_ASNATIVEBYTES_UNSIGNED_BUFFER | Py_ASNATIVEBYTES_REJECT_NEGATIVE };

bool stream_id_from_int(PyObject *number, StreamId *id) {
    return (size_t)PyLong_AsNativeBytes(number, id, sizeof *id, CONVERSION) <= sizeof *id || reject_id();
}

PyObject *stream_id_to_int(StreamId id) {
    return id.ms ? PyLong_FromUnsignedNativeBytes(&id, sizeof id, CONVERSION) : PyLong_FromUnsignedLongLong(id.sequence);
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
