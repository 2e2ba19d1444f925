/* Lists: pushing, popping and reading at both ends. node/commands/lists.py and lists_reading.py define the commands,
 * node/types/list.py the value.
 *
 * A small list is one text (small.h). A big one is a List with blocks, each a Python list of its elements (open) or a bytes object
 * with a zero byte before, between and behind them (sealed). What changes here are the blocks at the ends; where one begins or is
 * opened, Python's methods are called: once in some hundred requests. */
#include "rdb/listpack.h"
#include "store/packed_sequence.h"

enum { PACKED, BLOCKS, COUNT, SIZE, FILL, LOADED, ENDS, STAMP };
static Class LIST_CLASS = {"hashslot.node.types.list", "List", {"packed", "blocks", "count", "size", "fill", "loaded", "_block_ends", "_version_token"}, 0, {0}};
enum { ITEMS, SEALED, SEALED_COUNT, BLOCK_SIZE, BACKWARDS };
static Class BLOCK_CLASS = {"hashslot.node.types.list_blocks", "ListBlock", {"items", "packed", "_count", "size", "backwards"}, 0, {0}};
static const Form LIST_FORM = {LIST, &LIST_CLASS, PACKED, COUNT, LOADED, SIZE};

#define PACKED_MAX 8192             /* bytes of List.packed; the same in node/types/blocks.py */
#define ESTIMATE 8

/* What a request adds: r->argv[2] and all behind it. */
typedef struct { int64_t count; size_t bytes, listpack; int zeros; } Added;

static Added added_by(const Request *r) {
    Added added = {r->argc - 2, 0, 0, 0};
    for (int i = 2; i < r->argc; i++) {
        const Text *text = r->argv + i;
        added.bytes += text->size;
        added.listpack += listpack_text_size(text->at, text->size);
        added.zeros |= memchr(text->at, 0, text->size) != NULL;
    }
    return added;
}

/* Whether a list that is a listpack stays one when this is added. */
static int stays_listpack(const Call *call, int64_t size, int64_t count, const Added *added) {
    int64_t size_max, count_max;
    listpack_room(call->limits->list_size, &size_max, &count_max);
    return size + (int64_t)added->bytes <= size_max && count + added->count <= count_max;
}

/* Pushing ------------------------------------------------------------------------------------------------------------ */

static int push_small(Call *call, Request *r, uint64_t *at, Small *list, int head) {
    Added added = added_by(r);
    size_t grown = added.bytes + (size_t)added.count, size = list->size;
    int64_t count = list->count + added.count;
    if (list->unsettled || added.zeros || size + grown > PACKED_MAX || !stays_listpack(call, list->listpack, list->count, &added)) return DECLINED;
    if (!reply_number(call, count)) return DECLINED;
    char *to = small_change(call, r, at, list, size + grown, count, list->listpack + (int64_t)added.listpack);
    if (!to) return DECLINED;
    memcpy(head ? to + grown : to, list->text, size);
    if (!head) to += size;
    for (int i = 2; i < r->argc; i++) {
        const Text *text = r->argv + (head ? r->argc + 1 - i : i);      /* the last one pushed stands first */
        if (head) *to++ = 0;
        memcpy(to, text->at, text->size);
        to += text->size;
        if (!head) *to++ = 0;
    }
    small_changed(list);
    call->changes = added.count;
    return DONE;
}

static int is_backwards(PyObject *block) { return slot_get(block, &BLOCK_CLASS, BACKWARDS) == Py_True; }

/* A block at an end of a big list, open. first: whether that end is where `items` begins. sized: what has the number of bytes that its elements take, in its slot `size`: the block,
 * or the List while all of it is one listpack. */
typedef struct { PyObject *items, *sized; const Class *class; int slot, whole, first; int64_t size; } End;

