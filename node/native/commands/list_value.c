/* Reading and changing lists. commands/list_value.h documents the public functions. */
#include "commands/list_value.h"
#include "rdb/listpack.h"
#include "store/packed_sequence.h"

enum { HEADER_SIZE = 8, BLOCK_SEARCH_MAX = 200 };

/* Lookup ---------------------------------------------------------------------------------------------------------------- */

void list_clear(const Limits *limits, ListRef *list) {
    list->setting = limits->list_size;
    list->object = NULL;
    list->header = NULL;
    list->is_quicklist = 0;
    list->count = 0;
    list->size = LISTPACK_OVERHEAD;
    list->packed = (Slice){"", 1};
}

int open_list(Call *call, Request *r, int index, int writes, ListRef *list) {
    if (!open_key(call, r, index, writes, &list->key)) return 0;
    const Entry *e = list->key.entry;
    list_clear(call->limits, list);
    if (!e) return 1;
    if (entry_kind(e) == LIST) {
        list->count = (int64_t)load4(entry_value(e));
        list->size = (int64_t)load4(entry_value(e) + 4);
        list->packed = (Slice){entry_value(e) + HEADER_SIZE, entry_value_size(e) - HEADER_SIZE};
        return 1;
    }
    PyObject *object = entry_instance(e, &LIST_CLASS);
    if (!object || (writes && attr_get(object, &LIST_CLASS, LIST_LOADED) != Py_False)) return 0;
    list->count = attr_get_int(object, &LIST_CLASS, LIST_COUNT);
    list->is_quicklist = attr_get(object, &LIST_CLASS, LIST_FILL) != Py_None;
    list->size = list->is_quicklist ? 0 : attr_get_int(object, &LIST_CLASS, LIST_SIZE);
    if (attr_get(object, &LIST_CLASS, LIST_PACKED) == Py_None) {
        list->object = object;
        return BLOCK_CLASS.type || class_resolve(&BLOCK_CLASS);
    }
    /* Python has unpacked the list. A write packs it into its entry again, so nothing else may refer to the object. */
    list->packed = bytes_as_slice(attr_get(object, &LIST_CLASS, LIST_PACKED));
    return !writes || Py_REFCNT(object) == 1;
}

static inline PyObject *get_blocks(const ListRef *list) { return attr_get(list->object, &LIST_CLASS, LIST_BLOCKS); }

static inline Py_ssize_t count_blocks(const ListRef *list) { return list->object ? PyList_GET_SIZE(get_blocks(list)) : 1; }

static inline ListBlock read_block(PyObject *object) {
    PyObject *items = attr_get(object, &BLOCK_CLASS, BLOCK_ITEMS);
    if (items != Py_None)
        return (ListBlock){
            object, items, {NULL, 0}, PyList_GET_SIZE(items), attr_get(object, &BLOCK_CLASS, BLOCK_BACKWARDS) == Py_True};
    Slice sealed = bytes_as_slice(attr_get(object, &BLOCK_CLASS, BLOCK_PACKED));
    return (ListBlock){object, NULL, sealed, attr_get_int(object, &BLOCK_CLASS, BLOCK_COUNT), 0};
}

static inline ListBlock get_block(const ListRef *list, Py_ssize_t index) {
    return list->object ? read_block(PyList_GET_ITEM(get_blocks(list), index))
                        : (ListBlock){NULL, NULL, list->packed, list->count, 0};
}

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* Return the zero byte before the element that ends at the zero byte `end`. `begin` is the first of all zero bytes. */
static inline const char *find_element_start(const char *begin, const char *end) {
    const uint64_t low = 0x7f7f7f7f7f7f7f7full;
    for (; end - begin >= 8; end -= 8) {
        uint64_t bytes = load8(end - 8), zeros = ~(((bytes & low) + low) | bytes | low);
        if (zeros) return end - 1 - __builtin_clzll(zeros) / 8; /* little-endian */
    }
    while (*--end);
    return end;
}

