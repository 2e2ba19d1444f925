/* Fast paths for top-k sketches. Python creates them. node/types/probabilistic/top_k.py has the same steps, and explains
 * them. */
#include "commands/module_value.h"
#include "algorithms/murmur.h"
#include "bridge/pyarray.h"
#include "commands/doubles.h"
#include <math.h>

typedef struct {
    KeyRef key;
    PyObject *object, *top, *heap, *positions;
    int64_t k;
    uint32_t width, depth, *fingerprints, *counts;
    double decay;
    uint64_t rng_state; /* only for writes */
} Sketch;

/* Look up the sketch at argv[1]. Return false if the handler must decline, as for a missing key. */
static bool open_sketch(Call *call, Request *r, int writes, Sketch *s) {
    if (!open_module_value(call, r, 1, writes, &TOP_K_CLASS, TOP_K_LEGACY, &s->key, &s->object) || !s->object) return false;
    s->top = attr_get(s->object, &TOP_K_CLASS, TOP_K_TOP);
    s->heap = attr_get(s->object, &TOP_K_CLASS, TOP_K_HEAP);
    s->positions = attr_get(s->object, &TOP_K_CLASS, TOP_K_POSITIONS);
    s->k = attr_get_int(s->object, &TOP_K_CLASS, TOP_K_K);
    s->width = (uint32_t)attr_get_int(s->object, &TOP_K_CLASS, TOP_K_WIDTH);
    s->depth = (uint32_t)attr_get_int(s->object, &TOP_K_CLASS, TOP_K_DEPTH);
    s->fingerprints = array_items(attr_get(s->object, &TOP_K_CLASS, TOP_K_FINGERPRINTS));
    s->counts = array_items(attr_get(s->object, &TOP_K_CLASS, TOP_K_COUNTS));
    s->decay = PyFloat_AsDouble(attr_get(s->object, &TOP_K_CLASS, TOP_K_DECAY));
    assert(Py_SIZE(attr_get(s->object, &TOP_K_CLASS, TOP_K_COUNTS)) == (Py_ssize_t)s->width * s->depth);
    return true;
}

/* The heap. While a handler runs, None stands for a removed entry of a dict, so that undoing needs no memory ------------ */

/* Return dict[key] (a borrowed reference), or NULL if there is none. */
static PyObject *get_entry(PyObject *dict, PyObject *key) {
    PyObject *value = PyDict_GetItem(dict, key);
    return value == Py_None ? NULL : value;
}

/* Finish the removal of the key `before`, unless it has been set again. */
static void finish_removal(const Change *change, int keep) {
    if (keep && PyDict_GetItem(change->target, change->before) == Py_None) PyDict_DelItem(change->target, change->before);
    Py_DECREF((PyObject *)change->before);
}

/* Set dict[key], or remove it if `value` is NULL. Return false if out of memory. */
static bool stage_entry(PyObject *dict, PyObject *key, PyObject *value) {
    if (!stage_dict_item(dict, Py_NewRef(key), value ? value : Py_None) || !journal_reserve()) return false;
    if (!value) journal_add((Change){finish_removal, dict, Py_NewRef(key), NULL});
    return true;
}

/* Set *item to the item at a position, or to NULL if it is vacant, and return its count. Return -1 if out of memory. */
static int64_t get_rank(const Sketch *s, int64_t position, PyObject **item) {
    PyObject *index = PyLong_FromLongLong(position);
    if (!index) return -1;
    *item = get_entry(s->heap, index);
    Py_DECREF(index);
    return *item ? PyLong_AsLongLong(get_entry(s->top, *item)) : 0;
}

/* Put an item at a position, which NULL makes vacant. Return false if out of memory. */
static bool place_item(const Sketch *s, PyObject *item, int64_t position) {
    PyObject *index = PyLong_FromLongLong(position);
    bool is_placed = index && stage_entry(s->heap, index, item) && (!item || stage_entry(s->positions, item, index));
    Py_XDECREF(index);
    return is_placed;
}

/* Move an item of `count` down from the position `start`, and put it where it ends up unless it is there already. */
static bool sink_item(const Sketch *s, PyObject *item, int64_t count, int64_t start, bool is_placed) {
    int64_t position = start;
    for (int64_t left; (left = 2 * position + 1) < s->k;) {
        PyObject *children[2];
        int64_t ranks[2] = {get_rank(s, left, &children[0]),
                            left + 1 < s->k ? get_rank(s, left + 1, &children[1]) : INT64_MAX};
        int side = ranks[1] < ranks[0];
        if (ranks[side] < 0) return false;
        if (ranks[side] > count || (ranks[side] == count && position != start)) break;
        if (!place_item(s, children[side], position)) return false;
        position = left + side;
    }
    return (is_placed && position == start) || place_item(s, item, position);
}

