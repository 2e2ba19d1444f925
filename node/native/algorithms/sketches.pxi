# The kernels of the filters and sketches in node/types/probabilistic, whose Python forms document them. None of them
# supports a `legacy` value.

cimport cython
from cpython.mem cimport PyMem_RawMalloc, PyMem_RawRealloc
from libc.math cimport floor, log, log1p, pow
from libc.stdint cimport UINT32_MAX
from libc.string cimport memchr, memset

from array import array as _array

cdef extern from "bridge/pyarray.h":
    void *array_items(PyObject *array)

cdef extern from "generated/constants.h":
    uint32_t CUCKOO_MIX, TOP_K_FINGERPRINT_SEED

cdef extern from "algorithms/tdigest.h":
    ctypedef struct Centroid:
        double mean, weight, below
    ctypedef struct DigestView:
        const Centroid *centroids
        size_t count
        double total, low, high
    size_t digest_compress(Centroid *centroids, size_t count, int64_t compression)
    double digest_rank(const DigestView *view, double value)
    double digest_value_at_rank(const DigestView *view, double rank)
    double digest_trimmed_mean(const DigestView *view, double low, double high)

cdef extern from *:
    ctypedef long long int128_t "__int128"


cdef void *get_items(numbers, size_t size, Py_ssize_t count) except? NULL:
    """Return the items of the array `numbers`. Raises IndexError unless it has `count` items of `size` bytes."""
    if len(numbers) != count or <size_t>numbers.itemsize != size:
        raise IndexError(count)
    return array_items(<PyObject *>numbers)


# Filters -------------------------------------------------------------------------------------------------------------------

cdef bint probe_bloom_layer(layer, bytes item, bint sets) except -1:
    """Return whether all bits of `item` are set in a `BloomLayer`, after setting them if `sets`."""
    cdef bytearray buffer = layer.bits
    cdef uint8_t *bits = <uint8_t *>PyByteArray_AS_STRING(buffer)
    cdef uint64_t size = layer.size, hashes = layer.hashes, position
    cdef uint64_t start = c_murmur64(item, len(item), 0xC6A4A7935BD1E995ULL), step = c_murmur64(item, len(item), start)
    if not 0 < size <= 8 * <uint64_t>len(buffer):
        raise IndexError(size)
    for _ in range(hashes):
        position = start % size
        if sets:
            bits[position >> 3] |= 1 << (position & 7)
        elif not bits[position >> 3] >> (position & 7) & 1:
            return False
        start += step
    return True


def has_bloom_item(bloom, bytes item not None):
    for layer in reversed(<list?>bloom.layers):
        if probe_bloom_layer(layer, item, False):
            return True
    return False


def set_bloom_item(bloom, bytes item not None):
    layers = bloom.layers
    probe_bloom_layer(layers[len(layers) - 1], item, True)


