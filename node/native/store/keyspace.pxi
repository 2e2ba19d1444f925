# The keyspace as Python handlers see it: the native tables of one database, with the same interface as
# node/keyspace/dict_keyspace.py.

cdef extern from *:
    """
    #include <time.h>
    static int64_t ticks_ns(void) {
        struct timespec t;
        clock_gettime(CLOCK_MONOTONIC, &t);
        return (int64_t)t.tv_sec * 1000000000 + t.tv_nsec;
    }
    """
    int64_t ticks_ns() nogil

cdef extern from "Python.h":
    Py_ssize_t Py_REFCNT(object value)

# Derived from Python's own hash, so the seed is equally secret and PYTHONHASHSEED makes it reproducible.
hash_seed[0], hash_seed[1] = [hash(name) & 0xffffffffffffffff | 1 for name in (b"one seed", b"another seed")]

# Conversion between entries and Python values ------------------------------------------------------------------------------

KIND_HASH, KIND_SET, KIND_LIST, KIND_ZSET, KIND_STREAM = HASH, SET, LIST, ZSET, STREAM

cdef extern from "store/table.h":
    int JSON

KIND_JSON = JSON

cdef enum:
    IS_REFERENCED = 1

cdef dict packers = {}  # class -> (entry kind, function that packs a value)
cdef list unpackers = [None] * 16  # entry kind -> function that unpacks bytes into a value


def register_packed_type(int kind, type cls, pack, unpack):
    """Let small values of class `cls` be stored packed in their entries, with entry kind `kind`.

    `pack(value, limits)` returns the packed bytes, or None if the value cannot be packed. `unpack(data)` returns the
    value. Registering sets also covers intsets, which are recognized by their first byte.
    """
    packers[cls] = kind, pack
    unpackers[kind], packed_classes[kind] = unpack, <PyTypeObject *>cls
    if kind == SET:
        unpackers[INTSET], packed_classes[INTSET] = unpack, <PyTypeObject *>cls


def register_large_values(get_table, create_large_value):
    """Give C code these two functions of node/types/native_entries.py, which keeps them alive."""
    global python_get_table, python_create_large_value
    python_get_table, python_create_large_value = <PyObject *>get_table, <PyObject *>create_large_value


cdef inline object entry_to_object(const Entry *e):
    """Return the Python object in an entry of kind OBJECT."""
    cdef PyObject *reference
    memcpy(&reference, entry_value(e), sizeof(reference))
    return <object>reference


cdef object entry_to_value(const Entry *e):
    """Return the value of an entry. A packed collection is returned as a copy, so changes to it are not stored."""
    cdef int64_t number
    cdef unsigned kind = entry_kind(e)
    if kind == STRING:
        return PyBytes_FromStringAndSize(entry_value(e), entry_value_size(e))
    if kind == OBJECT:
        return entry_to_object(e)
    if kind == INTEGER:
        memcpy(&number, entry_value(e), 8)
        return number
    return unpackers[kind](PyBytes_FromStringAndSize(entry_value(e), entry_value_size(e)))


cdef object entry_to_class(const Entry *e):
    """Return the class of the value of an entry."""
    cdef unsigned kind = entry_kind(e)
    if kind == OBJECT:
        return type(entry_to_object(e))
    return bytes if kind == STRING else int if kind == INTEGER else <object>packed_classes[kind]


cdef bytes entry_to_key(const Entry *e):
    """Return the key of an entry."""
    return PyBytes_FromStringAndSize(entry_key(e), entry_key_size(e))


cdef Entry *new_entry_like(const Entry *e, unsigned kind, size_t size, int64_t expire_at) except NULL:
    """Allocate an entry with the key and access clock of `e`, and space for a value that the caller fills in."""
    cdef Entry *new_entry = entry_new(entry_key(e), entry_key_size(e), kind, size, expire_at)
    if new_entry == NULL:
        raise MemoryError
    new_entry.meta |= e.meta >> CLOCK_SHIFT << CLOCK_SHIFT
    return new_entry


# Tables --------------------------------------------------------------------------------------------------------------------

cdef extern from "store/heap.h":
    int64_t heap_python_live, HEAP_EXHAUSTED
    int64_t heap_count_gaps()
    void heap_release_idle()
    void heap_restore_reserve()

cdef extern from "algorithms/glob.h":
    bint glob_match(const char *pattern, size_t pattern_size, const char *text, size_t text_size)

