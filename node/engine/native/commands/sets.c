/* Fast paths for set commands. node/commands/sets/commands.py defines the commands, and node/types/set.py the three
 * forms: an intset, members packed in one string, or a table.
 *
 * In addition to the cases in commands/handler.h, all handlers here decline for a small set whose encoding has not been
 * chosen yet. Writes decline if they would convert a set to a table. */
#include "bridge/pyclass.h"
#include "store/fields.h"
#include "store/packed.h"

static ClassLayout SET_CLASS = {.module = "hashslot.node.types.set", .name = "Set", .slots = {"store", "table", "loaded"}};

enum { STORE, TABLE, LOADED };

enum { DIGITS = 20, INTSET_MAX = 1 << 30 };

/* A set that was looked up. `kind` is SET or INTSET if it is packed in its entry, or OBJECT if it is in a table. */
typedef struct {
    unsigned kind;
    Slice packed;
    SlotTables *members;
} SetView;

/* Intsets --------------------------------------------------------------------------------------------------------------- */

/* Return the bytes per integer, which the type code in the first byte determines. */
static inline size_t intset_width(const Slice *packed) { return *packed->data == 'h' ? 2 : *packed->data == 'i' ? 4 : 8; }

/* Return the number of integers. */
static inline int64_t intset_count(const Slice *packed) { return (int64_t)((packed->size - 1) / intset_width(packed)); }

/* Return the integer at `index`. */
static inline int64_t intset_get(const Slice *packed, int64_t index) {
    size_t width = intset_width(packed);
    const char *ptr = packed->data + 1 + (size_t)index * width;
    int16_t value16;
    int32_t value32;
    if (width == 2) {
        memcpy(&value16, ptr, 2);
        return value16;
    }
    if (width == 4) {
        memcpy(&value32, ptr, 4);
        return value32;
    }
    return (int64_t)load8(ptr);
}

/* Return the index of the first integer that is not less than `number`. */
static int64_t intset_search(const Slice *packed, int64_t number) {
    int64_t low = 0, high = intset_count(packed);
    while (low < high) {
        int64_t middle = (low + high) / 2;
        if (intset_get(packed, middle) < number) low = middle + 1;
        else high = middle;
    }
    return low;
}

/* Return whether `member` is an integer in the intset. */
static int intset_contains(const Slice *packed, const Slice *member) {
    int64_t number;
    if (!parse_int64(member->data, member->size, &number)) return 0;
    int64_t index = intset_search(packed, number);
    return index < intset_count(packed) && intset_get(packed, index) == number;
}

/* Lookup ---------------------------------------------------------------------------------------------------------------- */

/* Pack the store (bytes or an array) of a small set that Python has unpacked into its entry again. */
static int repack_set(Call *call, Request *r, uint64_t *bucket, PyObject *store) {
    Py_buffer view;
    if (PyObject_GetBuffer(store, &view, PyBUF_FORMAT)) {
        PyErr_Clear();
        return DECLINED;
    }
    int is_text = PyBytes_Check(store);
    int failed = draft_begin(view.format, !is_text) || buffer_append(&draft, view.buf, (size_t)view.len);
    PyBuffer_Release(&view);
    return failed ? DECLINED : draft_store(call, r, bucket, is_text ? SET : INTSET);
}

/* Look up the set at the request's key. Return false if the handler must decline. */
static int find_set(Call *call, Request *r, int writes, uint64_t **bucket, SetView *set) {
    *set = (SetView){SET, {NULL, 0}, NULL};
    if (!find_key(call, r->table, r->hash, &r->argv[1], writes, bucket)) return 0;
    if (!*bucket) return 1;
    Entry *e = bucket_entry(**bucket);
    if (entry_kind(e) == OBJECT) {
        PyObject *object = entry_instance(e, &SET_CLASS);
        if (!object) return 0;
        PyObject *store = attr_get(object, &SET_CLASS, STORE);
        int is_table = attr_get(object, &SET_CLASS, TABLE) == Py_True;
        int has_encoding = attr_get(object, &SET_CLASS, LOADED) == Py_False;
        if ((set->members = as_field_table(store))) {
            set->kind = OBJECT;
            return !writes || (is_table && has_encoding);
        }
        if (Py_REFCNT(object) > 1 || !has_encoding || !repack_set(call, r, *bucket, store)) return 0;
        e = bucket_entry(**bucket);
    }
    set->kind = entry_kind(e);
    set->packed = (Slice){entry_value(e), entry_value_size(e)};
    return set->kind == SET || set->kind == INTSET;
}