def find_cuckoo_entry(cuckoo, bytes item not None, bint is_free):
    cdef uint64_t hashed = c_murmur64(item, len(item), 0), fingerprint = hashed % 255 + 1, size = cuckoo.bucket_size, bucket
    cdef bytearray layer
    cdef char *entries
    cdef char *found
    for layer in reversed(<list?>cuckoo.layers):
        if not 0 < size <= <uint64_t>len(layer):
            raise IndexError(size)
        entries = PyByteArray_AS_STRING(layer)
        for bucket in (hashed, hashed ^ fingerprint * CUCKOO_MIX):
            found = <char *>memchr(entries + (bucket & (len(layer) // size - 1)) * size, 0 if is_free else fingerprint, size)
            if found != NULL:
                return layer, found - entries, fingerprint
    return None


# Counters ------------------------------------------------------------------------------------------------------------------

def add_to_count_min(sketch, bytes item not None, uint64_t count):
    cdef uint64_t width = sketch.width, depth = sketch.depth, row, minimum = UINT32_MAX
    cdef uint32_t *cells = <uint32_t *>get_items(sketch.cells, 4, width * depth)
    cdef uint32_t *cell
    for row in range(depth if width else 0):
        cell = cells + row * width + c_murmur32(item, len(item), row) % width
        if count:
            cell[0] = cell[0] + count if count < UINT32_MAX - cell[0] else UINT32_MAX
        minimum = min(minimum, cell[0])
    return minimum


def sum_weighted_cells(list sources not None, weights):
    cdef Py_ssize_t size = len(sources[0]), start, count, i
    cdef int128_t[256] sums
    cdef const uint32_t *cells
    cdef int64_t weight
    result = _array("I", [0]) * size
    cdef uint32_t *to = <uint32_t *>get_items(result, 4, size)
    for start in range(0, size, 256):
        count = min(256, size - start)
        memset(sums, 0, sizeof(sums))
        for index, source in enumerate(sources):
            cells, weight = <uint32_t *>get_items(source, 4, size) + start, weights[index]
            for i in range(count):
                sums[i] += <int128_t>weight * <int64_t>cells[i]
        for i in range(count):
            if sums[i] >> 32:
                raise OverflowError
            to[start + i] = sums[i]
    return result


cdef int64_t decay_bucket(uint32_t *counter, int64_t count, double decay, uint64_t *state) noexcept:
    cdef double chance, collisions
    while True:
        chance, collisions = pow(decay, counter[0]), 1
        if chance < 1e-15:
            return 0
        if chance != 1:
            state[0] ^= state[0] >> 12
            state[0] ^= state[0] << 25
            state[0] ^= state[0] >> 27
            collisions += floor(log(((state[0] * 0x2545F4914F6CDD1DULL >> 11) + 1) / 9007199254740992.0) / log1p(-chance))
        if not 0 < collisions <= count:
            return 0
        count -= <int64_t>collisions
        counter[0] -= 1
        if not counter[0]:
            return count + 1


def add_to_top_k(sketch, bytes item not None, uint32_t count):
    cdef uint64_t width = sketch.width, depth = sketch.depth, state = sketch.rng_state, row, bucket, new_count
    cdef uint32_t *fingerprints = <uint32_t *>get_items(sketch.fingerprints, 4, width * depth)
    cdef uint32_t *counts = <uint32_t *>get_items(sketch.counts, 4, width * depth)
    cdef uint32_t fingerprint = c_murmur32(item, len(item), TOP_K_FINGERPRINT_SEED), highest = 0
    cdef double decay = sketch.decay
    for row in range(depth if width else 0):
        bucket = row * width + c_murmur32(item, len(item), row) % width
        if counts[bucket] and fingerprints[bucket] != fingerprint:
            new_count = decay_bucket(counts + bucket, count, decay, &state) if count else 0
        else:
            new_count = <uint64_t>counts[bucket] + count
        if new_count:
            fingerprints[bucket], counts[bucket] = fingerprint, min(new_count, UINT32_MAX)
            highest = max(highest, counts[bucket])
    if count:
        sketch.rng_state = state
    return highest


# T-digests -----------------------------------------------------------------------------------------------------------------

cdef Centroid *copy_centroids(Centroid *to, means, weights) except NULL:
    """Copy two arrays of a digest, and return the end of the copy."""
    cdef Py_ssize_t count = len(means), i
    cdef const double *mean_items = <double *>get_items(means, 8, count)
    cdef const int64_t *weight_items = <int64_t *>get_items(weights, 8, count)
    for i in range(count):
        to[i].mean, to[i].weight = mean_items[i], weight_items[i]
    return to + count


@cython.final
cdef class NativeDigestView:
    """The `DigestView` of a digest that is not empty, and whose total is below `EXACT_WEIGHT`."""

    cdef DigestView view
    cdef readonly int64_t total
    cdef readonly double low, high

    def __cinit__(self, digest):
        cdef size_t count = len(digest.means) + len(digest.unmerged)
        cdef Centroid *centroids = <Centroid *>PyMem_RawMalloc(2 * count * sizeof(Centroid)) if count else NULL
        if centroids == NULL:
            raise MemoryError
        self.view.centroids = centroids
        copy_centroids(copy_centroids(centroids, digest.means, digest.weights), digest.unmerged, digest.unmerged_weights)
        self.view.count = count = digest_compress(centroids, count, digest.compression)
        self.view.total = centroids[count - 1].below + centroids[count - 1].weight
        self.total, self.low, self.high = <int64_t>self.view.total, digest.low, digest.high
        self.view.low, self.view.high = self.low, self.high
        centroids = <Centroid *>PyMem_RawRealloc(centroids, count * sizeof(Centroid))
        if centroids != NULL:
            self.view.centroids = centroids

    def __dealloc__(self):
        PyMem_RawFree(<void *>self.view.centroids)

    def __reduce__(self):
        return type(None), ()  # A view is only a cache.

    @property
    def means(self):
        return _array("d", [self.view.centroids[i].mean for i in range(self.view.count)])

    @property
    def weights(self):
        return _array("q", [<int64_t>self.view.centroids[i].weight for i in range(self.view.count)])

    def rank(self, double value):
        return digest_rank(&self.view, value)

    def value_at_rank(self, double rank):
        return digest_value_at_rank(&self.view, rank)

    def trimmed_mean(self, double low, double high):
        return digest_trimmed_mean(&self.view, low, high)
