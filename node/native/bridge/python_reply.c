/* Encoding the values that Python handlers return. bridge/python_reply.h documents the public functions. */
#include "bridge/python_reply.h"
#include "bridge/pyclass.h"
#include "algorithms/doubles.h"
#include "net/borrowed_values.h"
#include "store/elements.h"

enum { DEPTH_MAX = 32 };

/* The third result of encode_known_type, besides true, and false for out of memory or an exception. */
enum { IS_RARE = -1 };

static bool encode_value(Call *call, PyObject *value, PyObject *encode, int depth);

/* Append `text`, the contents of `owner`, as a bulk string. */
static inline bool encode_string(Call *call, PyObject *owner, Slice text) {
    if (text.size >= BORROWED_BYTES_MIN) return reply_borrowed(call, owner, &text);
    return append_bulk(call->out, text.data, text.size);
}

/* Append the elements of a list or tuple, each pair in an array of its own if `nests_pairs`. */
static bool encode_elements(Call *call, PyObject *sequence, int nests_pairs, PyObject *encode, int depth) {
    for (Py_ssize_t i = 0; i < PySequence_Fast_GET_SIZE(sequence); i++) {
        if (nests_pairs && i % 2 == 0 && !reply_array(call, 2)) return false;
        PyObject *element = PySequence_Fast_GET_ITEM(sequence, i);
        if (PyBytes_CheckExact(element) ? !encode_string(call, element, bytes_as_slice(element))
                                        : !encode_value(call, element, encode, depth + 1))
            return false;
    }
    return true;
}

/* Append the elements of an ElementBuffer. */
static bool encode_buffer(Call *call, PyObject *buffer) {
    const Elements *elements = as_elements(buffer);
    int layout = elements->layout, has_scores = layout == LAYOUT_SCORED;
    int nests_pairs = call->resp == 3 && (has_scores || layout == LAYOUT_PAIRS);
    int64_t count = (int64_t)elements->count << has_scores;
    bool is_written = layout == LAYOUT_SET   ? reply_set(call, count)
                      : layout == LAYOUT_MAP ? reply_map(call, count / 2)
                                             : reply_array(call, count >> nests_pairs);
    for (size_t i = 0; i < elements->count && is_written; i++) {
        if (nests_pairs && (has_scores || i % 2 == 0) && !reply_array(call, 2)) return false;
        is_written = encode_string(call, buffer, elements_get(elements, i))
                     && (!has_scores || reply_double(call, elements->scores[i]));
    }
    return is_written;
}

static bool encode_lazy_array(Call *call, PyObject *array, PyObject *encode, int depth) {
    int64_t part_count = attr_get_int(array, &LAZY_ARRAY_CLASS, LAZY_ARRAY_PART_COUNT);
    bool is_written = reply_array(call, attr_get_int(array, &LAZY_ARRAY_CLASS, LAZY_ARRAY_COUNT));
    for (long long i = 0; i < part_count && is_written; i++) {
        PyObject *part = PyObject_CallFunction(attr_get(array, &LAZY_ARRAY_CLASS, LAZY_ARRAY_GET_PART), "L", i);
        is_written = part && encode_value(call, part, encode, depth + 1);
        Py_XDECREF(part);
    }
    return is_written;
}

static bool encode_dict(Call *call, PyObject *dict, PyObject *encode, int depth) {
    PyObject *key, *value;
    if (!reply_map(call, PyDict_GET_SIZE(dict))) return false;
    for (Py_ssize_t pos = 0; PyDict_Next(dict, &pos, &key, &value);)
        if (!encode_value(call, key, encode, depth + 1) || !encode_value(call, value, encode, depth + 1)) return false;
    return true;
}

/* Append (name, value) pairs as a map. */
static int encode_named_pairs(Call *call, PyObject *pairs, PyObject *encode, int depth) {
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(pairs); i++)
        if (!PyTuple_CheckExact(PyList_GET_ITEM(pairs, i))) return IS_RARE;
    if (!reply_map(call, PyList_GET_SIZE(pairs))) return false;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(pairs); i++)
        if (!encode_elements(call, PyList_GET_ITEM(pairs, i), false, encode, depth)) return false;
    return true;
}

/* Append a list or tuple, or an instance of one of the subclasses of list. */
static int encode_sequence(Call *call, PyObject *value, PyObject *encode, int depth) {
    Py_ssize_t count = PySequence_Fast_GET_SIZE(value);
    int has_header, nests_pairs = 0;
    if (PyList_CheckExact(value) || PyTuple_CheckExact(value) || is_instance_of(&BULK_STRINGS_CLASS, value))
        has_header = reply_array(call, count);
    else if (is_instance_of(&ORDERED_SET_CLASS, value)) has_header = reply_set(call, count);
    else if (is_instance_of(&NAMED_PAIRS_CLASS, value)) {
        if (call->resp == 3) return encode_named_pairs(call, value, encode, depth);
        has_header = reply_array(call, count);
    } else if (count % 2) return IS_RARE;
    else if (is_instance_of(&FLAT_MAP_CLASS, value)) has_header = reply_map(call, count / 2);
    else if (is_instance_of(&PAIRS_CLASS, value)) {
        nests_pairs = call->resp == 3;
        has_header = reply_array(call, nests_pairs ? count / 2 : count);
    } else return IS_RARE;
    return has_header && encode_elements(call, value, nests_pairs, encode, depth);
}

