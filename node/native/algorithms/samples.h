/* The samples of time series: their chunks (node/types/series/sample_chunks.py), their aggregates
 * (node/types/series/sample_buckets.py) and their form in replies (node/commands/time_series/ranges.py). Those modules
 * define every function here. */
#ifndef HASHSLOT_ALGORITHMS_SAMPLES_H
#define HASHSLOT_ALGORITHMS_SAMPLES_H
#include "algorithms/doubles.h"

/* The start of a chunk, as `HEADER` packs it. The words of the bit stream follow. */
typedef struct {
    int64_t first, last, interval;
    uint64_t first_bits, last_bits;
    uint32_t count, used;
    uint8_t leading, trailing, padding[6];
} ChunkHeader;

/* The most words that one sample adds to a chunk, and the most bytes that it adds to a reply. */
enum { SAMPLE_WORDS_MAX = 3, SAMPLE_TEXT_MAX = 32 + DOUBLE_TEXT_MAX };

/* The members of `Aggregator`. */
enum {
    AGGREGATE_MIN = 1,
    AGGREGATE_MAX,
    AGGREGATE_SUM,
    AGGREGATE_AVG,
    AGGREGATE_COUNT,
    AGGREGATE_FIRST,
    AGGREGATE_LAST,
    AGGREGATE_RANGE,
    AGGREGATE_STD_P,
    AGGREGATE_STD_S,
    AGGREGATE_VAR_P,
    AGGREGATE_VAR_S,
};

/* The items of the array from `create_totals`. */
typedef struct {
    double count, sum, squares, min, max, first, last;
} BucketTotals;

#define NO_TOTALS ((BucketTotals){.min = INFINITY, .max = -INFINITY})

/* The buckets of a query, and the one that is open. */
typedef struct {
    int aggregator;
    int64_t duration, alignment, start;
    BucketTotals totals;
} Buckets;

/* A sample that is ready to be appended: the chunk's new header, and its words from `first_word` on. */
typedef struct {
    ChunkHeader header;
    size_t first_word;
    uint64_t words[1 + SAMPLE_WORDS_MAX];
} Appendage;

static inline const char *get_chunk_bytes(PyObject *chunk) {
    assert((PyBytes_Check(chunk) || PyByteArray_Check(chunk)) && (size_t)Py_SIZE(chunk) >= sizeof(ChunkHeader));
    return PyBytes_Check(chunk) ? PyBytes_AS_STRING(chunk) : PyByteArray_AS_STRING(chunk);
}

static inline ChunkHeader read_chunk_header(const char *chunk) {
    ChunkHeader header;
    memcpy(&header, chunk, sizeof header);
    return header;
}

/* Return the size in bytes of the chunk with this header. */
static inline size_t get_chunk_size(const ChunkHeader *header) {
    return sizeof *header + ((size_t)header->used + 63) / 64 * 8;
}

static inline double bits_to_double(uint64_t bits) {
    double value;
    memcpy(&value, &bits, sizeof value);
    return value;
}

/* Encode a sample that is later than the last of `chunk`. Return false if the chunk would exceed one of the limits. */
bool prepare_appendage(const char *chunk, int64_t timestamp, double value, int64_t bits_max, int64_t count_max,
                       Appendage *appendage);

/* Write a prepared sample to its chunk, which has grown to the size that the new header gives. */
void write_appendage(char *chunk, const Appendage *appendage);

/* Decode all samples of a chunk of `size` bytes. Return false if it is corrupt. */
bool decode_samples(const char *chunk, size_t size, int64_t *timestamps, double *values);

static inline void add_to_totals(BucketTotals *totals, double value) {
    if (!totals->count) totals->first = value;
    totals->count++;
    totals->sum += value;
    totals->squares += value * value;
    totals->min = value < totals->min ? value : totals->min;
    totals->max = value > totals->max ? value : totals->max;
    totals->last = value;
}

/* Return the aggregate of the open bucket, which has a sample. */
double compute_aggregate(const Buckets *buckets);

/* Add `count` samples to the buckets, and return how many buckets that closes. Their starts and aggregates are written to
 * the last two arrays, which may be the same as the first two. */
size_t fold_into_buckets(Buckets *buckets, const int64_t *timestamps, const double *values, size_t count, int64_t *starts,
                         double *aggregates);

/* Write samples as pairs of a reply, and return the end of the text. Return NULL if Python must format one. */
char *write_samples(char *to, const int64_t *timestamps, const double *values, size_t count, int resp);

/* The native forms of the Python functions with these names. Each returns a new reference, or NULL with an exception. */
PyObject *py_count_samples(PyObject *chunks);
PyObject *py_append_sample(PyObject *chunk, int64_t timestamp, double value, int64_t bits_max, int64_t count_max);
PyObject *py_encode_chunk(PyObject *timestamps, PyObject *values, Py_ssize_t start, int64_t bits_max, int64_t count_max);
PyObject *py_decode_chunk(PyObject *chunk);
PyObject *py_fold_samples(PyObject *samples, int aggregator, int64_t duration, int64_t alignment, int64_t start,
                          PyObject *totals, PyObject *closed);
PyObject *py_select_samples(PyObject *samples, double low, double high);
PyObject *py_integrate_samples(PyObject *samples, Py_ssize_t start, Py_ssize_t end, double area);
PyObject *py_weigh_inner_buckets(PyObject *samples, Py_ssize_t index, int64_t duration, int64_t alignment, PyObject *closed);
PyObject *py_format_samples(PyObject *timestamps, PyObject *values, int resp);

#endif
