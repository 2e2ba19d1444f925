# Big hashes and sets: fields.h says what their tables are.

cdef enum:
    SAMPLES = 16


cdef class FieldTable(Tables):
    """The fields of a big hash with their values, or the members of a big set with b"": a dict in the order of hashes.

    It may change while somebody goes through it: what stays is met.
    """

    cdef uint64_t uneven        # bits of walks that broke off: some words have them, others not

    def __cinit__(self):
        if slots_make(&self.slots, 1):
            raise MemoryError

    def __init__(self, entries=()):
        self.update(entries)

    cdef inline const Entry *find(self, bytes name) noexcept:
        cdef Text text = text_in(name)
        return field_find(&self.slots, &text)

    def __contains__(self, bytes name not None):
        return self.find(name) != NULL

    def get(self, bytes name not None, default=None):
        cdef const Entry *e = self.find(name)
        return default if e == NULL else PyBytes_FromStringAndSize(entry_value(e), entry_size(e))

    def __getitem__(self, bytes name not None):
        value = self.get(name)
        if value is None:
            raise KeyError(name)
        return value

    def __setitem__(self, bytes name not None, bytes value):
        cdef Text text = text_in(name)
        cdef Text kept = text_in(b"" if value is None else value)
        if field_put(&self.slots, &text, &kept) < 0:
            raise MemoryError

    def __delitem__(self, bytes name not None):
        cdef Text text = text_in(name)
        if not field_remove(&self.slots, &text):
            raise KeyError(name)

    def update(self, entries):
        """Set all of a mapping, or of pairs."""
        for name, value in entries.items() if hasattr(entries, "items") else entries:
            self[name] = value

    def copy(self):
        """An equal one."""
        cdef FieldTable made = FieldTable()
        cdef Reader r = reader_from(&self.slots, 0, 1, 0)
        cdef uint64_t *at = reader_next(&r)
        cdef Text name, value
        while at != NULL:
            name, value = field_name(word_entry(at[0])), field_value(word_entry(at[0]))
            if field_put(&made.slots, &name, &value) < 0:
                raise MemoryError
            at = reader_next(&r)
        return made

    def key_at(self, place):
        return self.get_key_at(place)

    def __iter__(self):
        return FieldPages(self, True, False)

    def keys(self):
        return iter(self)

    def values(self):
        return FieldPages(self, False, True)

    def items(self):
        return FieldPages(self, True, True)

    def __reduce__(self):
        return FieldTable, (list(self.items()),)

    def __eq__(self, other):
        return len(self) == len(other) and dict(self.items()) == dict(other.items())

    def __repr__(self):
        return f"FieldTable({dict(self.items())!r})"

    def __sizeof__(self):
        """With all that is in it, as far as some of its entries tell."""
        cdef Reader r = reader_from(&self.slots, 0, 1, 0)
        cdef uint64_t *at = reader_next(&r)
        cdef uint64_t seen = 0, size = 0
        while at != NULL and seen < SAMPLES:
            size += sizeof(Entry) + entry_key_size(word_entry(at[0])) + entry_size(word_entry(at[0])) + 15 & ~15ull
            seen += 1
            at = reader_next(&r)
        return object.__sizeof__(self) + table_bytes(self.slots.tables) + (size * self.slots.keys // seen if seen else 0)

    def free(self, int64_t count):
        """See `free_some`."""
        return self.free_some(count)


cdef inline Text text_in(bytes value) noexcept:
    cdef Text text
    text.at, text.size = PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value)
    return text


cdef class FieldPages:
    """Names, values or pairs of both, read a page at a time."""

    cdef FieldTable fields
    cdef bint names, values
    cdef uint64_t hash, slot
    cdef list page
    cdef Py_ssize_t at

    def __cinit__(self, FieldTable fields not None, bint names, bint values):
        self.fields, self.names, self.values, self.page = fields, names, values, []

    def __iter__(self):
        return self

    cdef object piece(self, const Entry *e):
        if not self.names:
            return PyBytes_FromStringAndSize(entry_value(e), entry_size(e))
        return (key_in(e), PyBytes_FromStringAndSize(entry_value(e), entry_size(e))) if self.values else key_in(e)

    cdef int turn(self) except -1:
        """Read the next page. It never ends among names whose hashes are the same as far as they are known."""
        cdef Reader r = reader_from(&self.fields.slots, self.slot, 1, self.hash)
        cdef uint64_t *at = reader_next(&r)
        cdef uint64_t last = 0
        self.page, self.at = [], 0
        while at != NULL and (len(self.page) < 64 or r.hash >> CURSOR_SHIFT == last):
            last = r.hash >> CURSOR_SHIFT
            self.page.append(self.piece(word_entry(at[0])))
            at = reader_next(&r)
        self.slot, self.hash = r.slot, r.hash >> CURSOR_SHIFT << CURSOR_SHIFT
        return 0

    def __next__(self):
        if self.at == len(self.page):
            if self.fields is not None:
                self.turn()
            if self.at == len(self.page):
                self.fields = None      # so that it can be freed, if nobody else needs it
                raise StopIteration
        self.at += 1
        return self.page[self.at - 1]


cdef void tell_of_fields():
    """Let C find the table in a FieldTable."""
    cdef FieldTable one = FieldTable()
    global fields_class, fields_at
    fields_at = <char *>&one.slots - <char *><PyObject *>one
    fields_class = <PyTypeObject *>FieldTable


tell_of_fields()
