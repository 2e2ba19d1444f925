/* Sets for the usual case. node/commands/sets.py defines the commands, node/types/set.py the three forms: numbers in order,
 * members in one text, or in a table. What would turn one of the first two into a table is declined. */
#include "bridge/pyclass.h"
#include "store/fields.h"
#include "store/packed.h"

static Class SET_CLASS = {.module = "hashslot.node.types.set", .name = "Set", .slots = {"store", "table", "loaded"}};
enum { STORE, TABLE, LOADED };
enum { DIGITS = 20, NUMBERS_MAX = 1 << 30 };

/* A set as it was found. kind: SET or INTSET for one that is packed in its entry, OBJECT for one in a table. */
typedef struct { unsigned kind; Text packed; Slots *members; } Found;

/* Numbers in order ----------------------------------------------------------------------------------------------------- */

/* A packed INTSET: the width that its type code names, and what follows that. */
static inline size_t width_of(const Text *packed) { return *packed->at == 'h' ? 2 : *packed->at == 'i' ? 4 : 8; }
static inline int64_t count_numbers(const Text *packed) { return (int64_t)((packed->size - 1) / width_of(packed)); }

static inline int64_t number_at(const Text *packed, int64_t place) {
    size_t width = width_of(packed);
    const char *at = packed->at + 1 + (size_t)place * width;
    int16_t narrow;
    int32_t half;
    if (width == 2) { memcpy(&narrow, at, 2); return narrow; }
    if (width == 4) { memcpy(&half, at, 4); return half; }
    return (int64_t)load8(at);
}

/* The place of the first number that is not less. */
static int64_t place_of(const Text *packed, int64_t number) {
    int64_t low = 0, high = count_numbers(packed);
    while (low < high) {
        int64_t middle = (low + high) / 2;
        if (number_at(packed, middle) < number) low = middle + 1;
        else high = middle;
    }
    return low;
}

static int has_number(const Text *packed, const Text *member) {
    int64_t number;
    if (!read_number(member->at, member->size, &number)) return 0;
    int64_t place = place_of(packed, number);
    return place < count_numbers(packed) && number_at(packed, place) == number;
}

/* Finding ------------------------------------------------------------------------------------------------------------ */

/* Put the store of a small Set that Python has held, a text or an array, back into its entry. */
static int pack_again(Call *call, Request *r, uint64_t *at, PyObject *store) {
    Py_buffer view;
    if (PyObject_GetBuffer(store, &view, PyBUF_FORMAT)) { PyErr_Clear(); return DECLINED; }
    int is_text = PyBytes_Check(store);
    int failed = draft_begin(view.format, !is_text) || buffer_add(&draft, view.buf, (size_t)view.len);
    PyBuffer_Release(&view);
    return failed ? DECLINED : draft_store(call, r, at, is_text ? SET : INTSET);
}

/* Find the set at the request's key. False when it is for Python: another type, or a form that is not settled. */
static int find_set(Call *call, Request *r, int writes, uint64_t **at, Found *set) {
    *set = (Found){SET, {NULL, 0}, NULL};
    if (!find_key(call, r->table, r->hash, &r->argv[1], writes, at)) return 0;
    if (!*at) return 1;
    Entry *e = word_entry(**at);
    if (entry_kind(e) == OBJECT) {
        PyObject *object = entry_instance(e, &SET_CLASS);
        if (!object) return 0;
        PyObject *store = slot_get(object, &SET_CLASS, STORE);
        int is_table = slot_get(object, &SET_CLASS, TABLE) == Py_True;
        int is_settled = slot_get(object, &SET_CLASS, LOADED) == Py_False;
        if ((set->members = fields_of(store))) {
            set->kind = OBJECT;
            return !writes || (is_table && is_settled);
        }
        if (Py_REFCNT(object) > 1 || !is_settled || !pack_again(call, r, *at, store)) return 0;
        e = word_entry(**at);
    }
    set->kind = entry_kind(e);
    set->packed = (Text){entry_value(e), entry_size(e)};
    return set->kind == SET || set->kind == INTSET;
}

