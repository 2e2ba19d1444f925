# Incremental snapshots without fork: every key as it was when the snapshot began, written in time slices while commands run.
#
# One bit in each key's bucket says whether the snapshot has visited it. Keys that are created meanwhile start as visited. At
# the end all keys are visited, so the next snapshot with this bit begins by inverting its meaning. No other state is needed,
# and a write costs one test of a bucket that it has loaded anyway.

cdef enum:
    SNAPSHOT_BUCKETS_MAX = 1 << 15


cdef class KeyspaceSnapshot:
    """One incremental snapshot of a keyspace. Up to three can run at a time."""

    cdef Keyspace keyspace
    cdef uint64_t bit
    cdef uint32_t slot  # the current position, together with `hash`
    cdef uint64_t hash
    cdef bint finished  # whether it returns no more keys

    @staticmethod
    def begin(Keyspace keyspace not None):
        """Start a snapshot of `keyspace`. Return None if no bucket bit is free."""
        cdef uint64_t used = keyspace.slots.snapshot_bits | keyspace.dirty_bits
        cdef uint64_t bit = BUCKET_SNAPSHOT_BITS & ~used
        if not bit:
            return None
        cdef KeyspaceSnapshot snapshot = KeyspaceSnapshot.__new__(KeyspaceSnapshot)
        bit &= -bit
        snapshot.keyspace, snapshot.bit = keyspace, bit
        keyspace.marked_snapshots += 1
        keyspace.slots.snapshot_bits |= bit
        keyspace.slots.visited_bits ^= bit
        return snapshot

    cdef TableIterator pending_iterator(self):
        """Return an iterator over the unvisited keys from the current position on."""
        cdef TableIterator it = iterator_at(&self.keyspace.slots, self.slot, self.keyspace.slots.count, self.hash)
        it.mask, it.match = self.bit, ~self.keyspace.slots.visited_bits & self.bit
        return it

    def claim(self, int slot, bytes key not None):
        """Mark a key that is about to change as visited.

        Return whether it was pending, in which case the caller must write it now.
        """
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key)
        cdef uint64_t *bucket = table_find(self.keyspace.slots.tables + slot, hash_bytes(text, size), text, size)
        if self.finished or bucket == NULL or not (bucket[0] ^ self.keyspace.slots.visited_bits) & self.bit:
            return False
        bucket[0] ^= self.bit
        return True

    def mark_pending(self, bytes key not None):
        """Mark the key that was returned last as pending again, and return its slot.

        Use this while its value is still being written, so that a command that changes it notifies Python first.
        """
        cdef const char *text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key)
        cdef uint64_t *bucket = table_find(self.keyspace.slots.tables + self.slot, hash_bytes(text, size), text, size)
        if bucket == NULL:
            raise KeyError(key)
        bucket[0] ^= self.bit
        return self.slot

    def next_key(self):
        """Mark the next key as visited and return it with its value and expiry time.

        Return None at the end, or () if the search budget ran out first. A small collection is returned as a copy.
        """
        cdef TableIterator it = self.pending_iterator()
        it.budget = SNAPSHOT_BUCKETS_MAX
        cdef uint64_t *bucket = iterator_next(&it)
        self.slot, self.hash = it.slot, it.hash
        if bucket == NULL:
            if it.slot < it.end:
                return ()
            self.stop()
            return None
        bucket[0] ^= self.bit
        cdef Entry *e = bucket_entry(bucket[0])
        return entry_to_key(e), entry_to_value(e), entry_expiry(e) if e.meta & HAS_EXPIRY else None

    def pending_keys_in_slot(self, uint32_t slot, Py_ssize_t count):
        """Return up to `count` unvisited keys of `slot`, continuing after the previous call. Return [] if there are none."""
        cdef list found = []
        cdef uint64_t *bucket
        if slot != self.slot:
            self.slot, self.hash = slot, 0
        cdef TableIterator it = self.pending_iterator()
        it.end = slot + 1
        while len(found) < count:
            bucket = iterator_next(&it)
            if bucket == NULL:
                break
            self.hash = it.hash
            found.append(entry_to_key(bucket_entry(bucket[0])))
        return found

    def encode_strings(self, uint32_t slot, dict batch not None, size_t size_max, Py_ssize_t bytes_max, int keys_per_mset):
        """Return MSET and SET requests for the strings of up to `size_max` bytes among the keys `batch` of `slot`.

        They are marked as visited, and removed from `batch`. Stops after about `bytes_max` bytes.
        """
        cdef list requests = [], mset = [b"MSET"]
        cdef char[20] digits
        cdef uint64_t *bucket
        cdef Entry *e
        cdef bytes key, value
        for key in list(batch):
            if bytes_max <= 0:
                break
            bucket = table_find(self.keyspace.slots.tables + slot, hash_bytes(key, len(key)), key, len(key))
            e = NULL if bucket == NULL else bucket_entry(bucket[0])
            if e == NULL or (entry_kind(e) > INTEGER and not is_shared_string(e)):
                continue
            value = digits[: format_int64(digits, entry_to_value(e))] if entry_kind(e) == INTEGER else entry_to_value(e)
            if <size_t>len(value) > size_max:
                continue
            if e.meta & HAS_EXPIRY:
                requests.append(encode_request([b"SET", key, value, b"PXAT", digits[: format_int64(digits, entry_expiry(e))]]))
            else:
                mset += key, value
            if len(mset) > 2 * keys_per_mset:
                requests.append(encode_request(mset))
                del mset[1:]
            bucket[0] = bucket[0] & ~self.bit | self.keyspace.slots.visited_bits & self.bit
            bytes_max -= len(key) + len(value) + 32
            del batch[key]
        return requests + [encode_request(mset)] if len(mset) > 1 else requests

    cdef RdbOptions make_options(self, tuple save_options, bint with_access_info):
        """Convert the arguments of `encode_keys` to C options."""
        cdef RdbOptions options
        compress, options.version, options.hash_entries, options.hash_value = save_options
        options.compress_max = SIZE_MAX if compress else 0
        options.access_source = &self.keyspace.slots if with_access_info else NULL
        return options

    def enable_early_writes(self, tuple save_options not None, bint with_access_info):
        """Have the fast path encode pending keys itself before they are changed.

        The arguments are as for `encode_keys`.
        """
        cdef RdbOptions options = self.make_options(save_options, with_access_info)
        if not early_writes_enable(&self.keyspace.slots, self.bit, &options):
            raise MemoryError

    def take_early_writes(self):
        """Return the RDB bytes that the fast path has encoded since the last call and their number of keys, or None."""
        cdef EarlyWrites *early = NULL if self.finished else early_writes_get(&self.keyspace.slots, self.bit)
        if early == NULL or not early.key_count:
            return None
        taken = PyBytes_FromStringAndSize(early.out.data, early.out.size), early.key_count
        early.out.size = early.key_count = 0
        return taken

    def encode_keys(self, tuple save_options not None, int count, size_t bytes_max, bint with_access_info=False):
        """Encode up to `count` keys, or about `bytes_max` bytes, as RDB records and mark them as visited.

        save_options: from `SaveOptions`: whether to compress, the RDB version, and the two limits of listpack hashes.
        with_access_info: whether to write each key's idle time or frequency.

        Return the bytes, the number of keys, and a third value. That is True if a limit was reached. Otherwise it is what
        `next_key` would return: a key that Python must encode, () or None.
        """
        cdef RdbOptions options = self.make_options(save_options, with_access_info)
        cdef Entry *e = NULL
        cdef int written = 0, status = 1
        cdef uint64_t *bucket = NULL
        rdb_scratch.size = 0
        cdef TableIterator it = self.pending_iterator()
        it.budget = SNAPSHOT_BUCKETS_MAX
        while written < count and rdb_scratch.size < bytes_max:
            bucket = iterator_next(&it)
            if bucket == NULL:
                break
            bucket[0] ^= self.bit
            e = bucket_entry(bucket[0])
            status = rdb_write_key(&rdb_scratch, e, &options)
            if status <= 0:
                break
            written += 1
        self.slot, self.hash = it.slot, it.hash
        data = PyBytes_FromStringAndSize(rdb_scratch.data, rdb_scratch.size)  # copy now: Python code may reuse the buffer
        if bucket == NULL and it.slot >= it.end:
            self.stop()
            rest = None
        elif bucket == NULL:
            rest = ()
        elif status < 0:
            raise MemoryError
        elif status:
            rest = True
        else:
            rest = entry_to_key(e), entry_to_value(e), entry_expiry(e) if e.meta & HAS_EXPIRY else None
        return data, written, rest

    cdef void stop(self) noexcept:
        """Mark the snapshot as finished and stop saving keys for it."""
        if not self.finished:
            self.finished = True
            self.keyspace.marked_snapshots -= 1
            self.keyspace.slots.snapshot_bits &= ~self.bit
            early_writes_free(&self.keyspace.slots, self.bit)

    def end(self):
        """End the snapshot. Return whether it was complete; if not, call `free` until its bit can be reused."""
        if self.finished:
            return True
        self.stop()
        self.keyspace.dirty_bits |= self.bit
        self.slot = self.hash = 0  # `pending_keys_in_slot` may have skipped keys
        return False

    def free(self, int count):
        """Mark about `count` more keys as visited after an aborted snapshot, so that its bit can be reused.

        Return None when done.
        """
        if not self.keyspace.dirty_bits & self.bit:
            return None
        cdef TableIterator it = self.pending_iterator()
        it.budget = count
        cdef uint64_t *bucket = iterator_next(&it)
        while bucket != NULL:
            bucket[0] ^= self.bit
            bucket = iterator_next(&it)
        self.slot, self.hash = it.slot, it.hash
        if it.slot < it.end:
            return []
        self.keyspace.dirty_bits &= ~self.bit
        return None