/* Return the zero byte before element `offset` of a sealed block, or the last one if `offset` is the block's count. */
static const char *seek_element(const ListBlock *block, int64_t offset) {
    const char *begin = block->packed.data, *ptr = begin + block->packed.size - 1;
    int64_t following = block->count - offset;
    if (offset <= following) return elements_skip(begin, offset);
    if (following > 8) return elements_back(ptr, following);
    while (following--) ptr = find_element_start(begin, ptr);
    return ptr;
}

/* Return the element at `offset` of an open block. */
static inline Slice get_open_element(const ListBlock *block, int64_t offset) {
    return bytes_as_slice(PyList_GET_ITEM(block->items, block->is_reversed ? block->count - 1 - offset : offset));
}

/* Make the iterator return element `offset` of its block next. */
static inline void start_in_block(ListIterator *it, int64_t offset) {
    it->position.offset = offset - it->step;
    if (!it->block.items) it->ptr = seek_element(&it->block, offset + (it->step < 0));
}

int list_iterate(const ListRef *list, int64_t index, int step, ListIterator *it) {
    int from_tail = index > list->count / 2;
    int64_t distance = from_tail ? list->count - 1 - index : index;
    it->list = list;
    it->step = step;
    for (Py_ssize_t skipped = 0; skipped < BLOCK_SEARCH_MAX; skipped++) {
        it->position.block = from_tail ? count_blocks(list) - 1 - skipped : skipped;
        it->block = get_block(list, it->position.block);
        if (distance < it->block.count) {
            start_in_block(it, from_tail ? it->block.count - 1 - distance : distance);
            return 1;
        }
        distance -= it->block.count;
    }
    return 0;
}

static inline __attribute__((always_inline)) Slice next_element(ListIterator *it) {
    if ((uint64_t)(it->position.offset + it->step) >= (uint64_t)it->block.count) {
        it->block = get_block(it->list, it->position.block += it->step);
        start_in_block(it, it->step > 0 ? 0 : it->block.count - 1);
    }
    it->position.offset += it->step;
    if (it->block.items) return get_open_element(&it->block, it->position.offset);
    const char *from = it->ptr;
    it->ptr = it->step > 0 ? from + 1 + strlen(from + 1) : find_element_start(it->block.packed.data, from);
    return it->step > 0 ? (Slice){from + 1, (size_t)(it->ptr - from) - 1}
                        : (Slice){it->ptr + 1, (size_t)(from - it->ptr) - 1};
}

Slice list_next(ListIterator *it) { return next_element(it); }

int reply_elements(Call *call, const ListRef *list, int64_t index, int step, int64_t count) {
    ListIterator it;
    if (count && !list_iterate(list, index, step, &it)) return DECLINED;
    for (; count; count--) {
        Slice element = next_element(&it);
        if (!reply_element(call, element.data, element.size)) return DECLINED;
    }
    return DONE;
}

static inline int64_t element_size(const Slice *element) {
    return (int64_t)listpack_string_size(element->data, element->size);
}

/* Return the listpack size of the elements between the zero bytes `from` and `to`. */
static int64_t measure_packed(const char *from, const char *to) {
    int64_t size = 0;
    for (Slice element; from < to; from += element.size + 1) {
        element = (Slice){from + 1, strlen(from + 1)};
        size += element_size(&element);
    }
    return size;
}

/* Blocks ---------------------------------------------------------------------------------------------------------------- */

/* Return a new Python list of the elements of a sealed block, or NULL if out of memory. */
static PyObject *unpack_elements(const ListBlock *block, int is_reversed) {
    PyObject *items = PyList_New(block->count);
    const char *ptr = block->packed.data + 1;
    for (int64_t i = 0; items && i < block->count; i++) {
        Slice element = {ptr, strlen(ptr)};
        PyObject *bytes = slice_to_bytes(&element);
        if (bytes) PyList_SET_ITEM(items, is_reversed ? block->count - 1 - i : i, bytes);
        else Py_CLEAR(items);
        ptr += element.size + 1;
    }
    return items;
}