static int64_t count_members(const Found *set) {
    if (set->members) return (int64_t)set->members->keys;
    if (!set->packed.at) return 0;
    return set->kind == INTSET ? count_numbers(&set->packed) : (int64_t)count_byte(set->packed.at, set->packed.size, 0) - 1;
}

/* Where a member stands in a text: the zero byte before it. */
static const char *find_member(const Text *packed, const Text *member) {
    const char *found = find_marked(packed->at, packed->size, 0, member, 0);
    return found && memchr(member->at, 0, member->size) ? NULL : found;
}

static int has(const Found *set, const Text *member) {
    if (set->members) return field_find(set->members, member) != NULL;
    if (!set->packed.at) return 0;
    return set->kind == INTSET ? has_number(&set->packed, member) : find_member(&set->packed, member) != NULL;
}

/* Reading ------------------------------------------------------------------------------------------------------------ */

static int is_member(Call *call, Request *r) {
    uint64_t *at;
    Found set;
    if (r->argc != 3 || !find_set(call, r, 0, &at, &set)) return DECLINED;
    return reply_number(call, has(&set, &r->argv[2]));
}

static int are_members(Call *call, Request *r) {
    uint64_t *at;
    Found set;
    if (r->argc < 3 || !find_set(call, r, 0, &at, &set) || !reply_array(call, r->argc - 2)) return DECLINED;
    for (int i = 2; i < r->argc; i++) if (!reply_number(call, has(&set, &r->argv[i]))) return DECLINED;
    return DONE;
}

static int cardinality(Call *call, Request *r) {
    uint64_t *at;
    Found set;
    return r->argc == 2 && find_set(call, r, 0, &at, &set) ? reply_number(call, count_members(&set)) : DECLINED;
}

static int reply_digits(Call *call, int64_t number) {
    char digits[DIGITS];
    return reply_text(call, digits, (size_t)write_number(digits, number));
}

static int members(Call *call, Request *r) {
    uint64_t *at;
    Found set;
    if (r->argc != 2 || !find_set(call, r, 0, &at, &set)) return DECLINED;
    int64_t count = count_members(&set);
    if (!reply_set(call, count)) return DECLINED;
    if (set.members) {
        Reader reader = reader_from(set.members, 0, 1, 0);
        for (uint64_t *word; (word = reader_next(&reader));) {
            Text member = field_name(word_entry(*word));
            if (!reply_text(call, member.at, member.size)) return DECLINED;
        }
    } else if (set.kind == INTSET) {
        for (int64_t i = 0; i < count; i++) if (!reply_digits(call, number_at(&set.packed, i))) return DECLINED;
    } else {
        const char *text = set.packed.at + 1;
        for (int64_t i = 0; i < count; i++) {
            size_t size = strlen(text);             /* there is a zero byte behind each */
            if (!reply_text(call, text, size)) return DECLINED;
            text += size + 1;
        }
    }
    return DONE;
}

/* Adding a new member to the set that is in the draft. -1 for what is for Python ------------------------------------- */

/* Make room for wider numbers. */
static int widen(char code) {
    static Buffer before;
    before.size = 0;
    if (buffer_add(&before, draft.at, draft.size)) return -1;
    Text packed = {before.at, before.size};
    draft.size = 0;
    if (buffer_add(&draft, &code, 1)) return -1;
    for (int64_t i = 0; i < count_numbers(&packed); i++) {
        int64_t number = number_at(&packed, i);
        if (buffer_add(&draft, (char *)&number, code == 'i' ? 4 : 8)) return -1;        /* its lower half comes first */
    }
    return 0;
}