@no_gc_clear
cdef class FieldTableSnapshot:
    """A point-in-time view of a large hash or set that is read incrementally while the collection changes.

    The table saves the old state of each unvisited field before changing it.
    """

    cdef FieldTable fields
    cdef uint64_t bit, hash
    cdef uint32_t slot
    cdef size_t early_offset  # how much of the saved fields has been returned
    cdef bint pairs, finished

    @staticmethod
    def begin(FieldTable fields not None, bint pairs):
        """Start a snapshot that returns names, or (name, value) tuples if `pairs`. Return None if no bucket bit is free."""
        cdef uint64_t bit = BUCKET_SNAPSHOT_BITS & ~(fields.slots.snapshot_bits | fields.dirty_bits)
        cdef FieldTableSnapshot snapshot = FieldTableSnapshot.__new__(FieldTableSnapshot)
        cdef RdbOptions options
        memset(&options, 0, sizeof(options))
        bit &= -bit
        if not bit:
            return None
        if not early_writes_enable(&fields.slots, bit, &options):
            raise MemoryError
        snapshot.fields, snapshot.bit, snapshot.pairs = fields, bit, pairs
        fields.slots.snapshot_bits |= bit
        fields.slots.visited_bits ^= bit
        return snapshot

    cdef object make_item(self, const char *name, size_t name_size, const char *value, size_t size):
        """Return a field's name, or its name and value if `pairs` is set."""
        text = PyBytes_FromStringAndSize(name, name_size)
        return (text, PyBytes_FromStringAndSize(value, size)) if self.pairs else text

    def take(self, Py_ssize_t count):
        """Return up to `count` more items, or [] at the end."""
        cdef list found = []
        cdef EarlyWrites *early = NULL if self.finished else early_writes_get(&self.fields.slots, self.bit)
        cdef size_t[2] sizes
        cdef const char *ptr
        cdef TableIterator it
        cdef uint64_t *bucket
        cdef Entry *e
        if early == NULL:
            return found
        if early.key_count < 0:
            raise MemoryError
        while self.early_offset < early.out.size and len(found) < count:
            ptr = early.out.data + self.early_offset
            memcpy(sizes, ptr, sizeof(sizes))
            ptr += sizeof(sizes)
            found.append(self.make_item(ptr, sizes[0], ptr + sizes[0], sizes[1]))
            self.early_offset += sizeof(sizes) + sizes[0] + sizes[1]
        if self.early_offset == early.out.size:
            self.early_offset = early.out.size = 0
        it = iterator_at(&self.fields.slots, self.slot, 1, self.hash)
        it.mask, it.match = self.bit, ~self.fields.slots.visited_bits & self.bit
        while len(found) < count:
            bucket = iterator_next(&it)
            if bucket == NULL:
                break
            bucket[0] ^= self.bit
            e = bucket_entry(bucket[0])
            found.append(self.make_item(entry_key(e), entry_key_size(e), entry_value(e), entry_value_size(e)))
        self.slot, self.hash = it.slot, it.hash
        if len(found) < count:
            self.stop()
        return found

    cdef void stop(self) noexcept:
        """Mark the snapshot as finished and stop saving fields for it."""
        self.finished = True
        self.fields.slots.snapshot_bits &= ~self.bit
        early_writes_free(&self.fields.slots, self.bit)

    def __dealloc__(self):
        if self.fields is not None and not self.finished:
            self.stop()
            self.fields.dirty_bits |= self.bit
