# Native versions of the hot functions of time series.

cdef extern from "algorithms/samples.h":
    object py_count_samples(object chunks)
    object py_append_sample(object chunk, int64_t timestamp, double value, int64_t bits_max, int64_t count_max)
    object py_encode_chunk(object timestamps, object values, Py_ssize_t start, int64_t bits_max, int64_t count_max)
    object py_decode_chunk(object chunk)
    object py_fold_samples(
        object samples, int aggregator, int64_t duration, int64_t alignment, int64_t start, object totals, object closed
    )
    object py_select_samples(object samples, double low, double high)
    object py_integrate_samples(object samples, Py_ssize_t start, Py_ssize_t end, double area)
    object py_weigh_inner_buckets(object samples, Py_ssize_t index, int64_t duration, int64_t alignment, object closed)
    object py_format_samples(object timestamps, object values, int resp)


def count_samples(list chunks not None):
    """Return the number of samples in `chunks`, as in node/types/series/sample_chunks.py."""
    return py_count_samples(chunks)


def append_sample(bytearray chunk not None, int64_t timestamp, double value, int64_t bits_max, int64_t count_max):
    """Append a sample to `chunk` if it fits, as in node/types/series/sample_chunks.py."""
    return py_append_sample(chunk, timestamp, value, bits_max, count_max)


def encode_chunk(timestamps, values, Py_ssize_t start, int64_t bits_max, int64_t count_max):
    """Return a chunk of the samples from `start` on that fit, as in node/types/series/sample_chunks.py."""
    return py_encode_chunk(timestamps, values, start, bits_max, count_max)


def decode_chunk(chunk):
    """Return the samples of `chunk`, as in node/types/series/sample_chunks.py."""
    return py_decode_chunk(chunk)


def fold_samples(tuple samples, int aggregator, int64_t duration, int64_t alignment, int64_t start, totals, tuple closed):
    """Add `samples` to their buckets, as in node/types/series/sample_buckets.py."""
    return py_fold_samples(samples, aggregator, duration, alignment, start, totals, closed)


def select_samples(tuple samples not None, double low, double high):
    """Return the samples whose values are from `low` to `high`, as in node/types/series/sample_buckets.py."""
    return py_select_samples(samples, low, high)


def integrate_samples(tuple samples not None, Py_ssize_t start, Py_ssize_t end, double area):
    """Return `area` plus that under a slice of `samples`, as in node/types/series/sample_buckets.py."""
    return py_integrate_samples(samples, start, end, area)


def weigh_inner_buckets(tuple samples not None, Py_ssize_t index, int64_t duration, int64_t alignment, tuple closed not None):
    """Append the time-weighted averages of whole buckets to `closed`, as in node/types/series/sample_buckets.py."""
    return py_weigh_inner_buckets(samples, index, duration, alignment, closed)


def format_samples(timestamps, values, int resp):
    """Return samples as the pairs of a reply, as in node/commands/time_series/ranges.py, or None if Python must."""
    return py_format_samples(timestamps, values, resp)