/* Return the size of an open block's elements in the packed form, or 0 if one contains a zero byte. */
static size_t measure_open_block(const ListBlock *block) {
    size_t size = 1;
    for (int64_t i = 0; i < block->count; i++) {
        Slice element = get_open_element(block, i);
        if (memchr(element.data, 0, element.size)) return 0;
        size += element.size + 1;
    }
    return size;
}

/* Write the elements of an open block in the packed form. */
static void pack_open_block(const ListBlock *block, char *to) {
    *to++ = 0;
    for (int64_t i = 0; i < block->count; i++) {
        Slice element = get_open_element(block, i);
        copy_bytes(to, element.data, element.size + 1); /* a bytes object ends with a zero byte */
        to += element.size + 1;
    }
}

/* Return a new open block that takes the reference to `items`, or NULL if out of memory. */
static PyObject *create_block(PyObject *items, int64_t size, int is_reversed) {
    PyObject *attrs[BLOCK_ATTRS] = {[BLOCK_ITEMS] = items,
                                    [BLOCK_PACKED] = PyBytes_FromStringAndSize(NULL, 0),
                                    [BLOCK_COUNT] = PyLong_FromLong(0),
                                    [BLOCK_SIZE] = PyLong_FromLongLong(size),
                                    [BLOCK_BACKWARDS] = PyBool_FromLong(is_reversed)};
    return new_instance_with(&BLOCK_CLASS, attrs, BLOCK_ATTRS);
}

static inline int64_t get_block_size(PyObject *block) { return attr_get_int(block, &BLOCK_CLASS, BLOCK_SIZE); }

/* Seal a block to save memory, unless it cannot be sealed. */
static int seal_block(PyObject *object) {
    ListBlock block = read_block(object);
    size_t size = block.items && block.count && get_block_size(object) != PLAIN_BLOCK ? measure_open_block(&block) : 0;
    if (!size) return 1;
    PyObject *sealed = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)size);
    if (sealed) pack_open_block(&block, PyBytes_AS_STRING(sealed));
    return stage_attr(object, &BLOCK_CLASS, BLOCK_PACKED, sealed)
           && stage_attr(object, &BLOCK_CLASS, BLOCK_ITEMS, Py_NewRef(Py_None))
           && stage_attr(object, &BLOCK_CLASS, BLOCK_COUNT, PyLong_FromLongLong(block.count))
           && stage_attr(object, &BLOCK_CLASS, BLOCK_BACKWARDS, Py_NewRef(Py_False));
}

/* Open the block at `index` and set *block. Opening one away from the ends seals the last that was opened there. The first
 * block is opened in reverse order, so that changes at the head do not move other elements. */
static int open_block(ListRef *list, Py_ssize_t index, ListBlock *block) {
    *block = get_block(list, index);
    if (block->items) return 1;
    PyObject *object = block->object, *previous = attr_get(list->object, &LIST_CLASS, LIST_OPEN_INNER_BLOCK);
    if (previous != object && index >= OPEN_END_BLOCKS && index < count_blocks(list) - OPEN_END_BLOCKS) {
        if (previous != Py_None && !seal_block(previous)) return 0;
        if (!stage_attr(list->object, &LIST_CLASS, LIST_OPEN_INNER_BLOCK, Py_NewRef(object))) return 0;
    }
    if (!stage_attr(object, &BLOCK_CLASS, BLOCK_ITEMS, unpack_elements(block, !index))
        || !stage_attr(object, &BLOCK_CLASS, BLOCK_BACKWARDS, PyBool_FromLong(!index))
        || !stage_attr(object, &BLOCK_CLASS, BLOCK_PACKED, PyBytes_FromStringAndSize(NULL, 0)))
        return 0;
    *block = read_block(object);
    return 1;
}

/* Add `count` elements of `size` listpack bytes, both possibly negative, to the totals of a list and one of its blocks. */
static int add_to_totals(ListRef *list, PyObject *block, int64_t count, int64_t size) {
    list->count += count;
    list->size += size;
    return !list->is_quicklist
           || stage_attr(block, &BLOCK_CLASS, BLOCK_SIZE, PyLong_FromLongLong(get_block_size(block) + size));
}

