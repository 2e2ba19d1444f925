/* Fast paths for list commands: pushing, popping and reading. node/commands/lists/commands.py and its neighbors define
 * the commands, and node/types/list.py the value. commands/handler.h lists the cases in which every handler declines.
 *
 * A small list is one packed string (store/packed_sequence.h). A large list is a Python object with blocks. A block is
 * either open (a Python list of its elements) or sealed (bytes, with a zero byte before, between and after the elements).
 * Only the blocks at the two ends are modified here. Starting or opening a block calls a Python method, once in a few
 * hundred requests. */
#include "rdb/listpack.h"
#include "store/packed_sequence.h"

enum { PACKED, BLOCKS, COUNT, SIZE, FILL, LOADED, ENDS, STAMP };

static ClassLayout LIST_CLASS = {"hashslot.node.types.list",
                                 "List",
                                 {"packed", "blocks", "count", "size", "fill", "loaded", "_block_ends", "_version_token"},
                                 0,
                                 {0}};

enum { ITEMS, SEALED, SEALED_COUNT, BLOCK_SIZE, BACKWARDS };

static ClassLayout BLOCK_CLASS = {
    "hashslot.node.types.list_blocks", "ListBlock", {"items", "packed", "_count", "size", "backwards"}, 0, {0}};
static const SeqLayout LIST_LAYOUT = {LIST, &LIST_CLASS, PACKED, COUNT, LOADED, SIZE};

#define PACKED_MAX 8192 /* maximum bytes of a packed list; must match node/types/list_blocks.py */
#define ELEMENT_OVERHEAD 8

/* The totals of the elements that a request pushes, which are argv[2] onwards. */
typedef struct {
    int64_t count;
    size_t bytes, listpack;
    int has_zero_byte;
} PushSize;

/* Return the totals of the elements that a request pushes. */
static PushSize measure_push(const Request *r) {
    PushSize added = {r->argc - 2, 0, 0, 0};
    for (int i = 2; i < r->argc; i++) {
        const Slice *text = r->argv + i;
        added.bytes += text->size;
        added.listpack += listpack_string_size(text->data, text->size);
        added.has_zero_byte |= memchr(text->data, 0, text->size) != NULL;
    }
    return added;
}

/* Return whether a list of `count` elements and `size` listpack bytes still fits one listpack after a push. */
static int stays_listpack(const Call *call, int64_t size, int64_t count, const PushSize *added) {
    int64_t size_max, count_max;
    listpack_insert_limits(call->limits->list_size, &size_max, &count_max);
    return size + (int64_t)added->bytes <= size_max && count + added->count <= count_max;
}

/* Pushing --------------------------------------------------------------------------------------------------------------- */

/* Push onto a packed or new list. Declines if the list would outgrow the packed form or an element contains a zero byte. */
static int push_small(Call *call, Request *r, uint64_t *bucket, PackedSeq *list, int at_head) {
    PushSize added = measure_push(r);
    size_t grown = added.bytes + (size_t)added.count, size = list->size;
    int64_t count = list->count + added.count;
    if (list->needs_encoding || added.has_zero_byte || size + grown > PACKED_MAX
        || !stays_listpack(call, list->listpack, list->count, &added))
        return DECLINED;
    if (!reply_integer(call, count)) return DECLINED;
    char *to = packed_seq_begin_write(call, r, bucket, list, size + grown, count, list->listpack + (int64_t)added.listpack);
    if (!to) return DECLINED;
    memcpy(at_head ? to + grown : to, list->text, size);
    if (!at_head) to += size;
    for (int i = 2; i < r->argc; i++) {
        const Slice *text = r->argv + (at_head ? r->argc + 1 - i : i); /* the last element pushed ends up first */
        if (at_head) *to++ = 0;
        memcpy(to, text->data, text->size);
        to += text->size;
        if (!at_head) *to++ = 0;
    }
    packed_seq_end_write(list);
    call->changes = added.count;
    return DONE;
}

