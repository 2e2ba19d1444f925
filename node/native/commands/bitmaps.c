/* Fast paths for bitmap commands and BITFIELD. node/commands/bitmaps/ defines the commands. commands/handler.h lists the
 * cases in which every handler declines. Bit 0 is the most significant bit of the first byte. */
#include "commands/string_value.h"

/* Parse a bit offset. If a field width `bits` is given, #N means N * bits. Return false if it is invalid or too large. */
static int parse_bit_offset(const Call *call, const Slice *arg, int bits, int64_t *offset) {
    int is_field_number = bits && arg->size && *arg->data == '#';
    if (!parse_int64(arg->data + is_field_number, arg->size - (size_t)is_field_number, offset) || *offset < 0) return 0;
    if (is_field_number && __builtin_mul_overflow(*offset, bits, offset)) return 0;
    return *offset >> 3 < call->limits->bulk_max && *offset < INT64_MAX - 128;
}

/* Return the bit at `offset`. Bits past the end are 0. */
static inline int get_bit(const Slice *text, int64_t offset) {
    return (size_t)(offset >> 3) < text->size && text->data[offset >> 3] & 128 >> (offset & 7);
}

/* Single bits ----------------------------------------------------------------------------------------------------------- */

/* Fast path for GETBIT. */
static int getbit_command(Call *call, Request *r) {
    StringRef string;
    int64_t offset;
    if (!parse_bit_offset(call, &r->argv[2], 0, &offset) || !open_string(call, r, 1, 0, &string)) return DECLINED;
    return reply_integer(call, get_bit(&string.text, offset));
}

/* Fast path for SETBIT. */
static int setbit_command(Call *call, Request *r) {
    StringRef string;
    int64_t offset, bit;
    if (!parse_bit_offset(call, &r->argv[2], 0, &offset) || !parse_int_arg(r, 3, &bit) || bit & ~1) return DECLINED;
    if (!open_string(call, r, 1, 1, &string)) return DECLINED;
    int old_bit = get_bit(&string.text, offset);
    size_t index = (size_t)(offset >> 3);
    if (old_bit != bit || index >= string.text.size) key_modified(call, &r->argv[1], "setbit");
    uint8_t *bytes = reply_integer(call, old_bit) ? stage_string_bytes(&string, index + 1) : NULL;
    if (bytes && old_bit != bit) bytes[index] ^= (uint8_t)(128 >> (offset & 7));
    return journal_end(bytes != NULL);
}

/* Counting and finding -------------------------------------------------------------------------------------------------- */

/* The arguments `start end [BYTE | BIT]`, and the bits that they select: from `first` up to but not including `end`. */
typedef struct {
    int64_t start, stop, bits_per_unit, first, end;
} BitRange;

/* Parse those arguments of a range, from argv[index] on, that the request has. */
static int parse_bit_range(const Request *r, int index, BitRange *range) {
    *range = (BitRange){.stop = -1, .bits_per_unit = 8};
    if (r->argc > index && !parse_int_arg(r, index, &range->start)) return 0;
    if (r->argc > index + 1 && !parse_int_arg(r, index + 1, &range->stop)) return 0;
    if (r->argc <= index + 2) return 1;
    if (is_keyword(&r->argv[index + 2], "BIT")) range->bits_per_unit = 1;
    return r->argc == index + 3 && (range->bits_per_unit == 1 || is_keyword(&r->argv[index + 2], "BYTE"));
}

/* Set `first` and `end` for a string of `size` bytes. Return whether the range has any bits. */
static int resolve_bit_range(BitRange *range, size_t size) {
    int64_t total = (int64_t)size * 8 / range->bits_per_unit, start = range->start, stop = range->stop;
    if (start < 0) start = start + total < 0 ? 0 : start + total;
    if (stop < 0) stop = stop + total < 0 ? 0 : stop + total;
    if (stop >= total) stop = total - 1;
    if (start > stop) return 0;
    range->first = start * range->bits_per_unit;
    range->end = (stop + 1) * range->bits_per_unit;
    return 1;
}

/* Return the number of 1 bits in `size` bytes. */
static inline __attribute__((always_inline)) int64_t count_bits_inline(const uint8_t *bytes, size_t size) {
    int64_t count = 0;
#pragma GCC unroll 4
    for (; size >= 8; bytes += 8, size -= 8) count += __builtin_popcountll(load8(bytes));
    while (size) count += __builtin_popcount(bytes[--size]);
    return count;
}

