# A snapshot without fork: every key as it was when the walk began, written in slices while commands go on.
#
# One bit in the word of each key says whether the walk has dealt with it. Keys that are made meanwhile are born dealt with; at
# the end all are, and the next walk with this bit begins by turning its meaning round. So nothing is noted anywhere else, and
# a change costs one look at a word that is at hand anyway.


cdef class KeyspaceSnapshot:
    """One walk over a keyspace. Three can be under way at a time."""

    cdef Keyspace keyspace
    cdef uint64_t bit
    cdef uint32_t slot              # where it stands
    cdef uint64_t hash
    cdef bint over                  # whether it gives no more keys

    @staticmethod
    def begin(Keyspace keyspace not None):
        """A walk that begins now; None when there is no bit for it."""
        cdef uint64_t used = keyspace.slots.walks | keyspace.uneven
        cdef uint64_t bit = WORD_WALKS & ~used
        if not bit:
            return None
        cdef KeyspaceSnapshot walk = KeyspaceSnapshot.__new__(KeyspaceSnapshot)
        bit &= -bit
        walk.keyspace, walk.bit = keyspace, bit
        keyspace.readers += 1
        keyspace.slots.walks |= bit
        keyspace.slots.walked ^= bit
        return walk

    cdef Reader awaited(self):
        """What is still to be dealt with, from here on."""
        cdef Reader r = reader_from(&self.keyspace.slots, self.slot, self.keyspace.slots.count, self.hash)
        r.asked, r.same = self.bit, ~self.keyspace.slots.walked & self.bit
        return r

    def claim(self, int slot, bytes key not None):
        """A key is about to change: whether it is the caller's to write now. The walk will leave it out."""
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key)
        cdef uint64_t *at = table_find(self.keyspace.slots.tables + slot, hash_of(text, size), text, size)
        if self.over or at == NULL or not (at[0] ^ self.keyspace.slots.walked) & self.bit:
            return False
        at[0] ^= self.bit
        return True

    def mark_pending(self, bytes key not None):
        """The key that was given last is still being written: who changes it has to tell Python. Returns its slot, for `claim`."""
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key)
        cdef uint64_t *at = table_find(self.keyspace.slots.tables + self.slot, hash_of(text, size), text, size)
        if at == NULL:
            raise KeyError(key)
        at[0] ^= self.bit
        return self.slot

    def next_key(self):
        """The next key, which counts as written, its value and its deadline; None at the end, and () after many empty slots.

        Of a small collection it is a copy: who wants to change it gets another.
        """
        cdef Reader r = self.awaited()
        r.left = WALK_WORDS_MAX
        cdef uint64_t *at = reader_next(&r)
        self.slot, self.hash = r.slot, r.hash
        if at == NULL:
            if r.slot < r.end:
                return ()
            self.stop()
            return None
        at[0] ^= self.bit
        cdef Entry *e = word_entry(at[0])
        return key_in(e), value_in(e), entry_deadline(e) if e.meta & HAS_DEADLINE else None

    def pending_keys_in_slot(self, uint32_t slot, Py_ssize_t count):
        """So many keys of a slot that are still to be dealt with, behind those of the call before; [] when there are none."""
        cdef list found = []
        cdef uint64_t *at
        if slot != self.slot:
            self.slot, self.hash = slot, 0
        cdef Reader r = self.awaited()
        r.end = slot + 1
        while len(found) < count:
            at = reader_next(&r)
            if at == NULL:
                break
            self.hash = r.hash
            found.append(key_in(word_entry(at[0])))
        return found

    cdef RdbForm form_of(self, tuple form, bint noted):
        cdef RdbForm how
        compress, how.version, how.hash_entries, how.hash_value = form
        how.compress = SIZE_MAX if compress else 0
        how.noted = &self.keyspace.slots if noted else NULL
        return how

    def enable_early_writes(self, tuple form not None, bint noted):
        """From here on native handlers write keys of this walk by themselves before they change them. form, noted: see `write`."""
        cdef RdbForm how = self.form_of(form, noted)
        if rdb_keep_early(&self.keyspace.slots, self.bit, &how):
            raise MemoryError

    def take_early_writes(self):
        """What they have written since the last time, and how many keys that are; None for nothing."""
        cdef Early *early = NULL if self.over else rdb_early(&self.keyspace.slots, self.bit)
        if early == NULL or not early.keys:
            return None
        taken = PyBytes_FromStringAndSize(early.out.at, early.out.size), early.keys
        early.out.size = early.keys = 0
        return taken

    def encode_keys(self, tuple form not None, int count, size_t bytes_max, bint noted=False):
        """The next keys as they stand in an RDB: about so many, or bytes. They count as written.

        form: of `SaveOptions`, whether to compress, the version and the limits of hashes. noted: whether to write when keys were
        used, or how often. Returns the bytes, how many keys they are, and what `next` returns for the key behind them if Python
        has to write that; True when there is none such.
        """
        cdef RdbForm how = self.form_of(form, noted)
        cdef Entry *e = NULL
        cdef int written = 0, done = 1
        cdef uint64_t *at = NULL
        packed.size = 0
        cdef Reader r = self.awaited()
        r.left = WALK_WORDS_MAX
        while written < count and packed.size < bytes_max:
            at = reader_next(&r)
            if at == NULL:
                break
            at[0] ^= self.bit
            e = word_entry(at[0])
            done = rdb_write(&packed, e, &how)
            if done <= 0:
                break
            written += 1
        self.slot, self.hash = r.slot, r.hash
        data = PyBytes_FromStringAndSize(packed.at, packed.size)    # before any Python code runs, which may need the room
        if at == NULL and r.slot >= r.end:
            self.stop()
            rest = None
        elif at == NULL:
            rest = ()
        elif done < 0:
            raise MemoryError
        elif done:
            rest = True
        else:
            rest = key_in(e), value_in(e), entry_deadline(e) if e.meta & HAS_DEADLINE else None
        return data, written, rest

    cdef void stop(self) noexcept:
        if not self.over:
            self.over = True
            self.keyspace.readers -= 1
            self.keyspace.slots.walks &= ~self.bit
            rdb_drop_early(&self.keyspace.slots, self.bit)

    def end(self):
        """Give no more keys. Whether all had been given: else bits are uneven, and `free` puts them in order."""
        if self.over:
            return True
        self.stop()
        self.keyspace.uneven |= self.bit
        self.slot = self.hash = 0       # `keys_of` has left out some.
        return False

    def free(self, int count):
        """Make the bits of about so many more keys even, so that another walk can have this one. None when all is done."""
        if not self.keyspace.uneven & self.bit:
            return None
        cdef Reader r = self.awaited()
        r.left = count
        cdef uint64_t *at = reader_next(&r)
        while at != NULL:
            at[0] ^= self.bit
            at = reader_next(&r)
        self.slot, self.hash = r.slot, r.hash
        if r.slot < r.end:
            return []
        self.keyspace.uneven &= ~self.bit
        return None


