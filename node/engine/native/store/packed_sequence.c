/* Small lists and sorted sets: small.h says what each of these does. */
#include "store/packed_sequence.h"

int small_read(const Entry *entry, const Form *form, Small *small) {
    small->form = form;
    small->unsettled = 0;
    small->listpack = 0;
    small->narrow = 0;
    small->before = NULL;
    if (entry_kind(entry) == form->kind) {
        uint32_t numbers[2];
        size_t head = form->listpack < 0 ? 4 : 8;
        memcpy(numbers, entry_value(entry), head);
        small->object = NULL;
        small->count = numbers[0] & ~NARROW;
        small->narrow = (numbers[0] & NARROW) != 0;
        if (head == 8) small->listpack = numbers[1];
        small->text = entry_value(entry) + head;
        small->size = entry_size(entry) - head;
        return 1;
    }
    PyObject *object = entry_instance(entry, form->class), *packed;
    if (!object || !PyBytes_Check(packed = slot_get(object, form->class, form->packed))) return 0;
    small->object = object;
    small->unsettled = slot_get(object, form->class, form->unsettled) != Py_False;
    small->count = slot_number(object, form->class, form->count);
    if (form->listpack >= 0) small->listpack = slot_number(object, form->class, form->listpack);
    small->text = PyBytes_AS_STRING(packed);
    small->size = (size_t)PyBytes_GET_SIZE(packed);
    return 1;
}

/* The same in a Python object. */
static char *change_object(Small *small, size_t size, int64_t count, int64_t listpack) {
    const Form *form = small->form;
    PyObject *made[] = {PyBytes_FromStringAndSize(NULL, (Py_ssize_t)size), PyLong_FromLongLong(count), PyLong_FromLongLong(listpack)};
    if (!all_made(made, 3)) return NULL;
    small->before = Py_NewRef(slot_get(small->object, form->class, form->packed));
    slot_put(small->object, form->class, form->packed, made[0]);
    slot_put(small->object, form->class, form->count, made[1]);
    if (form->listpack < 0) Py_DECREF(made[2]);
    else slot_put(small->object, form->class, form->listpack, made[2]);
    return PyBytes_AS_STRING(made[0]);
}

char *small_change(Call *call, Request *r, uint64_t *at, Small *small, size_t size, int64_t count, int64_t listpack) {
    if (small->object) return change_object(small, size, count, listpack);
    uint32_t numbers[2] = {(uint32_t)count, (uint32_t)listpack};
    size_t head = small->form->listpack < 0 ? 4 : 8;
    Entry *before;
    char *to = store_value(call, r->table, r->hash, &r->argv[1], at, small->form->kind, head + size,
                           at ? entry_deadline(word_entry(*at)) : -1, &before);
    if (!to) return NULL;
    small->before = before;
    memcpy(to, numbers, head);
    return to + head;
}

void small_changed(Small *small) {
    if (small->object) Py_DECREF((PyObject *)small->before);
    else if (small->before) entry_free(small->before);
}

/* How many of eight bytes are zero: each of those gets a one in its highest bit, and the product adds them up. */
static inline int64_t zeros(uint64_t bytes) {
    const uint64_t low = 0x7f7f7f7f7f7f7f7full;
    return (int64_t)((~(((bytes & low) + low) | bytes | low) >> 7) * 0x0101010101010101ull >> 56);
}

const char *elements_skip(const char *at, int64_t count) {
    if (!count) return at;
    at++;
    /* More than eight zero bytes are still to come, so eight bytes are there to be read. */
    for (; count > 8; at += 8) count -= zeros(load8(at));
    for (at += strlen(at); --count; at += strlen(at)) at++;
    return at;
}

const char *elements_back(const char *at, int64_t count) {
    for (; count > 8; at -= 8) count -= zeros(load8(at - 8));
    for (; count; count--)
        for (at--; *at; at--);
    return at;
}