#ifdef __x86_64__
/* The oldest x86-64 CPUs lack the POPCNT instruction, so compilers use it only on request. */
__attribute__((target("popcnt"))) static int64_t count_bits_with_popcnt(const uint8_t *bytes, size_t size) {
    return count_bits_inline(bytes, size);
}
#endif

static int64_t count_bits(const uint8_t *bytes, size_t size) {
#ifdef __x86_64__
    if (__builtin_cpu_supports("popcnt")) return count_bits_with_popcnt(bytes, size);
#endif
    return count_bits_inline(bytes, size);
}

/* Fast path for BITCOUNT. */
static int bitcount_command(Call *call, Request *r) {
    StringRef string;
    BitRange range;
    if (!parse_bit_range(r, 2, &range) || !open_string(call, r, 1, 0, &string)) return DECLINED;
    if ((range.start < 0 && range.start > range.stop) || !resolve_bit_range(&range, string.text.size))
        return reply_integer(call, 0);
    const uint8_t *bytes = (const uint8_t *)string.text.data + (range.first >> 3);
    size_t size = (size_t)(((range.end + 7) >> 3) - (range.first >> 3));
    uint8_t outside[] = {(uint8_t)(bytes[0] >> (8 - (range.first & 7))), bytes[size - 1] & ((1 << (-range.end & 7)) - 1)};
    return reply_integer(call, count_bits(bytes, size) - count_bits(outside, 2));
}

/* Return the position of the first bit in a range that equals `bit`, or the range's `end` if there is none. */
static int64_t find_bit(const Slice *text, int bit, const BitRange *range) {
    uint64_t skipped = bit ? 0 : UINT64_MAX;
    int64_t pos = range->first;
    while (pos < range->end && get_bit(text, pos) != bit) {
        if (++pos & 7) continue;
        while (pos + 64 <= range->end && load8(text->data + (pos >> 3)) == skipped) pos += 64;
        while (pos + 8 <= range->end && text->data[pos >> 3] == (char)skipped) pos += 8;
    }
    return pos;
}

/* Fast path for BITPOS. */
static int bitpos_command(Call *call, Request *r) {
    StringRef string;
    BitRange range;
    int64_t bit;
    if (!parse_int_arg(r, 2, &bit) || bit & ~1 || !parse_bit_range(r, 3, &range)) return DECLINED;
    if (!open_string(call, r, 1, 0, &string)) return DECLINED;
    if (!string.key.entry) return reply_integer(call, -bit);
    if (!resolve_bit_range(&range, string.text.size)) return reply_integer(call, -1);
    int64_t pos = find_bit(&string.text, (int)bit, &range);
    /* If no end was given, the implicit zeros after the string count too. */
    return reply_integer(call, pos < range.end || (!bit && r->argc < 5) ? pos : -1);
}

/* Bitwise operations ---------------------------------------------------------------------------------------------------- */

enum BitOperation { BIT_AND, BIT_OR, BIT_XOR, BIT_NOT };

typedef uint8_t BitVector __attribute__((vector_size(16)));

/* Combine up to 16 bytes at `from` into those at `to`. */
static inline void combine_vector(char *to, const char *from, size_t size, enum BitOperation operation) {
    BitVector a = {0}, b = {0};
    memcpy(&a, to, size);
    memcpy(&b, from, size);
    a = operation == BIT_AND ? a & b : operation == BIT_OR ? a | b : operation == BIT_XOR ? a ^ b : ~b;
    memcpy(to, &a, size);
}

/* Combine `source`, padded with zeros, into the `size` bytes at `to`. */
static void combine_bitmap(char *to, size_t size, const Slice *source, enum BitOperation operation) {
    size_t pos = 0;
    for (; pos + 16 <= source->size; pos += 16) combine_vector(to + pos, source->data + pos, 16, operation);
    combine_vector(to + pos, source->data + pos, source->size - pos, operation);
    if (operation == BIT_AND) memset(to + source->size, 0, size - source->size);
}

/* Look up the string at argv[index] a second time. */
static void reopen_string(const Request *r, int index, StringRef *string) {
    uint64_t *bucket = table_find(r->table, key_hash_at(r, index), r->argv[index].data, r->argv[index].size);
    string->text = (Slice){"", 0};
    if (bucket) get_string(bucket_entry(*bucket), string->digits, &string->text);
}