static int open_end(PyObject *list, int head, End *end) {
    PyObject *blocks = slot_get(list, &LIST_CLASS, BLOCKS);
    Py_ssize_t count = PyList_GET_SIZE(blocks);
    if (!count || slot_get(list, &LIST_CLASS, LOADED) != Py_False) return 0;
    PyObject *block = PyList_GET_ITEM(blocks, head ? 0 : count - 1);
    if (!class_is(&BLOCK_CLASS, block)) return 0;
    if ((slot_get(block, &BLOCK_CLASS, ITEMS) == Py_None || (!head && is_backwards(block))) && !call_method(block, "unseal", NULL))
        return 0;
    end->first = head && !is_backwards(block);
    end->items = slot_get(block, &BLOCK_CLASS, ITEMS);
    end->whole = slot_get(list, &LIST_CLASS, FILL) == Py_None;
    end->sized = end->whole ? list : block;
    end->class = end->whole ? &LIST_CLASS : &BLOCK_CLASS;
    end->slot = end->whole ? SIZE : BLOCK_SIZE;
    end->size = slot_number(end->sized, end->class, end->slot);
    return PyList_CheckExact(end->items);
}

/* Elements came or went: the numbers that tell of them, and what Python remembers of how it was. False without memory, and nothing
 * has changed. */
static int recount(PyObject *list, const End *end, int64_t count, int64_t size) {
    PyObject *made[] = {PyLong_FromLongLong(count), PyLong_FromLongLong(size)};
    if (!all_made(made, 2)) return 0;
    slot_put(list, &LIST_CLASS, COUNT, made[0]);
    slot_put(end->sized, end->class, end->slot, made[1]);
    slot_clear(list, &LIST_CLASS, ENDS);
    slot_clear(list, &LIST_CLASS, STAMP);
    return 1;
}

/* What a block takes with all of the request's elements; -1 when there is no room for one of them. */
static int64_t block_with(const Request *r, const PyObject *list, const End *end) {
    int64_t size = end->size, count = PyList_GET_SIZE(end->items), size_max, count_max;
    listpack_room(slot_number((PyObject *)list, &LIST_CLASS, FILL), &size_max, &count_max);
    for (int i = 2; i < r->argc; i++) {
        if (size + (int64_t)r->argv[i].size + ESTIMATE > size_max || count++ >= count_max) return -1;
        size += (int64_t)listpack_text_size(r->argv[i].at, r->argv[i].size);
    }
    return size;
}

static int add_element(const End *end, const Text *text) {
    PyObject *element = PyBytes_FromStringAndSize(text->at, (Py_ssize_t)text->size);
    if (element && !list_push(end->items, end->first ? 0 : PyList_GET_SIZE(end->items), element)) return 1;
    PyErr_Clear();
    Py_XDECREF(element);
    return 0;
}

static void remove_element(const End *end) {
    Py_DECREF(list_take(end->items, end->first ? 0 : PyList_GET_SIZE(end->items) - 1));
}

/* The elements do not fit the block at the end: List.push begins others. Of a quicklist it does not ask what the limits are. */
static int push_blocks(const Request *r, PyObject *list, int head) {
    PyObject *values = PyList_New(r->argc - 2), *done = NULL;
    int made = values != NULL;
    for (int i = 2; made && i < r->argc; i++) {
        PyObject *value = PyBytes_FromStringAndSize(r->argv[i].at, (Py_ssize_t)r->argv[i].size);
        if (value) PyList_SET_ITEM(values, i - 2, value);
        else made = 0;
    }
    if (made) done = PyObject_CallMethod(list, "push", "OOO", values, head ? Py_True : Py_False, Py_None);
    PyErr_Clear();
    Py_XDECREF(values);
    Py_XDECREF(done);
    return done ? DONE : DECLINED;
}

static int push_big(Call *call, Request *r, PyObject *list, int head) {
    End end;
    int64_t count = slot_number(list, &LIST_CLASS, COUNT), size, added = r->argc - 2;
    if (!open_end(list, head, &end)) return DECLINED;
    if (end.whole) {
        Added all = added_by(r);
        size = stays_listpack(call, end.size, count, &all) ? end.size + (int64_t)all.listpack : -1;
    } else size = block_with(r, list, &end);
    if ((size < 0 && end.whole) || !reply_number(call, count + added)) return DECLINED;
    call->changes = added;
    if (size < 0) return push_blocks(r, list, head);
    for (int i = 2; i < r->argc; i++)
        if (!add_element(&end, r->argv + i)) {
            for (; i > 2; i--) remove_element(&end);
            return DECLINED;
        }
    if (!recount(list, &end, count + added, size)) {
        while (added--) remove_element(&end);
        return DECLINED;
    }
    return DONE;
}

