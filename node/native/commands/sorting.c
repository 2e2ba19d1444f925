/* Fast paths for SORT and SORT_RO, which node/commands/generic/sorting.py defines. commands/handler.h lists the cases in
 * which every handler declines. These also decline for a second BY, for a pattern that names a key of another type, and for
 * a sorted set in the listpack encoding, which Python converts. */
#include "commands/hash_value.h"
#include "algorithms/sort.h"
#include "commands/list_value.h"
#include "commands/reply_bound.h"
#include "commands/set_value.h"
#include "commands/sorted_set_value.h"
#include "commands/string_value.h"
#include "net/engine.h"
#include <float.h>

enum { GETS_MAX = 8 }; /* with more, Python limits the repeated data */

/* Options --------------------------------------------------------------------------------------------------------------- */

/* A pattern of BY or GET. An element goes between `prefix` and `suffix`. `field.data` is NULL unless it names a hash. */
typedef struct {
    Slice prefix, suffix, field;
    int has_star, is_element;
} Pattern;

/* `step` is -1 for DESC. `store` is the index of the destination, or 0. A negative `limit` means no limit. */
typedef struct {
    Pattern by, gets[GETS_MAX];
    int has_by, get_count, is_alpha, step, store;
    int64_t offset, limit;
} SortOptions;

/* Split a pattern. Return false if it has a zero byte. */
static int parse_pattern(const Slice *text, Pattern *pattern) {
    const char *end = text->data + text->size, *star = memchr(text->data, '*', text->size);
    *pattern = (Pattern){.has_star = star != NULL, .is_element = text->size == 1 && *text->data == '#'};
    if (star) {
        const char *arrow = star + 1;
        while (arrow < end && !(end - arrow > 2 && arrow[0] == '-' && arrow[1] == '>')) arrow++;
        pattern->prefix = (Slice){text->data, (size_t)(star - text->data)};
        pattern->suffix = (Slice){star + 1, (size_t)(arrow - star - 1)};
        if (arrow < end) pattern->field = (Slice){arrow + 2, (size_t)(end - arrow - 2)};
    }
    return !memchr(text->data, 0, text->size);
}

/* Return whether all keys that a pattern can name are certainly in the slot of the request. */
static int is_pattern_local(const Call *call, const Request *r, const Slice *text) {
    size_t tag_size;
    if (call->slots->count == 1) return 1;
    const char *tag = find_hash_tag(text->data, text->size, &tag_size);
    for (const char *ptr = text->data; tag && ptr < tag + tag_size; ptr++)
        if (strchr("*?[\\", *ptr)) return 0;
    return tag && table_for_key(call->slots, text->data, text->size) == r->table;
}

/* Parse the options. The dispatcher has checked only the first key, so this checks the slots of the others. */
static int parse_options(const Call *call, const Request *r, int may_store, SortOptions *options) {
    for (int i = 2; i < r->argc; i++) {
        const Slice *option = r->argv + i, *value = option + 1;
        if (is_keyword(option, "ASC")) options->step = 1;
        else if (is_keyword(option, "DESC")) options->step = -1;
        else if (is_keyword(option, "ALPHA")) options->is_alpha = 1;
        else if (++i == r->argc) return 0;
        else if (is_keyword(option, "LIMIT")) {
            if (!parse_int_arg(r, i, &options->offset) || !parse_int_arg(r, ++i, &options->limit)) return 0;
        } else if (is_keyword(option, "BY")) {
            if (options->has_by++ || !parse_pattern(value, &options->by)) return 0;
            if (options->by.has_star && !is_pattern_local(call, r, value)) return 0;
        } else if (is_keyword(option, "GET") && options->get_count < GETS_MAX) {
            Pattern *pattern = &options->gets[options->get_count++];
            if (!parse_pattern(value, pattern) || !(pattern->is_element || is_pattern_local(call, r, value))) return 0;
        } else if (may_store && is_keyword(option, "STORE")) {
            if (table_for_key(call->slots, value->data, value->size) != r->table) return 0;
            options->store = i;
        } else return 0;
    }
    return !((const Engine *)call)->acl;
}

/* Lookups --------------------------------------------------------------------------------------------------------------- */