/* Return a new bytearray of `size` bytes with the result of BITOP, or NULL if out of memory. */
static PyObject *compute_bitop(const Request *r, enum BitOperation operation, size_t size) {
    StringRef source;
    reopen_string(r, 3, &source);
    PyObject *result = create_bytearray(&source.text, size);
    if (!result) return NULL;
    memset(PyByteArray_AS_STRING(result) + source.text.size, 0, size - source.text.size);
    for (int i = operation == BIT_NOT ? 3 : 4; i < r->argc; i++) {
        reopen_string(r, i, &source);
        combine_bitmap(PyByteArray_AS_STRING(result), size, &source.text, operation);
    }
    return result;
}

/* Fast path for BITOP with AND, OR, XOR or NOT. */
static int bitop_command(Call *call, Request *r) {
    static const char *const NAMES[] = {"AND", "OR", "XOR", "NOT"};
    StringRef source;
    KeyRef target;
    size_t size = 0;
    enum BitOperation operation = BIT_AND;
    while (!is_keyword(&r->argv[1], NAMES[operation]))
        if (operation++ == BIT_NOT) return DECLINED;
    if ((operation == BIT_NOT && r->argc != 4) || repeats_many_keys(r, 3, r->argc)) return DECLINED;
    for (int i = 3; i < r->argc; i++) {
        if (!open_string(call, r, i, 0, &source)) return DECLINED;
        if (source.text.size > size) size = source.text.size;
    }
    if (!reply_integer(call, (int64_t)size) || !open_for_overwrite(call, r, 2, &target)) return DECLINED;
    if (!size && !target.entry) return DONE;
    key_modified(call, target.name, size ? "set" : "del");
    return journal_end(size ? stage_object(&target, compute_bitop(r, operation, size)) : stage_deletion(&target));
}

/* BITFIELD -------------------------------------------------------------------------------------------------------------- */

/* One GET, SET or INCRBY subcommand, with the OVERFLOW mode in effect for it. */
typedef struct {
    enum { FIELD_GET, FIELD_SET, FIELD_INCRBY } action;

    enum { WRAP, SATURATE, FAIL } overflow;

    int is_signed, bits;
    int64_t offset, amount;
} FieldOperation;

/* Parse the subcommand at argv[*index], with any OVERFLOW options before it, and advance *index past it. *operation holds
 * the previous subcommand. Return false if it is invalid or missing. */
static int parse_field_operation(const Call *call, const Request *r, int *index, FieldOperation *operation) {
    const Slice *arg = r->argv + *index, *end = r->argv + r->argc;
    int64_t bits;
    for (; end - arg > 1 && is_keyword(arg, "OVERFLOW"); arg += 2) {
        operation->overflow = is_keyword(arg + 1, "SAT") ? SATURATE : is_keyword(arg + 1, "FAIL") ? FAIL : WRAP;
        if (operation->overflow == WRAP && !is_keyword(arg + 1, "WRAP")) return 0;
    }
    if (end - arg < 3 || !arg[1].size || (*arg[1].data != 'i' && *arg[1].data != 'u')) return 0;
    operation->action = is_keyword(arg, "GET") ? FIELD_GET : is_keyword(arg, "SET") ? FIELD_SET : FIELD_INCRBY;
    if (operation->action == FIELD_INCRBY && !is_keyword(arg, "INCRBY")) return 0;
    operation->is_signed = *arg[1].data == 'i';
    if (!parse_int64(arg[1].data + 1, arg[1].size - 1, &bits) || bits < 1 || bits > 63 + operation->is_signed) return 0;
    operation->bits = (int)bits;
    *index = (int)(arg - r->argv) + 3;
    return parse_bit_offset(call, arg + 2, operation->bits, &operation->offset)
           && (operation->action == FIELD_GET || parse_int_arg(r, (*index)++, &operation->amount));
}

/* Wrap a number into the range of a field by keeping its low bits. */
static int64_t wrap_to_field(const FieldOperation *field, uint64_t number) {
    int unused = 64 - field->bits;
    return field->is_signed ? (int64_t)(number << unused) >> unused : (int64_t)(number << unused >> unused);
}

