# The Python interface of the native RDB code: checksums, compression and loading keys.

cdef extern from "rdb/rdb.h":
    ctypedef struct RdbOptions:
        size_t compress_max
        int version
        int64_t hash_entries, hash_value
        const SlotTables *access_source
    int rdb_write_key(Buffer *out, const Entry *e, const RdbOptions *options)
    ctypedef struct EarlyWrites:
        Buffer out
        int64_t key_count
    bint early_writes_enable(SlotTables *slots, uint64_t snapshot_bit, const RdbOptions *options)
    EarlyWrites *early_writes_get(const SlotTables *slots, uint64_t snapshot_bit)
    void early_writes_free(SlotTables *slots, uint64_t snapshot_bit)
    const char *rdb_load_keys(
        SlotTables *slots, const Limits *limits, const char *ptr, const char *end, int64_t now_ms, int64_t *key_count
    )

cdef extern from "rdb/crc64.h":
    uint64_t c_crc64 "crc64"(uint64_t crc, const char *data, size_t size)

cdef extern from "rdb/lzf.h":
    size_t c_lzf_compress "lzf_compress"(const char *text, size_t size, char *to, size_t capacity)
    bint lzf_expand(const char *packed, size_t packed_size, char *to, size_t size)


def crc64(bytes data not None, uint64_t crc=0):
    """Return the checksum `crc` extended by `data`. Same as in node/persistence/crc64.py."""
    return c_crc64(crc, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))


cdef Buffer rdb_scratch  # holds compressed or encoded bytes until they are copied to a bytes object
rdb_scratch.is_scratch = True


def lzf_compress(bytes text not None, Py_ssize_t limit):
    """Return `text` compressed with LZF, or None if that takes more than `limit` bytes."""
    rdb_scratch.size = 0
    if limit <= 0 or buffer_reserve(&rdb_scratch, limit) == NULL:
        return None
    cdef size_t size = c_lzf_compress(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text), rdb_scratch.data, limit)
    return PyBytes_FromStringAndSize(rdb_scratch.data, size) if size else None


def lzf_decompress(bytes data not None, Py_ssize_t size):
    """Return the `size` bytes that were compressed to `data`, or None if `data` is corrupt."""
    cdef bytes text = PyBytes_FromStringAndSize(NULL, size)
    return text if lzf_expand(PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data), PyBytes_AS_STRING(text), size) else None


def load_rdb_keys(Keyspace keyspace not None, bytes data not None, Py_ssize_t start, Py_ssize_t end, now_ms):
    """Load the RDB records in `data[start:end]` into `keyspace`. Return the offset reached and the number of keys loaded.

    Stops at the first record that is incomplete, unsupported, a duplicate or expired. If `now_ms` is None, no key counts
    as expired.
    """
    cdef Limits limits
    cdef int64_t key_count = 0, now = -1 if now_ms is None else now_ms
    if keyspace.limits is None:
        return start, 0
    load_limits(&limits, keyspace.limits)
    cdef const char *begin = PyBytes_AS_STRING(data)
    cdef const char *stopped = rdb_load_keys(&keyspace.slots, &limits, begin + start, begin + end, now, &key_count)
    return stopped - begin, key_count