/* Set *value to what a pattern names for an element; `data` is NULL if that does not exist. Valid until the next call. */
static int find_by_pattern(Call *call, const Request *r, const Pattern *pattern, const Slice *element, Slice *value) {
    static Buffer name = SCRATCH_BUFFER;
    static StringRef string;
    HashRef hash;
    *value = pattern->is_element ? *element : (Slice){NULL, 0};
    if (!pattern->has_star) return DONE;
    if (call->notifies_misses) return DECLINED; /* the key of an event must be in the request */
    size_t start = pattern->prefix.size, end = start + element->size, size = end + pattern->suffix.size;
    if (!buffer_reserve(&name, size + 1)) return DECLINED;
    copy_bytes(name.data, pattern->prefix.data, start);
    copy_bytes(name.data + start, element->data, element->size);
    copy_bytes(name.data + end, pattern->suffix.data, pattern->suffix.size);
    Slice args[] = {r->argv[0], {name.data, size}};
    Request lookup = {.argc = 2, .argv = args, .first_key = 1, .table = r->table, .hash = hash_bytes(name.data, size)};
    if (pattern->field.data) return open_hash(call, &lookup, 0, &hash) && hash_get(&hash, &pattern->field, value);
    if (!open_string(call, &lookup, 1, 0, &string)) return DECLINED;
    if (string.key.entry) *value = string.text;
    return DONE;
}

/* Copies of the values that patterns have named, one after the other. */
static Buffer copies = SCRATCH_BUFFER;

/* Append a value to `copies`, which may move them. Declines if they become so large that Python must limit them. */
static int copy_value(const Slice *value) {
    return copies.size + value->size <= NATIVE_REPLY_MAX && buffer_reserve(&copies, 1)
           && buffer_append(&copies, value->data, value->size);
}

/* Point *value to its copy at *offset, and advance *offset to the next. */
static inline void locate_copy(Slice *value, size_t *offset) {
    value->data = copies.data + *offset;
    *offset += value->size;
}

/* Elements -------------------------------------------------------------------------------------------------------------- */

/* The collection that is sorted. A missing key is an empty list. */
typedef struct {
    int is_set, is_zset;
    int64_t count;
    ListRef list;
    SetRef set;
    Zset zset;
} Source;

static int open_source(Call *call, Request *r, Source *source) {
    source->is_set = holds_type(r, 1, "set");
    source->is_zset = !source->is_set && holds_type(r, 1, "zset");
    if (source->is_set) {
        if (!open_set(call, r, 1, 0, &source->set)) return DECLINED;
        source->count = set_count(&source->set);
    } else if (source->is_zset) {
        if (!zset_open(call, r, 1, 0, &source->zset) || source->zset.is_listpack || source->zset.needs_encoding)
            return DECLINED;
        source->count = source->zset.count;
    } else {
        if (!open_list(call, r, 1, 0, &source->list)) return DECLINED;
        source->count = source->list.count;
    }
    return DONE;
}

/* Read all members of a set into `elements`. */
static int read_set(const SetRef *set, int64_t count, Slice *elements) {
    static Buffer digits = SCRATCH_BUFFER;
    SetIterator it = {.set = set};
    if (set->form == AS_INTSET && !buffer_reserve(&digits, (size_t)count * INT64_DIGITS)) return DECLINED;
    for (int64_t i = 0; i < count && set_next(&it, elements + i); i++)
        if (set->form == AS_INTSET)
            elements[i].data = memcpy(digits.data + i * INT64_DIGITS, elements[i].data, elements[i].size);
    return DONE;
}

/* Return `count` elements after the first `skipped`, in the direction of `step` unless the source is a set. Return NULL if
 * the handler must decline. */
static const Slice *read_elements(const Source *source, int64_t skipped, int64_t count, int step) {
    static Buffer storage = SCRATCH_BUFFER;
    ListIterator list;
    ZsetIterator zset;
    int64_t first = step > 0 ? skipped : source->count - 1 - skipped, size = source->is_set ? source->count : count;
    Slice *elements = (Slice *)(void *)buffer_reserve(&storage, ((size_t)size + 1) * sizeof(Slice));
    if (!elements || !count) return elements;
    if (source->is_set) return read_set(&source->set, size, elements) ? elements + skipped : NULL;
    if (source->is_zset) zset_seek(&source->zset, first, step, &zset);
    else if (!list_iterate(&source->list, first, step, &list)) return NULL;
    for (int64_t i = 0; i < count; i++) {
        if (source->is_zset) zset_next(&zset, elements + i);
        else elements[i] = list_next(&list);
    }
    return elements;
}

/* Sorting --------------------------------------------------------------------------------------------------------------- */

/* Parse a numeric weight. One that is missing or empty is 0. */
static int parse_weight(const Slice *text, double *number) {
    *number = 0;
    return !text->size || (parse_double(text->data, text->size, number) && (!*number || fabs(*number) >= DBL_MIN));
}

/* Return the items of `count` elements in order, each with the index of its element as its tag, or NULL if the handler
 * must decline. */