static int add_number(const Limits *limits, int64_t number) {
    char code = number == (int16_t)number ? 'h' : number == (int32_t)number ? 'i' : 'q';
    Text packed = {draft.at, draft.size};
    int64_t place = place_of(&packed, number), count = count_numbers(&packed);
    if (count >= limits->set_intset || count >= NUMBERS_MAX) return -1;
    if (code > *draft.at && widen(code)) return -1;
    packed.at = draft.at;
    size_t width = width_of(&packed);
    return draft_splice(1 + (size_t)place * width, 0, (char *)&number, width);
}

/* Write the numbers as texts: the first member that is none has come. */
static int to_text(const Limits *limits, const Text *member) {
    static Buffer before;
    char digits[DIGITS + 1];
    before.size = 0;
    if (buffer_add(&before, draft.at, draft.size)) return -1;
    Text packed = {before.at, before.size};
    int64_t count = count_numbers(&packed);
    if (count >= limits->set_entries || (int64_t)member->size > limits->set_value) return -1;
    for (int64_t i = 0; i < count; i += count > 1 ? count - 1 : 1)          /* the longest is the first or the last */
        if (write_number(digits, number_at(&packed, i)) > limits->set_value) return -1;
    draft.size = 0;
    if (buffer_add(&draft, "", 1)) return -1;
    for (int64_t i = 0; i < count; i++) {
        int size = write_number(digits, number_at(&packed, i));
        digits[size] = 0;
        if (buffer_add(&draft, digits, (size_t)size + 1)) return -1;
    }
    return 0;
}

static int add_text(const Limits *limits, const Text *member) {
    if ((int64_t)member->size > limits->set_value || memchr(member->at, 0, member->size)) return -1;
    /* A member takes a byte at least, so a short text need not be counted. */
    int64_t most = limits->set_entries;
    if ((int64_t)draft.size > most && (int64_t)count_byte(draft.at, draft.size, 0) > most) return -1;
    return buffer_add(&draft, member->at, member->size) || buffer_add(&draft, "", 1) ? -1 : 0;
}

static int add_member(const Limits *limits, unsigned *kind, const Text *member) {
    int64_t number;
    if (*kind == INTSET) {
        if (read_number(member->at, member->size, &number)) return add_number(limits, number);
        if (to_text(limits, member)) return -1;
        *kind = SET;
    }
    return add_text(limits, member);
}

/* Changing ----------------------------------------------------------------------------------------------------------- */

/* Add members to a big set. Returns how many are new; without memory some may be missing, and -1 is returned. */
static int64_t add_big(Slots *members, const Text *added, int count) {
    static const Text nothing = {"", 0};
    int64_t total = 0;
    for (int i = 0; i < count; i++) {
        int is_new = field_put(members, &added[i], &nothing);
        if (is_new < 0) return -1;
        total += is_new;
    }
    return total;
}

/* Add members to a packed set, or to a new one. Returns how many are new, -1 for what is for Python. */
static int64_t add_packed(Call *call, Request *r, uint64_t *at, Found *set) {
    const Limits *limits = call->limits;
    int count = r->argc - 2;
    int64_t number, added = 0;
    if (!at) {              /* the request's first member and their number decide on the form */
        set->kind = count <= limits->set_intset && read_number(r->argv[2].at, r->argv[2].size, &number) ? INTSET : SET;
        set->packed = (Text){set->kind == INTSET ? "h" : "", 1};
    }
    if ((count > 1 || !at) && count > (set->kind == INTSET ? limits->set_intset : limits->set_entries)) return -1;
    for (const Text *member = &r->argv[2]; member < r->argv + r->argc; member++) {
        if (has(set, member)) continue;
        if (!added++ && draft_begin(set->packed.at, set->packed.size)) return -1;
        if (add_member(limits, &set->kind, member)) return -1;
        set->packed = (Text){draft.at, draft.size};
    }
    return added && !draft_store(call, r, at, set->kind) ? -1 : added;
}