static int push(Call *call, Request *r, int head, int make) {
    uint64_t *at;
    if (r->argc < 3 || !find_to_write(call, r, &at)) return DECLINED;
    Small list = {.form = &LIST_FORM, .text = "", .size = 1, .listpack = LISTPACK_AROUND};
    if (!at) return make ? push_small(call, r, at, &list, head) : reply_number(call, 0);
    if (small_read(word_entry(*at), &LIST_FORM, &list)) return push_small(call, r, at, &list, head);
    PyObject *object = entry_instance(word_entry(*at), &LIST_CLASS);
    return object ? push_big(call, r, object, head) : DECLINED;
}

static int lpush(Call *call, Request *r) { return push(call, r, 1, 1); }
static int rpush(Call *call, Request *r) { return push(call, r, 0, 1); }
static int lpushx(Call *call, Request *r) { return push(call, r, 1, 0); }
static int rpushx(Call *call, Request *r) { return push(call, r, 0, 0); }

/* Popping ------------------------------------------------------------------------------------------------------------ */

static int pop_small(Call *call, Request *r, uint64_t *at, Small *list, int head) {
    const char *last = list->text + list->size - 1;
    const char *from = head ? list->text : elements_back(last, 1), *to = head ? elements_skip(from, 1) : last;
    size_t size = (size_t)(to - from) - 1;
    if (list->unsettled || !reply_text(call, from + 1, size)) return DECLINED;
    if (list->count == 1) {
        remove_key(call, r->table, r->hash, at);
    } else {
        int64_t listpack = list->listpack - (int64_t)listpack_text_size(from + 1, size);
        char *left = small_change(call, r, at, list, list->size - size - 1, list->count - 1, listpack);
        if (!left) return DECLINED;
        memcpy(left, head ? to : list->text, list->size - size - 1);
        small_changed(list);
    }
    call->changes = 1;
    return DONE;
}

/* Take the last element out of a sealed block that has others and is not the only one. */
static int pop_sealed(Call *call, PyObject *list, PyObject *block) {
    PyObject **sealed = (PyObject **)((char *)block + BLOCK_CLASS.at[SEALED]);
    Text text = text_of(*sealed), last;
    const char *end = text.at + text.size - 1, *from = memrchr(text.at, 0, text.size - 1);
    last = (Text){from + 1, (size_t)(end - from - 1)};
    PyObject *made[] = {
        PyLong_FromLongLong(slot_number(list, &LIST_CLASS, COUNT) - 1),
        PyLong_FromLongLong(slot_number(block, &BLOCK_CLASS, SEALED_COUNT) - 1),
        PyLong_FromLongLong(slot_number(block, &BLOCK_CLASS, BLOCK_SIZE) - (int64_t)listpack_text_size(last.at, last.size)),
    };
    if (!all_made(made, 3)) return DECLINED;
    if (!reply_text(call, last.at, last.size)) {
        for (int i = 0; i < 3; i++) Py_DECREF(made[i]);
        return DECLINED;
    }
    if (_PyBytes_Resize(sealed, from + 1 - text.at)) Py_FatalError("no memory to make a text shorter");
    slot_put(list, &LIST_CLASS, COUNT, made[0]);
    slot_put(block, &BLOCK_CLASS, SEALED_COUNT, made[1]);
    slot_put(block, &BLOCK_CLASS, BLOCK_SIZE, made[2]);
    slot_clear(list, &LIST_CLASS, ENDS);
    slot_clear(list, &LIST_CLASS, STAMP);
    call->changes = 1;
    return DONE;
}