static const SortItem *sort_elements(Call *call, const Request *r, const SortOptions *options, const Slice *elements,
                                     int64_t count) {
    SortItem *items = reserve_sort_items(count);
    int has_text_weights = options->is_alpha && options->has_by;
    size_t offset = copies.size = 0;
    for (int64_t i = 0; items && i < count; i++) {
        Slice weight = elements[i];
        if (options->has_by && !find_by_pattern(call, r, &options->by, elements + i, &weight)) return NULL;
        items[i] = (SortItem){weight.data != NULL, has_text_weights ? weight : elements[i], (uint64_t)i};
        if (has_text_weights ? !copy_value(&weight) : !options->is_alpha && !parse_weight(&weight, &items[i].score))
            return NULL;
    }
    for (int64_t i = 0; items && has_text_weights && i < count; i++) locate_copy(&items[i].text, &offset);
    return items && sort_items(items, count, options->step) ? items : NULL;
}

/* The elements of the result, before GET is applied: `elements` in the order of `items`, or in their own if that is NULL. */
typedef struct {
    const Slice *elements;
    const SortItem *items;
    int64_t count;
} Selection;

/* Open the request's key, sort its elements and apply LIMIT. */
static int select_elements(Call *call, Request *r, SortOptions *options, Selection *selection) {
    Source source;
    if (!open_source(call, r, &source)) return DECLINED;
    int64_t skipped = options->offset < 0 ? 0 : options->offset < source.count ? options->offset : source.count;
    *selection = (Selection){.count = source.count - skipped};
    if (options->limit >= 0 && options->limit < selection->count) selection->count = options->limit;
    if (options->has_by && !options->by.has_star) {
        if (!source.is_set || !options->store) {
            /* A script gets the members of a set in order. */
            if (source.is_set && ((const Engine *)call)->atomic_depth) return DECLINED;
            return (selection->elements = read_elements(&source, skipped, selection->count, options->step)) != NULL;
        }
        options->has_by = 0;
        options->is_alpha = 1;
    }
    if (!(selection->elements = read_elements(&source, 0, source.count, 1))) return DECLINED;
    if (!(selection->items = sort_elements(call, r, options, selection->elements, source.count))) return DECLINED;
    selection->items += skipped;
    return DONE;
}

/* Commands -------------------------------------------------------------------------------------------------------------- */

/* Replace the key at argv[index] with a list of `count` values, which are in `copies`, or delete it if there are none. */
static int store_list(Call *call, Request *r, int index, Slice *values, int64_t count) {
    ListRef list;
    size_t offset = 0;
    if (count > INT_MAX || !reply_integer(call, count) || !open_for_overwrite(call, r, index, &list.key)) return DECLINED;
    if (!count) return delete_destination(call, &list.key);
    for (int64_t i = 0; i < count; i++) locate_copy(values + i, &offset);
    list_clear(call->limits, &list);
    key_modified_times(call, &list.key, "sortstore", count);
    return list_push(&list, values, (int)count, 0) && list_save(&list);
}

static int run_sort(Call *call, Request *r, int may_store) {
    static Buffer stored = SCRATCH_BUFFER; /* an array of Slice */
    SortOptions options = {.step = 1, .limit = -1};
    Selection selection;
    if (!parse_options(call, r, may_store, &options) || !select_elements(call, r, &options, &selection)) return DECLINED;
    if (!options.get_count) options.gets[options.get_count++].is_element = 1;
    int64_t count = selection.count * options.get_count;
    if (!options.store && !reply_array(call, count)) return DECLINED;
    stored.size = copies.size = 0;
    for (int64_t i = 0; i < selection.count; i++) {
        const Slice *element = selection.elements + (selection.items ? (int64_t)selection.items[i].tag : i);
        for (const Pattern *pattern = options.gets; pattern < options.gets + options.get_count; pattern++) {
            Slice value;
            if (!find_by_pattern(call, r, pattern, element, &value)) return DECLINED;
            int ok = options.store ? copy_value(&value) && buffer_append(&stored, (const char *)&value, sizeof value)
                     : value.data  ? reply_slice(call, &value)
                                   : reply_nil(call);
            if (!ok) return DECLINED;
        }
    }
    return !options.store || store_list(call, r, options.store, (Slice *)(void *)stored.data, count);
}

static int sort_command(Call *call, Request *r) { return journal_end(run_sort(call, r, 1)); }

static int sort_ro_command(Call *call, Request *r) { return journal_end(run_sort(call, r, 0)); }

static const HandlerSpec HANDLERS[] = {{"SORT", sort_command, CMD_WRITE}, {"SORT_RO", sort_ro_command, CMD_READ}, {0}};
REGISTER_HANDLERS(HANDLERS)