cdef extern from "store/python_allocator.h":
    void python_allocator_install(bint only_wrap)
    void python_allocator_pause(bint paused)
    bint python_allocator_release_step()


def count_python_allocations(bint only_wrap):
    """Include Python's allocations in `allocated_bytes` from now on. See store/python_allocator.h."""
    python_allocator_install(only_wrap)
    heap_restore_reserve()


def pause_counting(bint paused):
    """Stop or resume counting Python's new allocations. Calls may nest."""
    python_allocator_pause(paused)


def allocated_bytes():
    """Return the bytes allocated for all tables, entries and counted Python objects."""
    return heap_live % HEAP_EXHAUSTED


def is_heap_exhausted():
    """Return whether the operating system has refused an allocation and still has no memory to spare."""
    if heap_live >= HEAP_EXHAUSTED:
        heap_restore_reserve()
    return heap_live >= HEAP_EXHAUSTED


def heap_usage():
    """Return the bytes allocated for all tables and entries, and the bytes of resident memory that this takes."""
    return heap_live - heap_python_live, heap_resident


def count_heap_gaps():
    """Return the resident bytes that are free between the heap's blocks, including those of Python's objects."""
    return heap_count_gaps()


def release_step():
    """Return some freed memory to the operating system. Return whether there is more to do."""
    heap_release_idle()
    return python_allocator_release_step()


def request_defrag():
    """Make the next defragmentation begin however little memory is wasted. For tests, whose process has other data."""
    defrag_request_pass()


def defrag_step(int64_t max_buckets):
    """Run one defragmentation step over about `max_buckets` buckets. Return whether there is more to do."""
    return defrag_tables(max_buckets)


cdef enum:
    FREE_NS_MAX = 300_000


cdef class KeyTables:
    """Base of a database and a large collection: keys in tables that can be scanned, sampled and freed incrementally."""

    def __dealloc__(self):
        if self.slots.key_count:
            while self.free_some(1 << 62) is not None:
                pass
        slots_free(&self.slots)

    def __len__(self):
        return self.slots.key_count

    cdef list read_page(self, TableIterator *it, Py_ssize_t count, hidden, bytes pattern):
        """Return the next `count` keys, or a few more, so as not to stop between keys that a cursor cannot distinguish.

        Afterwards `it.slot` and `it.hash` are the position at which to resume; `it.slot` equals `it.end` at the end.
        Slots in `hidden` are skipped. Unless `pattern` is None, only the keys that match it are listed.
        """
        cdef list found = []
        cdef uint64_t last = 0
        cdef uint32_t slot = 0
        cdef const Entry *e
        cdef bint has_hidden = bool(hidden)
        cdef uint64_t *bucket = iterator_next(it)
        while bucket != NULL:
            if has_hidden and it.slot in hidden:
                it.slot, it.hash, it.leaf = it.slot + 1, 0, NULL
            else:
                if count <= 0 and (it.hash >> CURSOR_SHIFT != last or it.slot != slot):
                    break
                last, slot = it.hash >> CURSOR_SHIFT, it.slot
                e, count = bucket_entry(bucket[0]), count - 1
                if pattern is None or glob_match(pattern, len(pattern), entry_key(e), entry_key_size(e)):
                    found.append(entry_to_key(e))
            bucket = iterator_next(it)
        return found

    def scan(self, uint64_t cursor, Py_ssize_t count, only_slot=None, hidden=(), bytes pattern=None):
        """Return the next cursor (0 at the end) and about `count` keys, starting at `cursor`.

        A key that exists from the first call to the last is returned at least once, whatever else changes. Keys are
        returned in hash order, and the cursor is the top 39 bits of a hash plus 14 bits for the slot, so it fits in a
        double.
        """
        cdef uint32_t slot = cursor & 16383, end = self.slots.count
        if only_slot is not None:
            slot = only_slot
            end = slot + 1
        if slot >= end:
            return 0, []
        cdef TableIterator it = iterator_at(&self.slots, slot, end, cursor >> CURSOR_SLOT_BITS << CURSOR_SHIFT)
        found = self.read_page(&it, count, hidden, pattern)
        if it.slot >= end:
            return 0, found
        return it.hash >> CURSOR_SHIFT << CURSOR_SLOT_BITS | it.slot, found

    def get_key_at(self, uint64_t index, hidden=()):
        """Return the key at position `index`, counting from 0 and skipping the slots in `hidden`."""
        cdef uint32_t slot = 0
        if not hidden and index < self.slots.key_count and self.slots.registered:
            return entry_to_key(slots_nth(&self.slots, index))
        for slot in range(self.slots.count if hidden else 0):
            if self.slots.tables[slot].count and slot not in hidden:
                if index < self.slots.tables[slot].count:
                    return entry_to_key(table_nth(self.slots.tables + slot, index))
                index -= self.slots.tables[slot].count
        raise IndexError(index)

    cdef list free_some(self, int64_t count):
        """Free up to `count` keys of dropped tables. Return the Python objects among their values, or None when done.

        Stops early after FREE_NS_MAX, because freeing the last keys of a chunk returns megabytes to the operating system.
        """
        cdef list objects = []
        cdef int64_t until = ticks_ns() + FREE_NS_MAX
        cdef uint64_t *bucket
        cdef Entry *e
        if not self.slots.key_count:
            return None
        defrag_unregister(&self.slots)
        cdef TableIterator it = iterator_at(
            &self.slots, self.free_cursor & 16383, self.slots.count, self.free_cursor >> CURSOR_SLOT_BITS << CURSOR_SHIFT
        )
        it.frees_tables = 1
        while count > 0:
            bucket = iterator_next(&it)
            if bucket == NULL:
                break
            e = bucket_entry(bucket[0])
            bucket[0] = 0
            self.slots.key_count -= 1
            if entry_kind(e) == OBJECT:
                objects.append(entry_to_object(e))
            entry_free(e)
            count -= 1
            if not count & 3 and ticks_ns() > until:
                break
        self.free_cursor = it.hash >> CURSOR_SHIFT << CURSOR_SLOT_BITS | it.slot
        return objects


