/* Helpers for handlers: key lookup, replies, integers and propagation. commands/handler.h documents the public functions. */
#include "commands/doubles.h"
#include "commands/key_values.h"
#include "commands/reply_bound.h"
#include "rdb/rdb.h"
#include "store/heap.h"

/* Buffers --------------------------------------------------------------------------------------------------------------- */

ReplyBound reply_bound;
size_t transaction_reply_size;

enum { RETAINED_BYTES_MAX = 1 << 20, SCRATCH_BUFFERS_MAX = 64 };

static Buffer *large_scratch[SCRATCH_BUFFERS_MAX]; /* those that have outgrown RETAINED_BYTES_MAX */
static int large_scratch_count;

void buffer_release_if_large(Buffer *buffer) {
    if (buffer->capacity <= RETAINED_BYTES_MAX) return;
    free(buffer->data);
    *buffer = (Buffer){.is_scratch = buffer->is_scratch};
}

void release_scratch_buffers(void) {
    while (large_scratch_count) buffer_release_if_large(large_scratch[--large_scratch_count]);
}

char *buffer_grow(Buffer *buffer, size_t size) {
    if (buffer == reply_bound.out && buffer->size - reply_bound.start > NATIVE_REPLY_MAX) return NULL;
    size_t capacity = buffer->capacity ? buffer->capacity : 1024;
    while (capacity - buffer->size < size) capacity *= 2;
    char *ptr = realloc(buffer->data, capacity);
    heap_failures += !ptr;
    if (!ptr) return NULL;
    int becomes_large = buffer->capacity <= RETAINED_BYTES_MAX && capacity > RETAINED_BYTES_MAX;
    assert(large_scratch_count < SCRATCH_BUFFERS_MAX);
    if (buffer->is_scratch && becomes_large && large_scratch_count < SCRATCH_BUFFERS_MAX)
        large_scratch[large_scratch_count++] = buffer;
    buffer->data = ptr;
    buffer->capacity = capacity;
    return ptr + buffer->size;
}

bool buffer_append(Buffer *buffer, const char *text, size_t size) {
    char *to = buffer_reserve(buffer, size);
    if (!to) return false;
    copy_bytes(to, text, size);
    buffer->size += size;
    return true;
}

/* Keys ------------------------------------------------------------------------------------------------------------------ */

/* Return whether the key in `bucket` has expired. If so, record it for the dispatcher. Nothing has for a request that
 * `writes` and replays another server's history, as in `Context.expiry_cutoff_ms`. */
static inline int has_expired(Call *call, uint64_t bucket, const Slice *key, int writes) {
    if (!(bucket & BUCKET_HAS_EXPIRY) || entry_expiry(bucket_entry(bucket)) > call->now_ms) return 0;
    if (writes && is_replicated(call)) return 0;
    call->expired_key = *key;
    return 1;
}

const char KEY_MISS[] = "keymiss";

int find_key(Call *call, Table *table, uint64_t hash, const Slice *key, int writes, uint64_t **bucket) {
    uint64_t *found = *bucket = table_find(table, hash, key->data, key->size);
    if (found) {
        if (has_expired(call, *found, key, writes)) return 0;
        if (writes && is_snapshot_pending(call->slots, *found)) {
            int written = rdb_save_before_change(call->slots, found);
            if (written < 0) call->unsaved_key = *key;
            if (written <= 0) return 0;
        }
        if (call->slots->clock && !call->slots->touch_on_write)
            entry_set_clock(bucket_entry(*found), next_access_clock(call->slots, entry_clock(bucket_entry(*found))));
    }
    if (!writes) count_lookup(call, key, found != NULL);
    return 1;
}

int peek_key(Call *call, Table *table, uint64_t hash, const Slice *key, uint64_t **bucket) {
    uint64_t *found = *bucket = table_find(table, hash, key->data, key->size);
    if (found && has_expired(call, *found, key, 0)) return 0;
    count_lookup(call, key, found != NULL);
    return 1;
}

