/* Chunks, aggregates and replies of time series. algorithms/samples.h documents the public functions. */
#include "algorithms/samples.h"
#include "bridge/pyarray.h"
#include <math.h>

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

static inline void add_to_totals(BucketTotals *totals, double value) {
    if (!totals->count) totals->first = value;
    totals->count++;
    totals->sum += value;
    totals->squares += value * value;
    totals->min = value < totals->min ? value : totals->min;
    totals->max = value > totals->max ? value : totals->max;
    totals->last = value;
}

enum { WINDOW_BITS = 11, NO_WINDOW = 32, PLAIN_DIGITS_MAX = 16 };

static const int CHANGE_WIDTHS[] = {0, 5, 8, 11, 15, 32, 64};

_Static_assert(sizeof(ChunkHeader) == 56, "ChunkHeader must match HEADER");

/* Chunks ---------------------------------------------------------------------------------------------------------------- */

/* Return the lowest `count` bits, 1 to 64. */
static inline uint64_t low_bits(uint64_t bits, int count) { return bits & UINT64_MAX >> (64 - count); }

/* Append `count` bits, 1 to 64, above which `bits` is zero. */
static inline void put_bits(Appendage *a, uint64_t bits, int count) {
    size_t word = a->header.used / 64 - a->first_word;
    int shift = a->header.used % 64;
    a->words[word] |= bits << shift;
    if (shift + count > 64) a->words[word + 1] = bits >> (64 - shift);
    a->header.used += (uint32_t)count;
}

static void put_change(Appendage *a, int64_t change) {
    int ones = 0, needed = change ? 64 - __builtin_clrsbll(change) : 0;
    while (CHANGE_WIDTHS[ones] < needed) ones++;
    put_bits(a, (1u << ones) - 1, ones < 6 ? ones + 1 : 6);
    if (ones) put_bits(a, low_bits((uint64_t)change, CHANGE_WIDTHS[ones]), CHANGE_WIDTHS[ones]);
}

static void put_difference(Appendage *a, uint64_t difference) {
    ChunkHeader *h = &a->header;
    if (!difference) {
        put_bits(a, 0, 1);
        return;
    }
    int leading = __builtin_clzll(difference | 1ULL << 32), trailing = __builtin_ctzll(difference);
    int width = 64 - leading - trailing;
    if (leading >= h->leading && trailing >= h->trailing && 64 - h->leading - h->trailing < width + WINDOW_BITS) {
        put_bits(a, 1, 2);
    } else {
        put_bits(a, (uint64_t)(3 | leading << 2 | (width - 1) << 7), 2 + WINDOW_BITS);
        h->leading = (uint8_t)leading;
        h->trailing = (uint8_t)trailing;
    }
    put_bits(a, difference >> h->trailing, 64 - h->leading - h->trailing);
}

/* Encode a sample that is later than the last of `chunk`. Return false if the chunk would exceed one of the limits. */
static bool prepare_appendage(const char *chunk, int64_t timestamp, double value, int64_t bits_max, int64_t count_max,
                              Appendage *a) {
    ChunkHeader *h = &a->header;
    uint64_t bits;
    memcpy(&bits, &value, sizeof bits);
    *h = read_chunk_header(chunk);
    assert(timestamp > h->last);
    a->first_word = h->used / 64;
    memset(a->words, 0, sizeof a->words);
    if (h->used % 64) memcpy(a->words, chunk + sizeof *h + a->first_word * 8, 8);
    put_change(a, timestamp - h->last - h->interval);
    put_difference(a, bits ^ h->last_bits);
    h->interval = timestamp - h->last;
    h->last = timestamp;
    h->last_bits = bits;
    return ++h->count <= count_max && h->used <= bits_max;
}

/* Write a prepared sample to its chunk, which has grown to the size that the new header gives. */
static void write_appendage(char *chunk, const Appendage *a) {
    size_t start = sizeof a->header + a->first_word * 8;
    memcpy(chunk, &a->header, sizeof a->header);
    memcpy(chunk + start, a->words, get_chunk_size(&a->header) - start);
}