/* Return whether an open block stores its elements in reverse order. */
static int is_reversed(PyObject *block) { return attr_get(block, &BLOCK_CLASS, BACKWARDS) == Py_True; }

/* The open block at one end of a large list.
 *
 * at_front: whether that end is the front of `items`.
 * size_owner: the object whose attribute `size_attr` holds the listpack size: the block, or the list itself if it is a
 *   single listpack. */
typedef struct {
    PyObject *items, *size_owner;
    const ClassLayout *class;
    int size_attr, is_listpack, at_front;
    int64_t size;
} ListEnd;

/* Open the block at the head or tail of a large list and fill *end. Return false if the handler must decline. */
static int open_end(PyObject *list, int at_head, ListEnd *end) {
    PyObject *blocks = attr_get(list, &LIST_CLASS, BLOCKS);
    Py_ssize_t count = PyList_GET_SIZE(blocks);
    if (!count || attr_get(list, &LIST_CLASS, LOADED) != Py_False) return 0;
    PyObject *block = PyList_GET_ITEM(blocks, at_head ? 0 : count - 1);
    if (!is_instance_of(&BLOCK_CLASS, block)) return 0;
    if ((attr_get(block, &BLOCK_CLASS, ITEMS) == Py_None || (!at_head && is_reversed(block)))
        && !call_method(block, "unseal", NULL))
        return 0;
    end->at_front = at_head && !is_reversed(block);
    end->items = attr_get(block, &BLOCK_CLASS, ITEMS);
    end->is_listpack = attr_get(list, &LIST_CLASS, FILL) == Py_None;
    end->size_owner = end->is_listpack ? list : block;
    end->class = end->is_listpack ? &LIST_CLASS : &BLOCK_CLASS;
    end->size_attr = end->is_listpack ? SIZE : BLOCK_SIZE;
    end->size = attr_get_int(end->size_owner, end->class, end->size_attr);
    return PyList_CheckExact(end->items);
}

/* Store the new element count and listpack size, and clear the list's cached positions. Return false if out of memory
 * (nothing is changed). */
static int update_counts(PyObject *list, const ListEnd *end, int64_t count, int64_t size) {
    PyObject *objects[] = {PyLong_FromLongLong(count), PyLong_FromLongLong(size)};
    if (!check_all_created(objects, 2)) return 0;
    attr_set(list, &LIST_CLASS, COUNT, objects[0]);
    attr_set(end->size_owner, end->class, end->size_attr, objects[1]);
    attr_set_none(list, &LIST_CLASS, ENDS);
    attr_set_none(list, &LIST_CLASS, STAMP);
    return 1;
}

/* Return the size of the end block with all of the request's elements added, or -1 if they do not all fit. */
static int64_t block_size_after_push(const Request *r, const PyObject *list, const ListEnd *end) {
    int64_t size = end->size, count = PyList_GET_SIZE(end->items), size_max, count_max;
    listpack_insert_limits(attr_get_int((PyObject *)list, &LIST_CLASS, FILL), &size_max, &count_max);
    for (int i = 2; i < r->argc; i++) {
        if (size + (int64_t)r->argv[i].size + ELEMENT_OVERHEAD > size_max || count++ >= count_max) return -1;
        size += (int64_t)listpack_string_size(r->argv[i].data, r->argv[i].size);
    }
    return size;
}

/* Add an element at the end of the list. Return false if out of memory. */
static int add_element(const ListEnd *end, const Slice *text) {
    PyObject *element = PyBytes_FromStringAndSize(text->data, (Py_ssize_t)text->size);
    if (element && !list_insert(end->items, end->at_front ? 0 : PyList_GET_SIZE(end->items), element)) return 1;
    PyErr_Clear();
    Py_XDECREF(element);
    return 0;
}

/* Remove the outermost element at the end of the list. */
static void remove_element(const ListEnd *end) {
    Py_DECREF(list_pop(end->items, end->at_front ? 0 : PyList_GET_SIZE(end->items) - 1));
}

/* Push elements that do not fit the end block by calling List.push, which starts new blocks. It needs no limits for a
 * quicklist. */