static int encode_verbatim(Call *call, PyObject *value) {
    PyObject *format = attr_get(value, &VERBATIM_CLASS, VERBATIM_FORMAT),
             *text = attr_get(value, &VERBATIM_CLASS, VERBATIM_TEXT);
    if (!PyBytes_CheckExact(text) || !PyBytes_CheckExact(format)) return IS_RARE;
    size_t size = (size_t)PyBytes_GET_SIZE(text);
    if (call->resp != 3) return reply_bulk(call, PyBytes_AS_STRING(text), size);
    char header[32];
    return reply_raw(call, header,
                     (size_t)snprintf(header, sizeof header, "=%zu\r\n%.3s:", size + 4, PyBytes_AS_STRING(format)))
           && reply_raw(call, PyBytes_AS_STRING(text), size) && reply_raw(call, "\r\n", 2);
}

static bool encode_simple_string(Call *call, PyObject *value) {
    size_t size = (size_t)PyUnicode_GET_LENGTH(value);
    char *to = buffer_reserve(call->out, size + 3);
    if (!to) return false;
    *to = '+';
    copy_bytes(to + 1, PyUnicode_DATA(value), size);
    memcpy(to + 1 + size, "\r\n", 2);
    call->out->size += size + 3;
    return true;
}

static inline int encode_known_type(Call *call, PyObject *value, PyObject *encode, int depth) {
    if (PyBytes_CheckExact(value)) return encode_string(call, value, bytes_as_slice(value));
    if (PyLong_CheckExact(value)) {
        int overflow;
        int64_t number = PyLong_AsLongLongAndOverflow(value, &overflow);
        return overflow ? IS_RARE : reply_integer(call, number);
    }
    if (value == Py_None) return reply_nil(call);
    if (Py_TYPE(value) == element_buffer_type) return encode_buffer(call, value);
    if (PyUnicode_CheckExact(value) && PyUnicode_IS_ASCII(value)) return encode_simple_string(call, value);
    if (PyBool_Check(value))
        return call->resp == 3 ? reply_raw(call, value == Py_True ? "#t\r\n" : "#f\r\n", 4)
                               : reply_integer(call, value == Py_True);
    if (PyFloat_CheckExact(value)) {
        double number = PyFloat_AS_DOUBLE(value);
        return !isnan(number) && init_double_formatting() && reply_double(call, number) ? true : IS_RARE;
    }
    if (PyByteArray_CheckExact(value))
        return encode_string(call, value, (Slice){PyByteArray_AS_STRING(value), (size_t)PyByteArray_GET_SIZE(value)});
    if (is_instance_of(&ENCODED_REPLY_CLASS, value) || is_instance_of(&ENCODED_ARRAY_CLASS, value))
        return reply_encoded_object(call, Py_NewRef(value));
    if (is_instance_of(&HUMAN_DOUBLE_CLASS, value)) {
        Slice text = bytes_as_slice(value);
        if (call->resp != 3) return reply_bulk(call, text.data, text.size);
        return reply_raw(call, ",", 1) && reply_raw(call, text.data, text.size) && reply_raw(call, "\r\n", 2);
    }
    if (is_instance_of(&VERBATIM_CLASS, value)) return encode_verbatim(call, value);
    if (depth == DEPTH_MAX) return IS_RARE;
    if (PyDict_CheckExact(value)) return encode_dict(call, value, encode, depth);
    if (is_instance_of(&LAZY_ARRAY_CLASS, value)) return encode_lazy_array(call, value, encode, depth);
    return PyList_Check(value) || PyTuple_CheckExact(value) ? encode_sequence(call, value, encode, depth) : IS_RARE;
}

static bool encode_value(Call *call, PyObject *value, PyObject *encode, int depth) {
    int result = encode_known_type(call, value, encode, depth);
    if (result == IS_RARE) return reply_encoded_object(call, PyObject_CallOneArg(encode, value));
    if (!result && !PyErr_Occurred()) PyErr_NoMemory();
    return result;
}

bool reply_python_value(Call *call, PyObject *value, PyObject *encode) { return encode_value(call, value, encode, 0); }

bool reply_encoded_object(Call *call, PyObject *encoded) {
    char *data;
    Py_ssize_t size;
    bool is_written =
        encoded && !PyBytes_AsStringAndSize(encoded, &data, &size) && (!size || reply_raw(call, data, (size_t)size));
    if (!is_written && !PyErr_Occurred()) PyErr_NoMemory();
    Py_XDECREF(encoded);
    return is_written;
}
