# The keyspace as Python's handlers see it: mappings over the native tables, which behave as dicts.

from libc.stdlib cimport calloc, free, realloc
from libc.string cimport memcpy
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.long cimport PyLong_AsLongLongAndOverflow
from cpython.ref cimport Py_INCREF, Py_DECREF
from cython cimport freelist, no_gc_clear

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

# As secret as the hashes of Python's own dicts, and as repeatable: PYTHONHASHSEED says.
hash_seed[0], hash_seed[1] = [hash(name) & 0xffffffffffffffff | 1 for name in (b"one seed", b"another seed")]

# What packs small collections -------------------------------------------------------------------------------------------

KIND_HASH, KIND_SET, KIND_LIST, KIND_ZSET, KIND_STREAM = HASH, SET, LIST, ZSET, STREAM

cdef dict packers = {}              # by class: (its kind, the function that packs it)
cdef list unpackers = [None] * 16   # by kind: the function that makes an object of its bytes


def register_packed_type(int kind, type of, pack, unpack):
    """Let small values of a class lie packed in their entries.

    pack(value, limits): all of it as bytes, or None while there is more to it. unpack(data): the value. An array of numbers is
    a set's second form, which its first byte tells.
    """
    packers[of] = kind, pack
    unpackers[kind] = unpack
    if kind == SET:
        unpackers[INTSET] = unpack


cdef inline object object_in(const Entry *e):
    """The Python object that an entry of kind OBJECT refers to."""
    cdef PyObject *held
    memcpy(&held, entry_value(e), sizeof(held))
    return <object>held


cdef inline object value_in(const Entry *e):
    """The value of an entry, for one who will not change it in place."""
    cdef int64_t number
    cdef unsigned kind = entry_kind(e)
    if kind == TEXT:
        return PyBytes_FromStringAndSize(entry_value(e), entry_size(e))
    if kind == OBJECT:
        return object_in(e)
    if kind == NUMBER:
        memcpy(&number, entry_value(e), 8)
        return number
    return unpackers[kind](PyBytes_FromStringAndSize(entry_value(e), entry_size(e)))


cdef inline bytes key_in(const Entry *e):
    return PyBytes_FromStringAndSize(entry_key(e), entry_key_size(e))


cdef Entry *same_key(const Entry *e, unsigned kind, size_t size, int64_t deadline) except NULL:
    """Another entry for the key of this one, as often used as it was, for a value that the caller fills in."""
    cdef Entry *made = entry_make(entry_key(e), entry_key_size(e), kind, size, deadline)
    if made == NULL:
        raise MemoryError
    made.meta |= e.meta >> CLOCK_SHIFT << CLOCK_SHIFT
    return made


# Tables -----------------------------------------------------------------------------------------------------------------

def heap_usage():
    """Bytes of all tables and what is in them, and what the system has given for that."""
    return heap_live, heap_held


def reset_external_usage():
    """The process is about to be measured: what was taken elsewhere for values is no more part of `heap`."""
    heap_settle()


def defrag_step(int64_t words):
    """Go on moving keys together where many have gone: see table.h. Returns whether there is more to do."""
    return slots_gather(words)


cdef enum:
    CURSOR_SHIFT = 25           # SCAN's cursor holds the other bits of a hash
    FREE_NS_MAX = 300_000