/* Enter an item with its count in the heap if that is high enough, and reply with the item that it expels, or nil. */
static bool update_top(Call *call, const Sketch *s, const Slice *name, int64_t count) {
    PyObject *lowest;
    int64_t lowest_count = get_rank(s, 0, &lowest);
    if (lowest_count < 0) return false;
    if (!count || count < lowest_count) return reply_nil(call);
    PyObject *created[] = {slice_to_bytes(name), PyLong_FromLongLong(count)}, *item = created[0];
    if (!check_all_created(created, 2)) return false;
    PyObject *position = get_entry(s->positions, item), *expelled = position ? NULL : lowest;
    int64_t start = position ? PyLong_AsLongLong(position) : 0;
    bool is_done = expelled ? reply_bulk(call, PyBytes_AS_STRING(expelled), (size_t)PyBytes_GET_SIZE(expelled))
                                  && stage_entry(s->top, expelled, NULL) && stage_entry(s->positions, expelled, NULL)
                            : reply_nil(call);
    is_done = is_done && stage_entry(s->top, item, created[1]) && sink_item(s, item, count, start, position != NULL);
    Py_DECREF(item);
    Py_DECREF(created[1]);
    return is_done;
}

/* The buckets ----------------------------------------------------------------------------------------------------------- */

static uint32_t get_fingerprint(const Slice *item) { return murmur32(item->data, item->size, TOP_K_FINGERPRINT_SEED); }

static uint32_t find_bucket(const Sketch *s, const Slice *item, uint32_t row) {
    return row * s->width + murmur32(item->data, item->size, row) % s->width;
}

static double next_random(uint64_t *state) {
    *state ^= *state >> 12;
    *state ^= *state << 25;
    *state ^= *state >> 27;
    return (double)(*state * 0x2545f4914f6cdd1dull >> 11) * 0x1p-53 + 0x1p-53;
}

/* Let `count` occurrences of another item wear down *current. Return the count with which that item takes over, or 0. */
static int64_t decay_counter(Sketch *s, uint32_t *current, int64_t count) {
    for (double chance; (chance = pow(s->decay, *current)) >= 1e-15;) {
        int64_t collisions = chance == 1 ? 1 : 1 + (int64_t)(log(next_random(&s->rng_state)) / log1p(-chance));
        if (collisions > count) break;
        count -= collisions;
        if (!--*current) return count + 1;
    }
    return 0;
}

/* Add `increment` occurrences of an item to its buckets, and return the highest count. Return -1 if out of memory. */
static int64_t count_item(Sketch *s, const Slice *item, int64_t increment) {
    uint32_t fingerprint = get_fingerprint(item), highest = 0;
    for (uint32_t row = 0; row < s->depth; row++) {
        uint32_t bucket = find_bucket(s, item, row), current = s->counts[bucket];
        bool collides = current && s->fingerprints[bucket] != fingerprint;
        int64_t count = collides ? decay_counter(s, &current, increment) : current + increment;
        if (count) {
            current = count < UINT32_MAX ? (uint32_t)count : UINT32_MAX;
            if (current > highest) highest = current;
            if (!stage_counter(&s->fingerprints[bucket], fingerprint)) return -1;
        }
        if (!stage_counter(&s->counts[bucket], current)) return -1;
    }
    return highest;
}

/* Commands -------------------------------------------------------------------------------------------------------------- */

/* Run TOPK.ADD, or TOPK.INCRBY, which has a `step` of 2 because an increment follows each item. */
static int add_items(Call *call, Request *r, int step, const char *event) {
    Sketch s;
    int64_t increment = 1, item_count = (r->argc - 2) / step;
    if (r->argc % step || !open_sketch(call, r, 1, &s) || !reply_array(call, item_count)) return DECLINED;
    uint64_t old_state = s.rng_state = PyLong_AsUnsignedLongLongMask(attr_get(s.object, &TOP_K_CLASS, TOP_K_RNG_STATE));
    for (int i = 2; i < r->argc; i += step) {
        if (step == 2 && !parse_int_within(r, i + 1, 0, TOP_K_INCREMENT_MAX, &increment)) return DECLINED;
        int64_t count = increment ? count_item(&s, &r->argv[i], increment) : 0;
        if (count < 0 || !update_top(call, &s, &r->argv[i], count)) return DECLINED;
    }
    key_modified_times(call, &s.key, event, item_count);
    return s.rng_state == old_state
           || stage_attr(s.object, &TOP_K_CLASS, TOP_K_RNG_STATE, PyLong_FromUnsignedLongLong(s.rng_state));
}

