/* Reading and storing strings. commands/string_value.h documents the public functions. */
#include "commands/string_value.h"

int open_string(Call *call, Request *r, int index, int writes, StringRef *string) {
    string->text = (Slice){"", 0};
    if (!open_key(call, r, index, writes, &string->key)) return 0;
    return !string->key.entry || get_string(string->key.entry, string->digits, &string->text);
}

/* Resizing an empty bytearray, unlike creating one of the full size, leaves a consistent object if it fails. */
PyObject *create_bytearray(const Slice *text, size_t size) {
    PyObject *value = PyByteArray_FromStringAndSize(NULL, 0);
    if (value && PyByteArray_Resize(value, (Py_ssize_t)size)) Py_CLEAR(value);
    if (value) memcpy(PyByteArray_AS_STRING(value), text->data, text->size);
    return value;
}

uint8_t *stage_string_bytes(StringRef *string, size_t size) {
    KeyRef *key = &string->key;
    size_t old_size = string->text.size;
    if (size < old_size) size = old_size;
    if (key->entry && is_bytearray(key->entry)) {
        PyObject *value = entry_object(key->entry);
        if (Py_REFCNT(value) > 1 || (size > old_size && PyByteArray_Resize(value, (Py_ssize_t)size))) return NULL;
    } else if (!stage_object(key, create_bytearray(&string->text, size))) return NULL;
    char *bytes = PyByteArray_AS_STRING(entry_object(key->entry));
    if (size > old_size) memset(bytes + old_size, 0, size - old_size);
    string->text = (Slice){bytes, size};
    return (uint8_t *)bytes;
}