cdef class Tables:
    """What a database and a big collection have in common: keys in tables, to be gone through, drawn from and freed in pieces."""

    cdef Slots slots
    cdef Reader remains         # how far it has been freed

    def __dealloc__(self):
        if self.slots.keys:
            while self.free_some(1 << 62) is not None:
                pass
        slots_free(&self.slots)

    def __len__(self):
        return self.slots.keys

    cdef list page(self, Reader *r, Py_ssize_t count, hidden):
        """The next `count` keys or some more, never ending among keys whose hashes a cursor could not tell apart.

        r.slot and r.hash then say where to go on; r.slot is r.end at the end. hidden: slots to pass over.
        """
        cdef list found = []
        cdef uint64_t last = 0
        cdef uint32_t slot = 0
        cdef uint64_t *at = reader_next(r)
        while at != NULL:
            if hidden and r.slot in hidden:
                r.slot, r.hash, r.leaf = r.slot + 1, 0, NULL
            else:
                if len(found) >= count and (r.hash >> CURSOR_SHIFT != last or r.slot != slot):
                    break
                last, slot = r.hash >> CURSOR_SHIFT, r.slot
                found.append(key_in(word_entry(at[0])))
            at = reader_next(r)
        return found

    def scan(self, uint64_t cursor, Py_ssize_t count, only_slot=None, hidden=()):
        """About `count` keys from `cursor` on, and the next cursor, 0 at the end.

        What is there from the first call to the last is returned at least once, whatever else changes: keys come in order of
        their hashes, and the cursor is a hash (its first 39 bits, and the slot in 14; such numbers fit a double).
        """
        cdef uint32_t slot = cursor & 16383, end = self.slots.count
        if only_slot is not None:
            slot = only_slot
            end = slot + 1
        if slot >= end:
            return 0, []
        cdef Reader r = reader_from(&self.slots, slot, end, cursor >> 14 << CURSOR_SHIFT)
        found = self.page(&r, count, hidden)
        if r.slot >= end:
            return 0, found
        return r.hash >> CURSOR_SHIFT << 14 | r.slot, found

    def get_key_at(self, uint64_t place, hidden=()):
        """One of the keys, each at a place of its own from 0 on; those of hidden slots do not count."""
        cdef uint32_t slot = 0
        if not hidden and place < self.slots.keys and self.remains.slots == NULL:
            return key_in(slots_nth(&self.slots, place))
        for slot in range(self.slots.count if hidden else 0):
            if self.slots.tables[slot].count and slot not in hidden:
                if place < self.slots.tables[slot].count:
                    return key_in(table_nth(self.slots.tables + slot, place))
                place -= self.slots.tables[slot].count
        raise IndexError(place)

    cdef list free_some(self, int64_t count):
        """Free so many keys of tables that nobody needs any more, or fewer when that takes long: the last ones give whole
        megabytes back to the system. Returns the objects among their values; None when all is done."""
        cdef list objects = []
        cdef int64_t until = ticks_ns() + FREE_NS_MAX
        cdef uint64_t *at
        cdef Entry *e
        if not self.slots.keys:
            return None
        if self.remains.slots == NULL:
            slots_leave(&self.slots)
            self.remains = reader_from(&self.slots, 0, self.slots.count, 0)
            self.remains.takes = 1
        while count > 0:
            at = reader_next(&self.remains)
            if at == NULL:
                break
            e = word_entry(at[0])
            at[0] = 0
            self.slots.keys -= 1
            if entry_kind(e) == OBJECT:
                objects.append(object_in(e))
            entry_free(e)
            count -= 1
            if not count & 3 and ticks_ns() > until:
                break
        return objects


# All keys of a database -------------------------------------------------------------------------------------------------

cdef enum:
    OPEN_MAX = 64               # so many small collections may be Python objects without need
    WALK_WORDS_MAX = 1 << 15
    WORD_BYTES = 10             # of a key's place in a table, with its share of the gaps
    DUE_WORDS_MAX = 1 << 15     # so many words active expiry looks at in one call: some tenths of a millisecond


