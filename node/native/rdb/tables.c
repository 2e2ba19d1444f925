/* Hashes, sets and sorted sets in the hashtable and skiplist encodings, in RDB. rdb/rdb.h declares the functions. hashes.py,
 * sets.py and zsets.py in node/persistence/encodings/ define the formats. */
#include "rdb/rdb.h"
#include "bridge/pyvalue.h"
#include "store/fields.h"
#include "store/zset_table.h"

/* Writing --------------------------------------------------------------------------------------------------------------- */

int rdb_choose_table_type(const Entry *e) {
    const PyTypeObject *type = Py_TYPE(entry_object(e));
    if (!get_value_table(entry_object(e))) return -1;
    return type == packed_classes[HASH] ? RDB_HASH_TABLE : type == packed_classes[SET] ? RDB_SET_TABLE : RDB_ZSET_TABLE;
}

/* Write the members of a sorted set with their scores, from the highest score down. */
static bool write_skiplist(Buffer *out, const ZsetTable *table, size_t compress_max) {
    TreeCursor cursor;
    int64_t count = zset_table_count(table);
    bool ok = rdb_write_length(out, (uint64_t)count);
    if (count) tree_seek(&table->tree, count - 1, &cursor);
    for (; ok && count; count--, tree_step(&cursor, -1)) {
        const Entry *e = tree_entry(&cursor);
        ok = rdb_write_string(out, entry_key(e), entry_key_size(e), compress_max)
             && buffer_append(out, entry_value(e), sizeof(double)); /* little-endian */
    }
    return ok;
}

bool rdb_write_table(Buffer *out, const Entry *e, unsigned tag, size_t compress_max) {
    PyObject *table = get_value_table(entry_object(e));
    if (!table) return false;
    if (tag == RDB_ZSET_TABLE) return write_skiplist(out, object_zset_table(table), compress_max);
    SlotTables *fields = as_field_table(table);
    TableIterator it = iterator_at(fields, 0, 1, 0);
    bool ok = rdb_write_length(out, fields->key_count);
    for (const uint64_t *bucket; ok && (bucket = iterator_next(&it));) {
        Slice name = field_name(bucket_entry(*bucket)), value = field_value(bucket_entry(*bucket));
        ok = rdb_write_string(out, name.data, name.size, compress_max)
             && (tag == RDB_SET_TABLE || rdb_write_string(out, value.data, value.size, compress_max));
    }
    return ok;
}

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* Read the score of `member` and add both to a table. */
static int read_score(RdbInput *in, ZsetTable *table, const Slice *member) {
    double score;
    if (!input_has(in, sizeof score)) return 0;
    memcpy(&score, in->pos, sizeof score);
    in->pos += sizeof score;
    if (isnan(score) || zset_table_find(table, member)) return 0;
    return zset_table_put(table, member, score, 0) != NULL;
}

/* Read one element for rdb_read_elements. If that fails, the table is unchanged. */
static int read_element(RdbInput *in, unsigned tag, PyObject *table, ElementSummary *summary) {
    static Buffer name_scratch = SCRATCH_BUFFER, value_scratch = SCRATCH_BUFFER;
    Slice name, value = {"", 0};
    int64_t number;
    if (!rdb_read_string(in, &name, &name_scratch)) return 0;
    if (tag == RDB_HASH_TABLE && !rdb_read_string(in, &value, &value_scratch)) return 0;
    if (name.size > summary->longest) summary->longest = name.size;
    if (value.size > summary->longest) summary->longest = value.size;
    summary->has_text = summary->has_text || !parse_int64(name.data, name.size, &number);
    if (tag == RDB_ZSET_TABLE) return read_score(in, object_zset_table(table), &name);
    return !field_find(as_field_table(table), &name) && field_set(as_field_table(table), &name, &value) > 0;
}

uint64_t rdb_read_elements(RdbInput *in, unsigned tag, PyObject *table, uint64_t count, ElementSummary *summary) {
    for (uint64_t done = 0; done < count; done++) {
        const uint8_t *start = in->pos;
        if (read_element(in, tag, table, summary)) continue;
        in->pos = start;
        return done;
    }
    return count;
}

/* Return whether a collection of `count` elements is too large for the compact encodings of its type. */
static int needs_table(unsigned tag, const Limits *limits, int64_t count, const ElementSummary *summary) {
    int64_t longest = (int64_t)summary->longest;
    if (tag == RDB_HASH_TABLE) return count > limits->hash_entries || longest > limits->hash_value;
    if (tag == RDB_ZSET_TABLE) return count > limits->zset_entries || longest > limits->zset_value;
    return summary->has_text ? count > limits->set_entries || longest > limits->set_value : count > limits->set_intset;
}

PyObject *rdb_read_table(RdbInput *in, unsigned tag, const Limits *limits) {
    ElementSummary summary = {0, 0};
    uint64_t count;
    if (!rdb_read_length(in, &count) || !count || !input_has(in, count)) return NULL;
    PyTypeObject *class = packed_classes[tag == RDB_ZSET_TABLE ? ZSET : tag == RDB_HASH_TABLE ? HASH : SET];
    PyObject *value = PyObject_CallOneArg(python_create_large_value, (PyObject *)class);
    PyObject *table = value ? get_value_table(value) : NULL;
    if (table) table_reserve(tag == RDB_ZSET_TABLE ? object_zset_table(table)->members : as_field_table(table), count);
    if (!table || rdb_read_elements(in, tag, table, count, &summary) < count
        || !needs_table(tag, limits, (int64_t)count, &summary))
        Py_CLEAR(value);
    if (!value) PyErr_Clear();
    return value;
}