static int push_with_new_blocks(const Request *r, PyObject *list, int at_head) {
    PyObject *values = PyList_New(r->argc - 2), *result = NULL;
    int ok = values != NULL;
    for (int i = 2; ok && i < r->argc; i++) {
        PyObject *value = PyBytes_FromStringAndSize(r->argv[i].data, (Py_ssize_t)r->argv[i].size);
        if (value) PyList_SET_ITEM(values, i - 2, value);
        else ok = 0;
    }
    if (ok) result = PyObject_CallMethod(list, "push", "OOO", values, at_head ? Py_True : Py_False, Py_None);
    PyErr_Clear();
    Py_XDECREF(values);
    Py_XDECREF(result);
    return result ? DONE : DECLINED;
}

/* Push onto a large list. Declines if a single listpack would be converted to a quicklist. */
static int push_large(Call *call, Request *r, PyObject *list, int at_head) {
    ListEnd end;
    int64_t count = attr_get_int(list, &LIST_CLASS, COUNT), size, added = r->argc - 2;
    if (!open_end(list, at_head, &end)) return DECLINED;
    if (end.is_listpack) {
        PushSize total = measure_push(r);
        size = stays_listpack(call, end.size, count, &total) ? end.size + (int64_t)total.listpack : -1;
    } else size = block_size_after_push(r, list, &end);
    if ((size < 0 && end.is_listpack) || !reply_integer(call, count + added)) return DECLINED;
    call->changes = added;
    if (size < 0) return push_with_new_blocks(r, list, at_head);
    for (int i = 2; i < r->argc; i++)
        if (!add_element(&end, r->argv + i)) {
            for (; i > 2; i--) remove_element(&end);
            return DECLINED;
        }
    if (!update_counts(list, &end, count + added, size)) {
        while (added--) remove_element(&end);
        return DECLINED;
    }
    return DONE;
}

/* Fast path for LPUSH, RPUSH, LPUSHX and RPUSHX. Declines if the list would change its form or its encoding has not been
 * chosen yet. */
static int push_generic(Call *call, Request *r, int at_head, int create) {
    uint64_t *bucket;
    if (r->argc < 3 || !find_for_write(call, r, &bucket)) return DECLINED;
    PackedSeq list = {.layout = &LIST_LAYOUT, .text = "", .size = 1, .listpack = LISTPACK_OVERHEAD};
    if (!bucket) return create ? push_small(call, r, bucket, &list, at_head) : reply_integer(call, 0);
    if (packed_seq_open(bucket_entry(*bucket), &LIST_LAYOUT, &list)) return push_small(call, r, bucket, &list, at_head);
    PyObject *object = entry_instance(bucket_entry(*bucket), &LIST_CLASS);
    return object ? push_large(call, r, object, at_head) : DECLINED;
}

static int lpush_command(Call *call, Request *r) { return push_generic(call, r, 1, 1); }

static int rpush_command(Call *call, Request *r) { return push_generic(call, r, 0, 1); }

static int lpushx_command(Call *call, Request *r) { return push_generic(call, r, 1, 0); }

static int rpushx_command(Call *call, Request *r) { return push_generic(call, r, 0, 0); }

/* Popping --------------------------------------------------------------------------------------------------------------- */

/* Pop from a packed list, and delete the key with the last element. */
static int pop_small(Call *call, Request *r, uint64_t *bucket, PackedSeq *list, int at_head) {
    const char *last = list->text + list->size - 1;
    const char *from = at_head ? list->text : elements_back(last, 1), *to = at_head ? elements_skip(from, 1) : last;
    size_t size = (size_t)(to - from) - 1;
    if (list->needs_encoding || !reply_bulk(call, from + 1, size)) return DECLINED;
    if (list->count == 1) {
        remove_key(call, r->table, r->hash, bucket);
    } else {
        int64_t listpack = list->listpack - (int64_t)listpack_string_size(from + 1, size);
        char *rest = packed_seq_begin_write(call, r, bucket, list, list->size - size - 1, list->count - 1, listpack);
        if (!rest) return DECLINED;
        memcpy(rest, at_head ? to : list->text, list->size - size - 1);
        packed_seq_end_write(list);
    }
    call->changes = 1;
    return DONE;
}