/* Return at least 57 bits from `position` on. Those past the end of the stream are zero. */
static inline uint64_t peek_bits(const char *stream, size_t size, size_t position) {
    uint64_t bits = 0;
    size_t at = position / 8;
    if (__builtin_expect(at + 8 <= size, 1)) memcpy(&bits, stream + at, 8);
    else if (at < size) memcpy(&bits, stream + at, size - at);
    return bits >> position % 8;
}

/* Return `count` bits, 1 to 64, from `position` on. */
static inline uint64_t get_bits(const char *stream, size_t size, size_t position, int count) {
    uint64_t bits = peek_bits(stream, size, position);
    if (count > 56) bits = (uint32_t)bits | peek_bits(stream, size, position + 32) << 32;
    return low_bits(bits, count);
}

/* Decode all samples of a chunk of `size` bytes. Return false if it is corrupt. */
static bool decode_samples(const char *chunk, size_t size, int64_t *timestamps, double *values) {
    const ChunkHeader h = read_chunk_header(chunk);
    const char *stream = chunk + sizeof h;
    size_t position = 0;
    int64_t timestamp = timestamps[0] = h.first, interval = 0;
    uint64_t bits = h.first_bits;
    int leading = NO_WINDOW, trailing = NO_WINDOW;
    size -= sizeof h;
    values[0] = bits_to_double(bits);
    for (uint32_t i = 1; i < h.count; i++) {
        uint64_t code = peek_bits(stream, size, position);
        if (code & 1) {
            int ones = __builtin_ctzll(~code | 64), width = CHANGE_WIDTHS[ones];
            position += (size_t)(ones < 6 ? ones + 1 : 6);
            interval += (int64_t)(get_bits(stream, size, position, width) << (64 - width)) >> (64 - width);
            position += (size_t)width;
            code = peek_bits(stream, size, position);
        } else {
            position++;
            code >>= 1;
        }
        position++;
        if (code & 1) {
            if (code & 2) {
                leading = code >> 2 & 31;
                trailing = 63 - leading - (int)(code >> 7 & 63);
                position += WINDOW_BITS;
            }
            int width = 64 - leading - trailing;
            if (trailing < 0 || !width) return false;
            bits ^= get_bits(stream, size, position + 1, width) << trailing;
            position += 1 + (size_t)width;
        }
        if (interval <= 0 || interval > h.last - timestamp) return false;
        timestamps[i] = timestamp += interval;
        values[i] = bits_to_double(bits);
    }
    return timestamp == h.last && interval == h.interval && bits == h.last_bits && position == h.used && leading == h.leading
           && trailing == h.trailing;
}

/* Buckets --------------------------------------------------------------------------------------------------------------- */

/* Return the aggregate of the open bucket, which has a sample. */
static double compute_aggregate(const Buckets *buckets) {
    const BucketTotals *t = &buckets->totals;
    int aggregator = buckets->aggregator;
    double mean = t->sum / t->count;
    switch (aggregator) {
    case AGGREGATE_MIN: return t->min;
    case AGGREGATE_MAX: return t->max;
    case AGGREGATE_SUM: return t->sum;
    case AGGREGATE_AVG: return mean;
    case AGGREGATE_COUNT: return t->count;
    case AGGREGATE_FIRST: return t->first;
    case AGGREGATE_LAST: return t->last;
    case AGGREGATE_RANGE: return t->max - t->min;
    }
    double variance = (t->squares - 2 * t->sum * t->sum / t->count + mean * mean * t->count) / t->count;
    if (variance < 0) variance = 0;
    if (aggregator == AGGREGATE_STD_S || aggregator == AGGREGATE_VAR_S)
        variance = t->count > 1 ? variance * t->count / (t->count - 1) : 0;
    return aggregator == AGGREGATE_STD_P || aggregator == AGGREGATE_STD_S ? sqrt(variance) : variance;
}

static inline int64_t find_bucket_start(int64_t timestamp, int64_t duration, int64_t alignment) {
    int64_t offset = (timestamp - alignment) % duration;
    return timestamp - (offset < 0 ? offset + duration : offset);
}

/* Add `count` samples to the buckets, and return how many buckets that closes. Their starts and aggregates are written to
 * the last two arrays, which may be the same as the first two. */
