"""Cython declarations for the store and for bridge/call.h. The C headers document them."""

from cpython.ref cimport PyObject
from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t

cdef extern from "store/table.h" nogil:
    ctypedef struct Entry:
        uint32_t meta
        uint32_t lens
    int STRING, INTEGER, OBJECT, HASH, SET, INTSET, LIST, ZSET, STREAM, KIND_MASK, HAS_EXPIRY, HAS_WIDE_LENGTHS, CLOCK_SHIFT
    uint64_t load8(const void *ptr)
    unsigned entry_kind(const Entry *e)
    size_t entry_key_size(const Entry *e)
    size_t entry_value_size(const Entry *e)
    char *entry_key(const Entry *e)
    char *entry_value(const Entry *e)
    size_t entry_alloc_size(const Entry *e)
    size_t entry_memory_usage(const Entry *e)
    int64_t entry_expiry(const Entry *e)
    Entry *entry_new(const char *key, size_t key_size, unsigned kind, size_t size, int64_t expire_at)
    uint32_t entry_clock(const Entry *e)
    void entry_set_clock(Entry *e, uint32_t clock)
    void entry_free(Entry *e)
    void entry_free_memory(Entry *e)
    uint64_t hash_seed[2]
    uint64_t hash_bytes(const char *text, size_t size)
    uint16_t key_hash_slot(const char *key, size_t size)
    uint64_t BUCKET_ADDRESS, BUCKET_HAS_EXPIRY, BUCKET_SNAPSHOT_BITS
    Py_ssize_t INLINE_STRING_MAX, SHARED_STRING_MIN
    ctypedef struct Table:
        uint64_t *buckets
        uint32_t size
        uint32_t count
    ctypedef struct SlotTables:
        Table *tables
        uint32_t count
        uint64_t key_count
        uint64_t expiring_count
        int64_t earliest_expiry
        uint64_t snapshot_bits
        uint64_t visited_bits
        uint32_t clock, lfu_factor, lfu_decay
        bint registered, touch_on_write, touch_on_lookup
        size_t table_bytes
    Entry *bucket_entry(uint64_t bucket)
    Table *table_leaf(Table *t, uint64_t *hash)
    Table *table_for_key(const SlotTables *s, const char *key, size_t size)
    bint is_snapshot_pending(const SlotTables *s, uint64_t bucket)
    uint64_t *table_find(Table *t, uint64_t hash, const char *key, size_t size)
    bint table_insert(SlotTables *s, Table *t, uint64_t hash, Entry *e)
    void table_replace(SlotTables *s, uint64_t *bucket, Entry *e)
    void table_remove(SlotTables *s, Table *t, uint64_t hash, uint64_t *bucket)
    size_t table_bytes(const Table *t)
    void table_reserve(SlotTables *s, uint64_t count)
    bint slots_init(SlotTables *s, uint32_t count)
    void slots_free(SlotTables *s)
    Entry *table_nth(const Table *t, uint64_t n)
    Entry *slots_nth(const SlotTables *s, uint64_t n)
    ctypedef struct TableIterator:
        SlotTables *slots
        uint32_t slot, end
        uint64_t hash, mask, match
        int64_t budget
        bint frees_tables
        Table *leaf
    enum: CURSOR_SHIFT, CURSOR_SLOT_BITS
    TableIterator iterator_at(SlotTables *s, uint32_t slot, uint32_t end, uint64_t hash)
    void slots_note_expiry(SlotTables *s, int64_t expire_at)
    void entry_overwrite_expiry(SlotTables *s, Entry *e, int64_t expire_at)
    uint64_t *iterator_next(TableIterator *it)
    bint defrag_tables(int64_t max_buckets)
    void defrag_request_pass()
    void defrag_unregister(SlotTables *s)

cdef extern from "store/eviction.h":
    ctypedef struct EvictionCandidate:
        uint64_t score, hash
        Entry *entry
        uint32_t slot
    uint64_t *choose_to_evict(SlotTables *s, int policy, int samples, const unsigned char *served, EvictionCandidate *chosen)

cdef extern from "store/heap.h" nogil:
    int64_t heap_live, heap_resident
    size_t heap_block_size(size_t size)