static int topk_add_command(Call *call, Request *r) { return journal_end(add_items(call, r, 1, "topk.add")); }

static int topk_incrby_command(Call *call, Request *r) { return journal_end(add_items(call, r, 2, "topk.incrby")); }

static int topk_query_command(Call *call, Request *r) {
    Sketch s;
    if (!open_sketch(call, r, 0, &s) || !reply_array(call, r->argc - 2)) return DECLINED;
    for (int i = 2; i < r->argc; i++) {
        PyObject *item = slice_to_bytes(&r->argv[i]);
        if (!check_all_created(&item, 1)) return DECLINED;
        bool is_in_top = get_entry(s.top, item) != NULL;
        Py_DECREF(item);
        if (!reply_boolean(call, is_in_top)) return DECLINED;
    }
    return DONE;
}

static int topk_count_command(Call *call, Request *r) {
    Sketch s;
    if (!open_sketch(call, r, 0, &s) || !reply_array(call, r->argc - 2)) return DECLINED;
    for (int i = 2; i < r->argc; i++) {
        uint32_t fingerprint = get_fingerprint(&r->argv[i]), highest = 0;
        for (uint32_t row = 0; row < s.depth; row++) {
            uint32_t bucket = find_bucket(&s, &r->argv[i], row);
            if (s.fingerprints[bucket] == fingerprint && s.counts[bucket] > highest) highest = s.counts[bucket];
        }
        if (!reply_integer(call, highest)) return DECLINED;
    }
    return DONE;
}

typedef struct {
    int64_t count, position;
    Slice name;
} RankedItem;

static int compare_items(const void *first, const void *second) {
    const RankedItem *a = first, *b = second;
    return a->count != b->count ? (a->count < b->count ? 1 : -1) : (int)(a->position - b->position);
}

static int topk_list_command(Call *call, Request *r) {
    static Buffer storage = SCRATCH_BUFFER;
    Sketch s;
    PyObject *position, *item;
    int with_counts = r->argc == 3 && is_keyword(&r->argv[2], "WITHCOUNT");
    if (r->argc != 2 + with_counts || !open_sketch(call, r, 0, &s)) return DECLINED;
    size_t count = 0;
    RankedItem *items = (RankedItem *)(void *)buffer_reserve(&storage, ((size_t)PyDict_Size(s.heap) + 1) * sizeof *items);
    if (!items) return DECLINED;
    for (Py_ssize_t at = 0; PyDict_Next(s.heap, &at, &position, &item);)
        items[count++] =
            (RankedItem){PyLong_AsLongLong(get_entry(s.top, item)), PyLong_AsLongLong(position), bytes_as_slice(item)};
    qsort(items, count, sizeof *items, compare_items);
    if (!reply_array(call, (int64_t)count * (1 + with_counts))) return DECLINED;
    for (size_t i = 0; i < count; i++)
        if (!reply_slice(call, &items[i].name) || (with_counts && !reply_integer(call, items[i].count))) return DECLINED;
    return DONE;
}

static int topk_info_command(Call *call, Request *r) {
    Sketch s;
    if (!open_sketch(call, r, 0, &s)) return DECLINED;
    InfoField fields[] = {{"k", s.k}, {"width", s.width}, {"depth", s.depth}};
    return reply_map(call, 4) && reply_info_fields(call, fields, 3) && reply_raw(call, "+decay\r\n", 8)
           && reply_double(call, s.decay);
}

static const HandlerSpec TOP_K_HANDLERS[] = {
    {"TOPK.QUERY", topk_query_command, CMD_READ},
    {"TOPK.COUNT", topk_count_command, CMD_READ},
    {"TOPK.LIST", topk_list_command, CMD_READ},
    {"TOPK.INFO", topk_info_command, CMD_READ},
    {"TOPK.ADD", topk_add_command, CMD_WRITE},
    {"TOPK.INCRBY", topk_incrby_command, CMD_WRITE},
    {0},
};
REGISTER_HANDLERS(TOP_K_HANDLERS)