static size_t fold_into_buckets(Buckets *buckets, const int64_t *timestamps, const double *values, size_t count,
                                int64_t *starts, double *aggregates) {
    size_t closed = 0;
    int64_t start = buckets->start, duration = buckets->duration;
    BucketTotals totals = buckets->totals;
    for (size_t i = 0; i < count; i++) {
        int64_t timestamp = timestamps[i];
        double value = values[i];
        if (!totals.count || (uint64_t)timestamp - (uint64_t)start >= (uint64_t)duration) {
            if (totals.count) {
                buckets->totals = totals;
                starts[closed] = start;
                aggregates[closed++] = compute_aggregate(buckets);
                totals = NO_TOTALS;
            }
            start = find_bucket_start(timestamp, duration, buckets->alignment);
        }
        add_to_totals(&totals, value);
    }
    buckets->start = start;
    buckets->totals = totals;
    return closed;
}

/* Return the value at `timestamp` on the line from the sample before `index` to that at `index`. */
static inline double interpolate(const int64_t *timestamps, const double *values, size_t index, int64_t timestamp) {
    double rise = (double)(timestamp - timestamps[index - 1]) * (values[index] - values[index - 1]);
    return values[index - 1] + rise / (double)(timestamps[index] - timestamps[index - 1]);
}

/* Compute the time-weighted average of the bucket at `start`, whose first sample is at `index`. Return the index of the next
 * bucket's first sample. Without one, return `count` and compute nothing. */
static size_t weigh_bucket(const int64_t *timestamps, const double *values, size_t index, size_t count, int64_t start,
                           int64_t duration, double *average) {
    double area = 0;
    area += (interpolate(timestamps, values, index, start) + values[index]) * (double)(timestamps[index] - start) / 2;
    while (++index < count && timestamps[index] - start < duration)
        area += (values[index - 1] + values[index]) * (double)(timestamps[index] - timestamps[index - 1]) / 2;
    if (index == count) return count;
    int64_t end = start + duration;
    area += (values[index - 1] + interpolate(timestamps, values, index, end)) * (double)(end - timestamps[index - 1]) / 2;
    *average = area / (double)duration;
    return index;
}

/* Replies --------------------------------------------------------------------------------------------------------------- */

/* Rewrite the `size` bytes at `text`, a positive number from format_double, like `_format_value`. Return their new end. */
static char *rewrite_number(char *text, int size) {
    char digits[DOUBLE_TEXT_MAX];
    int count = 0, exponent = -1, is_fraction = 0, at;
    for (at = 0; at < size && text[at] != 'e'; at++) {
        if (text[at] == '.') {
            is_fraction = 1;
        } else if (count || text[at] != '0') {
            digits[count++] = text[at];
            exponent += !is_fraction;
        } else {
            exponent -= is_fraction;
        }
    }
    text[size] = 0;
    if (at < size) exponent += atoi(text + at + 1);
    while (digits[count - 1] == '0') count--;
    int is_plain = exponent >= 0 && exponent < PLAIN_DIGITS_MAX, point = is_plain ? exponent + 1 : 1;
    for (int i = 0; i < point || i < count; i++) {
        if (i == point) *text++ = '.';
        *text++ = i < count ? digits[i] : '0';
    }
    if (is_plain) return text;
    *text++ = 'E';
    return text + format_int64(text, exponent);
}

/* Write samples as pairs of a reply, and return the end of the text. Return NULL if Python must format one. */
static char *write_samples(char *to, const int64_t *timestamps, const double *values, size_t count, int resp) {
    for (size_t i = 0; i < count; i++) {
        double value = values[i], magnitude = fabs(value);
        memcpy(to, "*2\r\n:", 5);
        to += 5 + format_int64(to + 5, timestamps[i]);
        memcpy(to, resp == 3 ? "\r\n," : "\r\n+", 3);
        to += 3;
        if (!isfinite(value)) {
            static const char *const NAMES[][3] = {{"NaN", "Infinity", "-Infinity"}, {"nan", "inf", "-inf"}};
            to = stpcpy(to, NAMES[resp == 3][(value > 0) + 2 * (value < 0)]);
        } else {
            int size = format_double(to, value), minus = value < 0;
            if (!size) return NULL;
            int is_final = resp == 3 || !value || (magnitude >= 1 && magnitude < 1e15 && !memchr(to, 'e', (size_t)size));
            to = is_final ? to + size : rewrite_number(to + minus, size - minus);
        }
        *to++ = '\r';
        *to++ = '\n';
    }
    return to;
}

