/* Fast paths for count-min sketches (node/types/probabilistic/count_min.py). */
#include "commands/module_value.h"
#include "algorithms/murmur.h"
#include "bridge/pyarray.h"
#include <math.h>

typedef struct {
    KeyRef key;
    PyObject *object;
    uint32_t width, depth, *cells;
    int64_t total;
} Sketch;

/* Look up the sketch at argv[index]. Return false if the handler must decline, as for a missing key. */
static bool open_sketch(Call *call, Request *r, int index, int writes, Sketch *s) {
    if (!open_module_value(call, r, index, writes, &COUNT_MIN_CLASS, COUNT_MIN_LEGACY, &s->key, &s->object) || !s->object)
        return false;
    PyObject *cells = attr_get(s->object, &COUNT_MIN_CLASS, COUNT_MIN_CELLS);
    s->width = (uint32_t)attr_get_int(s->object, &COUNT_MIN_CLASS, COUNT_MIN_WIDTH);
    s->depth = (uint32_t)attr_get_int(s->object, &COUNT_MIN_CLASS, COUNT_MIN_DEPTH);
    s->total = attr_get_int(s->object, &COUNT_MIN_CLASS, COUNT_MIN_TOTAL);
    s->cells = array_items(cells);
    assert(Py_SIZE(cells) == (Py_ssize_t)s->width * s->depth);
    return true;
}

/* Add `increment` to an item's counters, and return the smallest. Return -1 if one would saturate, or if out of memory. */
static int64_t count_item(const Sketch *s, const Slice *item, int64_t increment) {
    int64_t smallest = UINT32_MAX;
    for (uint32_t row = 0; row < s->depth; row++) {
        uint32_t *cell = s->cells + row * s->width + murmur32(item->data, item->size, row) % s->width;
        if (*cell + increment >= UINT32_MAX || (increment && !stage_counter(cell, *cell + (uint32_t)increment))) return -1;
        if (*cell < smallest) smallest = *cell;
    }
    return smallest;
}

/* Create a sketch, whose dimensions are whole numbers. */
static int create_sketch(Call *call, Request *r, double width, double depth) {
    static PyObject *zero;
    KeyRef key;
    PyObject *existing;
    if (depth > SKETCH_DEPTH_MAX || width * depth * 4 > CREATED_BYTES_MAX
        || !open_module_value(call, r, 1, 1, &COUNT_MIN_CLASS, COUNT_MIN_LEGACY, &key, &existing) || existing)
        return DECLINED;
    PyObject *module = zero ? NULL : PyImport_ImportModule("array");
    if (module) zero = PyObject_CallMethod(module, "array", "s(i)", "I", 0);
    Py_XDECREF(module);
    PyObject *attrs[] = {
        [COUNT_MIN_CELLS] = zero ? PySequence_Repeat(zero, (Py_ssize_t)(width * depth)) : NULL,
        [COUNT_MIN_DEPTH] = PyLong_FromLong((long)depth),
        [COUNT_MIN_LEGACY] = Py_NewRef(Py_False),
        [COUNT_MIN_TOTAL] = PyLong_FromLong(0),
        [COUNT_MIN_WIDTH] = PyLong_FromLong((long)width),
    };
    key_modified(call, key.name, "cms.init");
    return journal_end(stage_object(&key, new_instance_with(&COUNT_MIN_CLASS, attrs, 5)) && reply_ok(call));
}

static int cms_initbydim_command(Call *call, Request *r) {
    int64_t width, depth;
    return parse_int_within(r, 2, 1, INT64_MAX, &width) && parse_int_within(r, 3, 1, INT64_MAX, &depth)
           && create_sketch(call, r, (double)width, (double)depth);
}

static int cms_initbyprob_command(Call *call, Request *r) {
    double error, probability;
    return parse_fraction(r, 2, &error) && parse_fraction(r, 3, &probability)
           && create_sketch(call, r, ceil(2 / error), ceil(log10(probability) / log10(0.5)));
}