static int add(Call *call, Request *r) {
    uint64_t *at;
    Found set;
    if (r->argc < 3 || !find_set(call, r, 1, &at, &set) || !buffer_room(call->out, 24)) return DECLINED;
    int64_t added = set.members ? add_big(set.members, &r->argv[2], r->argc - 2) : add_packed(call, r, at, &set);
    if (added < 0) return DECLINED;
    call->changes = added;
    return reply_number(call, added);
}

/* Remove a member of the set that is in the draft; whether it was there. */
static int remove_packed(unsigned kind, const Text *member) {
    Text packed = {draft.at, draft.size};
    int64_t number;
    if (kind == SET) {
        const char *found = find_member(&packed, member);
        return found && !draft_splice((size_t)(found - draft.at), member->size + 1, "", 0);
    }
    if (!has_number(&packed, member) || !read_number(member->at, member->size, &number)) return 0;
    size_t width = width_of(&packed);
    return !draft_splice(1 + (size_t)place_of(&packed, number) * width, width, "", 0);
}

/* Remove members from a set, and the key with the last one. Returns how many were there, -1 without memory. */
static int64_t remove_all(Call *call, Request *r, uint64_t *at, const Found *set, const Text *gone, int count) {
    int64_t removed = 0;
    int is_empty;
    if (set->members) {
        for (int i = 0; i < count; i++) removed += field_remove(set->members, &gone[i]);
        is_empty = !set->members->keys;
    } else {
        if (draft_begin(set->packed.at, set->packed.size)) return -1;
        for (int i = 0; i < count; i++) removed += remove_packed(set->kind, &gone[i]);
        is_empty = draft.size == 1;
        if (removed && !is_empty && !draft_store(call, r, at, set->kind)) return -1;
    }
    if (is_empty) remove_key(call, r->table, r->hash, at);
    return removed;
}

static int delete(Call *call, Request *r) {
    uint64_t *at;
    Found set;
    if (r->argc < 3 || !find_set(call, r, 1, &at, &set) || !buffer_room(call->out, 24)) return DECLINED;
    int64_t removed = at ? remove_all(call, r, at, &set, &r->argv[2], r->argc - 2) : 0;
    if (removed < 0) return DECLINED;
    call->changes = removed;
    return reply_number(call, removed);
}

/* A random member; `digits` is room for a number's. */
static Text random_member(const Found *set, char *digits) {
    if (set->members) return field_name(table_random(set->members->tables));
    int64_t place = (int64_t)random_below((uint64_t)count_members(set));
    if (set->kind == INTSET) return (Text){digits, (size_t)write_number(digits, number_at(&set->packed, place))};
    const char *text = set->packed.at + 1;
    for (; place; place--) text += strlen(text) + 1;
    return (Text){text, strlen(text)};
}

/* Reply with a member that goes, and tell replicas which one it was. */
static int tell_popped(Call *call, const Text *key, const Text *member) {
    if (!reply_text(call, member->at, member->size)) return DECLINED;
    if (!call->feeds) return DONE;
    if (told_begin(call, 3) || told_text(call, "SREM", 4) || told_text(call, key->at, key->size)) return DECLINED;
    return told_text(call, member->at, member->size) ? DECLINED : DONE;
}

static int pop(Call *call, Request *r) {
    uint64_t *at;
    Found set;
    char digits[DIGITS];
    if (r->argc != 2 || !find_set(call, r, 1, &at, &set)) return DECLINED;
    if (!at) return reply_nil(call);
    Text member = random_member(&set, digits);
    if (!tell_popped(call, &r->argv[1], &member) || remove_all(call, r, at, &set, &member, 1) < 0) return DECLINED;
    call->changes = 1;
    return DONE;
}

const Native SETS[] = {
    {"SISMEMBER", is_member, 0}, {"SMISMEMBER", are_members, 0}, {"SCARD", cardinality, 0}, {"SMEMBERS", members, 0},
    {"SADD", add, 1}, {"SREM", delete, 1}, {"SPOP", pop, 1}, {0},
};
