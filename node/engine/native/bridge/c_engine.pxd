"""The C side of the engine: table.h and engine.h say what each of these is."""

from cpython.ref cimport PyObject
from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t

cdef extern from "store/table.h" nogil:
    ctypedef struct Entry:
        uint32_t meta
        uint32_t lens
    int TEXT, NUMBER, OBJECT, HASH, SET, INTSET, LIST, ZSET, STREAM, KIND, HAS_DEADLINE, IS_BIG, CLOCK_SHIFT
    uint64_t load8(const void *at)
    unsigned entry_kind(const Entry *e)
    size_t entry_key_size(const Entry *e)
    size_t entry_size(const Entry *e)
    char *entry_key(const Entry *e)
    char *entry_value(const Entry *e)
    char *entry_deadline_at(const Entry *e)
    size_t entry_bytes(const Entry *e)
    int64_t entry_deadline(const Entry *e)
    Entry *entry_make(const char *key, size_t key_size, unsigned kind, size_t size, int64_t deadline)
    uint32_t entry_clock(const Entry *e)
    void entry_set_clock(Entry *e, uint32_t clock)
    void entry_free(Entry *e)
    void entry_release(Entry *e)
    uint64_t hash_seed[2]
    uint64_t hash_of(const char *text, size_t size)
    uint16_t slot_of(const char *key, size_t size)
    uint64_t WORD_ADDRESS, WORD_DUE, WORD_WALKS
    Py_ssize_t TEXT_MAX
    ctypedef struct Table:
        uint64_t *words
        uint32_t size
        uint32_t count
    ctypedef struct Slots:
        Table *tables
        uint32_t count
        uint64_t keys
        uint64_t due
        uint64_t walks
        uint64_t walked
        uint32_t clock, growth, decay
        int by_change
    Entry *word_entry(uint64_t word)
    Table *table_leaf(Table *t, uint64_t *hash)
    Table *slots_table(const Slots *s, const char *key, size_t size)
    bint word_is_awaited(const Slots *s, uint64_t word)
    uint64_t *table_find(Table *t, uint64_t hash, const char *key, size_t size)
    int table_put(Slots *s, Table *t, uint64_t hash, Entry *e)
    void table_replace(Slots *s, uint64_t *at, Entry *e)
    void table_take(Slots *s, Table *t, uint64_t hash, uint64_t *at)
    size_t table_bytes(const Table *t)
    int slots_make(Slots *s, uint32_t count)
    void slots_free(Slots *s)
    Entry *table_nth(const Table *t, uint64_t n)
    Entry *slots_nth(const Slots *s, uint64_t n)
    ctypedef struct Reader:
        Slots *slots
        uint32_t slot, end
        uint64_t hash, asked, same
        int64_t left
        bint takes
        Table *leaf
    Reader reader_from(Slots *s, uint32_t slot, uint32_t end, uint64_t hash)
    uint64_t *reader_next(Reader *r)
    bint slots_gather(int64_t words)
    void slots_leave(Slots *s)

cdef extern from "store/eviction.h":
    ctypedef struct Candidate:
        uint64_t worth, hash
        Entry *entry
        uint32_t slot
    uint64_t *choose_to_evict(Slots *s, int policy, int samples, const unsigned char *served, Candidate *chosen)

cdef extern from "store/heap.h" nogil:
    int64_t heap_live, heap_held
    void heap_lend(size_t size)
    void heap_settle()
    size_t heap_room(size_t size)

cdef extern from "commands/handler.h":
    int DECLINED, DONE
    ctypedef struct Text:
        const char *at
        size_t size
    ctypedef struct Buffer:
        char *at
        size_t size
        size_t room
    char *buffer_room(Buffer *buffer, size_t size)
    int buffer_add(Buffer *buffer, const char *text, size_t size)
    ctypedef struct Limits:
        int64_t hash_entries, hash_value, set_intset, set_entries, set_value, zset_entries, zset_value, list_size
        int64_t stream_entries, stream_bytes, bulk_max
    ctypedef struct Command:
        const char *name
        bint has_key
        int args_min
        int args_max
        int keys_end
        int keys_step
        PyObject *python
        PyObject *words
        int64_t calls
        int64_t ticks
        bint is_quick
        uint64_t *spans
        Command *next
    ctypedef struct Request:
        int argc
        Text *argv
        size_t start, end
        Command *command
        Table *table
        uint64_t hash
    ctypedef struct Call:
        Slots *slots
        const Limits *limits
        int64_t now_ms
        int resp
        int feeds
        Buffer *out
        PyObject *channels
        PyObject *patterns
        PyObject *spread
        PyObject *members
        int64_t hits, misses, changes
        Text unwritten
        PyObject *chunk
        Buffer told
        int told_count
    ctypedef int (*Handler)(Call *call, Request *request) except? 0
    ctypedef struct Native:
        const char *name
        Handler handler
        int writes
    const Native STRINGS[]
    const Native KEYS[]
    const Native HASHES[]
    const Native LISTS[]
    const Native SETS[]
    const Native SORTED_SETS[]
    const Native STREAMS[]
    bint reply_text(Call *call, const char *text, size_t size)
    bint reply_number(Call *call, int64_t number)
    bint reply_line(Call *call, const char *line, size_t size)
    bint is_word(const Text *text, const char *word)
    int write_number(char *to, int64_t number)
    bint read_number(const char *text, size_t size, int64_t *number)

cdef extern from "store/fields.h":
    ctypedef struct PyTypeObject:
        pass
    PyTypeObject *fields_class
    Py_ssize_t fields_at
    Entry *field_find(const Slots *fields, const Text *name)
    int field_put(Slots *fields, const Text *name, const Text *value)
    int field_remove(Slots *fields, const Text *name)
    Text field_name(const Entry *e)
    Text field_value(const Entry *e)
