/* Fast paths for t-digests (node/types/probabilistic/tdigest.py). Queries of an empty digest, and weights that doubles
 * cannot hold, are left to Python. */
#include "commands/module_value.h"
#include "algorithms/tdigest.h"
#include "bridge/pyarray.h"
#include "commands/doubles.h"
#include <math.h>

static inline PyObject *get_attr(PyObject *digest, int attr) { return attr_get(digest, &DIGEST_CLASS, attr); }

static inline int64_t get_int(PyObject *digest, int attr) { return attr_get_int(digest, &DIGEST_CLASS, attr); }

static inline int64_t compute_capacity(int64_t compression) { return 6 * compression + 10; }

/* Return the digest at argv[index], or NULL if the handler must decline, as for a missing key. */
static PyObject *open_digest(Call *call, Request *r, int index, int writes, KeyRef *key) {
    PyObject *digest;
    if (!open_module_value(call, r, index, writes, &DIGEST_CLASS, HAS_NO_LEGACY_FORM, key, &digest)) return NULL;
    return digest && get_int(digest, DIGEST_TOTAL) < DIGEST_EXACT_WEIGHT ? digest : NULL;
}

/* Drafts ---------------------------------------------------------------------------------------------------------------- */

/* A digest that is being built. Its centroids are in `centroids`: first `merged` ones, then the unmerged ones. */
typedef struct {
    int64_t compression, compressions, total;
    double low, high;
    size_t merged, count;
} Draft;

static Buffer centroids = SCRATCH_BUFFER;

static inline Centroid *get_centroids(void) { return (Centroid *)(void *)centroids.data; }

static Draft begin_draft(int64_t compression) { return (Draft){compression, .low = INFINITY, .high = -INFINITY}; }

/* Append a centroid, leaving the space that digest_compress needs. Return false if out of memory. */
static inline bool append_centroid(Draft *d, double mean, double weight) {
    size_t size = 2 * (d->count + 1) * sizeof(Centroid);
    if (centroids.capacity < size && !buffer_grow(&centroids, size)) return false;
    get_centroids()[d->count++] = (Centroid){mean, weight, 0};
    return true;
}

/* Add observations like `TDigest.add`. Return false if the handler must decline. */
static inline bool add_observations(Draft *d, double value, int64_t weight) {
    if ((d->total += weight) >= DIGEST_EXACT_WEIGHT) return false;
    if ((int64_t)d->count >= compute_capacity(d->compression)) {
        d->merged = d->count = digest_compress(get_centroids(), d->count, d->compression);
        d->compressions += d->compressions < INT64_MAX;
    }
    if (value < d->low) d->low = value;
    if (value > d->high) d->high = value;
    return append_centroid(d, value, (double)weight);
}

/* The attributes that hold the means and the weights of the merged centroids, and of the unmerged ones. */
static const int ARRAYS[2][2] = {{DIGEST_MEANS, DIGEST_WEIGHTS}, {DIGEST_UNMERGED, DIGEST_UNMERGED_WEIGHTS}};

/* Add the centroids of a digest to a draft: as observations if `merges`, otherwise as they are. */
static bool add_centroids(Draft *d, PyObject *digest, bool merges) {
    for (int part = 0; part < 2; part++) {
        const double *means = array_items(get_attr(digest, ARRAYS[part][0]));
        const int64_t *weights = array_items(get_attr(digest, ARRAYS[part][1]));
        for (Py_ssize_t i = 0, count = Py_SIZE(get_attr(digest, ARRAYS[part][0])); i < count; i++)
            if (!(merges ? add_observations(d, means[i], weights[i]) : append_centroid(d, means[i], (double)weights[i])))
                return false;
    }
    return true;
}

/* Return a draft with the state of a digest, but no centroids. */
static Draft read_header(PyObject *digest) {
    return (Draft){get_int(digest, DIGEST_COMPRESSION),
                   get_int(digest, DIGEST_COMPRESSIONS),
                   get_int(digest, DIGEST_TOTAL),
                   PyFloat_AsDouble(get_attr(digest, DIGEST_LOW)),
                   PyFloat_AsDouble(get_attr(digest, DIGEST_HIGH)),
                   0,
                   0};
}

