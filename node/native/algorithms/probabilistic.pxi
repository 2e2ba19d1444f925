# Native versions of the hot functions of the probabilistic types.

cdef extern from "algorithms/murmur.h":
    uint64_t c_murmur64 "murmur64"(const char *text, size_t size, uint64_t seed)
    uint32_t c_murmur32 "murmur32"(const char *text, size_t size, uint32_t seed)

cdef extern from "algorithms/hyperloglog.h":
    enum:
        HLL_DENSE_SIZE
        HLL_GROWTH
    int hll_add(uint8_t *hll, size_t *size, const char *element, size_t length, size_t sparse_max)


def add_all(bytearray buffer not None, list elements not None, size_t sparse_max):
    """Add `elements` to the HyperLogLog in `buffer`, like `add_all` in node/types/probabilistic/hyperloglog.py.

    Return the number of register changes.
    Raises: CorruptedError if the HyperLogLog is corrupt.
    """
    cdef size_t size = len(buffer)
    cdef int changed = 0, result = 0
    cdef bytes element
    # A sparse HyperLogLog may grow to the dense size. The buffer is trimmed again below.
    if size < HLL_DENSE_SIZE or buffer[4]:
        PyByteArray_Resize(buffer, max(size, <size_t>HLL_DENSE_SIZE) + HLL_GROWTH * len(elements))
    cdef uint8_t *hll = <uint8_t *>PyByteArray_AS_STRING(buffer)
    for element in elements:
        result = hll_add(hll, &size, PyBytes_AS_STRING(element), PyBytes_GET_SIZE(element), sparse_max)
        if result < 0:
            break
        changed += result
    if size != <size_t>PyByteArray_GET_SIZE(buffer):
        PyByteArray_Resize(buffer, size)
    if result < 0:
        from hashslot.node.types.probabilistic.hyperloglog import CorruptedError
        raise CorruptedError
    return changed


def murmur64(bytes text not None, uint64_t seed):
    """Return the 64-bit MurmurHash2 of `text`, as in node/types/probabilistic/murmur.py."""
    return c_murmur64(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text), seed)


def murmur32(bytes text not None, uint32_t seed):
    """Return the 32-bit MurmurHash2 of `text`, as in node/types/probabilistic/murmur.py."""
    return c_murmur32(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text), seed)
