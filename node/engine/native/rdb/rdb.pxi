# Snapshots and their files: what of RDB is done without Python objects.

cdef extern from "rdb/rdb.h":
    ctypedef struct RdbForm:
        size_t compress
        int version
        int64_t hash_entries, hash_value
        const Slots *noted
    int rdb_write(Buffer *out, const Entry *e, const RdbForm *form)
    ctypedef struct Early:
        Buffer out
        int64_t keys
    int rdb_keep_early(Slots *slots, uint64_t walk, const RdbForm *form)
    Early *rdb_early(const Slots *slots, uint64_t walk)
    void rdb_drop_early(Slots *slots, uint64_t walk)
    const char *rdb_read(
        Slots *slots, const Limits *limits, const char *at, const char *end, int64_t now_ms, int64_t *keys
    )

cdef extern from "rdb/crc64.h":
    uint64_t c_crc64 "crc64"(uint64_t crc, const char *data, size_t size)

cdef extern from "rdb/lzf.h":
    size_t c_lzf_compress "lzf_compress"(const char *text, size_t size, char *to, size_t room)
    bint lzf_expand(const char *packed, size_t packed_size, char *to, size_t size)


def crc64(bytes data not None, uint64_t crc=0):
    """The checksum of persistence/crc64.py."""
    return c_crc64(crc, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))


cdef Buffer packed          # what is compressed or written, before it is a bytes object


def lzf_compress(bytes text not None, Py_ssize_t limit):
    """`text` compressed by LZF; None when that takes more than `limit` bytes."""
    packed.size = 0
    if limit <= 0 or buffer_room(&packed, limit) == NULL:
        return None
    cdef size_t size = c_lzf_compress(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text), packed.at, limit)
    return PyBytes_FromStringAndSize(packed.at, size) if size else None


def lzf_decompress(bytes data not None, Py_ssize_t size):
    """What was compressed to `data`, of so many bytes; None when it is damaged."""
    cdef bytes text = PyBytes_FromStringAndSize(NULL, size)
    return text if lzf_expand(PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data), PyBytes_AS_STRING(text), size) else None


def load_rdb_keys(Keyspace keyspace not None, bytes data not None, Py_ssize_t at, Py_ssize_t end, now_ms):
    """Put keys into a keyspace as they stand in an RDB from `at` on, while each is whole, usual, new and not expired.

    now_ms: None when none expires. Returns where it stopped, and how many keys there were.
    """
    cdef Limits limits
    cdef int64_t keys = 0, now = -1 if now_ms is None else now_ms
    if keyspace.limits is None:
        return at, 0
    read_limits(&limits, keyspace.limits)
    cdef const char *begin = PyBytes_AS_STRING(data)
    cdef const char *stopped = rdb_read(&keyspace.slots, &limits, begin + at, begin + end, now, &keys)
    return stopped - begin, keys