/* Functions for Python, whose callers pass arrays of the right types and of equal lengths ------------------------------- */

PyObject *py_count_samples(PyObject *chunks) {
    size_t count = 0;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(chunks); i++)
        count += read_chunk_header(get_chunk_bytes(PyList_GET_ITEM(chunks, i))).count;
    return PyLong_FromSize_t(count);
}

PyObject *py_append_sample(PyObject *chunk, int64_t timestamp, double value, int64_t bits_max, int64_t count_max) {
    Appendage appendage;
    if (!prepare_appendage(PyByteArray_AS_STRING(chunk), timestamp, value, bits_max, count_max, &appendage)) Py_RETURN_FALSE;
    if (PyByteArray_Resize(chunk, (Py_ssize_t)get_chunk_size(&appendage.header))) return NULL;
    write_appendage(PyByteArray_AS_STRING(chunk), &appendage);
    Py_RETURN_TRUE;
}

PyObject *py_encode_chunk(PyObject *timestamp_array, PyObject *value_array, Py_ssize_t start, int64_t bits_max,
                          int64_t count_max) {
    const int64_t *timestamps = array_items(timestamp_array);
    const double *values = array_items(value_array);
    Py_ssize_t end = Py_SIZE(timestamp_array) - start < count_max ? Py_SIZE(timestamp_array) : start + count_max;
    assert(start >= 0 && start < end && Py_SIZE(value_array) >= end);
    ChunkHeader header = {.first = timestamps[start], .last = timestamps[start], .count = 1};
    header.leading = header.trailing = NO_WINDOW;
    memcpy(&header.first_bits, values + start, 8);
    header.last_bits = header.first_bits;
    char *chunk = PyMem_Malloc(sizeof header + (size_t)(end - start) * SAMPLE_WORDS_MAX * 8);
    if (!chunk) return PyErr_NoMemory();
    memcpy(chunk, &header, sizeof header);
    Appendage appendage;
    while (++start < end && prepare_appendage(chunk, timestamps[start], values[start], bits_max, count_max, &appendage))
        write_appendage(chunk, &appendage);
    header = read_chunk_header(chunk);
    PyObject *result = PyBytes_FromStringAndSize(chunk, (Py_ssize_t)get_chunk_size(&header));
    PyMem_Free(chunk);
    return result;
}

/* Return an array of `count` zeros with the type code "q", or "d" if `is_double`. Return NULL with an exception. */
static PyObject *new_array(int is_double, size_t count) {
    static PyObject *zeros[2];
    PyObject *module = zeros[is_double] ? NULL : PyImport_ImportModule("array");
    if (module) zeros[is_double] = PyObject_CallMethod(module, "array", "s(i)", is_double ? "d" : "q", 0);
    Py_XDECREF(module);
    return zeros[is_double] ? PySequence_Repeat(zeros[is_double], (Py_ssize_t)count) : NULL;
}

PyObject *py_decode_chunk(PyObject *chunk) {
    const char *bytes = get_chunk_bytes(chunk);
    size_t count = read_chunk_header(bytes).count;
    assert(count);
    PyObject *timestamps = new_array(0, count), *values = timestamps ? new_array(1, count) : NULL, *result = NULL;
    if (values && decode_samples(bytes, (size_t)Py_SIZE(chunk), array_items(timestamps), array_items(values)))
        result = PyTuple_Pack(2, timestamps, values);
    else if (values) PyErr_SetString(PyExc_ValueError, "a chunk is corrupt");
    Py_XDECREF(timestamps);
    Py_XDECREF(values);
    return result;
}

/* Append `count` items of eight bytes to an array. Return false with an exception. */
static bool extend_array(PyObject *array, const void *items, size_t count) {
    PyObject *result = PyObject_CallMethod(array, "frombytes", "y#", items, (Py_ssize_t)count * 8);
    Py_XDECREF(result);
    return result != NULL;
}