/* Pop the last element of a sealed block that has other elements and is not the only block. */
static int pop_sealed(Call *call, PyObject *list, PyObject *block) {
    PyObject **sealed = (PyObject **)((char *)block + BLOCK_CLASS.offsets[SEALED]);
    Slice text = bytes_as_slice(*sealed), last;
    const char *end = text.data + text.size - 1, *from = memrchr(text.data, 0, text.size - 1);
    last = (Slice){from + 1, (size_t)(end - from - 1)};
    PyObject *objects[] = {
        PyLong_FromLongLong(attr_get_int(list, &LIST_CLASS, COUNT) - 1),
        PyLong_FromLongLong(attr_get_int(block, &BLOCK_CLASS, SEALED_COUNT) - 1),
        PyLong_FromLongLong(attr_get_int(block, &BLOCK_CLASS, BLOCK_SIZE)
                            - (int64_t)listpack_string_size(last.data, last.size)),
    };
    if (!check_all_created(objects, 3)) return DECLINED;
    if (!reply_bulk(call, last.data, last.size)) {
        for (int i = 0; i < 3; i++) Py_DECREF(objects[i]);
        return DECLINED;
    }
    if (_PyBytes_Resize(sealed, from + 1 - text.data)) Py_FatalError("out of memory while shrinking a list block");
    attr_set(list, &LIST_CLASS, COUNT, objects[0]);
    attr_set(block, &BLOCK_CLASS, SEALED_COUNT, objects[1]);
    attr_set(block, &BLOCK_CLASS, BLOCK_SIZE, objects[2]);
    attr_set_none(list, &LIST_CLASS, ENDS);
    attr_set_none(list, &LIST_CLASS, STAMP);
    call->changes = 1;
    return DONE;
}

/* Return the last block if pop_sealed can handle it, otherwise NULL. Its bytes are truncated in place, so they must have
 * no other reference. */
static PyObject *poppable_sealed_tail(PyObject *list) {
    PyObject *blocks = attr_get(list, &LIST_CLASS, BLOCKS);
    Py_ssize_t count = PyList_GET_SIZE(blocks);
    PyObject *block =
        count > 1 && attr_get(list, &LIST_CLASS, LOADED) == Py_False ? PyList_GET_ITEM(blocks, count - 1) : NULL;
    if (!block || !is_instance_of(&BLOCK_CLASS, block) || attr_get(block, &BLOCK_CLASS, ITEMS) != Py_None) return NULL;
    return attr_get_int(block, &BLOCK_CLASS, SEALED_COUNT) > 1 && Py_REFCNT(attr_get(block, &BLOCK_CLASS, SEALED)) == 1
               ? block
               : NULL;
}

/* Pop from a large list. Declines if the list might become empty or be converted to a listpack. */
static int pop_large(Call *call, PyObject *list, int at_head) {
    ListEnd end;
    int64_t count = attr_get_int(list, &LIST_CLASS, COUNT) - 1, size_max, count_max;
    PyObject *sealed = at_head ? NULL : poppable_sealed_tail(list);
    if (sealed) return pop_sealed(call, list, sealed);
    if (!open_end(list, at_head, &end)) return DECLINED;
    PyObject *blocks = attr_get(list, &LIST_CLASS, BLOCKS);
    Py_ssize_t last = PyList_GET_SIZE(end.items) - 1, block_total = PyList_GET_SIZE(blocks);
    if (!last && (end.is_listpack || block_total < 3)) return DECLINED; /* it may become a listpack, or empty */
    Slice text = bytes_as_slice(PyList_GET_ITEM(end.items, end.at_front ? 0 : last));
    int64_t size = end.size - (int64_t)listpack_string_size(text.data, text.size);
    if (!end.is_listpack && block_total == 1) {
        listpack_limits(call->limits->list_size, &size_max, &count_max);
        if (size <= size_max / 2 && count <= count_max / 2) return DECLINED;
    }
    if (!reply_bulk(call, text.data, text.size) || !update_counts(list, &end, count, size)) return DECLINED;
    if (last) remove_element(&end);
    else Py_DECREF(list_pop(blocks, at_head ? 0 : block_total - 1));
    call->changes = 1;
    return DONE;
}