static int cms_query_command(Call *call, Request *r) {
    Sketch s;
    if (!open_sketch(call, r, 1, 0, &s) || !reply_array(call, r->argc - 2)) return DECLINED;
    for (int i = 2; i < r->argc; i++) {
        int64_t count = count_item(&s, &r->argv[i], 0);
        if (count < 0 || !reply_integer(call, count)) return DECLINED;
    }
    return DONE;
}

static int cms_incrby_command(Call *call, Request *r) {
    Sketch s;
    int64_t increment, count;
    if (r->argc % 2 || !open_sketch(call, r, 1, 1, &s) || !reply_array(call, r->argc / 2 - 1)) return DECLINED;
    for (int i = 2; i < r->argc; i += 2)
        if (!parse_int_within(r, i + 1, 0, UINT32_MAX, &increment) || __builtin_add_overflow(s.total, increment, &s.total)
            || (count = count_item(&s, &r->argv[i], increment)) < 0 || !reply_integer(call, count))
            return journal_end(DECLINED);
    key_modified_times(call, &s.key, "cms.incrby", r->argc / 2 - 1);
    return journal_end(stage_attr(s.object, &COUNT_MIN_CLASS, COUNT_MIN_TOTAL, PyLong_FromLongLong(s.total)));
}

/* Fast path for CMS.MERGE with weights that are not negative, so that no partial sum exceeds the result. */
static int cms_merge_command(Call *call, Request *r) {
    static Buffer storage = SCRATCH_BUFFER;
    Sketch target, source;
    int64_t count, weight = 1, total = 0, product;
    if (!parse_int_within(r, 2, 1, r->argc - 3, &count) || !open_sketch(call, r, 1, 1, &target)) return DECLINED;
    int end = 3 + (int)count;
    if (r->argc > end && (r->argc != end + 1 + count || !is_keyword(&r->argv[end], "WEIGHTS"))) return DECLINED;
    size_t size = (size_t)target.width * target.depth;
    uint32_t *sums = repeats_many_keys(r, 3, end) ? NULL : (uint32_t *)(void *)buffer_reserve(&storage, size * sizeof *sums);
    if (!sums) return DECLINED;
    memset(sums, 0, size * sizeof *sums);
    for (int i = 3; i < end; i++) {
        if ((r->argc > end && !parse_int_within(r, i + (int)count + 1, 0, UINT32_MAX, &weight))
            || !open_sketch(call, r, i, 0, &source) || source.width != target.width || source.depth != target.depth
            || __builtin_mul_overflow(source.total, weight, &product) || __builtin_add_overflow(total, product, &total))
            return DECLINED;
        uint64_t all_bits = 0;
        for (size_t at = 0; at < size; at++) {
            uint64_t sum = sums[at] + source.cells[at] * (uint64_t)weight;
            all_bits |= sum;
            sums[at] = (uint32_t)sum;
        }
        if (all_bits > UINT32_MAX) return DECLINED;
    }
    if (!journal_end(reply_ok(call)
                     && stage_attr(target.object, &COUNT_MIN_CLASS, COUNT_MIN_TOTAL, PyLong_FromLongLong(total))))
        return DECLINED;
    memcpy(target.cells, sums, size * sizeof *sums);
    key_modified(call, target.key.name, "cms.merge");
    return DONE;
}

static int cms_info_command(Call *call, Request *r) {
    Sketch s;
    if (!open_sketch(call, r, 1, 0, &s)) return DECLINED;
    InfoField fields[] = {{"width", s.width}, {"depth", s.depth}, {"count", s.total}};
    return reply_map(call, 3) && reply_info_fields(call, fields, 3);
}

static const HandlerSpec COUNT_MIN_HANDLERS[] = {
    {"CMS.QUERY", cms_query_command, CMD_READ},
    {"CMS.INFO", cms_info_command, CMD_READ},
    {"CMS.INITBYDIM", cms_initbydim_command, CMD_WRITE},
    {"CMS.INITBYPROB", cms_initbyprob_command, CMD_WRITE},
    {"CMS.INCRBY", cms_incrby_command, CMD_WRITE},
    {"CMS.MERGE", cms_merge_command, CMD_WRITE},
    {0},
};
REGISTER_HANDLERS(COUNT_MIN_HANDLERS)