PyObject *py_fold_samples(PyObject *samples, int aggregator, int64_t duration, int64_t alignment, int64_t start,
                          PyObject *totals, PyObject *closed) {
    PyObject *timestamps = PyTuple_GET_ITEM(samples, 0), *values = PyTuple_GET_ITEM(samples, 1);
    size_t count = (size_t)Py_SIZE(timestamps);
    BucketTotals *open = array_items(totals);
    Buckets buckets = {aggregator, duration, alignment, start, *open};
    int64_t *starts = PyMem_Malloc(count * 16);
    if (!starts) return PyErr_NoMemory();
    double *aggregates = (double *)(void *)(starts + count);
    count = fold_into_buckets(&buckets, array_items(timestamps), array_items(values), count, starts, aggregates);
    *open = buckets.totals;
    bool ok = extend_array(PyTuple_GET_ITEM(closed, 0), starts, count)
              && extend_array(PyTuple_GET_ITEM(closed, 1), aggregates, count);
    PyMem_Free(starts);
    return ok ? PyLong_FromLongLong(buckets.start) : NULL;
}

PyObject *py_select_samples(PyObject *samples, double low, double high) {
    const int64_t *timestamps = array_items(PyTuple_GET_ITEM(samples, 0));
    const double *values = array_items(PyTuple_GET_ITEM(samples, 1));
    size_t kept = 0, count = (size_t)Py_SIZE(PyTuple_GET_ITEM(samples, 0));
    for (size_t i = 0; i < count; i++) kept += (values[i] >= low) & (values[i] <= high);
    PyObject *first = new_array(0, kept), *second = first ? new_array(1, kept) : NULL;
    if (second) {
        int64_t *kept_timestamps = array_items(first);
        double *kept_values = array_items(second);
        for (size_t i = 0, at = 0; at < kept; i++) {
            kept_timestamps[at] = timestamps[i];
            kept_values[at] = values[i];
            at += (values[i] >= low) & (values[i] <= high);
        }
    }
    PyObject *result = second ? PyTuple_Pack(2, first, second) : NULL;
    Py_XDECREF(first);
    Py_XDECREF(second);
    return result;
}

PyObject *py_integrate_samples(PyObject *samples, Py_ssize_t start, Py_ssize_t end, double area) {
    const int64_t *timestamps = array_items(PyTuple_GET_ITEM(samples, 0));
    const double *values = array_items(PyTuple_GET_ITEM(samples, 1));
    assert(start >= 0 && end <= Py_SIZE(PyTuple_GET_ITEM(samples, 0)));
    for (Py_ssize_t i = start + 1; i < end; i++)
        area += (values[i - 1] + values[i]) * (double)(timestamps[i] - timestamps[i - 1]) / 2;
    return PyFloat_FromDouble(area);
}

PyObject *py_weigh_inner_buckets(PyObject *samples, Py_ssize_t first, int64_t duration, int64_t alignment,
                                 PyObject *closed) {
    const int64_t *timestamps = array_items(PyTuple_GET_ITEM(samples, 0));
    const double *values = array_items(PyTuple_GET_ITEM(samples, 1));
    size_t index = (size_t)first, count = (size_t)Py_SIZE(PyTuple_GET_ITEM(samples, 0)), closed_count = 0;
    assert(index > 0 && index < count);
    int64_t *starts = PyMem_Malloc(count * 16);
    if (!starts) return PyErr_NoMemory();
    double *averages = (double *)(void *)(starts + count);
    for (;; closed_count++) {
        int64_t start = starts[closed_count] = find_bucket_start(timestamps[index], duration, alignment);
        size_t next = weigh_bucket(timestamps, values, index, count, start, duration, &averages[closed_count]);
        if (next == count) break;
        index = next;
    }
    bool ok = extend_array(PyTuple_GET_ITEM(closed, 0), starts, closed_count)
              && extend_array(PyTuple_GET_ITEM(closed, 1), averages, closed_count);
    PyMem_Free(starts);
    return ok ? PyLong_FromSize_t(index) : NULL;
}

PyObject *py_format_samples(PyObject *timestamps, PyObject *values, int resp) {
    size_t count = (size_t)Py_SIZE(timestamps);
    char *text = PyMem_Malloc(count * SAMPLE_TEXT_MAX);
    if (!text) return PyErr_NoMemory();
    char *end = write_samples(text, array_items(timestamps), array_items(values), count, resp);
    PyObject *result = end ? PyBytes_FromStringAndSize(text, end - text) : Py_NewRef(Py_None);
    PyMem_Free(text);
    return result;
}