char *store_value(Call *call, Table *table, uint64_t hash, const Slice *key, uint64_t *bucket, unsigned kind, size_t size,
                  int64_t expire_at, Entry **old_entry) {
    if (old_entry) *old_entry = NULL;
    if (bucket) {
        Entry *old = bucket_entry(*bucket);
        if (!old_entry && entry_kind(old) == kind && entry_value_size(old) == size
            && !(old->meta & HAS_EXPIRY) == (expire_at < 0)) {
            if (expire_at >= 0) entry_overwrite_expiry(call->slots, old, expire_at);
            return entry_value(old);
        }
        Entry *new_entry = entry_new(key->data, key->size, kind, size, expire_at);
        if (!new_entry) return NULL;
        new_entry->meta |= old->meta >> CLOCK_SHIFT << CLOCK_SHIFT;
        table_replace(call->slots, bucket, new_entry);
        if (old_entry) *old_entry = old;
        else entry_free(old);
        return entry_value(new_entry);
    }
    Entry *new_entry = entry_new(key->data, key->size, kind, size, expire_at);
    if (!new_entry) return NULL;
    if (!table_insert(call->slots, table, hash, new_entry)) {
        entry_free_memory(new_entry);
        return NULL;
    }
    return entry_value(new_entry);
}

void remove_key(Call *call, Table *table, uint64_t hash, uint64_t *bucket) {
    Entry *old = bucket_entry(*bucket);
    table_remove(call->slots, table, hash, bucket);
    entry_free(old);
}

void record_key_event(Call *call, const Slice *key, const char *name) {
    KeyEvent event = {*key, name};
    /* Aborting is better than a WATCH that misses a change. */
    if (!buffer_append(&call->events, (const char *)&event, sizeof event))
        Py_FatalError("out of memory while recording a keyspace event");
}

/* Blocking -------------------------------------------------------------------------------------------------------------- */

int block_on_keys(Call *call, Blocking blocking) {
    if (!call->may_block) return blocking.times_out_with_nil ? reply_nil(call) : reply_null_array(call);
    call->blocking = blocking;
    return BLOCKED;
}

bool replace_arg_for_retry(Call *call, int index, const char *text, size_t size) {
    RetryArg arg = {index, (int)size, {0}};
    memcpy(arg.text, text, size);
    return buffer_append(&call->retry_args, (const char *)&arg, sizeof arg);
}

int parse_timeout(const Call *call, const Slice *arg, int64_t *timeout_ms) {
    double seconds;
    if (!parse_double(arg->data, arg->size, &seconds) || !(seconds >= 0 && seconds < 1e15)) return 0;
    double ms = seconds * 1000;
    *timeout_ms = (int64_t)ms + ((double)(int64_t)ms < ms);
    return 1;
}

/* Arguments ------------------------------------------------------------------------------------------------------------- */

int format_int64(char *to, int64_t number) {
    char digits[20];
    int count = 0, size = 0;
    uint64_t remaining = number < 0 ? -(uint64_t)number : (uint64_t)number;
    if (number < 0) to[size++] = '-';
    do digits[count++] = (char)('0' + remaining % 10);
    while (remaining /= 10);
    while (count) to[size++] = digits[--count];
    return size;
}

int parse_int64(const char *text, size_t size, int64_t *number) {
    if (!size || size > 20 || text[0] > '9') return 0;
    int minus = text[0] == '-';
    size_t pos = (size_t)minus;
    if (pos == size || size - pos > 19 || (text[pos] == '0' && size > 1)) return 0;
    uint64_t value = 0;
    for (; pos < size; pos++) {
        unsigned digit = (unsigned)(text[pos] - '0');
        if (digit > 9) return 0;
        value = value * 10 + digit;
    }
    if (value > (1ull << 63) - (minus ? 0 : 1)) return 0;
    *number = (int64_t)(minus ? -value : value);
    return 1;
}

int is_keyword(const Slice *arg, const char *keyword) {
    size_t pos = 0;
    for (; pos < arg->size && keyword[pos]; pos++)
        if (arg->data[pos] != keyword[pos] && (keyword[pos] < 'A' || (arg->data[pos] & ~32) != keyword[pos])) return 0;
    return pos == arg->size && !keyword[pos];
}

/* Replies --------------------------------------------------------------------------------------------------------------- */

int reply_raw(Call *call, const char *line, size_t size) { return buffer_append(call->out, line, size); }

