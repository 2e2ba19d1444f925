# What Python's handlers hold in place of dicts: the keys of a slot, and the deadlines of all. Both only look into a Keyspace.


@freelist(64)
cdef class Keys:
    """The values of one slot by key, as a dict."""

    cdef Keyspace keyspace
    cdef Table *table

    cdef inline uint64_t *find(self, bytes key) noexcept:
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key)
        return table_find(self.table, hash_of(text, size), text, size)

    cdef inline object value(self, uint64_t *at, bytes key):
        if entry_kind(word_entry(at[0])) > OBJECT:
            return self.keyspace.open(at, key)
        return value_in(word_entry(at[0]))

    def __len__(self):
        return self.table.count

    def __contains__(self, bytes key not None):
        return self.find(key) != NULL

    def get(self, bytes key not None, default=None):
        cdef uint64_t *at = self.find(key)
        return default if at == NULL else self.value(at, key)

    def __getitem__(self, bytes key not None):
        cdef uint64_t *at = self.find(key)
        if at == NULL:
            raise KeyError(key)
        return self.value(at, key)

    def __setitem__(self, bytes key not None, value):
        self.keyspace.put(self.table, key, value, -1, True)

    def __delitem__(self, bytes key not None):
        self.pop(key)

    def pop(self, bytes key not None, *default):
        value = self.keyspace.take(self.table, key, default[0] if default else missing)
        if value is missing:
            raise KeyError(key)
        return value

    def setdefault(self, bytes key not None, default=None):
        cdef uint64_t *at = self.find(key)
        if at != NULL:
            return self.value(at, key)
        self[key] = default
        return default

    def __iter__(self):
        cdef uint32_t slot = self.table - self.keyspace.slots.tables
        return Listing(self.keyspace, slot, slot + 1, (), 0)

    def keys(self):
        return iter(self)

    def values(self):
        for key, value in self.items():
            yield value

    def items(self):
        for key in self:
            value = self.get(key, missing)
            if value is not missing:
                yield key, value

    def __eq__(self, other):
        return len(self) == len(other) and dict(self.items()) == dict(other.items())

    def __repr__(self):
        return f"Keys({dict(self.items())!r})"

    def __sizeof__(self):
        return 32 + table_bytes(self.table)


cdef object missing = object()


cdef class SlotList:
    """One mapping a slot, each made when it is asked for."""

    cdef Keyspace keyspace

    def __init__(self, Keyspace keyspace not None):
        self.keyspace = keyspace

    def __len__(self):
        return self.keyspace.slots.count

    def __getitem__(self, Py_ssize_t slot):
        if slot < 0:
            slot += self.keyspace.slots.count
        if not 0 <= slot < self.keyspace.slots.count:
            raise IndexError(slot)
        cdef Keys keys = Keys.__new__(Keys)
        keys.keyspace, keys.table = self.keyspace, self.keyspace.slots.tables + slot
        return keys


cdef class Deadlines:
    """When keys expire, in unix ms, as a dict; of those that have no deadline it knows nothing.

    A deadline lies with its key: only a key that is there can be given one, and it goes when the key does.
    """

    cdef Keyspace keyspace

    def __init__(self, Keyspace keyspace not None):
        self.keyspace = keyspace

    cdef inline uint64_t *find(self, bytes key) noexcept:
        if not self.keyspace.slots.due:
            return NULL
        cdef uint64_t *at = self.keyspace.find(key)
        return at if at != NULL and at[0] & WORD_DUE else NULL

    def __len__(self):
        return self.keyspace.slots.due

    def __contains__(self, bytes key not None):
        return self.find(key) != NULL

    def get(self, bytes key not None, default=None):
        cdef uint64_t *at = self.find(key)
        return default if at == NULL else entry_deadline(word_entry(at[0]))

    def __getitem__(self, bytes key not None):
        cdef uint64_t *at = self.find(key)
        if at == NULL:
            raise KeyError(key)
        return entry_deadline(word_entry(at[0]))

    def __setitem__(self, bytes key not None, int64_t deadline_ms):
        cdef uint64_t *at = self.keyspace.find(key)
        if at == NULL:
            raise KeyError(key)
        self.keyspace.set_deadline(at, max(0, deadline_ms))

    def __delitem__(self, bytes key not None):
        self.pop(key)

    def pop(self, bytes key not None, *default):
        cdef uint64_t *at = self.find(key)
        if at == NULL:
            if default:
                return default[0]
            raise KeyError(key)
        deadline = entry_deadline(word_entry(at[0]))
        self.keyspace.set_deadline(at, -1)
        return deadline

    def __iter__(self):
        return Listing(self.keyspace, 0, self.keyspace.slots.count, (), WORD_DUE)

    def keys(self):
        return iter(self)

    def values(self):
        for key, deadline in self.items():
            yield deadline

    def items(self):
        for key in self:
            deadline = self.get(key)
            if deadline is not None:
                yield key, deadline

    def __eq__(self, other):
        return len(self) == len(other) and dict(self.items()) == dict(other.items())

    def __repr__(self):
        return f"Deadlines({dict(self.items())!r})"


cdef class Listing:
    """The keys of some slots, a page at a time: whatever changes meanwhile, what stays is given."""

    cdef Keyspace keyspace
    cdef uint32_t slot, end
    cdef uint64_t hash, asked
    cdef object hidden
    cdef list page
    cdef Py_ssize_t at

    def __cinit__(self, Keyspace keyspace, uint32_t slot, uint32_t end, hidden, uint64_t asked):
        self.keyspace, self.slot, self.end, self.hidden, self.asked = keyspace, slot, end, hidden, asked
        self.page = []

    def __iter__(self):
        return self

    def __next__(self):
        cdef Reader r
        if self.at == len(self.page):
            r = reader_from(&self.keyspace.slots, self.slot, self.end, self.hash)
            r.asked = r.same = self.asked
            self.page = self.keyspace.page(&r, 64, self.hidden)
            self.slot, self.hash, self.at = r.slot, r.hash, 0
            if not self.page:
                raise StopIteration
        key = self.page[self.at]
        self.at += 1
        return key