# All keys of a database ----------------------------------------------------------------------------------------------------

cdef enum:
    NO_EXPIRY = -1
    MISSING_KEY = -2
    KEEP_EXPIRY = -2
    UNPACKED_MAX = 64  # this many small collections may stay unpacked as Python objects
    EXPIRE_BUCKETS_MAX = 1 << 15  # buckets examined per active expiry call: a few tenths of a millisecond


cdef extern from "store/matching.h":
    list c_match_keys "match_keys"(SlotTables *slots, uint32_t slot, uint32_t end, Slice pattern, int64_t cutoff_ms)


def match_keys(Keyspace keyspace not None, uint32_t slot, uint32_t end, bytes pattern not None, int64_t cutoff_ms):
    """Return the keys of the slots from `slot` up to `end` that match `pattern` and have not expired by `cutoff_ms`."""
    return c_match_keys(&keyspace.slots, slot, min(end, keyspace.slots.count), slice_from_bytes(pattern), cutoff_ms)


@final
cdef class Keyspace(KeyTables):
    """All keys of one database.

    `by_slot` has one mapping from keys to values per slot. `expiry_times` maps keys that expire
    to Unix times in ms. `limits` is the configuration with the size limits of small collections; without it nothing is
    packed.

    The keys of values that were unpacked or stored as Python objects are queued in a ring buffer. When more arrive, the
    oldest are packed again unless they are still referenced. A caller may therefore modify an object for as long as it
    holds it.
    """

    def __cinit__(self, uint32_t count=16384, limits=None, Keyspace before=None):
        """Create `count` empty slots.

        `before` is the keyspace that this one replaces; its access clock settings are copied.
        """
        if not slots_init(&self.slots, count):
            raise MemoryError
        if before is not None:
            self.configure_access_clock(
                before.slots.clock, before.slots.lfu_factor, before.slots.lfu_decay, before.slots.touch_on_write
            )
            self.slots.touch_on_lookup = before.slots.touch_on_lookup
        self.limits = limits
        if not packers:
            from hashslot.node.types.native_entries import register as register_packers
            register_packers()

    def __dealloc__(self):
        self.free_ring()

    @property
    def snapshot_count(self):
        """The number of snapshots that read this keyspace without a bucket bit, even after it was dropped.

        While there is one, all writes take the slow path.
        """
        return self.unmarked_snapshots

    @snapshot_count.setter
    def snapshot_count(self, int count):
        self.unmarked_snapshots = count
        self.slots.snapshot_bits = self.slots.snapshot_bits & ~BUCKET_ADDRESS | (BUCKET_ADDRESS if count else 0)

    @property
    def touch_on_lookup(self):
        """Whether each value that Python looks up counts as used."""
        return self.slots.touch_on_lookup

    @touch_on_lookup.setter
    def touch_on_lookup(self, bint touches):
        self.slots.touch_on_lookup = touches

    @property
    def by_slot(self):
        return SlotList(self)

    @property
    def expiry_times(self):
        return ExpiryMap(self)

    # Small collections -----------------------------------------------------------------------------------------------------

    cdef object unpack_value(self, uint64_t *bucket, bytes key):
        """Replace a packed value with a Python object and return that object."""
        cdef Entry *e = bucket_entry(bucket[0])
        value = entry_to_value(e)
        cdef PyObject *reference = <PyObject *>value
        cdef Entry *new_entry = new_entry_like(e, OBJECT, sizeof(reference), entry_expiry(e))
        memcpy(entry_value(new_entry), &reference, sizeof(reference))
        Py_INCREF(value)
        table_replace(&self.slots, bucket, new_entry)
        entry_free(e)
        self.queue_for_packing(key)
        return value

    cdef int queue_for_packing(self, bytes key) except -1:
        """Queue a key whose value is an object, so that it is packed again after other values have been unpacked."""
        if self.ring_count >= UNPACKED_MAX:
            self.pack_oldest(key)
            self.pack_oldest(key)
        if self.ring_count == self.ring_capacity:
            self.rebuild_ring()
        return self.ring_push(key)

    cdef int rebuild_ring(self) except -1:
        """Replace the full ring with one that has each of its keys once, and room for as many again.

        A key is queued each time that it is created, and its entries cannot leave while the running request holds its
        value. Requests that hold several such keys would otherwise make the ring grow for ever.
        """
        cdef dict keys = {}
        for index in range(self.ring_count):
            keys[<bytes>self.ring[(self.ring_start + index) % self.ring_capacity]] = None
        cdef uint32_t capacity = max(UNPACKED_MAX, 2 * len(keys))
        cdef PyObject **ring = <PyObject **>malloc(capacity * sizeof(PyObject *))
        if ring == NULL:
            raise MemoryError
        self.free_ring()
        self.ring, self.ring_capacity, self.ring_start = ring, capacity, 0
        for key in keys:
            self.ring_push(key)
        return 0

    cdef void free_ring(self) noexcept:
        """Release the ring and its keys."""
        while self.ring_count:
            Py_DECREF(self.ring_pop())
        free(self.ring)

    cdef int ring_push(self, bytes key) except -1:
        """Append a key to the ring, which must have room."""
        Py_INCREF(key)
        self.ring[(self.ring_start + self.ring_count) % self.ring_capacity] = <PyObject *>key
        self.ring_count += 1
        return 0

    cdef bytes ring_pop(self):
        """Remove and return the oldest key in the ring. The caller must release the ring's reference to it."""
        cdef bytes key = <bytes>self.ring[self.ring_start]
        self.ring_start = (self.ring_start + 1) % self.ring_capacity
        self.ring_count -= 1
        return key

    cdef int pack_oldest(self, bytes newest) except -1:
        """Pack the value that was queued first, or queue it again if it is still referenced.

        `newest` is the key that is about to be queued, or None. Its older entry is just dropped.
        """
        cdef bytes key = self.ring_pop()
        Py_DECREF(key)
        if key == newest:
            return 0
        return self.ring_push(key) if self.pack_value(self.find(key)) == IS_REFERENCED else 0

    cdef int pack_value(self, uint64_t *bucket) except -1:
        """Pack the value in `bucket`, if there is one that can be packed. Return 0, or IS_REFERENCED if it is in use."""
        cdef bytes data
        cdef unsigned kind
        if bucket == NULL or entry_kind(bucket_entry(bucket[0])) != OBJECT:
            return 0
        value = entry_to_object(bucket_entry(bucket[0]))
        if Py_REFCNT(value) > 2:  # the entry and `value` hold one reference each
            return IS_REFERENCED
        found = packers.get(type(value))
        if found is None or self.limits is None:
            return 0
        data = found[1](value, self.limits)
        if data is None:
            return 0
        kind = found[0]
        if kind == SET and data[0]:
            kind = INTSET
        cdef Entry *e = bucket_entry(bucket[0])
        cdef Entry *new_entry = new_entry_like(e, kind, len(data), entry_expiry(e))
        memcpy(entry_value(new_entry), PyBytes_AS_STRING(data), len(data))
        table_replace(&self.slots, bucket, new_entry)
        entry_free(e)
        return 0

    def pack_all(self):
        """Pack every value that can be packed. For tests and memory measurements."""
        for _ in range(self.ring_count):
            self.pack_oldest(None)

    # Single keys -----------------------------------------------------------------------------------------------------------

    def peek(self, bytes key not None):
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key)
        cdef Table *table = table_for_key(&self.slots, text, size)
        cdef uint64_t *bucket = table_find(table, hash_bytes(text, size), text, size)
        if bucket == NULL:
            return None, None, table - self.slots.tables
        cdef int64_t expire_at = entry_expiry(bucket_entry(bucket[0]))
        return entry_to_value(bucket_entry(bucket[0])), None if expire_at < 0 else expire_at, table - self.slots.tables

    cdef inline uint64_t *find(self, bytes key) noexcept:
        """Return the bucket of `key`, or NULL if it does not exist."""
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key)
        return table_find(table_for_key(&self.slots, text, size), hash_bytes(text, size), text, size)

    cdef int put(self, Table *table, bytes key, value, int64_t expire_at, bint keep_ttl) except -1:
        """Set `key` to `value`. An existing key keeps its expiry time if `keep_ttl`; otherwise it gets `expire_at`."""
        self.seek(table - self.slots.tables, key, False)
        self.replace_found(table - self.slots.tables, key, value, KEEP_EXPIRY if keep_ttl else expire_at)
        return 0

    # The methods that `Context` uses. `DictKeyspace` documents them --------------------------------------------------------

    cdef int64_t seek(self, int64_t slot, bytes key, bint is_access) except? -3:
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = len(key)
        self.found_hash = hash_bytes(text, size)
        self.found = table_find(self.slots.tables + slot, self.found_hash, text, size)
        if self.found == NULL:
            return MISSING_KEY
        if is_access and self.slots.touch_on_lookup:
            entry_set_clock(bucket_entry(self.found[0]), self.slots.clock)
        return entry_expiry(bucket_entry(self.found[0]))

    cdef object get_found(self, int64_t slot, bytes key):
        cdef Entry *e = bucket_entry(self.found[0])
        return self.unpack_value(self.found, key) if entry_kind(e) > OBJECT else entry_to_value(e)

    cdef object read_found(self, int64_t slot, bytes key):
        cdef Entry *e = bucket_entry(self.found[0])
        # A document caches what readers have decoded.
        return self.unpack_value(self.found, key) if entry_kind(e) > STREAM else entry_to_value(e)

    cdef object get_found_class(self, int64_t slot, bytes key):
        return entry_to_class(bucket_entry(self.found[0]))

    cdef object remove_found(self, int64_t slot, bytes key):
        cdef Entry *e = bucket_entry(self.found[0])
        value = entry_to_object(e) if entry_kind(e) == OBJECT else None
        table_remove(&self.slots, self.slots.tables + slot, self.found_hash, self.found)
        entry_free(e)
        return value

    cdef object set_found_expiry(self, int64_t slot, bytes key, int64_t expiry_ms):
        if expiry_ms >= 0 or self.found[0] & BUCKET_HAS_EXPIRY:
            self.set_expiry(self.found, expiry_ms)

    cdef object replace_found(self, int64_t slot, bytes key, value, int64_t expiry_ms):
        cdef uint64_t *bucket = self.found
        cdef Entry *old = NULL if bucket == NULL else bucket_entry(bucket[0])
        cdef Entry *e = old
        cdef int64_t number
        cdef int overflow = 0
        if type(value) is bytes and PyBytes_GET_SIZE(value) > INLINE_STRING_MAX:
            value = bytearray(value)
        cdef PyObject *reference = <PyObject *>value
        cdef Slice data = Slice(<const char *>&reference, sizeof(reference))
        cdef unsigned kind = OBJECT
        if type(value) is bytes and PyBytes_GET_SIZE(value) < SHARED_STRING_MIN:
            kind, data = STRING, Slice(PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value))
        elif type(value) is int:
            number = PyLong_AsLongLongAndOverflow(value, &overflow)
            if not overflow:
                kind, data = INTEGER, Slice(<const char *>&number, sizeof(number))
        cdef int64_t old_expiry_ms = NO_EXPIRY if old == NULL else entry_expiry(old)
        if expiry_ms == KEEP_EXPIRY:
            expiry_ms = old_expiry_ms
        old_value = entry_to_object(old) if old != NULL and entry_kind(old) == OBJECT else None
        if old == NULL:
            e = entry_new(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), kind, data.size, expiry_ms)
            if e == NULL:
                raise MemoryError
            if not table_insert(&self.slots, self.slots.tables + slot, self.found_hash, e):
                entry_free_memory(e)
                raise MemoryError
        elif entry_kind(old) != kind or entry_value_size(old) != data.size or (old_expiry_ms < 0) != (expiry_ms < 0):
            e = new_entry_like(old, kind, data.size, expiry_ms)
            table_replace(&self.slots, bucket, e)
            entry_free_memory(old)
        elif expiry_ms >= 0:
            entry_overwrite_expiry(&self.slots, e, expiry_ms)
        memcpy(entry_value(e), data.data, data.size)
        if old_value is not None:
            Py_DECREF(old_value)
        if kind == OBJECT:
            Py_INCREF(value)
            if type(value) in packers:
                self.queue_for_packing(key)
        return old_value

    # Other access to single keys -------------------------------------------------------------------------------------------

    def store(self, bytes key not None, uint32_t slot, value, deadline_ms):
        """Set `key` in `slot` to `value`, with an expiry time in Unix ms or None."""
        cdef int64_t expire_at = -1
        if slot >= self.slots.count:
            raise IndexError(slot)
        if deadline_ms is not None:
            expire_at = max(0, deadline_ms)
        self.put(self.slots.tables + slot, key, value, expire_at, False)

    cdef object pop_key(self, Table *table, bytes key, default):
        """Remove `key` and return its value, or `default` if it does not exist."""
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key)
        cdef uint64_t hash = hash_bytes(text, size)
        cdef uint64_t *bucket = table_find(table, hash, text, size)
        if bucket == NULL:
            return default
        cdef Entry *e = bucket_entry(bucket[0])
        value = entry_to_value(e)
        table_remove(&self.slots, table, hash, bucket)
        entry_free(e)
        return value

    cdef int set_expiry(self, uint64_t *bucket, int64_t expire_at) except -1:
        """Set the expiry time of the key in `bucket`, in Unix ms. -1 removes it."""
        cdef Entry *e = bucket_entry(bucket[0])
        if expire_at >= 0 and e.meta & HAS_EXPIRY:
            entry_overwrite_expiry(&self.slots, e, expire_at)
            return 0
        cdef Entry *new_entry = new_entry_like(e, entry_kind(e), entry_value_size(e), expire_at)
        memcpy(entry_value(new_entry), entry_value(e), entry_value_size(e))
        table_replace(&self.slots, bucket, new_entry)
        entry_free_memory(e)  # not entry_free: a Python reference has moved to the new entry
        return 0

    def get_access_clock(self, bytes key not None):
        """Return the access clock of `key` (see store/table.h), or 0 if the key does not exist or has none."""
        cdef uint64_t *bucket = self.find(key)
        return 0 if bucket == NULL else entry_clock(bucket_entry(bucket[0]))

    def set_access_clock(self, bytes key not None, uint32_t clock):
        """Set the access clock of `key`, if the key exists."""
        cdef uint64_t *bucket = self.find(key)
        if bucket != NULL:
            entry_set_clock(bucket_entry(bucket[0]), clock & 0xffffff)

    def configure_access_clock(self, uint32_t clock, uint32_t lfu_factor, uint32_t lfu_decay, bint touch_on_write):
        """Set the clock that new and natively accessed keys get, and the LFU and LRM parameters (see SlotTables)."""
        self.slots.clock, self.slots.lfu_factor, self.slots.lfu_decay = clock & 0xffffff, lfu_factor, lfu_decay
        self.slots.touch_on_write = touch_on_write

    def get_object(self, uint32_t slot, bytes key not None):
        """Return the value of `key` in `slot` if it is stored as a Python object, otherwise None. Nothing is unpacked."""
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key)
        if slot >= self.slots.count:
            raise IndexError(slot)
        cdef uint64_t *bucket = table_find(self.slots.tables + slot, hash_bytes(text, size), text, size)
        if bucket == NULL or entry_kind(bucket_entry(bucket[0])) != OBJECT:
            return None
        return entry_to_object(bucket_entry(bucket[0]))

    def measure_key(self, bytes key not None):
        """Return the bytes that `key` takes in the native heap, and its value if that is a Python object (else None).

        The size includes the value unless it is a Python object. It is 0 if the key does not exist.
        """
        cdef uint64_t *bucket = self.find(key)
        if bucket == NULL:
            return 0, None
        self.pack_value(bucket)
        cdef Entry *e = bucket_entry(bucket[0])
        return entry_memory_usage(e), entry_to_object(e) if entry_kind(e) == OBJECT else None

    def __sizeof__(self):
        """Return the size of the tables, not counting the entries."""
        return object.__sizeof__(self) + self.slots.count * sizeof(Table) + self.slots.table_bytes

    def choose_eviction_candidate(self, int policy, int samples, bytes served):
        """Return the score and key of the best eviction candidate, or None if there is none. See store/eviction.h.

        `served` has one byte per slot, 0 for slots whose keys must not be evicted. None allows all slots.
        """
        cdef EvictionCandidate chosen
        if choose_to_evict(
            &self.slots,
            policy,
            samples,
            <const unsigned char *>PyBytes_AS_STRING(served) if served is not None else NULL,
            &chosen,
        ) == NULL:
            return None
        return chosen.score, entry_to_key(chosen.entry)

    # Iteration -------------------------------------------------------------------------------------------------------------

    def keys(self, hidden=()):
        """Iterate over all keys except those in the slots in `hidden`."""
        return KeyIterator(self, 0, self.slots.count, hidden, 0)

    def delete_small_values(self, uint32_t slot, list keys not None):
        """Delete those `keys` of `slot` whose value is no Python object, without notifying snapshots. Return the others."""
        cdef Table *table = self.slots.tables + slot
        cdef list others = []
        cdef uint64_t *bucket
        cdef uint64_t hash
        cdef Entry *e
        cdef bytes key
        for key in keys:
            hash = hash_bytes(key, len(key))
            bucket = table_find(table, hash, key, len(key))
            e = NULL if bucket == NULL else bucket_entry(bucket[0])
            if e == NULL or entry_kind(e) == OBJECT:
                others.append(key)
            else:
                table_remove(&self.slots, table, hash, bucket)
                entry_free(e)
        return others

    @property
    def next_expiry_ms(self):
        """A Unix time before which no key expires."""
        if not self.slots.expiring_count:
            return INT64_MAX
        return 0 if self.is_expiring else self.slots.earliest_expiry

    def find_expired(self, int64_t now_ms, int visits_max):
        """Return the expired keys among the next `visits_max` keys with an expiry time, resuming after the previous call.

        A pass over the keys begins only when one may have expired, and finds the earliest expiry time anew.
        """
        cdef list found = []
        if not self.is_expiring:
            if now_ms < self.slots.earliest_expiry:
                return found
            self.is_expiring, self.slots.earliest_expiry = True, INT64_MAX
        cdef TableIterator it = iterator_at(&self.slots, self.expire_slot, self.slots.count, self.expire_hash)
        cdef uint64_t *bucket
        it.mask = it.match = BUCKET_HAS_EXPIRY
        it.budget = EXPIRE_BUCKETS_MAX
        while visits_max > 0:
            bucket = iterator_next(&it)
            if bucket == NULL:
                break
            slots_note_expiry(&self.slots, entry_expiry(bucket_entry(bucket[0])))  # the caller may keep an expired key
            if entry_expiry(bucket_entry(bucket[0])) <= now_ms:
                found.append(entry_to_key(bucket_entry(bucket[0])))
            visits_max -= 1
        self.expire_slot, self.expire_hash = it.slot, it.hash
        if it.slot >= self.slots.count:
            self.expire_slot = self.expire_hash = self.is_expiring = 0
        return found

    # Freeing ---------------------------------------------------------------------------------------------------------------

    def free(self, int64_t count):
        """Free up to `count` keys: see `free_some`.

        Also return None while a snapshot is reading; it requeues the keyspace when it ends.
        """
        if self.unmarked_snapshots or self.marked_snapshots:
            return None
        self.dirty_bits = 0  # the snapshot bits need no more cleaning
        return self.free_some(count)