/* Return the number of members. */
static int64_t count_members(const SetView *set) {
    if (set->members) return (int64_t)set->members->key_count;
    if (!set->packed.data) return 0;
    return set->kind == INTSET ? intset_count(&set->packed) : (int64_t)count_byte(set->packed.data, set->packed.size, 0) - 1;
}

/* Return the zero byte before `member` in a packed set, or NULL if it is not a member. */
static const char *find_packed_member(const Slice *packed, const Slice *member) {
    const char *found = find_delimited(packed->data, packed->size, 0, member, 0);
    return found && memchr(member->data, 0, member->size) ? NULL : found;
}

/* Return whether a set of any form contains `member`. */
static int set_contains(const SetView *set, const Slice *member) {
    if (set->members) return field_find(set->members, member) != NULL;
    if (!set->packed.data) return 0;
    return set->kind == INTSET ? intset_contains(&set->packed, member) : find_packed_member(&set->packed, member) != NULL;
}

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* Fast path for SISMEMBER. */
static int sismember_command(Call *call, Request *r) {
    uint64_t *bucket;
    SetView set;
    if (r->argc != 3 || !find_set(call, r, 0, &bucket, &set)) return DECLINED;
    return reply_integer(call, set_contains(&set, &r->argv[2]));
}

/* Fast path for SMISMEMBER. */
static int smismember_command(Call *call, Request *r) {
    uint64_t *bucket;
    SetView set;
    if (r->argc < 3 || !find_set(call, r, 0, &bucket, &set) || !reply_array(call, r->argc - 2)) return DECLINED;
    for (int i = 2; i < r->argc; i++)
        if (!reply_integer(call, set_contains(&set, &r->argv[i]))) return DECLINED;
    return DONE;
}

/* Fast path for SCARD. */
static int scard_command(Call *call, Request *r) {
    uint64_t *bucket;
    SetView set;
    return r->argc == 2 && find_set(call, r, 0, &bucket, &set) ? reply_integer(call, count_members(&set)) : DECLINED;
}

/* Reply with an integer as a bulk string. */
static int reply_integer_as_bulk(Call *call, int64_t number) {
    char digits[DIGITS];
    return reply_bulk(call, digits, (size_t)format_int64(digits, number));
}

/* Fast path for SMEMBERS. */
static int smembers_command(Call *call, Request *r) {
    uint64_t *bucket;
    SetView set;
    if (r->argc != 2 || !find_set(call, r, 0, &bucket, &set)) return DECLINED;
    int64_t count = count_members(&set);
    if (!reply_set(call, count)) return DECLINED;
    if (set.members) {
        TableIterator it = iterator_at(set.members, 0, 1, 0);
        for (uint64_t *member_bucket; (member_bucket = iterator_next(&it));) {
            Slice member = field_name(bucket_entry(*member_bucket));
            if (!reply_bulk(call, member.data, member.size)) return DECLINED;
        }
    } else if (set.kind == INTSET) {
        for (int64_t i = 0; i < count; i++)
            if (!reply_integer_as_bulk(call, intset_get(&set.packed, i))) return DECLINED;
    } else {
        const char *text = set.packed.data + 1;
        for (int64_t i = 0; i < count; i++) {
            size_t size = strlen(text); /* each member ends with a zero byte */
            if (!reply_bulk(call, text, size)) return DECLINED;
            text += size + 1;
        }
    }
    return DONE;
}

/* Adding a new member to the set in the draft: each returns 0, or -1 if the handler must decline ------------------------ */

/* Convert the intset to the wider type `code`. */
static int widen_intset(char code) {
    static Buffer old;
    old.size = 0;
    if (buffer_append(&old, draft.data, draft.size)) return -1;
    Slice packed = {old.data, old.size};
    draft.size = 0;
    if (buffer_append(&draft, &code, 1)) return -1;
    for (int64_t i = 0; i < intset_count(&packed); i++) {
        int64_t number = intset_get(&packed, i);
        if (buffer_append(&draft, (char *)&number, code == 'i' ? 4 : 8)) return -1; /* little-endian */
    }
    return 0;
}