/* Remove `count` whole blocks of a quicklist, from `index` on. */
static int remove_blocks(ListRef *list, Py_ssize_t index, Py_ssize_t count) {
    for (Py_ssize_t i = index; i < index + count; i++) {
        ListBlock block = get_block(list, i);
        list->count -= block.count;
        if (block.object == attr_get(list->object, &LIST_CLASS, LIST_OPEN_INNER_BLOCK)
            && !stage_attr(list->object, &LIST_CLASS, LIST_OPEN_INNER_BLOCK, Py_NewRef(Py_None)))
            return 0;
    }
    return stage_list_removal(get_blocks(list), index, count);
}

/* Converting ------------------------------------------------------------------------------------------------------------ */

/* Turn a packed list into a listpack that is one open block. */
static int unpack_list(ListRef *list) {
    ListBlock packed = get_block(list, 0);
    PyObject *block = create_block(unpack_elements(&packed, 0), list->size, 0), *blocks = block ? PyList_New(1) : NULL;
    if (blocks) PyList_SET_ITEM(blocks, 0, block);
    else Py_XDECREF(block);
    PyObject *attrs[LIST_ATTRS] = {[LIST_PACKED] = Py_NewRef(Py_None),     [LIST_BLOCKS] = blocks,
                                   [LIST_COUNT] = PyLong_FromLong(0),      [LIST_SIZE] = PyLong_FromLong(0),
                                   [LIST_FILL] = Py_NewRef(Py_None),       [LIST_LOADED] = Py_NewRef(Py_False),
                                   [LIST_BLOCK_ENDS] = Py_NewRef(Py_None), [LIST_OPEN_INNER_BLOCK] = Py_NewRef(Py_None)};
    list->object = new_instance_with(&LIST_CLASS, attrs, LIST_ATTRS);
    return stage_object(&list->key, list->object);
}

int list_prepare_to_add(ListRef *list, const Slice *values, int count) {
    int64_t size = list->size, size_max, count_max;
    if (list->is_quicklist) return 1;
    for (int i = 0; i < count; i++) size += (int64_t)values[i].size;
    listpack_insert_limits(list->setting, &size_max, &count_max);
    if (size <= size_max && list->count + count <= count_max) return 1;
    if (!list->object && !unpack_list(list)) return 0;
    list->is_quicklist = 1;
    return stage_attr(get_block(list, 0).object, &BLOCK_CLASS, BLOCK_SIZE, PyLong_FromLongLong(list->size))
           && stage_attr(list->object, &LIST_CLASS, LIST_FILL, PyLong_FromLongLong(list->setting));
}

/* Give a list a new entry for `size` packed bytes, and return where the caller must write them. */
static char *stage_packed(ListRef *list, size_t size) {
    if (!(list->header = stage_value(&list->key, LIST, HEADER_SIZE + size))) return NULL;
    list->object = NULL;
    list->packed = (Slice){list->header + HEADER_SIZE, size};
    return list->header + HEADER_SIZE;
}

int list_shrink(ListRef *list) {
    int64_t size_max, count_max;
    if (!list->is_quicklist || count_blocks(list) != 1) return 1;
    ListBlock block = get_block(list, 0);
    listpack_limits(list->setting, &size_max, &count_max);
    if (get_block_size(block.object) > size_max / 2 || list->count > count_max / 2) return 1;
    list->is_quicklist = 0;
    list->size = get_block_size(block.object);
    if (!open_block(list, 0, &block)) return 0;
    size_t size = Py_REFCNT(list->object) == 1 ? measure_open_block(&block) : 0;
    if (!size || size > LIST_PACKED_MAX) return stage_attr(list->object, &LIST_CLASS, LIST_FILL, Py_NewRef(Py_None));
    char *to = stage_packed(list, size);
    if (to) pack_open_block(&block, to);
    return to != NULL;
}

/* Writing --------------------------------------------------------------------------------------------------------------- */