/* Append `count` 8-byte items to an array. */
static bool stage_items(PyObject *array, const void *items, size_t count) {
    static PyObject *method;
    if (!method) method = PyUnicode_InternFromString("frombytes");
    PyObject *bytes = method && stage_growth(array) ? slice_to_bytes(&(Slice){items, count * 8}) : NULL;
    PyObject *result = bytes ? PyObject_CallMethodOneArg(array, method, bytes) : NULL;
    Py_XDECREF(bytes);
    Py_XDECREF(result);
    return result != NULL;
}

static bool stage_bound(PyObject *digest, int attr, double value) {
    return PyFloat_AsDouble(get_attr(digest, attr)) == value
           || stage_attr(digest, &DIGEST_CLASS, attr, PyFloat_FromDouble(value));
}

/* Append the centroids of a draft to those of a digest, which takes the rest of the draft's state. */
static bool stage_draft(PyObject *digest, const Draft *d) {
    for (int part = 0; part < 2; part++) {
        size_t first = part ? d->merged : 0, count = (part ? d->count : d->merged) - first;
        if (!count) continue;
        double *means = &get_centroids()[d->count].mean; /* the spare space */
        int64_t *weights = (int64_t *)(void *)(means + count);
        for (size_t i = 0; i < count; i++) {
            means[i] = get_centroids()[first + i].mean;
            weights[i] = (int64_t)get_centroids()[first + i].weight;
        }
        if (!stage_items(get_attr(digest, ARRAYS[part][0]), means, count)
            || !stage_items(get_attr(digest, ARRAYS[part][1]), weights, count))
            return false;
    }
    attr_set_none(digest, &DIGEST_CLASS, DIGEST_VIEW);
    attr_set_none(digest, &DIGEST_CLASS, DIGEST_NATIVE_VIEW);
    return stage_bound(digest, DIGEST_LOW, d->low) && stage_bound(digest, DIGEST_HIGH, d->high)
           && stage_increment(digest, &DIGEST_CLASS, DIGEST_TOTAL, d->total - get_int(digest, DIGEST_TOTAL))
           && stage_increment(digest, &DIGEST_CLASS, DIGEST_COMPRESSIONS,
                              d->compressions - get_int(digest, DIGEST_COMPRESSIONS));
}

/* Give a key a new digest with the contents of a draft. Opening another digest has resolved the class. */
static bool stage_digest(KeyRef *key, const Draft *d) {
    PyObject *digest = PyObject_CallFunction((PyObject *)DIGEST_CLASS.type, "L", (long long)d->compression);
    return stage_object(key, digest) && stage_draft(digest, d);
}

/* Writing --------------------------------------------------------------------------------------------------------------- */

static int tdigest_reset_command(Call *call, Request *r) {
    KeyRef key;
    PyObject *digest = open_digest(call, r, 1, 1, &key);
    if (!digest) return DECLINED;
    Draft d = begin_draft(get_int(digest, DIGEST_COMPRESSION));
    key_modified(call, key.name, "tdigest.reset");
    return journal_end(stage_digest(&key, &d) && reply_ok(call));
}

/* Fast path for TDIGEST.ADD. The values are appended to the digest, unless it has to be compressed and is replaced. */
static int tdigest_add_command(Call *call, Request *r) {
    KeyRef key;
    double value;
    PyObject *digest = open_digest(call, r, 1, 1, &key);
    if (!digest) return DECLINED;
    Draft d = read_header(digest);
    int64_t count = Py_SIZE(get_attr(digest, DIGEST_MEANS)) + Py_SIZE(get_attr(digest, DIGEST_UNMERGED)) + r->argc - 2;
    bool compresses = count > compute_capacity(d.compression);
    if (compresses && !add_centroids(&d, digest, false)) return DECLINED;
    if (compresses) d.merged = (size_t)Py_SIZE(get_attr(digest, DIGEST_MEANS));
    for (int i = 2; i < r->argc; i++)
        if (!parse_double(r->argv[i].data, r->argv[i].size, &value) || !isfinite(value) || !add_observations(&d, value, 1))
            return DECLINED;
    key_modified_times(call, &key, "tdigest.add", r->argc - 2);
    return journal_end((compresses ? stage_digest(&key, &d) : stage_draft(digest, &d)) && reply_ok(call));
}

/* Add all observations of a digest like `TDigest.merge`. */
static bool merge_digest(Draft *d, PyObject *digest) {
    Draft other = read_header(digest);
    if (other.low < d->low) d->low = other.low;
    if (other.high > d->high) d->high = other.high;
    return add_centroids(d, digest, true);
}