/* Insert an integer into the intset. */
static int add_to_intset(const Limits *limits, int64_t number) {
    char code = number == (int16_t)number ? 'h' : number == (int32_t)number ? 'i' : 'q';
    Slice packed = {draft.data, draft.size};
    int64_t index = intset_search(&packed, number), count = intset_count(&packed);
    if (count >= limits->set_intset || count >= INTSET_MAX) return -1;
    if (code > *draft.data && widen_intset(code)) return -1;
    packed.data = draft.data;
    size_t width = intset_width(&packed);
    return draft_splice(1 + (size_t)index * width, 0, (char *)&number, width);
}

/* Convert the intset to a packed set, because `member` is not an integer. */
static int convert_intset_to_packed(const Limits *limits, const Slice *member) {
    static Buffer old;
    char digits[DIGITS + 1];
    old.size = 0;
    if (buffer_append(&old, draft.data, draft.size)) return -1;
    Slice packed = {old.data, old.size};
    int64_t count = intset_count(&packed);
    if (count >= limits->set_entries || (int64_t)member->size > limits->set_value) return -1;
    for (int64_t i = 0; i < count; i += count > 1 ? count - 1 : 1) /* the first or the last is the longest */
        if (format_int64(digits, intset_get(&packed, i)) > limits->set_value) return -1;
    draft.size = 0;
    if (buffer_append(&draft, "", 1)) return -1;
    for (int64_t i = 0; i < count; i++) {
        int size = format_int64(digits, intset_get(&packed, i));
        digits[size] = 0;
        if (buffer_append(&draft, digits, (size_t)size + 1)) return -1;
    }
    return 0;
}

/* Append a member to the packed set. */
static int add_to_packed(const Limits *limits, const Slice *member) {
    if ((int64_t)member->size > limits->set_value || memchr(member->data, 0, member->size)) return -1;
    /* Each member takes at least one byte, so a short set needs no counting. */
    int64_t max_members = limits->set_entries;
    if ((int64_t)draft.size > max_members && (int64_t)count_byte(draft.data, draft.size, 0) > max_members) return -1;
    return buffer_append(&draft, member->data, member->size) || buffer_append(&draft, "", 1) ? -1 : 0;
}

/* Add a member, and update *kind if that converts an intset. */
static int add_to_draft(const Limits *limits, unsigned *kind, const Slice *member) {
    int64_t number;
    if (*kind == INTSET) {
        if (parse_int64(member->data, member->size, &number)) return add_to_intset(limits, number);
        if (convert_intset_to_packed(limits, member)) return -1;
        *kind = SET;
    }
    return add_to_packed(limits, member);
}

/* Writing --------------------------------------------------------------------------------------------------------------- */

/* Add `count` members to a large set. Return how many are new, or -1 if out of memory, in which case some may have been
 * added. */
static int64_t add_to_table(SlotTables *members, const Slice *added, int count) {
    static const Slice empty = {"", 0};
    int64_t total = 0;
    for (int i = 0; i < count; i++) {
        int is_new = field_set(members, &added[i], &empty);
        if (is_new < 0) return -1;
        total += is_new;
    }
    return total;
}

/* Add the request's members to a packed or new set. Return how many are new, or -1 if the handler must decline. */
static int64_t add_to_small_set(Call *call, Request *r, uint64_t *bucket, SetView *set) {
    const Limits *limits = call->limits;
    int count = r->argc - 2;
    int64_t number, added = 0;
    if (!bucket) { /* the first member and the number of members determine the form */
        set->kind = count <= limits->set_intset && parse_int64(r->argv[2].data, r->argv[2].size, &number) ? INTSET : SET;
        set->packed = (Slice){set->kind == INTSET ? "h" : "", 1};
    }
    if ((count > 1 || !bucket) && count > (set->kind == INTSET ? limits->set_intset : limits->set_entries)) return -1;
    for (const Slice *member = &r->argv[2]; member < r->argv + r->argc; member++) {
        if (set_contains(set, member)) continue;
        if (!added++ && draft_begin(set->packed.data, set->packed.size)) return -1;
        if (add_to_draft(limits, &set->kind, member)) return -1;
        set->packed = (Slice){draft.data, draft.size};
    }
    return added && !draft_store(call, r, bucket, set->kind) ? -1 : added;
}

