/* Fast paths for cuckoo filters (node/types/probabilistic/cuckoo.py). */
#include "commands/module_value.h"
#include "algorithms/murmur.h"

typedef struct {
    KeyRef key;
    PyObject *object, *layers; /* `object` is NULL if the key does not exist */
    Py_ssize_t layer_count;
    size_t bucket_size;
} Filter;

static void load_filter(Filter *f) {
    f->layers = attr_get(f->object, &CUCKOO_CLASS, CUCKOO_LAYERS);
    f->layer_count = PyList_GET_SIZE(f->layers);
    f->bucket_size = (size_t)attr_get_int(f->object, &CUCKOO_CLASS, CUCKOO_BUCKET_SIZE);
}

static bool open_filter(Call *call, Request *r, int writes, Filter *f) {
    if (!open_module_value(call, r, 1, writes, &CUCKOO_CLASS, CUCKOO_LEGACY, &f->key, &f->object)) return false;
    f->layer_count = 0;
    if (f->object) load_filter(f);
    return true;
}

/* Give the key an empty filter with the default options. Return false if the handler must decline. */
static bool stage_filter(const Call *call, Filter *f, int64_t capacity) {
    size_t buckets = 1;
    if (call->limits->has_filter_settings || capacity > CREATED_BYTES_MAX) return false;
    while (buckets < (size_t)capacity / CUCKOO_DEFAULT_BUCKET_SIZE) buckets *= 2;
    PyObject *attrs[] = {
        [CUCKOO_BUCKET_SIZE] = PyLong_FromLong(CUCKOO_DEFAULT_BUCKET_SIZE),
        [CUCKOO_DELETED] = PyLong_FromLong(0),
        [CUCKOO_EXPANSION] = PyLong_FromLong(CUCKOO_DEFAULT_EXPANSION),
        [CUCKOO_ITEMS] = PyLong_FromLong(0),
        [CUCKOO_LAYERS] = new_list_of(new_zeroed_bytes(buckets * CUCKOO_DEFAULT_BUCKET_SIZE)),
        [CUCKOO_LEGACY] = Py_NewRef(Py_False),
        [CUCKOO_MAX_ITERATIONS] = PyLong_FromLong(CUCKOO_DEFAULT_MAX_ITERATIONS),
    };
    if (!stage_object(&f->key, f->object = new_instance_with(&CUCKOO_CLASS, attrs, 7))) return false;
    load_filter(f);
    return true;
}

static uint64_t hash_item(const Slice *item) { return murmur64(item->data, item->size, 0); }

static uint8_t get_fingerprint(uint64_t hash) { return (uint8_t)(hash % 255 + 1); }

/* Return the hash that selects the other bucket of a fingerprint. */
static uint64_t get_other_hash(uint64_t hash, uint8_t fingerprint) { return hash ^ fingerprint * (uint64_t)CUCKOO_MIX; }

static char *get_bucket(const Filter *f, Py_ssize_t layer_index, uint64_t hash) {
    PyObject *layer = PyList_GET_ITEM(f->layers, layer_index);
    uint32_t buckets = (uint32_t)PyByteArray_GET_SIZE(layer) / (uint32_t)f->bucket_size;
    assert(buckets && !(buckets & (buckets - 1)));
    return PyByteArray_AS_STRING(layer) + (hash & (buckets - 1)) * f->bucket_size;
}

/* Return the first entry that equals `wanted` in the buckets of an item, from the newest layer on, or NULL. */
static char *find_entry(const Filter *f, uint64_t hash, uint8_t wanted) {
    char *entry = NULL;
    for (Py_ssize_t i = f->layer_count; !entry && i--;)
        if (!(entry = memchr(get_bucket(f, i, hash), wanted, f->bucket_size)))
            entry = memchr(get_bucket(f, i, get_other_hash(hash, get_fingerprint(hash))), wanted, f->bucket_size);
    return entry;
}

static char *find_item(const Filter *f, uint64_t hash) { return find_entry(f, hash, get_fingerprint(hash)); }