static int tdigest_merge_command(Call *call, Request *r) {
    enum { SOURCES_MAX = 256 };

    KeyRef key, source_key;
    PyObject *base, *sources[SOURCES_MAX];
    int64_t count, compression = 0, highest = 0;
    if (!parse_int_within(r, 2, 1, SOURCES_MAX, &count) || count > r->argc - 3 || repeats_many_keys(r, 3, 3 + (int)count)
        || !open_module_value(call, r, 1, 1, &DIGEST_CLASS, HAS_NO_LEGACY_FORM, &key, &base))
        return DECLINED;
    for (int i = 3 + (int)count; i < r->argc; i++) {
        if (is_keyword(&r->argv[i], "OVERRIDE")) base = NULL;
        else if (!is_keyword(&r->argv[i], "COMPRESSION")
                 || !parse_int_within(r, ++i, 1, DIGEST_COMPRESSION_MAX, &compression))
            return DECLINED;
    }
    for (int i = 0; i < count; i++) {
        if (!(sources[i] = open_digest(call, r, 3 + i, 0, &source_key))) return DECLINED;
        if (get_int(sources[i], DIGEST_COMPRESSION) > highest) highest = get_int(sources[i], DIGEST_COMPRESSION);
    }
    Draft d = begin_draft(compression ? compression : base ? get_int(base, DIGEST_COMPRESSION) : highest);
    if (base && (get_int(base, DIGEST_TOTAL) >= DIGEST_EXACT_WEIGHT || !merge_digest(&d, base))) return DECLINED;
    for (int i = 0; i < count; i++)
        if (!merge_digest(&d, sources[i])) return DECLINED;
    key.expire_at = -1;
    key_modified(call, key.name, "tdigest.merge");
    return journal_end(stage_digest(&key, &d) && reply_ok(call));
}

/* Reading --------------------------------------------------------------------------------------------------------------- */

static int reply_with_bound(Call *call, Request *r, int attr) {
    KeyRef key;
    PyObject *digest = open_digest(call, r, 1, 0, &key);
    return digest && get_int(digest, DIGEST_TOTAL) && reply_double(call, PyFloat_AsDouble(get_attr(digest, attr)));
}

static int tdigest_min_command(Call *call, Request *r) { return reply_with_bound(call, r, DIGEST_LOW); }

static int tdigest_max_command(Call *call, Request *r) { return reply_with_bound(call, r, DIGEST_HIGH); }

/* Set *view for the digest at argv[1], which caches the centroids. Return false if the handler must decline. */
static bool open_view(Call *call, Request *r, DigestView *view) {
    KeyRef key;
    PyObject *digest = open_digest(call, r, 1, 0, &key);
    if (!digest) return false;
    Draft d = read_header(digest);
    PyObject *cached = get_attr(digest, DIGEST_NATIVE_VIEW);
    if (cached == Py_None) {
        if (!add_centroids(&d, digest, false) || !d.count) return false;
        cached = slice_to_bytes(
            &(Slice){centroids.data, digest_compress(get_centroids(), d.count, d.compression) * sizeof(Centroid)});
        if (!check_all_created(&cached, 1)) return false;
        attr_set(digest, &DIGEST_CLASS, DIGEST_NATIVE_VIEW, cached);
    }
    Slice bytes = bytes_as_slice(cached);
    *view = (DigestView){(const Centroid *)(const void *)bytes.data, bytes.size / sizeof(Centroid), (double)d.total, d.low,
                         d.high};
    return true;
}

typedef enum { QUANTILE, CDF, RANK, REVERSE_RANK, BY_RANK, BY_REVERSE_RANK } Estimate;

static int reply_with_estimate(Call *call, const DigestView *view, Estimate kind, const Slice *arg) {
    int64_t rank, total = (int64_t)view->total;
    double value;
    if (kind == BY_RANK || kind == BY_REVERSE_RANK) {
        if (!parse_int64(arg->data, arg->size, &rank) || rank < 0) return DECLINED;
        if (rank >= total) return reply_double(call, kind == BY_RANK ? INFINITY : -INFINITY);
        return reply_double(call, digest_value_at_rank(view, (double)(kind == BY_RANK ? rank : total - 1 - rank)));
    }
    if (!parse_double(arg->data, arg->size, &value)) return DECLINED;
    if (kind == QUANTILE)
        return value >= 0 && value <= 1 && reply_double(call, digest_value_at_rank(view, value * view->total));
    double below = digest_rank(view, value);
    if (kind == CDF) return reply_double(call, below / view->total);
    if (value < view->low || value > view->high)
        return reply_integer(call, (value < view->low) == (kind == RANK) ? -1 : total);
    return isfinite(below)
           && reply_integer(call, kind == RANK ? (int64_t)ceil(below - 0.5) : total - (int64_t)floor(below + 0.5));
}