/* Replace `removed` bytes at `ptr` in a packed list with a gap of `added` bytes, and return the gap. */
static char *splice_packed(ListRef *list, const char *ptr, size_t removed, size_t added) {
    Slice old = list->packed;
    size_t offset = (size_t)(ptr - old.data);
    char *to = stage_packed(list, old.size - removed + added);
    if (!to) return NULL;
    memcpy(to, old.data, offset);
    memcpy(to + offset + added, ptr + removed, old.size - offset - removed);
    return to + offset;
}

/* Insert `count` values at `offset` of a packed list, in reverse order if `is_reversed`. If they do not fit the packed
 * form, unpack the list instead, and leave the insertion to the caller. */
static int insert_packed(ListRef *list, int64_t offset, const Slice *values, int count, int is_reversed) {
    size_t added = (size_t)count;
    for (int i = 0; i < count; i++) {
        added += values[i].size;
        if (list->packed.size + added > LIST_PACKED_MAX || memchr(values[i].data, 0, values[i].size))
            return unpack_list(list);
    }
    ListBlock block = get_block(list, 0);
    char *to = splice_packed(list, seek_element(&block, offset), 0, added);
    if (!to) return 0;
    for (int i = 0; i < count; i++) {
        const Slice *value = &values[is_reversed ? count - 1 - i : i];
        *to++ = 0;
        copy_bytes(to, value->data, value->size);
        to += value->size;
        list->size += element_size(value);
    }
    list->count += count;
    return 1;
}

int list_insert_at(ListRef *list, ListPosition position, const Slice *value) {
    ListBlock block;
    if (!list->object && !insert_packed(list, position.offset, value, 1, 0)) return 0;
    if (!list->object) return 1;
    if (!open_block(list, position.block, &block)) return 0;
    return stage_list_insertion(block.items, block.is_reversed ? block.count - position.offset : position.offset,
                                slice_to_bytes(value))
           && add_to_totals(list, block.object, 1, element_size(value));
}

/* Return whether `value` may be added to a block that has `count` elements in `size` listpack bytes. */
static inline int fits_in_block(const ListRef *list, int64_t size, int64_t count, const Slice *value) {
    int64_t size_max, count_max;
    if (!list->is_quicklist) return 1;
    listpack_insert_limits(attr_get_int(list->object, &LIST_CLASS, LIST_FILL), &size_max, &count_max);
    return size + (int64_t)value->size + ENTRY_OVERHEAD_ESTIMATE <= size_max && count < count_max;
}

int list_has_space(const ListRef *list, ListPosition position, const Slice *value) {
    if (!list->is_quicklist) return 1;
    ListBlock block = get_block(list, position.block);
    return fits_in_block(list, get_block_size(block.object), block.count, value);
}

/* Add an empty block at the head or tail, and seal the block that pushes and pops then no longer reach. */
static int add_end_block(ListRef *list, int at_head) {
    PyObject *blocks = get_blocks(list);
    Py_ssize_t count = PyList_GET_SIZE(blocks);
    if (!stage_list_insertion(blocks, at_head ? 0 : count, create_block(PyList_New(0), LISTPACK_OVERHEAD, at_head)))
        return 0;
    return count < 2 * OPEN_END_BLOCKS
           || seal_block(PyList_GET_ITEM(blocks, at_head ? OPEN_END_BLOCKS : count - OPEN_END_BLOCKS));
}

/* Return the position at which a push inserts, in a list that has a block. */
static inline ListPosition find_end(const ListRef *list, int at_head) {
    Py_ssize_t last = count_blocks(list) - 1;
    return at_head ? (ListPosition){0, 0} : (ListPosition){last, get_block(list, last).count};
}

/* Push the first of `count` values, and as many more as fit, into the block at the head or tail. Return their number, or 0
 * if out of memory. */
