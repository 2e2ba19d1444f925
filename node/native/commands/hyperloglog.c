/* Fast paths for HyperLogLog commands. node/commands/hyperloglog/commands.py defines the commands. commands/handler.h lists
 * the cases in which every handler declines.
 *
 * A sparse HyperLogLog is modified in the draft, because it may turn out to be corrupt or need more memory. */
#include "commands/string_value.h"
#include "algorithms/hyperloglog.h"
#include "store/packed.h"

static const char EMPTY[] = "HYLL\1\0\0\0\0\0\0\0\0\0\0\0\x7f\xff";

static inline const uint8_t *hll_bytes(const StringRef *string) { return (const uint8_t *)string->text.data; }

/* Look up the HyperLogLog at argv[index]. Return false if the handler must decline. */
static int open_hll(Call *call, Request *r, int index, int writes, StringRef *string) {
    return open_string(call, r, index, writes, string)
           && (!string->key.entry || hll_is_valid(hll_bytes(string), string->text.size));
}

/* Copy a HyperLogLog, or an empty one for a new key, to the draft, with space to raise `count` registers. */
static uint8_t *begin_hll_draft(const StringRef *string, size_t count) {
    Slice text = string->key.entry ? string->text : (Slice){EMPTY, sizeof EMPTY - 1};
    if (!draft_begin(text.data, text.size) || !buffer_reserve(&draft, HLL_DENSE_SIZE + HLL_GROWTH * count)) return NULL;
    return (uint8_t *)draft.data;
}

/* Replace a HyperLogLog with the draft. This cannot be undone. */
static int store_hll_draft(StringRef *string) {
    if (draft.size < string->text.size)
        return stage_object(&string->key, create_bytearray(&(Slice){draft.data, draft.size}, draft.size));
    uint8_t *bytes = stage_string_bytes(string, draft.size);
    if (bytes) memcpy(bytes, draft.data, draft.size);
    return bytes != NULL;
}

/* Run PFADD. */
static int add_elements(Call *call, Request *r) {
    StringRef string;
    if (!open_hll(call, r, 1, 1, &string) || !buffer_reserve(call->out, 24)) return DECLINED;
    int64_t changes = !string.key.entry;
    int is_dense = string.key.entry && !hll_bytes(&string)[HLL_ENCODING];
    uint8_t *hll = is_dense ? stage_string_bytes(&string, 0) : begin_hll_draft(&string, (size_t)r->argc);
    size_t *size = is_dense ? &string.text.size : &draft.size;
    if (!hll) return DECLINED;
    for (int i = 2; i < r->argc; i++) {
        int is_raised = hll_add(hll, size, r->argv[i].data, r->argv[i].size, (size_t)call->limits->hll_sparse_max);
        if (is_raised < 0) return DECLINED;
        changes += is_raised;
    }
    if (changes) hll[HLL_STALE] |= 0x80;
    key_modified_times(call, &string.key, "pfadd", changes);
    return (is_dense || store_hll_draft(&string)) && reply_integer(call, changes > 0);
}

static int pfadd_command(Call *call, Request *r) { return journal_end(add_elements(call, r)); }

/* Return the maximum of each register over all keys of the request, or NULL if the handler must decline. Sets *has_dense to
 * whether any of them is dense. */
static const uint8_t *merge_registers(Call *call, Request *r, int *has_dense) {
    static uint8_t registers[HLL_REGISTERS];
    StringRef string;
    if (repeats_many_keys(r, 1, r->argc)) return NULL;
    memset(registers, 0, sizeof registers);
    *has_dense = 0;
    for (int i = 1; i < r->argc; i++) {
        if (!open_hll(call, r, i, 0, &string)) return NULL;
        if (!string.key.entry) continue;
        if (!hll_collect_registers(hll_bytes(&string), string.text.size, registers)) return NULL;
        *has_dense |= !hll_bytes(&string)[HLL_ENCODING];
    }
    return registers;
}

/* Run PFCOUNT for one key. Updating the cached count is a change, although the command is read-only. */
static int count_and_cache(Call *call, Request *r) {
    StringRef string;
    if (!open_hll(call, r, 1, 0, &string)) return DECLINED;
    if (!string.key.entry) return reply_integer(call, 0);
    int is_stale = hll_bytes(&string)[HLL_STALE] & 0x80;
    int64_t count =
        is_stale ? hll_count(hll_bytes(&string), string.text.size) : (int64_t)load8(hll_bytes(&string) + HLL_CACHE);
    if (count < 0 || !reply_integer(call, count)) return DECLINED;
    if (!is_stale && is_bytearray(string.key.entry)) return DONE;
    uint8_t *hll = is_snapshot_pending(call->slots, *string.key.bucket) ? NULL : stage_string_bytes(&string, 0);
    if (!hll) return DECLINED;
    memcpy(hll + HLL_CACHE, &count, sizeof count); /* little-endian */
    if (is_stale) key_modified(call, &r->argv[1], NULL);
    return DONE;
}

/* Fast path for PFCOUNT. */
static int pfcount_command(Call *call, Request *r) {
    int has_dense;
    if (r->argc == 2) return journal_end(count_and_cache(call, r));
    const uint8_t *registers = merge_registers(call, r, &has_dense);
    int64_t count = registers ? hll_count_registers(registers) : -1;
    return count >= 0 && reply_integer(call, count);
}

/* Fast path for PFMERGE. */
static int pfmerge_command(Call *call, Request *r) {
    StringRef target;
    int has_dense;
    const uint8_t *registers = merge_registers(call, r, &has_dense);
    uint8_t *hll = registers && open_hll(call, r, 1, 1, &target) ? begin_hll_draft(&target, HLL_REGISTERS) : NULL;
    if (!hll || !reply_ok(call)) return DECLINED;
    hll_store_registers(hll, &draft.size, registers, has_dense, (size_t)call->limits->hll_sparse_max);
    hll[HLL_STALE] |= 0x80;
    key_modified(call, &r->argv[1], "pfadd");
    return journal_end(store_hll_draft(&target));
}

static const HandlerSpec HANDLERS[] = {
    {"PFADD", pfadd_command, CMD_WRITE},
    {"PFCOUNT", pfcount_command, CMD_READ},
    {"PFMERGE", pfmerge_command, CMD_WRITE},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