/* Fast path for SADD. */
static int sadd_command(Call *call, Request *r) {
    uint64_t *bucket;
    SetView set;
    if (r->argc < 3 || !find_set(call, r, 1, &bucket, &set) || !buffer_reserve(call->out, 24)) return DECLINED;
    int64_t added =
        set.members ? add_to_table(set.members, &r->argv[2], r->argc - 2) : add_to_small_set(call, r, bucket, &set);
    if (added < 0) return DECLINED;
    call->changes = added;
    return reply_integer(call, added);
}

/* Remove a member from the set in the draft. Return whether it was a member. */
static int remove_from_draft(unsigned kind, const Slice *member) {
    Slice packed = {draft.data, draft.size};
    int64_t number;
    if (kind == SET) {
        const char *found = find_packed_member(&packed, member);
        return found && !draft_splice((size_t)(found - draft.data), member->size + 1, "", 0);
    }
    if (!intset_contains(&packed, member) || !parse_int64(member->data, member->size, &number)) return 0;
    size_t width = intset_width(&packed);
    return !draft_splice(1 + (size_t)intset_search(&packed, number) * width, width, "", 0);
}

/* Remove `count` members, and delete the key if the set becomes empty. Return how many were members, or -1 if out of
 * memory. */
static int64_t remove_members(Call *call, Request *r, uint64_t *bucket, const SetView *set, const Slice *to_remove,
                              int count) {
    int64_t removed = 0;
    int is_empty;
    if (set->members) {
        for (int i = 0; i < count; i++) removed += field_remove(set->members, &to_remove[i]);
        is_empty = !set->members->key_count;
    } else {
        if (draft_begin(set->packed.data, set->packed.size)) return -1;
        for (int i = 0; i < count; i++) removed += remove_from_draft(set->kind, &to_remove[i]);
        is_empty = draft.size == 1;
        if (removed && !is_empty && !draft_store(call, r, bucket, set->kind)) return -1;
    }
    if (is_empty) remove_key(call, r->table, r->hash, bucket);
    return removed;
}

/* Fast path for SREM. */
static int srem_command(Call *call, Request *r) {
    uint64_t *bucket;
    SetView set;
    if (r->argc < 3 || !find_set(call, r, 1, &bucket, &set) || !buffer_reserve(call->out, 24)) return DECLINED;
    int64_t removed = bucket ? remove_members(call, r, bucket, &set, &r->argv[2], r->argc - 2) : 0;
    if (removed < 0) return DECLINED;
    call->changes = removed;
    return reply_integer(call, removed);
}

/* Return a random member of a non-empty set. An integer is formatted into `digits`. */
static Slice random_member(const SetView *set, char *digits) {
    if (set->members) return field_name(table_random(set->members->tables));
    int64_t index = (int64_t)random_below((uint64_t)count_members(set));
    if (set->kind == INTSET) return (Slice){digits, (size_t)format_int64(digits, intset_get(&set->packed, index))};
    const char *text = set->packed.data + 1;
    for (; index; index--) text += strlen(text) + 1;
    return (Slice){text, strlen(text)};
}

/* Reply with the popped member, and propagate its removal as SREM. */
static int reply_and_propagate_pop(Call *call, const Slice *key, const Slice *member) {
    if (!reply_bulk(call, member->data, member->size)) return DECLINED;
    if (!call->propagates) return DONE;
    if (propagate_begin(call, 3) || propagate_arg(call, "SREM", 4) || propagate_arg(call, key->data, key->size))
        return DECLINED;
    return propagate_arg(call, member->data, member->size) ? DECLINED : DONE;
}

/* Fast path for SPOP without a count. Propagated as SREM. */
static int spop_command(Call *call, Request *r) {
    uint64_t *bucket;
    SetView set;
    char digits[DIGITS];
    if (r->argc != 2 || !find_set(call, r, 1, &bucket, &set)) return DECLINED;
    if (!bucket) return reply_nil(call);
    Slice member = random_member(&set, digits);
    if (!reply_and_propagate_pop(call, &r->argv[1], &member) || remove_members(call, r, bucket, &set, &member, 1) < 0)
        return DECLINED;
    call->changes = 1;
    return DONE;
}

const HandlerSpec SET_HANDLERS[] = {
    {"SISMEMBER", sismember_command, 0}, {"SMISMEMBER", smismember_command, 0},
    {"SCARD", scard_command, 0},         {"SMEMBERS", smembers_command, 0},
    {"SADD", sadd_command, 1},           {"SREM", srem_command, 1},
    {"SPOP", spop_command, 1},           {0},
};