/* Fast path for LPOP and RPOP without a count. Declines if the list might change its form or its encoding has not been
 * chosen yet. */
static int pop_generic(Call *call, Request *r, int at_head) {
    uint64_t *bucket;
    if (r->argc != 2 || !find_for_write(call, r, &bucket)) return DECLINED;
    if (!bucket) return reply_nil(call);
    PackedSeq list;
    if (packed_seq_open(bucket_entry(*bucket), &LIST_LAYOUT, &list)) return pop_small(call, r, bucket, &list, at_head);
    PyObject *object = entry_instance(bucket_entry(*bucket), &LIST_CLASS);
    return object ? pop_large(call, object, at_head) : DECLINED;
}

static int lpop_command(Call *call, Request *r) { return pop_generic(call, r, 1); }

static int rpop_command(Call *call, Request *r) { return pop_generic(call, r, 0); }

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* A list opened for reading: `large` is the Python object of a large list, or NULL for a packed one. */
typedef struct {
    PackedSeq small;
    PyObject *large;
    int64_t count;
} ListView;

/* Fill *list from an entry. Return false if the value is not a list. */
static int open_list(const Entry *entry, ListView *list) {
    list->large = NULL;
    if (packed_seq_open(entry, &LIST_LAYOUT, &list->small)) list->count = list->small.count;
    else if ((list->large = entry_instance(entry, &LIST_CLASS))) list->count = attr_get_int(list->large, &LIST_CLASS, COUNT);
    else return 0;
    return 1;
}

/* Fast path for LLEN. */
static int llen_command(Call *call, Request *r) {
    uint64_t *bucket;
    ListView list;
    if (r->argc != 2 || !find_for_read(call, r, &bucket)) return DECLINED;
    if (!bucket) return reply_integer(call, 0);
    return open_list(bucket_entry(*bucket), &list) ? reply_integer(call, list.count) : DECLINED;
}

/* Reply with `count` elements, starting at index `start`, of a packed string that has `total` elements. */
static int reply_packed(Call *call, const char *text, size_t size, int64_t total, int64_t start, int64_t count) {
    const char *end = text + size;
    const char *ptr = start <= total / 2 ? elements_skip(text, start) : elements_back(end - 1, total - start);
    for (; count; count--) {
        const char *next = element_end(ptr, end);
        if (!reply_element(call, ptr + 1, (size_t)(next - ptr) - 1)) return DECLINED;
        ptr = next;
    }
    return DONE;
}

/* Return the number of elements in an open or sealed block. */
static int64_t block_count(PyObject *block) {
    PyObject *items = attr_get(block, &BLOCK_CLASS, ITEMS);
    return PyList_CheckExact(items) ? PyList_GET_SIZE(items) : attr_get_int(block, &BLOCK_CLASS, SEALED_COUNT);
}

/* Reply with up to `count` elements of a block, starting at index `start`. Return how many, or -1 if out of memory. */
static int64_t reply_block(Call *call, PyObject *block, int64_t start, int64_t count) {
    PyObject *items = attr_get(block, &BLOCK_CLASS, ITEMS);
    int64_t total = block_count(block);
    if (count > total - start) count = total - start;
    if (!PyList_CheckExact(items)) {
        Slice text = bytes_as_slice(attr_get(block, &BLOCK_CLASS, SEALED));
        return reply_packed(call, text.data, text.size, total, start, count) ? count : -1;
    }
    for (int64_t pos = start; pos < start + count; pos++) {
        Slice text = bytes_as_slice(PyList_GET_ITEM(items, is_reversed(block) ? total - 1 - pos : pos));
        if (!reply_element(call, text.data, text.size)) return -1;
    }
    return count;
}

