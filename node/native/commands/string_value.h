/* Reading and storing strings, for the string, bitmap and HyperLogLog commands.
 *
 * A string has the same three forms as in node/types/string.py: STRING, INTEGER if it is the canonical form of an int64,
 * or a bytearray (OBJECT) if it is long or has been modified in place. */
#ifndef HASHSLOT_COMMANDS_STRING_VALUE_H
#define HASHSLOT_COMMANDS_STRING_VALUE_H
#include "commands/key_values.h"

enum { INT64_DIGITS = 20 };

/* A string key that has been looked up. */
typedef struct {
    KeyRef key;
    Slice text; /* empty if the key does not exist */
    char digits[INT64_DIGITS];
} StringRef;

/* Set *text to the string in an entry, formatting an INTEGER into `digits`. Return false if the value is not a string. */
static inline int get_string(const Entry *e, char *digits, Slice *text) {
    unsigned kind = entry_kind(e);
    if (kind == STRING) *text = (Slice){entry_value(e), entry_value_size(e)};
    else if (kind == INTEGER) *text = (Slice){digits, (size_t)format_int64(digits, (int64_t)load8(entry_value(e)))};
    else if (is_bytearray(e))
        *text = (Slice){PyByteArray_AS_STRING(entry_object(e)), (size_t)PyByteArray_GET_SIZE(entry_object(e))};
    else return 0;
    return 1;
}

/* Look up the string at argv[index]. Return false if the handler must decline. */
int open_string(Call *call, Request *r, int index, int writes, StringRef *string);

/* Return the bytes of a string to be overwritten in place, after padding it with zeros to at least `size` bytes. Creates
 * the key if it does not exist. Growing cannot be undone.
 *
 * Return NULL if out of memory, or if a snapshot is reading the string, for which Python must copy the old bytes. */
uint8_t *stage_string_bytes(StringRef *string, size_t size);

/* Return a new bytearray of `size` bytes that starts with `text`, or NULL if out of memory. The rest is uninitialized. */
PyObject *create_bytearray(const Slice *text, size_t size);

#endif