/* Whether the last block is one for `pop_sealed`. Nobody else may refer to its text, which changes where it is. */
static PyObject *sealed_tail(PyObject *list) {
    PyObject *blocks = slot_get(list, &LIST_CLASS, BLOCKS);
    Py_ssize_t count = PyList_GET_SIZE(blocks);
    PyObject *block = count > 1 && slot_get(list, &LIST_CLASS, LOADED) == Py_False ? PyList_GET_ITEM(blocks, count - 1) : NULL;
    if (!block || !class_is(&BLOCK_CLASS, block) || slot_get(block, &BLOCK_CLASS, ITEMS) != Py_None) return NULL;
    return slot_number(block, &BLOCK_CLASS, SEALED_COUNT) > 1 && Py_REFCNT(slot_get(block, &BLOCK_CLASS, SEALED)) == 1 ? block : NULL;
}

static int pop_big(Call *call, PyObject *list, int head) {
    End end;
    int64_t count = slot_number(list, &LIST_CLASS, COUNT) - 1, size_max, count_max;
    PyObject *sealed = head ? NULL : sealed_tail(list);
    if (sealed) return pop_sealed(call, list, sealed);
    if (!open_end(list, head, &end)) return DECLINED;
    PyObject *blocks = slot_get(list, &LIST_CLASS, BLOCKS);
    Py_ssize_t last = PyList_GET_SIZE(end.items) - 1, count_of_blocks = PyList_GET_SIZE(blocks);
    if (!last && (end.whole || count_of_blocks < 3)) return DECLINED;       /* it may become a listpack, or nothing */
    Text text = text_of(PyList_GET_ITEM(end.items, end.first ? 0 : last));
    int64_t size = end.size - (int64_t)listpack_text_size(text.at, text.size);
    if (!end.whole && count_of_blocks == 1) {
        listpack_limits(call->limits->list_size, &size_max, &count_max);
        if (size <= size_max / 2 && count <= count_max / 2) return DECLINED;
    }
    if (!reply_text(call, text.at, text.size) || !recount(list, &end, count, size)) return DECLINED;
    if (last) remove_element(&end);
    else Py_DECREF(list_take(blocks, head ? 0 : count_of_blocks - 1));
    call->changes = 1;
    return DONE;
}

static int pop(Call *call, Request *r, int head) {
    uint64_t *at;
    if (r->argc != 2 || !find_to_write(call, r, &at)) return DECLINED;
    if (!at) return reply_nil(call);
    Small list;
    if (small_read(word_entry(*at), &LIST_FORM, &list)) return pop_small(call, r, at, &list, head);
    PyObject *object = entry_instance(word_entry(*at), &LIST_CLASS);
    return object ? pop_big(call, object, head) : DECLINED;
}

static int lpop(Call *call, Request *r) { return pop(call, r, 1); }
static int rpop(Call *call, Request *r) { return pop(call, r, 0); }

/* Reading ------------------------------------------------------------------------------------------------------------ */

/* A list to be read: a small one, or the object of a big one. */
typedef struct { Small small; PyObject *big; int64_t count; } Read;

static int read_list(const Entry *entry, Read *list) {
    list->big = NULL;
    if (small_read(entry, &LIST_FORM, &list->small)) list->count = list->small.count;
    else if ((list->big = entry_instance(entry, &LIST_CLASS))) list->count = slot_number(list->big, &LIST_CLASS, COUNT);
    else return 0;
    return 1;
}

static int llen(Call *call, Request *r) {
    uint64_t *at;
    Read list;
    if (r->argc != 2 || !find_to_read(call, r, &at)) return DECLINED;
    if (!at) return reply_number(call, 0);
    return read_list(word_entry(*at), &list) ? reply_number(call, list.count) : DECLINED;
}

/* Reply `count` elements of a text that has `all`, from index `start` on. */
static int reply_packed(Call *call, const char *text, size_t size, int64_t all, int64_t start, int64_t count) {
    const char *end = text + size;
    const char *at = start <= all / 2 ? elements_skip(text, start) : elements_back(end - 1, all - start);
    for (; count; count--) {
        const char *next = element_end(at, end);
        if (!reply_element(call, at + 1, (size_t)(next - at) - 1)) return DECLINED;
        at = next;
    }
    return DONE;
}

static int64_t block_count(PyObject *block) {
    PyObject *items = slot_get(block, &BLOCK_CLASS, ITEMS);
    return PyList_CheckExact(items) ? PyList_GET_SIZE(items) : slot_number(block, &BLOCK_CLASS, SEALED_COUNT);
}

