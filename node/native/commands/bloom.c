/* Fast paths for Bloom filters (node/types/probabilistic/bloom.py). */
#include "commands/module_value.h"
#include "algorithms/murmur.h"
#include <float.h>
#include <math.h>

static bool open_filter(Call *call, Request *r, int writes, KeyRef *key, PyObject **filter) {
    return open_module_value(call, r, 1, writes, &BLOOM_CLASS, BLOOM_LEGACY, key, filter)
           && (BLOOM_LAYER_CLASS.type || class_resolve(&BLOOM_LAYER_CLASS));
}

/* Return the sum of an attribute of all layers. */
static int64_t sum_layers(PyObject *filter, int attr) {
    PyObject *layers = attr_get(filter, &BLOOM_CLASS, BLOOM_LAYERS);
    int64_t sum = 0;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(layers); i++)
        sum += attr_get_int(PyList_GET_ITEM(layers, i), &BLOOM_LAYER_CLASS, attr);
    return sum;
}

/* An item's bits are at `start`, `start + step` and so on, modulo the size of a layer. */
typedef struct {
    uint64_t start, step;
} BitPositions;

static BitPositions hash_item(const Slice *item) {
    uint64_t start = murmur64(item->data, item->size, 0xc6a4a7935bd1e995ull);
    return (BitPositions){start, murmur64(item->data, item->size, start)};
}

/* Return whether all of an item's bits are set in a layer. If `sets`, set them instead, and return false if out of memory.
 */
static bool visit_bits(PyObject *layer, BitPositions positions, bool sets) {
    PyObject *array = attr_get(layer, &BLOOM_LAYER_CLASS, BLOOM_LAYER_BITS);
    char *bytes = PyByteArray_AS_STRING(array);
    uint64_t size = (uint64_t)PyByteArray_GET_SIZE(array) * 8;
    assert(size && size == (uint64_t)attr_get_int(layer, &BLOOM_LAYER_CLASS, BLOOM_LAYER_SIZE));
    for (int64_t i = attr_get_int(layer, &BLOOM_LAYER_CLASS, BLOOM_LAYER_HASHES); i--; positions.start += positions.step) {
        uint64_t position = positions.start % size;
        char *byte = bytes + position / 8, bit = (char)(1 << position % 8);
        if (!(*byte & bit) && !(sets && stage_byte(byte, *byte | bit))) return false;
    }
    return true;
}

static bool has_item(PyObject *filter, BitPositions positions) {
    PyObject *layers = attr_get(filter, &BLOOM_CLASS, BLOOM_LAYERS);
    for (Py_ssize_t i = PyList_GET_SIZE(layers); i--;)
        if (visit_bits(PyList_GET_ITEM(layers, i), positions, false)) return true;
    return false;
}

/* Reply for each argument after the key whether the filter has it. */
static int test_items(Call *call, Request *r) {
    KeyRef key;
    PyObject *filter;
    if (!open_filter(call, r, 0, &key, &filter)) return DECLINED;
    for (int i = 2; i < r->argc; i++)
        if (!reply_boolean(call, filter && has_item(filter, hash_item(&r->argv[i])))) return DECLINED;
    return DONE;
}

static int bf_mexists_command(Call *call, Request *r) { return reply_array(call, r->argc - 2) && test_items(call, r); }

/* How a missing filter is created. */
typedef struct {
    int64_t capacity, expansion;
    double error_rate;
    bool is_allowed;
} Creation;

static const Creation DEFAULTS = {BLOOM_DEFAULT_CAPACITY, BLOOM_DEFAULT_EXPANSION, 0.01, true};

/* Give a key an empty filter like the constructors of `Bloom` and `BloomLayer`. Return it, or NULL to decline. */
static PyObject *stage_filter(const Call *call, KeyRef *key, const Creation *new) {
    if (call->limits->has_filter_settings) return NULL;
    double error_rate = fmax(fmin(new->error_rate, 0.25) * (new->expansion ? 0.5 : 1), DBL_MIN);
    double bits_per_item = -(log(error_rate) / 0.480453013918201), bits = (double)new->capacity * bits_per_item;
    if (bits > CREATED_BYTES_MAX * 8) return NULL;
    size_t size = ((size_t)bits + 63) / 64 * 64;
    PyObject *layer[] = {
        [BLOOM_LAYER_BITS] = new_zeroed_bytes(size / 8),
        [BLOOM_LAYER_CAPACITY] = PyLong_FromLongLong(new->capacity),
        [BLOOM_LAYER_COUNT] = PyLong_FromLong(0),
        [BLOOM_LAYER_ERROR_RATE] = PyFloat_FromDouble(error_rate),
        [BLOOM_LAYER_HASHES] = PyLong_FromLong((long)ceil(0.693147180559945 * bits_per_item)),
        [BLOOM_LAYER_LEGACY] = Py_NewRef(Py_False),
        [BLOOM_LAYER_SIZE] = PyLong_FromSize_t(size),
    };
    PyObject *attrs[] = {
        [BLOOM_EXPANSION] = PyLong_FromLongLong(new->expansion),
        [BLOOM_LAYERS] = new_list_of(new_instance_with(&BLOOM_LAYER_CLASS, layer, 7)),
        [BLOOM_LEGACY] = Py_NewRef(Py_False),
    };
    PyObject *filter = new_instance_with(&BLOOM_CLASS, attrs, 3);
    return stage_object(key, filter) ? filter : NULL;
}