/* Reply with an estimate for each argument after the key. */
static int estimate_all(Call *call, Request *r, Estimate kind) {
    DigestView view;
    if (!open_view(call, r, &view) || !reply_array(call, r->argc - 2)) return DECLINED;
    for (int i = 2; i < r->argc; i++)
        if (!reply_with_estimate(call, &view, kind, &r->argv[i])) return DECLINED;
    return DONE;
}

static int tdigest_quantile_command(Call *call, Request *r) { return estimate_all(call, r, QUANTILE); }

static int tdigest_cdf_command(Call *call, Request *r) { return estimate_all(call, r, CDF); }

static int tdigest_rank_command(Call *call, Request *r) { return estimate_all(call, r, RANK); }

static int tdigest_revrank_command(Call *call, Request *r) { return estimate_all(call, r, REVERSE_RANK); }

static int tdigest_byrank_command(Call *call, Request *r) { return estimate_all(call, r, BY_RANK); }

static int tdigest_byrevrank_command(Call *call, Request *r) { return estimate_all(call, r, BY_REVERSE_RANK); }

static int tdigest_trimmed_mean_command(Call *call, Request *r) {
    DigestView view;
    double low, high;
    return parse_double(r->argv[2].data, r->argv[2].size, &low) && parse_double(r->argv[3].data, r->argv[3].size, &high)
           && low >= 0 && low < high && high <= 1 && open_view(call, r, &view)
           && reply_double(call, digest_trimmed_mean(&view, low, high));
}

static int tdigest_info_command(Call *call, Request *r) {
    KeyRef key;
    PyObject *digest = open_digest(call, r, 1, 0, &key);
    if (!digest) return DECLINED;
    Draft d = read_header(digest);
    const int64_t *weights = array_items(get_attr(digest, DIGEST_WEIGHTS));
    int64_t merged = Py_SIZE(get_attr(digest, DIGEST_WEIGHTS)), merged_weight = 0;
    for (int64_t i = 0; i < merged; i++) merged_weight += weights[i];
    InfoField fields[] = {
        {"Compression", d.compression},
        {"Capacity", compute_capacity(d.compression)},
        {"Merged nodes", merged},
        {"Unmerged nodes", Py_SIZE(get_attr(digest, DIGEST_UNMERGED))},
        {"Merged weight", merged_weight},
        {"Unmerged weight", d.total - merged_weight},
        {"Observations", d.total},
        {"Total compressions", d.compressions},
        {"Memory usage", DIGEST_HEAD_BYTES + compute_capacity(d.compression) * DIGEST_NODE_BYTES},
    };
    return reply_map(call, 9) && reply_info_fields(call, fields, 9);
}

static const HandlerSpec TDIGEST_HANDLERS[] = {
    {"TDIGEST.RESET", tdigest_reset_command, CMD_WRITE},
    {"TDIGEST.ADD", tdigest_add_command, CMD_WRITE},
    {"TDIGEST.MERGE", tdigest_merge_command, CMD_WRITE},
    {"TDIGEST.MIN", tdigest_min_command, CMD_READ},
    {"TDIGEST.MAX", tdigest_max_command, CMD_READ},
    {"TDIGEST.QUANTILE", tdigest_quantile_command, CMD_READ},
    {"TDIGEST.CDF", tdigest_cdf_command, CMD_READ},
    {"TDIGEST.RANK", tdigest_rank_command, CMD_READ},
    {"TDIGEST.REVRANK", tdigest_revrank_command, CMD_READ},
    {"TDIGEST.BYRANK", tdigest_byrank_command, CMD_READ},
    {"TDIGEST.BYREVRANK", tdigest_byrevrank_command, CMD_READ},
    {"TDIGEST.TRIMMED_MEAN", tdigest_trimmed_mean_command, CMD_READ},
    {"TDIGEST.INFO", tdigest_info_command, CMD_READ},
    {0},
};
REGISTER_HANDLERS(TDIGEST_HANDLERS)