static int fill_end_block(ListRef *list, const Slice *values, int count, int at_head) {
    ListBlock block;
    if (!open_block(list, find_end(list, at_head).block, &block)) return 0;
    int64_t size = 0, used = get_block_size(block.object);
    int pushed = 0;
    do {
        Py_ssize_t index = at_head == block.is_reversed ? block.count + pushed : 0;
        if (!stage_list_insertion(block.items, index, slice_to_bytes(&values[pushed]))) return 0;
        size += element_size(&values[pushed++]);
    } while (pushed < count && fits_in_block(list, used + size, block.count + pushed, &values[pushed]));
    return add_to_totals(list, block.object, pushed, size) ? pushed : 0;
}

int list_push(ListRef *list, const Slice *values, int count, int at_head) {
    if (!list_prepare_to_add(list, values, count)) return 0;
    if (!list->object && !insert_packed(list, at_head ? 0 : list->count, values, count, at_head)) return 0;
    for (int i = 0, pushed; list->object && i < count; i += pushed) {
        int needs_block = list->count ? !list_has_space(list, find_end(list, at_head), &values[i]) : !count_blocks(list);
        if (needs_block && !add_end_block(list, at_head)) return 0;
        if (!(pushed = fill_end_block(list, values + i, count - i, at_head != 0))) return 0;
    }
    return 1;
}

/* Remove `count` elements of a packed list, from `offset` on. At either end, nothing is copied before list_save. */
static int remove_packed(ListRef *list, int64_t offset, int64_t count) {
    ListBlock block = get_block(list, 0);
    const char *from = seek_element(&block, offset), *to = seek_element(&block, offset + count);
    list->count -= count;
    list->size -= measure_packed(from, to);
    if (offset && offset < list->count) return splice_packed(list, from, (size_t)(to - from), 0) != NULL;
    if (!offset) list->packed.data = to;
    list->packed.size -= (size_t)(to - from);
    list->header = NULL;
    return 1;
}

/* Remove `count` elements of one block, from `position` on. */
static int remove_in_block(ListRef *list, ListPosition position, int64_t count) {
    if (!list->object) return remove_packed(list, position.offset, count);
    ListBlock block = get_block(list, position.block);
    if (list->is_quicklist && count == block.count) return remove_blocks(list, position.block, 1);
    if (!open_block(list, position.block, &block)) return 0;
    int64_t size = 0;
    for (int64_t i = 0; i < count; i++) {
        Slice element = get_open_element(&block, position.offset + i);
        size += element_size(&element);
    }
    return stage_list_removal(block.items, block.is_reversed ? block.count - position.offset - count : position.offset,
                              count)
           && add_to_totals(list, block.object, -count, -size);
}

int list_remove_at(ListRef *list, ListPosition position) { return remove_in_block(list, position, 1); }

int list_trim(ListRef *list, int64_t count, int at_head) {
    Py_ssize_t total = count_blocks(list), whole = 0;
    for (; list->is_quicklist && count; whole++) {
        int64_t in_block = get_block(list, at_head ? whole : total - 1 - whole).count;
        if (in_block > count) break;
        count -= in_block;
    }
    if (whole && !remove_blocks(list, at_head ? 0 : total - whole, whole)) return 0;
    if (!count) return 1;
    ListPosition position = find_end(list, at_head);
    if (!at_head) position.offset -= count;
    return remove_in_block(list, position, count);
}

int list_save(ListRef *list) {
    PyObject *object = list->object;
    if (!list->count) return stage_deletion(&list->key);
    if (!object) {
        uint32_t header[] = {(uint32_t)list->count, (uint32_t)list->size};
        if (!list->header && !splice_packed(list, list->packed.data, 0, 0)) return 0;
        memcpy(list->header, header, HEADER_SIZE);
        return 1;
    }
    attr_set_none(object, &LIST_CLASS, LIST_BLOCK_ENDS); /* this is a cache, so dropping it needs no undoing */
    return stage_attr(object, &LIST_CLASS, LIST_COUNT, PyLong_FromLongLong(list->count))
           && (list->is_quicklist || stage_attr(object, &LIST_CLASS, LIST_SIZE, PyLong_FromLongLong(list->size)));
}