/* Add an item, moving others in the newest layer or adding a layer if necessary. Return false if there is no space. */
static bool stage_item(Filter *f, uint64_t item_hash) {
    uint64_t hash = item_hash;
    uint8_t fingerprint = get_fingerprint(hash);
    char *entry = find_entry(f, hash, 0);
    size_t moves_max = entry ? 0 : (size_t)attr_get_int(f->object, &CUCKOO_CLASS, CUCKOO_MAX_ITERATIONS),
           mark = journal.size;
    for (size_t move = 0; !entry && move < moves_max; move++) {
        char *victim = get_bucket(f, f->layer_count - 1, hash) + move % f->bucket_size;
        uint8_t evicted = (uint8_t)*victim;
        if (journal.size > JOURNAL_BYTES_MAX || !stage_byte(victim, (char)fingerprint)) return false;
        fingerprint = evicted;
        hash = get_other_hash(hash, fingerprint);
        entry = memchr(get_bucket(f, f->layer_count - 1, hash), 0, f->bucket_size);
    }
    if (entry) return stage_byte(entry, (char)fingerprint);
    while (journal.size > mark) { /* undo the moves */
        const Change *move = (const Change *)(void *)(journal.data + (journal.size -= sizeof *move));
        move->finish(move, 0);
    }
    if (!stage_layer(f->object, f->layers)) return false;
    f->layer_count++;
    return stage_item(f, item_hash);
}

/* Add the arguments from argv[first] on, and reply for each whether it was added. A missing filter is created with
 * `capacity`, unless that is 0. */
static int add_items(Call *call, Request *r, int first, bool is_unique, int64_t capacity) {
    Filter f;
    int64_t added = 0;
    if (!open_filter(call, r, 1, &f) || (!f.object && (!capacity || !stage_filter(call, &f, capacity)))) return DECLINED;
    for (int i = first; i < r->argc; i++) {
        uint64_t hash = hash_item(&r->argv[i]);
        bool adds = !is_unique || !find_item(&f, hash);
        if ((adds && !stage_item(&f, hash)) || !reply_boolean(call, adds)) return DECLINED;
        added += adds;
    }
    key_modified_times(call, &f.key, "cf.add", added);
    return stage_increment(f.object, &CUCKOO_CLASS, CUCKOO_ITEMS, added);
}

static int cf_add_command(Call *call, Request *r) {
    return journal_end(add_items(call, r, 2, false, CUCKOO_DEFAULT_CAPACITY));
}

static int cf_addnx_command(Call *call, Request *r) {
    return journal_end(add_items(call, r, 2, true, CUCKOO_DEFAULT_CAPACITY));
}

static bool parse_capacity(const Request *r, int index, int64_t *capacity) {
    return parse_int_within(r, index, 2 * CUCKOO_DEFAULT_BUCKET_SIZE, INT64_MAX, capacity);
}

/* Run CF.INSERT or CF.INSERTNX. */
static int insert_items(Call *call, Request *r, bool is_unique) {
    int64_t capacity = CUCKOO_DEFAULT_CAPACITY;
    bool creates = true;
    int i = 2;
    for (; i < r->argc && !is_keyword(&r->argv[i], "ITEMS"); i++) {
        if (is_keyword(&r->argv[i], "NOCREATE")) creates = false;
        else if (!is_keyword(&r->argv[i], "CAPACITY") || !parse_capacity(r, ++i, &capacity)) return DECLINED;
    }
    return journal_end(++i < r->argc && reply_array(call, r->argc - i)
                       && add_items(call, r, i, is_unique, creates ? capacity : 0));
}

static int cf_insert_command(Call *call, Request *r) { return insert_items(call, r, false); }

static int cf_insertnx_command(Call *call, Request *r) { return insert_items(call, r, true); }

/* Fast path for CF.RESERVE without options. */
static int cf_reserve_command(Call *call, Request *r) {
    Filter f;
    int64_t capacity;
    if (r->argc != 3 || !parse_capacity(r, 2, &capacity) || !open_filter(call, r, 1, &f) || f.object) return DECLINED;
    key_modified(call, f.key.name, "cf.reserve");
    return journal_end(stage_filter(call, &f, capacity) && reply_ok(call));
}

