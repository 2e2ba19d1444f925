# Dict-like views of a Keyspace for Python handlers: the keys of one slot, and the expiry times of all keys.


@freelist(64)
cdef class SlotKeys:
    """A dict-like view of the keys and values of one slot."""

    cdef Keyspace keyspace
    cdef Table *table

    cdef inline uint64_t *find(self, bytes key) noexcept:
        """Return the bucket of `key`, or NULL if it does not exist."""
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key)
        return table_find(self.table, hash_bytes(text, size), text, size)

    cdef inline object get_value(self, uint64_t *bucket, bytes key):
        """Return the value in `bucket`, unpacking a small collection so that the caller can modify it."""
        if self.keyspace.slots.touch_on_lookup:
            entry_set_clock(bucket_entry(bucket[0]), self.keyspace.slots.clock)
        if entry_kind(bucket_entry(bucket[0])) > OBJECT:
            return self.keyspace.unpack_value(bucket, key)
        return entry_to_value(bucket_entry(bucket[0]))

    def __len__(self):
        return self.table.count

    def __contains__(self, bytes key not None):
        return self.find(key) != NULL

    def get(self, bytes key not None, default=None):
        cdef uint64_t *bucket = self.find(key)
        return default if bucket == NULL else self.get_value(bucket, key)

    def __getitem__(self, bytes key not None):
        cdef uint64_t *bucket = self.find(key)
        if bucket == NULL:
            raise KeyError(key)
        return self.get_value(bucket, key)

    def __setitem__(self, bytes key not None, value):
        self.keyspace.put(self.table, key, value, -1, True)

    def __delitem__(self, bytes key not None):
        self.pop(key)

    def pop(self, bytes key not None, *default):
        value = self.keyspace.pop_key(self.table, key, default[0] if default else MISSING)
        if value is MISSING:
            raise KeyError(key)
        return value

    def setdefault(self, bytes key not None, default=None):
        cdef uint64_t *bucket = self.find(key)
        if bucket != NULL:
            return self.get_value(bucket, key)
        self[key] = default
        return default

    def __iter__(self):
        cdef uint32_t slot = self.table - self.keyspace.slots.tables
        return KeyIterator(self.keyspace, slot, slot + 1, (), 0)

    def keys(self):
        return iter(self)

    def values(self):
        for key, value in self.items():
            yield value

    def items(self):
        for key in self:
            value = self.get(key, MISSING)
            if value is not MISSING:
                yield key, value

    def __eq__(self, other):
        return len(self) == len(other) and dict(self.items()) == dict(other.items())

    def __repr__(self):
        return f"SlotKeys({dict(self.items())!r})"

    def __sizeof__(self):
        return 32 + table_bytes(self.table)


cdef object MISSING = object()


cdef class SlotList:
    """A sequence with one `SlotKeys` view per slot, each created on demand."""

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
        cdef SlotKeys keys = SlotKeys.__new__(SlotKeys)
        keys.keyspace, keys.table = self.keyspace, self.keyspace.slots.tables + slot
        return keys


cdef class ExpiryMap:
    """A dict-like view from keys to their expiry times in Unix ms. Keys that do not expire are absent.

    The expiry time is stored in the key's entry, so only an existing key can be given one, and it is deleted with the
    key.
    """

    cdef Keyspace keyspace

    def __init__(self, Keyspace keyspace not None):
        self.keyspace = keyspace

    cdef inline uint64_t *find(self, bytes key) noexcept:
        """Return the bucket of `key`, or NULL if the key does not exist or does not expire."""
        if not self.keyspace.slots.expiring_count:
            return NULL
        cdef uint64_t *bucket = self.keyspace.find(key)
        return bucket if bucket != NULL and bucket[0] & BUCKET_HAS_EXPIRY else NULL

    def __len__(self):
        return self.keyspace.slots.expiring_count

    def __contains__(self, bytes key not None):
        return self.find(key) != NULL

    def get(self, bytes key not None, default=None):
        cdef uint64_t *bucket = self.find(key)
        return default if bucket == NULL else entry_expiry(bucket_entry(bucket[0]))

    def __getitem__(self, bytes key not None):
        cdef uint64_t *bucket = self.find(key)
        if bucket == NULL:
            raise KeyError(key)
        return entry_expiry(bucket_entry(bucket[0]))

    def __setitem__(self, bytes key not None, int64_t expire_at_ms):
        cdef uint64_t *bucket = self.keyspace.find(key)
        if bucket == NULL:
            raise KeyError(key)
        self.keyspace.set_expiry(bucket, max(0, expire_at_ms))

    def __delitem__(self, bytes key not None):
        self.pop(key)

    def pop(self, bytes key not None, *default):
        cdef uint64_t *bucket = self.find(key)
        if bucket == NULL:
            if default:
                return default[0]
            raise KeyError(key)
        expire_at = entry_expiry(bucket_entry(bucket[0]))
        self.keyspace.set_expiry(bucket, -1)
        return expire_at

    def __iter__(self):
        return KeyIterator(self.keyspace, 0, self.keyspace.slots.count, (), BUCKET_HAS_EXPIRY)

    def keys(self):
        return iter(self)

    def values(self):
        for key, expire_at in self.items():
            yield expire_at

    def items(self):
        for key in self:
            expire_at = self.get(key)
            if expire_at is not None:
                yield key, expire_at

    def __eq__(self, other):
        return len(self) == len(other) and dict(self.items()) == dict(other.items())

    def __repr__(self):
        return f"ExpiryMap({dict(self.items())!r})"


cdef class KeyIterator:
    """Iterates over the keys in a range of slots, one page at a time. Every key that exists throughout is returned."""

    cdef Keyspace keyspace
    cdef uint32_t slot, end
    cdef uint64_t hash, mask
    cdef object hidden
    cdef list page
    cdef Py_ssize_t position

    def __cinit__(self, Keyspace keyspace, uint32_t slot, uint32_t end, hidden, uint64_t mask):
        self.keyspace, self.slot, self.end, self.hidden, self.mask = keyspace, slot, end, hidden, mask
        self.page = []

    def __iter__(self):
        return self

    def __next__(self):
        cdef TableIterator it
        if self.position == len(self.page):
            it = iterator_at(&self.keyspace.slots, self.slot, self.end, self.hash)
            it.mask = it.match = self.mask
            self.page = self.keyspace.read_page(&it, 64, self.hidden, None)
            self.slot, self.hash, self.position = it.slot, it.hash, 0
            if not self.page:
                raise StopIteration
        key = self.page[self.position]
        self.position += 1
        return key