/* Add an item that the filter does not have. Return false if it is full or out of memory. */
static bool stage_item(PyObject *filter, BitPositions positions) {
    PyObject *layers = attr_get(filter, &BLOOM_CLASS, BLOOM_LAYERS);
    PyObject *newest = PyList_GET_ITEM(layers, PyList_GET_SIZE(layers) - 1);
    if (attr_get_int(newest, &BLOOM_LAYER_CLASS, BLOOM_LAYER_COUNT)
        >= attr_get_int(newest, &BLOOM_LAYER_CLASS, BLOOM_LAYER_CAPACITY))
        return stage_layer(filter, layers) && stage_item(filter, positions);
    return visit_bits(newest, positions, true) && stage_increment(newest, &BLOOM_LAYER_CLASS, BLOOM_LAYER_COUNT, 1);
}

/* Add the arguments from argv[first] on, and reply for each whether it was new. */
static int add_items(Call *call, Request *r, int first, const Creation *creation) {
    KeyRef key;
    PyObject *filter;
    int64_t added = 0;
    if (!open_filter(call, r, 1, &key, &filter)) return DECLINED;
    if (!filter && (!creation->is_allowed || !(filter = stage_filter(call, &key, creation)))) return DECLINED;
    for (int i = first; i < r->argc; i++) {
        BitPositions positions = hash_item(&r->argv[i]);
        bool is_new = !has_item(filter, positions);
        if ((is_new && !stage_item(filter, positions)) || !reply_boolean(call, is_new)) return DECLINED;
        added += is_new;
    }
    key_modified_times(call, &key, "bf.add", added);
    return DONE;
}

static int bf_add_command(Call *call, Request *r) { return journal_end(add_items(call, r, 2, &DEFAULTS)); }

static int bf_madd_command(Call *call, Request *r) {
    return journal_end(reply_array(call, r->argc - 2) && add_items(call, r, 2, &DEFAULTS));
}

static int bf_insert_command(Call *call, Request *r) {
    Creation creation = DEFAULTS;
    bool scales = true;
    int i = 2;
    for (; i < r->argc && !is_keyword(&r->argv[i], "ITEMS"); i++) {
        const Slice *option = &r->argv[i];
        if (is_keyword(option, "NOCREATE")) creation.is_allowed = false;
        else if (is_keyword(option, "NONSCALING")) scales = false;
        else if (is_keyword(option, "ERROR") ? !parse_fraction(r, ++i, &creation.error_rate)
                 : is_keyword(option, "CAPACITY")
                     ? !parse_int_within(r, ++i, 1, INT64_MAX, &creation.capacity)
                     : !is_keyword(option, "EXPANSION")
                           || !parse_int_within(r, ++i, 0, BLOOM_EXPANSION_MAX, &creation.expansion))
            return DECLINED;
    }
    if (!scales) creation.expansion = 0;
    return journal_end(++i < r->argc && reply_array(call, r->argc - i) && add_items(call, r, i, &creation));
}

/* Fast path for BF.RESERVE without options. */
static int bf_reserve_command(Call *call, Request *r) {
    KeyRef key;
    PyObject *filter;
    Creation creation = DEFAULTS;
    if (r->argc != 4 || !parse_fraction(r, 2, &creation.error_rate)
        || !parse_int_within(r, 3, 1, INT64_MAX, &creation.capacity) || !open_filter(call, r, 1, &key, &filter) || filter)
        return DECLINED;
    key_modified(call, key.name, "bf.reserve");
    return journal_end(stage_filter(call, &key, &creation) && reply_ok(call));
}

static int bf_card_command(Call *call, Request *r) {
    KeyRef key;
    PyObject *filter;
    return open_filter(call, r, 0, &key, &filter) && reply_integer(call, filter ? sum_layers(filter, BLOOM_LAYER_COUNT) : 0);
}

/* Fast path for BF.INFO of all fields of a filter that scales. */
static int bf_info_command(Call *call, Request *r) {
    KeyRef key;
    PyObject *filter;
    if (r->argc != 2 || !open_filter(call, r, 0, &key, &filter) || !filter) return DECLINED;
    int64_t layer_count = PyList_GET_SIZE(attr_get(filter, &BLOOM_CLASS, BLOOM_LAYERS));
    int64_t expansion = attr_get_int(filter, &BLOOM_CLASS, BLOOM_EXPANSION);
    InfoField fields[] = {
        {"Capacity", sum_layers(filter, BLOOM_LAYER_CAPACITY)},
        {"Size", BLOOM_FILTER_BYTES + layer_count * BLOOM_LAYER_BYTES + sum_layers(filter, BLOOM_LAYER_SIZE) / 8},
        {"Number of filters", layer_count},
        {"Number of items inserted", sum_layers(filter, BLOOM_LAYER_COUNT)},
        {"Expansion rate", expansion},
    };
    return expansion && reply_map(call, 5) && reply_info_fields(call, fields, 5);
}

static const HandlerSpec BLOOM_HANDLERS[] = {
    {"BF.EXISTS", test_items, CMD_READ},
    {"BF.MEXISTS", bf_mexists_command, CMD_READ},
    {"BF.CARD", bf_card_command, CMD_READ},
    {"BF.INFO", bf_info_command, CMD_READ},
    {"BF.ADD", bf_add_command, CMD_WRITE},
    {"BF.MADD", bf_madd_command, CMD_WRITE},
    {"BF.INSERT", bf_insert_command, CMD_WRITE},
    {"BF.RESERVE", bf_reserve_command, CMD_WRITE},
    {0},
};
REGISTER_HANDLERS(BLOOM_HANDLERS)
