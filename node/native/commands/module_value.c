/* Helpers for filters and sketches. commands/module_value.h documents the public functions. */
#include "commands/doubles.h"
#include "commands/module_value.h"

bool open_module_value(Call *call, Request *r, int index, int writes, ClassLayout *class, int legacy_attr, KeyRef *key,
                       PyObject **value) {
    if ((writes && call->defers_module_writes) || !open_key(call, r, index, writes, key)) return false;
    *value = key->entry ? entry_instance(key->entry, class) : NULL;
    return !key->entry
           || (*value && (legacy_attr == HAS_NO_LEGACY_FORM || attr_get(*value, class, legacy_attr) == Py_False));
}

PyObject *new_zeroed_bytes(size_t size) {
    PyObject *bytes = PyByteArray_FromStringAndSize(NULL, 0);
    if (bytes && PyByteArray_Resize(bytes, (Py_ssize_t)size)) Py_CLEAR(bytes);
    if (bytes) memset(PyByteArray_AS_STRING(bytes), 0, size);
    return bytes;
}

bool stage_layer(PyObject *filter, PyObject *layers) {
    PyObject *layer = stage_growth(layers) ? PyObject_CallMethod(filter, "_grow", NULL) : NULL;
    Py_XDECREF(layer);
    return layer != NULL;
}

static void finish_counter(const Change *change, int keep) {
    if (!keep) *(uint32_t *)change->target = (uint32_t)(uintptr_t)change->before;
}

bool stage_counter(uint32_t *counter, uint32_t value) {
    if (*counter == value) return true;
    if (journal.size > JOURNAL_BYTES_MAX || !journal_reserve()) return false;
    journal_add((Change){finish_counter, counter, (void *)(uintptr_t)*counter, NULL});
    *counter = value;
    return true;
}

bool parse_fraction(const Request *r, int index, double *number) {
    return index < r->argc && parse_double(r->argv[index].data, r->argv[index].size, number) && *number > 0 && *number < 1;
}

int reply_info_fields(Call *call, const InfoField *fields, int count) {
    for (int i = 0; i < count; i++)
        if (!reply_raw(call, "+", 1) || !reply_raw(call, fields[i].name, strlen(fields[i].name))
            || !reply_raw(call, "\r\n", 2) || !reply_integer(call, fields[i].value))
            return DECLINED;
    return DONE;
}