#define BLOCK_SEARCH_MAX 200 /* a longer search is left to Python, which caches where the blocks end */

/* Return the block that holds element *index, and make *index relative to that block. Return -1 if the handler must
 * decline. */
static Py_ssize_t find_block(PyObject *blocks, int64_t total, int64_t *index) {
    Py_ssize_t count = PyList_GET_SIZE(blocks), pos = 0;
    int backwards = *index > total / 2;
    int64_t remaining = backwards ? total - *index : *index; /* distance from the nearer end */
    for (; pos < count && pos < BLOCK_SEARCH_MAX; pos++) {
        PyObject *block = PyList_GET_ITEM(blocks, backwards ? count - 1 - pos : pos);
        if (!is_instance_of(&BLOCK_CLASS, block)) return -1;
        int64_t in_block = block_count(block);
        if (backwards ? remaining <= in_block : remaining < in_block) {
            *index = backwards ? in_block - remaining : remaining;
            return backwards ? count - 1 - pos : pos;
        }
        remaining -= in_block;
    }
    return -1;
}

/* Reply with `count` elements starting at index `start`. The range must be within the list. */
static int reply_range(Call *call, const ListView *list, int64_t start, int64_t count) {
    if (!list->large) return reply_packed(call, list->small.text, list->small.size, list->count, start, count);
    PyObject *blocks = attr_get(list->large, &LIST_CLASS, BLOCKS);
    Py_ssize_t pos = find_block(blocks, list->count, &start);
    if (pos < 0) return DECLINED;
    for (; count; pos++, start = 0) {
        int64_t replied = reply_block(call, PyList_GET_ITEM(blocks, pos), start, count);
        if (replied < 0) return DECLINED;
        count -= replied;
    }
    return DONE;
}

/* Fast path for LRANGE. Declines if the range starts more than BLOCK_SEARCH_MAX blocks from the nearer end. */
static int lrange_command(Call *call, Request *r) {
    uint64_t *bucket;
    int64_t start, stop;
    ListView list;
    if (r->argc != 4 || !parse_int64(r->argv[2].data, r->argv[2].size, &start)) return DECLINED;
    if (!parse_int64(r->argv[3].data, r->argv[3].size, &stop) || !find_for_read(call, r, &bucket)) return DECLINED;
    if (!bucket) return reply_array(call, 0);
    if (!open_list(bucket_entry(*bucket), &list)) return DECLINED;
    if (start < 0) start = start + list.count < 0 ? 0 : start + list.count;
    if (stop < 0) stop += list.count;
    if (stop >= list.count) stop = list.count - 1;
    if (stop < start) return reply_array(call, 0);
    return reply_array(call, stop + 1 - start) ? reply_range(call, &list, start, stop + 1 - start) : DECLINED;
}

/* Fast path for LINDEX. Declines if the element is more than BLOCK_SEARCH_MAX blocks from the nearer end. */
static int lindex_command(Call *call, Request *r) {
    uint64_t *bucket;
    int64_t index;
    ListView list;
    if (r->argc != 3 || !find_for_read(call, r, &bucket)) return DECLINED;
    if (!bucket) return reply_nil(call);
    if (!open_list(bucket_entry(*bucket), &list) || !parse_int64(r->argv[2].data, r->argv[2].size, &index)) return DECLINED;
    if (index < 0) index += list.count;
    return index < 0 || index >= list.count ? reply_nil(call) : reply_range(call, &list, index, 1);
}

const HandlerSpec LIST_HANDLERS[] = {
    {"LPUSH", lpush_command, 1},   {"RPUSH", rpush_command, 1},
    {"LPUSHX", lpushx_command, 1}, {"RPUSHX", rpushx_command, 1},
    {"LPOP", lpop_command, 1},     {"RPOP", rpop_command, 1},
    {"LLEN", llen_command, 0},     {"LINDEX", lindex_command, 0},
    {"LRANGE", lrange_command, 0}, {0},
};
