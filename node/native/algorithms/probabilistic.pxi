# Native versions of the hot functions of the probabilistic types.

cdef extern from "algorithms/murmur.h":
    uint64_t c_murmur64 "murmur64"(const char *text, size_t size, uint64_t seed)
    uint32_t c_murmur32 "murmur32"(const char *text, size_t size, uint32_t seed)

cdef extern from "algorithms/hyperloglog.h":
    enum: HLL_CACHE, HLL_DENSE_SIZE, HLL_ENCODING, HLL_GROWTH, HLL_REGISTERS, HLL_STALE
    bint hll_is_valid(const uint8_t *hll, size_t size)
    int hll_add(uint8_t *hll, size_t *size, const char *element, size_t length, size_t sparse_max)
    int64_t hll_count(const uint8_t *hll, size_t size)
    bint hll_collect_registers(const uint8_t *hll, size_t size, uint8_t *registers)
    int64_t hll_count_registers(const uint8_t *registers)
    void hll_store_registers(uint8_t *hll, size_t *size, const uint8_t *registers, bint make_dense, size_t sparse_max)

cdef extern from "Python.h":
    int resize_bytearray "PyByteArray_Resize"(object buffer, Py_ssize_t size) except -1


# The kernels of node/types/probabilistic/hyperloglog.py, which documents them. Each HyperLogLog must be valid.

cdef object import_hyperloglog():
    """Return the Python module, which has the exception, and counts the values that are too unusual for C."""
    from hashslot.node.types.probabilistic import hyperloglog
    return hyperloglog


cdef object begin_draft(bytearray buffer, size_t additions):
    """Return a dense HyperLogLog itself, or a copy of a sparse one that has space for this many `additions`."""
    if not buffer[HLL_ENCODING]:
        return buffer
    draft = PyBytes_FromStringAndSize(NULL, max(len(buffer), <Py_ssize_t>HLL_DENSE_SIZE) + HLL_GROWTH * additions)
    memcpy(PyBytes_AS_STRING(draft), PyByteArray_AS_STRING(buffer), len(buffer))
    return draft


cdef int commit_draft(bytearray buffer, uint8_t *draft, size_t size) except -1:
    """Store the `size` bytes of a changed `draft` in `buffer`, with an invalid cached cardinality."""
    draft[HLL_STALE] |= 0x80
    if <char *>draft != PyByteArray_AS_STRING(buffer):
        resize_bytearray(buffer, size)
        memcpy(PyByteArray_AS_STRING(buffer), draft, size)
    return 0


def hll_check_header(data):
    return hll_is_valid(data, len(data))


def hll_add_all(bytearray buffer not None, list elements not None, size_t sparse_max):
    draft = begin_draft(buffer, len(elements))
    cdef uint8_t *hll = draft
    cdef size_t size = len(buffer)
    cdef int changes = 0, result
    cdef bytes element
    for element in elements:
        result = hll_add(hll, &size, element, len(element), sparse_max)
        if result < 0:
            raise import_hyperloglog().CorruptedError
        changes += result
    if changes:
        commit_draft(buffer, hll, size)
    return changes


def hll_collect(bytearray registers not None, data):
    if not hll_collect_registers(data, len(data), registers):
        raise import_hyperloglog().CorruptedError


def hll_store(bytearray buffer not None, bytearray registers not None, bint make_dense, size_t sparse_max):
    draft = begin_draft(buffer, HLL_REGISTERS)
    cdef size_t size = len(buffer)
    hll_store_registers(draft, &size, registers, make_dense, sparse_max)
    commit_draft(buffer, draft, size)


def hll_get_cached(data):
    cdef int64_t count
    memcpy(&count, <const char *>data + <int>HLL_CACHE, sizeof(count))  # little-endian
    return count if count >= 0 else None


def hll_refresh(bytearray buffer not None):
    cdef int64_t count = hll_count(buffer, len(buffer))
    if count < 0:
        count = import_hyperloglog().count(buffer)
    memcpy(<char *>buffer + <int>HLL_CACHE, &count, sizeof(count))
    return count


def hll_estimate_registers(bytearray registers not None):
    cdef int64_t count = hll_count_registers(registers)
    return count if count >= 0 else import_hyperloglog().count_registers(registers)


def murmur64(bytes text not None, uint64_t seed):
    """Return the 64-bit MurmurHash2 of `text`, as in node/types/probabilistic/murmur.py."""
    return c_murmur64(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text), seed)


def murmur32(bytes text not None, uint32_t seed):
    """Return the 32-bit MurmurHash2 of `text`, as in node/types/probabilistic/murmur.py."""
    return c_murmur32(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text), seed)