cdef extern from "bridge/call.h":
    int DECLINED, DONE, BLOCKED, SUSPENDED
    int CMD_WRITE, CMD_HAS_FIELD, CMD_SCRIPT
    ctypedef struct Slice:
        const char *data
        size_t size
    ctypedef struct Buffer:
        char *data
        size_t size
        size_t capacity
        bint is_scratch
    void buffer_release_if_large(Buffer *buffer)
    void release_scratch_buffers()
    char *buffer_reserve(Buffer *buffer, size_t size)
    bint buffer_append(Buffer *buffer, const char *text, size_t size)
    ctypedef struct Limits:
        int64_t hash_entries, hash_value, set_intset, set_entries, set_value, zset_entries, zset_value, list_size
        int64_t bulk_max, lazy_expire
    ctypedef struct KeySpec:
        int begin, last, step, limit, count_at, first_at
        char[12] keyword
    ctypedef struct Call
    ctypedef struct Request
    ctypedef int (*Handler)(Call *call, Request *request) except? 0
    ctypedef struct Command:
        Handler handler
        int flags, traits, reveals, replica_level, checked_args_min, stored_first, stored_last
        int args_min, args_max
        int key_index, spec_count
        KeySpec *specs
        PyObject *python
        PyObject *last_request
        int64_t calls, direct_calls
        int64_t ticks
        bint is_quick
        uint64_t *histogram
        Command *next
        const char *name
    ctypedef struct Request:
        int argc, first_key
        Slice *argv
        size_t start, end
        Command *command
        Table *table
        uint64_t hash
        bint is_canonical, is_inline
    ctypedef struct KeyEvent:
        Slice key
        const char *name
    ctypedef struct Call:
        SlotTables *slots
        const Limits *limits
        int64_t now_ms
        int resp
        bint propagates, may_block, is_retry, is_observed, must_propagate
        Buffer *out
        PyObject *client
        void *scripting
        PyObject *chunk
    bint reply_bulk(Call *call, const char *text, size_t size)
    bint reply_slice(Call *call, const Slice *text)
    bint reply_ok(Call *call)
    bint reply_integer(Call *call, int64_t number)
    bint reply_raw(Call *call, const char *line, size_t size)
    bint parse_int_arg(const Request *r, int index, int64_t *number)
    bint is_keyword(const Slice *arg, const char *keyword)
    int format_int64(char *to, int64_t number)
    bint parse_int64(const char *text, size_t size, int64_t *number)

cdef extern from "bridge/pyvalue.h":
    bint is_shared_string(const Entry *e)

cdef extern from "store/fields.h":
    ctypedef struct PyTypeObject:
        pass
    PyTypeObject *field_table_type
    Py_ssize_t field_table_offset
    PyTypeObject **packed_classes
    PyObject *python_get_table
    PyObject *python_create_large_value
    Entry *field_find(const SlotTables *fields, const Slice *name)
    int field_set(SlotTables *fields, const Slice *name, const Slice *value)
    int field_remove(SlotTables *fields, const Slice *name)
    Slice field_name(const Entry *e)
    Slice field_value(const Entry *e)

cdef extern from "store/elements.h":
    enum: LAYOUT_LIST, LAYOUT_SET, LAYOUT_MAP, LAYOUT_PAIRS, LAYOUT_SCORED
    ctypedef struct Elements:
        double *scores
        size_t count, count_capacity, longest
        int layout
    Elements *as_elements(object buffer) except NULL
    Slice elements_get(const Elements *elements, size_t index)
    double elements_get_score(const Elements *elements, size_t index)
    bint elements_append(Elements *elements, Slice element, double score) except False

cdef extern from "store/stream_ids.h":
    ctypedef struct StreamId:
        uint64_t sequence, ms
    enum: STREAM_ID_TEXT_MAX
    bint stream_id_from_int(object number, StreamId *id) except False
    object stream_id_to_int(StreamId id)
    size_t format_stream_id(char *to, StreamId id)

cdef extern from "store/zset_table.h":
    ctypedef struct ZsetTree:
        size_t bytes
    ctypedef struct TreeCursor:
        pass
    ctypedef struct ZsetTableStruct "ZsetTable":
        ZsetTree tree
        void *snapshots
    ctypedef struct ZsetSnapshot:
        pass
    enum: ZSET_SNAPSHOT_END, ZSET_SNAPSHOT_FAILED
    double entry_score(const Entry *e)
    Slice entry_payload(const Entry *e)
    int64_t tree_find(const ZsetTree *tree, const Entry *e, TreeCursor *cursor)
    int64_t tree_count_below(const ZsetTree *tree, double score, const Slice *member, bint or_equal)
    void tree_seek(const ZsetTree *tree, int64_t rank, TreeCursor *cursor)
    Entry *tree_entry(const TreeCursor *cursor)
    bint tree_step(TreeCursor *cursor, int step)
    bint tree_free_leaves(ZsetTree *tree, int64_t count)
    void zset_table_init(ZsetTableStruct *t, SlotTables *members, PyObject *owner, PyTypeObject *type)
    Entry *zset_table_find(const ZsetTableStruct *t, const Slice *member)
    Entry *zset_table_put(ZsetTableStruct *t, const Slice *member, double score, size_t payload_size)
    void zset_table_remove(ZsetTableStruct *t, Entry *e)
    void zset_table_remove_ranks(ZsetTableStruct *t, int64_t rank, int64_t count)
    int64_t zset_table_count_below_member(const ZsetTableStruct *t, const Slice *member, bint or_equal)
    void zset_snapshot_begin(ZsetSnapshot *snapshot, ZsetTableStruct *t, int step)
    int zset_snapshot_read(ZsetSnapshot *snapshot, const Entry **found, int count)
    void zset_snapshot_end(ZsetSnapshot *snapshot)
