"""The native way of a request in C: requests.h says what each of these is."""

from cpython.ref cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from c_engine cimport Buffer, Call, Command, Native, Request, Slots, Table

cdef extern from "net/tracking.h":
    ctypedef struct Cached:
        bint any
        int64_t keys
        Buffer prefixes
        Buffer changed
    int cached_count(Cached *cached, const char *key, size_t size, int by)
    void cached_forget(Cached *cached)
    int cached_add(Buffer *buffer, const char *text, size_t size)

cdef extern from "net/acl.h":
    int COMMANDS, ASK, NO_KEYS
    ctypedef struct Pattern:
        const char *text
        size_t size
        int access
        bint is_open
    ctypedef struct Granted:
        signed char *needs
        bint every_key
        int count
        Pattern *patterns

cdef extern from "net/requests.h":
    int AWAITED, REPLIES_ENOUGH
    int all_commands(Command **first)
    void forget_spellings()
    const Native *const GROUPS[]
    enum Reading:
        WHOLE, UNFINISHED, ODD
    ctypedef struct Batch:
        Request *requests
        int count
        Reading next
        size_t missing
    ctypedef struct Notable:
        uint64_t ticks, request, reply
    ctypedef struct SlotCosts:
        uint64_t *ns
        uint64_t *received
        uint64_t *sent
        size_t copies
    ctypedef struct Engine:
        Call call
        const unsigned char *served
        const unsigned char *readable
        const unsigned char *watched
        bint readonly, reads, writes
        const Granted *granted
        PyObject **awaited
        int awaited_count
        PyObject *database
        int64_t hits, misses, changes
        int64_t evicted, heap_max
        int evicts, samples
        uint64_t evict_ticks
        int64_t evict_reached
        bint removes_lazily
        Cached cached
        double ns_per_tick
        bint counts_spans, is_notable
        int together, noted
        Notable notable, last
        SlotCosts costs
        Command *touched
        Buffer stream
        Batch batch
    void read_requests(Engine *engine, const char *chunk, size_t size, size_t at)
    ctypedef struct Sent:
        const char *chunk
        ssize_t size
        const Slots *slots
    void ask_for_first(Engine *engine, Sent *sent, int count)
    int serve_requests(Engine *engine, int first, const char *chunk)
    bint serve_one(Engine *engine, Request *request, const Table *table)
    void count_spans(const Engine *engine, uint64_t *spans, uint64_t ticks, int calls)
    bint make_room(Engine *engine)
    bint is_for_python(const Engine *engine, const Request *request)
    uint64_t ticks_now()