@no_gc_clear
cdef class FieldTableSnapshot:
    """A big hash or set as it is now, for one who takes it piece by piece while it changes: of a field that does its table keeps how
    it was. pairs: whether to give values with the names."""

    cdef FieldTable fields
    cdef uint64_t bit, hash
    cdef uint32_t slot
    cdef size_t read            # of what the table has kept
    cdef bint pairs, over

    @staticmethod
    def begin(FieldTable fields not None, bint pairs):
        """A walk that begins now; None when there are three already."""
        cdef uint64_t bit = WORD_WALKS & ~(fields.slots.walks | fields.uneven)
        cdef FieldTableSnapshot walk = FieldTableSnapshot.__new__(FieldTableSnapshot)
        cdef RdbForm form
        memset(&form, 0, sizeof(form))
        bit &= -bit
        if not bit:
            return None
        if rdb_keep_early(&fields.slots, bit, &form):
            raise MemoryError
        walk.fields, walk.bit, walk.pairs = fields, bit, pairs
        fields.slots.walks |= bit
        fields.slots.walked ^= bit
        return walk

    cdef object piece(self, const char *name, size_t name_size, const char *value, size_t size):
        text = PyBytes_FromStringAndSize(name, name_size)
        return (text, PyBytes_FromStringAndSize(value, size)) if self.pairs else text

    def take(self, Py_ssize_t count):
        """The next ones; [] at the end."""
        cdef list found = []
        cdef Early *early = NULL if self.over else rdb_early(&self.fields.slots, self.bit)
        cdef size_t[2] sizes
        cdef const char *at
        cdef Reader r
        cdef uint64_t *word
        cdef Entry *e
        if early == NULL:
            return found
        if early.keys < 0:
            raise MemoryError
        while self.read < early.out.size and len(found) < count:
            at = early.out.at + self.read
            memcpy(sizes, at, sizeof(sizes))
            at += sizeof(sizes)
            found.append(self.piece(at, sizes[0], at + sizes[0], sizes[1]))
            self.read += sizeof(sizes) + sizes[0] + sizes[1]
        if self.read == early.out.size:
            self.read = early.out.size = 0
        r = reader_from(&self.fields.slots, self.slot, 1, self.hash)
        r.asked, r.same = self.bit, ~self.fields.slots.walked & self.bit
        while len(found) < count:
            word = reader_next(&r)
            if word == NULL:
                break
            word[0] ^= self.bit
            e = word_entry(word[0])
            found.append(self.piece(entry_key(e), entry_key_size(e), entry_value(e), entry_size(e)))
        self.slot, self.hash = r.slot, r.hash
        if len(found) < count:
            self.stop()
        return found

    cdef void stop(self) noexcept:
        self.over = True
        self.fields.slots.walks &= ~self.bit
        rdb_drop_early(&self.fields.slots, self.bit)

    def __dealloc__(self):
        if self.fields is not None and not self.over:
            self.stop()
            self.fields.uneven |= self.bit