/* Return the value of a field. Bits past the end are 0. */
static int64_t read_field(const FieldOperation *field, const Slice *text) {
    int64_t end = field->offset + field->bits;
    __uint128_t window = 0;
    for (size_t pos = (size_t)(field->offset >> 3); pos < (size_t)((end + 7) >> 3); pos++)
        window = window << 8 | (pos < text->size ? (uint8_t)text->data[pos] : 0);
    return wrap_to_field(field, (uint64_t)(window >> (-end & 7)));
}

/* Flip those bits of a field that are set in `difference`. */
static void flip_field_bits(const FieldOperation *field, uint8_t *bytes, uint64_t difference) {
    int64_t end = field->offset + field->bits;
    __uint128_t window = (__uint128_t)(difference & UINT64_MAX >> (64 - field->bits)) << (-end & 7);
    for (int64_t pos = (end - 1) >> 3; window; pos--, window >>= 8) bytes[pos] ^= (uint8_t)window;
}

/* Set *after to the value that a SET or INCRBY gives a field that holds `before`. Return false on overflow in FAIL mode. */
static int compute_field(const FieldOperation *field, int64_t before, int64_t *after) {
    __int128_t max = ((__int128_t)1 << (field->bits - field->is_signed)) - 1, min = field->is_signed ? -max - 1 : 0;
    __int128_t number = field->amount;
    if (field->action == FIELD_INCRBY) number += before;
    else if (!field->is_signed) number = (uint64_t)field->amount;
    /* For SET, Redis computes max - number in 64 bits, so very negative numbers count as too high. */
    int is_too_high = number > max || (field->action == FIELD_SET && field->bits < 64 && max - number > INT64_MAX);
    int overflows = is_too_high || number < min;
    *after = overflows && field->overflow == SATURATE ? (int64_t)(is_too_high ? max : min)
                                                      : wrap_to_field(field, (uint64_t)number);
    return !overflows || field->overflow != FAIL;
}

/* Run one subcommand and reply, into reserved space. Return 1 if it counts as a change, otherwise 0. */
static int run_field_operation(Call *call, const FieldOperation *field, const Slice *text, int has_grown) {
    int64_t before = read_field(field, text), after;
    if (field->action == FIELD_GET) reply_integer(call, before);
    else if (!compute_field(field, before, &after)) reply_nil(call);
    else {
        flip_field_bits(field, (uint8_t *)text->data, (uint64_t)(before ^ after));
        reply_integer(call, field->action == FIELD_SET ? before : after);
        return has_grown || after != before;
    }
    return 0;
}

/* Run BITFIELD, or BITFIELD_RO unless `may_write`. All subcommands are parsed once to check them and once to run them. */
static int run_bitfield(Call *call, Request *r, int may_write) {
    FieldOperation operation = {0};
    StringRef string;
    size_t written_size = 0, count = 0;
    int64_t changes = 0;
    for (int index = 2; index < r->argc; count++) {
        if (!parse_field_operation(call, r, &index, &operation)) return DECLINED;
        size_t end = (size_t)(operation.offset + operation.bits + 7) >> 3;
        if (operation.action != FIELD_GET && end > written_size) written_size = end;
    }
    if ((written_size && !may_write) || !open_string(call, r, 1, written_size > 0, &string)) return DECLINED;
    int has_grown = written_size > string.text.size;
    if (!reply_array(call, (int64_t)count) || !buffer_reserve(call->out, 24 * count)) return DECLINED;
    if (written_size && !stage_string_bytes(&string, written_size)) return DECLINED;
    operation.overflow = WRAP;
    for (int index = 2; index < r->argc && parse_field_operation(call, r, &index, &operation);)
        changes += run_field_operation(call, &operation, &string.text, has_grown);
    key_modified_times(call, &string.key, "setbit", changes ? changes : has_grown);
    return DONE;
}

static int bitfield_command(Call *call, Request *r) { return journal_end(run_bitfield(call, r, 1)); }

static int bitfield_ro_command(Call *call, Request *r) { return run_bitfield(call, r, 0); }

static const HandlerSpec HANDLERS[] = {
    {"GETBIT", getbit_command, CMD_READ},
    {"SETBIT", setbit_command, CMD_WRITE},
    {"BITCOUNT", bitcount_command, CMD_READ},
    {"BITPOS", bitpos_command, CMD_READ},
    {"BITOP", bitop_command, CMD_WRITE},
    {"BITFIELD", bitfield_command, CMD_WRITE},
    {"BITFIELD_RO", bitfield_ro_command, CMD_READ},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