cdef class Keyspace(Tables):
    """All slots of a database.

    by_slot: one mapping a slot, from keys to values. deadlines: from keys to unix times in ms, for those that expire. limits: the
    settings that small collections go by; without them none is packed.

    A value that was opened or put here as a Python object is remembered in a ring. When others come, the oldest ones are
    packed again, unless somebody refers to them: so whoever got an object may change it for as long as he holds it.
    """

    cdef PyObject **ring        # keys (a reference each) of values that may be packed again
    cdef uint32_t ring_room, ring_at, ring_count
    cdef uint32_t due_slot      # where active expiry goes on
    cdef uint64_t due_hash
    cdef readonly object limits
    cdef int plain_walks, readers       # walks without a bit of their own, and with one
    cdef uint64_t uneven                # bits of walks that broke off: some words have them, others not

    def __cinit__(self, uint32_t count=16384, limits=None, Keyspace before=None):
        """before: one whose place it takes, so that keys are noted as there."""
        if slots_make(&self.slots, count):
            raise MemoryError
        if before is not None:
            self.configure_access_clock(before.slots.clock, before.slots.growth, before.slots.decay, before.slots.by_change)
        self.limits = limits
        if not packers:
            from hashslot.node.types.native_entries import register as tell_how_to_pack
            tell_how_to_pack()

    def __dealloc__(self):
        while self.ring_count:
            Py_DECREF(self.ring_take())
        free(self.ring)

    @property
    def snapshot_count(self):
        """How many walks without a bit read it, even after it was dropped. Meanwhile Python makes all changes."""
        return self.plain_walks

    @snapshot_count.setter
    def snapshot_count(self, int count):
        self.plain_walks = count
        self.slots.walks = self.slots.walks & ~WORD_ADDRESS | (WORD_ADDRESS if count else 0)

    @property
    def by_slot(self):
        return SlotList(self)

    @property
    def expiry_times(self):
        return Deadlines(self)

    # Small collections --------------------------------------------------------------------------------------------------

    cdef object open(self, uint64_t *at, bytes key):
        """Make a Python object of a packed value, which its key has from here on."""
        cdef Entry *e = word_entry(at[0])
        value = value_in(e)
        cdef PyObject *held = <PyObject *>value
        cdef Entry *made = same_key(e, OBJECT, sizeof(held), entry_deadline(e))
        memcpy(entry_value(made), &held, sizeof(held))
        Py_INCREF(value)
        table_replace(&self.slots, at, made)
        entry_free(e)
        self.remember(key)
        return value

    cdef int remember(self, bytes key) except -1:
        """The value of this key is an object that may be packed again, when others have come."""
        cdef uint32_t room, i
        cdef PyObject **ring
        if self.ring_count >= OPEN_MAX:
            self.pack_oldest()
            self.pack_oldest()
        if self.ring_count == self.ring_room:
            room = 2 * self.ring_room if self.ring_room else OPEN_MAX
            ring = <PyObject **>realloc(self.ring, room * sizeof(PyObject *))
            if ring == NULL:
                raise MemoryError
            for i in range(self.ring_at):       # what stands before the oldest has its place behind the newest
                ring[self.ring_room + i] = ring[i]
            self.ring, self.ring_room = ring, room
        Py_INCREF(key)
        self.ring[(self.ring_at + self.ring_count) % self.ring_room] = <PyObject *>key
        self.ring_count += 1
        return 0

    cdef bytes ring_take(self):
        """The oldest key in the ring. It bears one reference too many, which is the ring's."""
        cdef bytes key = <bytes>self.ring[self.ring_at]
        self.ring_at = (self.ring_at + 1) % self.ring_room
        self.ring_count -= 1
        return key

    cdef int pack_oldest(self) except -1:
        """Pack the value that was remembered first, or remember it again while somebody refers to it."""
        cdef bytes key = self.ring_take()
        cdef bytes data
        cdef unsigned kind
        Py_DECREF(key)
        cdef uint64_t *at = self.find(key)
        if at == NULL or entry_kind(word_entry(at[0])) != OBJECT:
            return 0
        value = object_in(word_entry(at[0]))
        if Py_REFCNT(value) > 2:                # the entry's and the one here
            return self.remember_again(key)
        found = packers.get(type(value))
        if found is None or self.limits is None:
            return 0
        data = found[1](value, self.limits)
        if data is None:
            return 0
        kind = found[0]
        if kind == SET and data[0]:
            kind = INTSET
        cdef Entry *e = word_entry(at[0])
        cdef Entry *made = same_key(e, kind, len(data), entry_deadline(e))
        memcpy(entry_value(made), PyBytes_AS_STRING(data), len(data))
        table_replace(&self.slots, at, made)
        entry_free(e)
        return 0

    cdef int remember_again(self, bytes key) except -1:
        Py_INCREF(key)                          # there is room: it was just taken out
        self.ring[(self.ring_at + self.ring_count) % self.ring_room] = <PyObject *>key
        self.ring_count += 1
        return 0

    def pack_all(self):
        """Pack whatever may be packed, for tests and figures of memory."""
        for _ in range(self.ring_count):
            self.pack_oldest()

    # One key ------------------------------------------------------------------------------------------------------------

    cdef inline uint64_t *find(self, bytes key) noexcept:
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key)
        return table_find(slots_table(&self.slots, text, size), hash_of(text, size), text, size)

    cdef int put(self, Table *table, bytes key, value, int64_t deadline, bint keeps) except -1:
        """Give a key a value. keeps: whether it keeps the deadline that it has; else it gets this one, -1 for none."""
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key), length = 8
        cdef int64_t number
        cdef int overflow = 0
        if type(value) is bytes and PyBytes_GET_SIZE(value) > TEXT_MAX:
            value = bytearray(value)
            heap_lend(PyByteArray_GET_SIZE(value))
        cdef PyObject *held = <PyObject *>value
        cdef const char *data = <const char *>&held
        cdef unsigned kind = OBJECT
        if type(value) is bytes:
            kind, data, length = TEXT, PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value)
        elif type(value) is int:
            number = PyLong_AsLongLongAndOverflow(value, &overflow)
            if not overflow:
                kind, data = NUMBER, <const char *>&number
        cdef uint64_t hash = hash_of(text, size)
        cdef uint64_t *at = table_find(table, hash, text, size)
        cdef Entry *old
        cdef Entry *made
        if at != NULL:
            old = word_entry(at[0])
            if keeps:
                deadline = entry_deadline(old)
            if entry_kind(old) == kind and entry_size(old) == length and entry_deadline(old) == deadline:
                if kind == OBJECT:
                    before = object_in(old)     # so that it is freed when all is done
                    Py_DECREF(before)
                    Py_INCREF(value)
                memcpy(entry_value(old), data, length)
                return self.remember(key) if kind == OBJECT and type(value) in packers else 0
            made = same_key(old, kind, length, deadline)
        else:
            made = entry_make(text, size, kind, length, deadline)
            if made == NULL:
                raise MemoryError
        memcpy(entry_value(made), data, length)
        if at != NULL:
            table_replace(&self.slots, at, made)
        elif table_put(&self.slots, table, hash, made):
            entry_release(made)
            raise MemoryError
        if kind == OBJECT:
            Py_INCREF(value)
            if type(value) in packers:
                self.remember(key)
        if at != NULL:
            entry_free(old)
        return 0

    def store(self, bytes key not None, uint32_t slot, value, deadline_ms):
        """Put a key with its value and its deadline, None for none."""
        cdef int64_t deadline = -1
        if slot >= self.slots.count:
            raise IndexError(slot)
        if deadline_ms is not None:
            deadline = max(0, deadline_ms)
        self.put(self.slots.tables + slot, key, value, deadline, False)

    cdef object take(self, Table *table, bytes key, default):
        """Remove a key; its value, or `default` when it is not there."""
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key)
        cdef uint64_t hash = hash_of(text, size)
        cdef uint64_t *at = table_find(table, hash, text, size)
        if at == NULL:
            return default
        cdef Entry *e = word_entry(at[0])
        value = value_in(e)
        table_take(&self.slots, table, hash, at)
        entry_free(e)
        return value

    cdef int set_deadline(self, uint64_t *at, int64_t deadline) except -1:
        """Let a key expire at this time, -1 for never."""
        cdef Entry *e = word_entry(at[0])
        if deadline >= 0 and e.meta & HAS_DEADLINE:
            memcpy(entry_deadline_at(e), &deadline, 8)
            return 0
        cdef Entry *made = same_key(e, entry_kind(e), entry_size(e), deadline)
        memcpy(entry_value(made), entry_value(e), entry_size(e))
        table_replace(&self.slots, at, made)
        entry_release(e)        # not entry_free: what it referred to belongs to the new one
        return 0

    def get_access_clock(self, bytes key not None):
        """When a key was used last or how often, as table.h tells; 0 for one that is not there or was not noted."""
        cdef uint64_t *at = self.find(key)
        return 0 if at == NULL else entry_clock(word_entry(at[0]))

    def set_access_clock(self, bytes key not None, uint32_t clock):
        """Note it, if the key is there."""
        cdef uint64_t *at = self.find(key)
        if at != NULL:
            entry_set_clock(word_entry(at[0]), clock & 0xffffff)

    def configure_access_clock(self, uint32_t clock, uint32_t growth, uint32_t decay, bint by_change):
        """What native handlers note for the keys that they use, and what new keys begin with."""
        self.slots.clock, self.slots.growth, self.slots.decay = clock & 0xffffff, growth, decay
        self.slots.by_change = by_change

    def measure_key(self, bytes key not None):
        """Bytes that a key takes here, with its value where that is no object, and that object else; 0 for one that is not there."""
        cdef uint64_t *at = self.find(key)
        if at == NULL:
            return 0, None
        cdef Entry *e = word_entry(at[0])
        return heap_room(entry_bytes(e)) + WORD_BYTES, object_in(e) if entry_kind(e) == OBJECT else None

    def __sizeof__(self):
        """The tables alone, without what is in them."""
        cdef size_t size = object.__sizeof__(self) + self.slots.count * sizeof(Table)
        cdef uint32_t slot
        for slot in range(self.slots.count):
            size += table_bytes(self.slots.tables + slot)
        return size

    def choose_eviction_candidate(self, int policy, int samples, bytes served):
        """The key that goes next when memory is full, behind its worth in that, by the numbers of eviction.h; None without any.

        served: one byte a slot, 0 where keys stay; None: all may go.
        """
        cdef Candidate chosen
        if choose_to_evict(&self.slots, policy, samples, <const unsigned char *>PyBytes_AS_STRING(served) if served is not None else NULL, &chosen) == NULL:
            return None
        return chosen.worth, key_in(chosen.entry)

    # Many keys ----------------------------------------------------------------------------------------------------------

    def keys(self, hidden=()):
        """All keys, but for those of hidden slots."""
        return Listing(self, 0, self.slots.count, hidden, 0)

    def find_expired(self, int64_t now_ms, int visits_max):
        """Keys that are past their deadline among the next `visits_max` that have one: each call goes on behind the last."""
        cdef list found = []
        cdef Reader r = reader_from(&self.slots, self.due_slot, self.slots.count, self.due_hash)
        cdef uint64_t *at
        r.asked = r.same = WORD_DUE
        r.left = DUE_WORDS_MAX
        while visits_max > 0:
            at = reader_next(&r)
            if at == NULL:
                break
            if entry_deadline(word_entry(at[0])) <= now_ms:
                found.append(key_in(word_entry(at[0])))
            visits_max -= 1
        self.due_slot, self.due_hash = r.slot, r.hash
        if r.slot >= self.slots.count:
            self.due_slot = self.due_hash = 0
        return found

    # The end ------------------------------------------------------------------------------------------------------------

    def free(self, int64_t count):
        """See `free_some`. None too while a walk reads it, which brings it back at its end."""
        if self.plain_walks or self.readers:
            return None
        self.uneven = 0     # No walk will put it in order any more.
        return self.free_some(count)
