# What the handlers of probabilistic types in Python would take long for.

from libc.stdint cimport uint8_t

cdef extern from "algorithms/murmur.h":
    uint64_t c_murmur64 "murmur64"(const char *text, size_t size, uint64_t seed)
    uint32_t c_murmur32 "murmur32"(const char *text, size_t size, uint32_t seed)

cdef extern from "algorithms/hyperloglog.h":
    enum:
        HLL_DENSE_SIZE
        HLL_GROWTH
    int hll_add(uint8_t *hll, size_t *size, const char *element, size_t length, size_t sparse_max)


def add_all(bytearray buffer not None, list elements not None, size_t sparse_max):
    """`add_all` of node/types/hyperloglog.py."""
    cdef size_t size = len(buffer)
    cdef int changed = 0, result = 0
    cdef bytes element
    # A sparse one may grow, up to a dense one; that is cut to its size again.
    if size < HLL_DENSE_SIZE or buffer[4]:
        PyByteArray_Resize(buffer, max(size, sparse_max, <size_t>HLL_DENSE_SIZE) + HLL_GROWTH)
    cdef uint8_t *hll = <uint8_t *>PyByteArray_AS_STRING(buffer)
    for element in elements:
        result = hll_add(hll, &size, PyBytes_AS_STRING(element), PyBytes_GET_SIZE(element), sparse_max)
        if result < 0:
            break
        changed += result
    if size != <size_t>PyByteArray_GET_SIZE(buffer):
        PyByteArray_Resize(buffer, size)
    if result < 0:
        from hashslot.node.types.hyperloglog import CorruptedError
        raise CorruptedError
    return changed


def murmur64(bytes text not None, uint64_t seed):
    """`murmur64` of node/types/digests.py."""
    return c_murmur64(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text), seed)


def murmur32(bytes text not None, uint32_t seed):
    """`murmur32` of node/types/digests.py."""
    return c_murmur32(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text), seed)