static int cf_del_command(Call *call, Request *r) {
    Filter f;
    if (!open_filter(call, r, 1, &f) || !f.object) return DECLINED;
    char *entry = find_item(&f, hash_item(&r->argv[2]));
    if (!entry) return reply_boolean(call, false);
    bool has_items = attr_get_int(f.object, &CUCKOO_CLASS, CUCKOO_ITEMS) > 0;
    bool can_count = attr_get_int(f.object, &CUCKOO_CLASS, CUCKOO_DELETED) < INT64_MAX;
    key_modified(call, f.key.name, "cf.del");
    return journal_end(stage_byte(entry, 0) && stage_increment(f.object, &CUCKOO_CLASS, CUCKOO_ITEMS, -has_items)
                       && stage_increment(f.object, &CUCKOO_CLASS, CUCKOO_DELETED, can_count) && reply_boolean(call, true));
}

/* Reply for each argument after the key whether the filter has it. */
static int test_items(Call *call, Request *r) {
    Filter f;
    if (!open_filter(call, r, 0, &f)) return DECLINED;
    for (int i = 2; i < r->argc; i++)
        if (!reply_boolean(call, find_item(&f, hash_item(&r->argv[i])) != NULL)) return DECLINED;
    return DONE;
}

static int cf_mexists_command(Call *call, Request *r) { return reply_array(call, r->argc - 2) && test_items(call, r); }

static int cf_count_command(Call *call, Request *r) {
    Filter f;
    if (!open_filter(call, r, 0, &f)) return DECLINED;
    uint64_t hash = hash_item(&r->argv[2]);
    uint8_t fingerprint = get_fingerprint(hash);
    int64_t count = 0;
    for (Py_ssize_t i = 0; i < f.layer_count; i++) {
        const char *first = get_bucket(&f, i, hash), *second = get_bucket(&f, i, get_other_hash(hash, fingerprint));
        for (size_t at = 0; at < f.bucket_size; at++)
            count += ((uint8_t)first[at] == fingerprint) + (second != first && (uint8_t)second[at] == fingerprint);
    }
    return reply_integer(call, count);
}

static int cf_info_command(Call *call, Request *r) {
    Filter f;
    if (!open_filter(call, r, 0, &f) || !f.object) return DECLINED;
    int64_t size = CUCKOO_FILTER_BYTES, bucket_size = (int64_t)f.bucket_size;
    for (Py_ssize_t i = 0; i < f.layer_count; i++) size += PyByteArray_GET_SIZE(PyList_GET_ITEM(f.layers, i));
    InfoField fields[] = {
        {"Size", size},
        {"Number of buckets", PyByteArray_GET_SIZE(PyList_GET_ITEM(f.layers, 0)) / bucket_size},
        {"Number of filters", f.layer_count},
        {"Number of items inserted", attr_get_int(f.object, &CUCKOO_CLASS, CUCKOO_ITEMS)},
        {"Number of items deleted", attr_get_int(f.object, &CUCKOO_CLASS, CUCKOO_DELETED)},
        {"Bucket size", bucket_size},
        {"Expansion rate", attr_get_int(f.object, &CUCKOO_CLASS, CUCKOO_EXPANSION)},
        {"Max iterations", attr_get_int(f.object, &CUCKOO_CLASS, CUCKOO_MAX_ITERATIONS)},
    };
    return reply_map(call, 8) && reply_info_fields(call, fields, 8);
}

static const HandlerSpec CUCKOO_HANDLERS[] = {
    {"CF.EXISTS", test_items, CMD_READ},
    {"CF.MEXISTS", cf_mexists_command, CMD_READ},
    {"CF.COUNT", cf_count_command, CMD_READ},
    {"CF.INFO", cf_info_command, CMD_READ},
    {"CF.ADD", cf_add_command, CMD_WRITE},
    {"CF.ADDNX", cf_addnx_command, CMD_WRITE},
    {"CF.INSERT", cf_insert_command, CMD_WRITE},
    {"CF.INSERTNX", cf_insertnx_command, CMD_WRITE},
    {"CF.DEL", cf_del_command, CMD_WRITE},
    {"CF.RESERVE", cf_reserve_command, CMD_WRITE},
    {0},
};
REGISTER_HANDLERS(CUCKOO_HANDLERS)
