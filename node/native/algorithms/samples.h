/* The samples of time series: their chunks (node/types/series/sample_chunks.py), their aggregates
 * (node/types/series/sample_buckets.py) and their form in replies (node/commands/time_series/ranges.py). Those modules
 * define every function here. */
#ifndef HASHSLOT_ALGORITHMS_SAMPLES_H
#define HASHSLOT_ALGORITHMS_SAMPLES_H
#include "algorithms/doubles.h"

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