/* Write a RESP type byte, a number and CRLF. Return the address after them. */
static inline char *write_header(char *to, char type, int64_t number) {
    *to++ = type;
    if (number >= 0 && number < 10) *to++ = (char)('0' + number);
    else if (number >= 10 && number < 100) {
        *to++ = (char)('0' + number / 10);
        *to++ = (char)('0' + number % 10);
    } else to += format_int64(to, number);
    *to++ = '\r';
    *to++ = '\n';
    return to;
}

/* Append a RESP type byte, a number and CRLF. Return false if out of memory. */
static bool append_header(Buffer *out, char type, int64_t number) {
    char *to = buffer_reserve(out, 24);
    if (!to) return false;
    out->size += (size_t)(write_header(to, type, number) - to);
    return true;
}

/* Append a RESP bulk string. Return false if out of memory. */
static bool append_bulk(Buffer *out, const char *text, size_t size) {
    char *start = buffer_reserve(out, size + 26);
    if (!start) return false;
    char *to = write_header(start, '$', (int64_t)size);
    copy_bytes(to, text, size);
    to[size] = '\r';
    to[size + 1] = '\n';
    out->size += (size_t)(to - start) + size + 2;
    return true;
}

int reply_integer(Call *call, int64_t number) { return append_header(call->out, ':', number); }

int reply_bulk(Call *call, const char *text, size_t size) { return append_bulk(call->out, text, size); }

int reply_nil(Call *call) { return call->resp == 3 ? reply_raw(call, "_\r\n", 3) : reply_raw(call, "$-1\r\n", 5); }

int reply_null_array(Call *call) { return call->resp == 3 ? reply_raw(call, "_\r\n", 3) : reply_raw(call, "*-1\r\n", 5); }

int reply_ok(Call *call) { return reply_raw(call, "+OK\r\n", 5); }

int reply_bulk_integer(Call *call, int64_t number) {
    char digits[20];
    return reply_bulk(call, digits, (size_t)format_int64(digits, number));
}

int reply_error(Call *call, const char *text, size_t size) {
    call->failed = 1;
    return reply_raw(call, "-", 1) && reply_raw(call, text, size) && reply_raw(call, "\r\n", 2);
}

enum { SHORTEST_HEADER = 4 };

int reply_deferred_begin(Call *call, size_t *mark) {
    *mark = call->out->size;
    return reply_raw(call, "*0\r\n", SHORTEST_HEADER);
}

int reply_deferred_end(Call *call, size_t mark, int (*header)(Call *, int64_t), int64_t count) {
    char text[24];
    Buffer *out = call->out, line = {.data = text, .capacity = sizeof text};
    call->out = &line;
    header(call, count);
    call->out = out;
    size_t extra = line.size - SHORTEST_HEADER;
    if (extra) {
        if (!buffer_reserve(out, extra)) return DECLINED;
        memmove(out->data + mark + line.size, out->data + mark + SHORTEST_HEADER, out->size - mark - SHORTEST_HEADER);
        out->size += extra;
    }
    copy_bytes(out->data + mark, text, line.size);
    return DONE;
}

int reply_array(Call *call, int64_t count) { return append_header(call->out, '*', count); }

int reply_set(Call *call, int64_t count) { return append_header(call->out, call->resp == 3 ? '~' : '*', count); }

int reply_map(Call *call, int64_t pairs) {
    return append_header(call->out, call->resp == 3 ? '%' : '*', call->resp == 3 ? pairs : 2 * pairs);
}

/* Propagation ----------------------------------------------------------------------------------------------------------- */

bool propagate_begin(Call *call, int count) {
    call->rewritten_count++;
    return append_header(&call->rewritten, '*', count);
}

bool propagate_arg(Call *call, const char *text, size_t size) { return append_bulk(&call->rewritten, text, size); }

bool propagate_integer(Call *call, int64_t number) {
    char digits[20];
    return propagate_arg(call, digits, (size_t)format_int64(digits, number));
}

bool propagate_command(Call *call, const char *name, const Slice *args, int count) {
    if (!call->propagates) return true;
    if (!propagate_begin(call, count + 1) || !propagate_arg(call, name, strlen(name))) return false;
    for (int i = 0; i < count; i++)
        if (!propagate_slice(call, &args[i])) return false;
    return true;
}