/* Reply up to `count` elements of a block, from index `start` on. How many; -1 without memory. */
static int64_t reply_block(Call *call, PyObject *block, int64_t start, int64_t count) {
    PyObject *items = slot_get(block, &BLOCK_CLASS, ITEMS);
    int64_t all = block_count(block);
    if (count > all - start) count = all - start;
    if (!PyList_CheckExact(items)) {
        Text text = text_of(slot_get(block, &BLOCK_CLASS, SEALED));
        return reply_packed(call, text.at, text.size, all, start, count) ? count : -1;
    }
    for (int64_t at = start; at < start + count; at++) {
        Text text = text_of(PyList_GET_ITEM(items, is_backwards(block) ? all - 1 - at : at));
        if (!reply_element(call, text.at, text.size)) return -1;
    }
    return count;
}

#define BLOCKS_PASSED 200       /* to find an element; in a longer list Python looks for it, which remembers where its blocks end */

/* The block that has the element at *index, which becomes its index there; -1 when that is for Python to find. */
static Py_ssize_t block_of(PyObject *blocks, int64_t all, int64_t *index) {
    Py_ssize_t count = PyList_GET_SIZE(blocks), at = 0;
    int backwards = *index > all / 2;
    int64_t left = backwards ? all - *index : *index;       /* elements from the one that is looked for to the end */
    for (; at < count && at < BLOCKS_PASSED; at++) {
        PyObject *block = PyList_GET_ITEM(blocks, backwards ? count - 1 - at : at);
        if (!class_is(&BLOCK_CLASS, block)) return -1;
        int64_t here = block_count(block);
        if (backwards ? left <= here : left < here) {
            *index = backwards ? here - left : left;
            return backwards ? count - 1 - at : at;
        }
        left -= here;
    }
    return -1;
}

/* Reply elements that are there. */
static int reply_range(Call *call, const Read *list, int64_t start, int64_t count) {
    if (!list->big) return reply_packed(call, list->small.text, list->small.size, list->count, start, count);
    PyObject *blocks = slot_get(list->big, &LIST_CLASS, BLOCKS);
    Py_ssize_t at = block_of(blocks, list->count, &start);
    if (at < 0) return DECLINED;
    for (; count; at++, start = 0) {
        int64_t done = reply_block(call, PyList_GET_ITEM(blocks, at), start, count);
        if (done < 0) return DECLINED;
        count -= done;
    }
    return DONE;
}

static int lrange(Call *call, Request *r) {
    uint64_t *at;
    int64_t start, stop;
    Read list;
    if (r->argc != 4 || !read_number(r->argv[2].at, r->argv[2].size, &start)) return DECLINED;
    if (!read_number(r->argv[3].at, r->argv[3].size, &stop) || !find_to_read(call, r, &at)) return DECLINED;
    if (!at) return reply_array(call, 0);
    if (!read_list(word_entry(*at), &list)) return DECLINED;
    if (start < 0) start = start + list.count < 0 ? 0 : start + list.count;
    if (stop < 0) stop += list.count;
    if (stop >= list.count) stop = list.count - 1;
    if (stop < start) return reply_array(call, 0);
    return reply_array(call, stop + 1 - start) ? reply_range(call, &list, start, stop + 1 - start) : DECLINED;
}

static int lindex(Call *call, Request *r) {
    uint64_t *at;
    int64_t index;
    Read list;
    if (r->argc != 3 || !find_to_read(call, r, &at)) return DECLINED;
    if (!at) return reply_nil(call);
    if (!read_list(word_entry(*at), &list) || !read_number(r->argv[2].at, r->argv[2].size, &index)) return DECLINED;
    if (index < 0) index += list.count;
    return index < 0 || index >= list.count ? reply_nil(call) : reply_range(call, &list, index, 1);
}

const Native LISTS[] = {
    {"LPUSH", lpush, 1}, {"RPUSH", rpush, 1}, {"LPUSHX", lpushx, 1}, {"RPUSHX", rpushx, 1}, {"LPOP", lpop, 1}, {"RPOP", rpop, 1},
    {"LLEN", llen, 0}, {"LINDEX", lindex, 0}, {"LRANGE", lrange, 0}, {0},
};
