/* Command lookup and key positions. net/command_table.h documents the public functions. */
#include "net/command_table.h"

enum { INDEX_SIZE = 2048, CACHE_SIZE = 1024 };

Command UNKNOWN_COMMAND, command_table[COMMANDS_MAX];
int command_count;

/* Lookup ---------------------------------------------------------------------------------------------------------------- */

/* Return the place for an upper-case name in the hash table of all commands. It holds NULL if there is no such command. */
static Command **find_in_index(const char *name, size_t size) {
    static Command *by_name[INDEX_SIZE];
    uint32_t hash = 0;
    for (size_t i = 0; i < size; i++) hash = hash * 31 + (unsigned char)name[i];
    for (;; hash++) {
        Command **found = &by_name[hash % INDEX_SIZE];
        if (!*found || (strlen((*found)->name) == size && !memcmp((*found)->name, name, size))) return found;
    }
}

Command *declare_command(const char *name) {
    Command **found = find_in_index(name, strlen(name));
    if (!*found && command_count < COMMANDS_MAX && strlen(name) < COMMAND_NAME_MAX) {
        *found = &command_table[command_count++];
        strcpy((*found)->name, name);
    }
    return *found;
}

void register_handlers(const HandlerSpec *table) {
    for (; table->name; table++) {
        Command *command = declare_command(table->name);
        if (!command) abort();
        command->handler = table->handler;
        command->flags = table->flags;
    }
}

/* Return the enabled command that the first `count` arguments name, ignoring case, or &UNKNOWN_COMMAND. */
static Command *find_command(const Slice *argv, int count) {
    char name[COMMAND_NAME_MAX];
    size_t size = 0;
    for (const Slice *part = argv; part < argv + count; part++) {
        if (size + part->size + 1 >= sizeof name || memchr(part->data, '|', part->size)) return &UNKNOWN_COMMAND;
        if (part > argv) name[size++] = '|';
        for (const char *ptr = part->data; ptr < part->data + part->size; ptr++)
            name[size++] = *ptr >= 'a' && *ptr <= 'z' ? *ptr - 32 : *ptr;
    }
    Command *command = *find_in_index(name, size);
    return command && command->python ? command : &UNKNOWN_COMMAND;
}

/* A command name as a client spelled it, and its command. */
typedef struct {
    ShortString text;
    size_t size;
    Command *command;
} CachedCommand;

static CachedCommand command_cache[CACHE_SIZE];

Command *lookup_command(const Slice *argv, int argc) {
    if (!argv->size || argv->size > SHORT_MAX) return find_command(argv, 1);
    ShortString text = load_short_string(argv->data, argv->size);
    CachedCommand *found = &command_cache[((text.front ^ text.back * 31) * 0x9e3779b97f4a7c15ull) >> 54];
    if (found->text.front != text.front || found->text.back != text.back || found->size != argv->size)
        *found = (CachedCommand){text, argv->size, find_command(argv, 1)};
    return found->command->traits & IS_CONTAINER && argc > 1 ? find_command(argv, 2) : found->command;
}

void clear_command_cache(void) { memset(command_cache, 0, sizeof command_cache); }

/* Keys ------------------------------------------------------------------------------------------------------------------ */

KeyRange find_key_range(const Request *r, int spec_index) {
    const KeyRange none = {0, 0, 1};
    const KeySpec *spec = &r->command->specs[spec_index];
    int first = spec->begin;
    int64_t count, last;
    if (spec->keyword[0]) {
        while (first < r->argc && !is_keyword(&r->argv[first], spec->keyword)) first++;
        first++;
    }
    if (first >= r->argc) return none;
    if (spec->count_at >= 0) {
        if (!parse_int_arg(r, first + spec->count_at, &count) || count <= 0 || count > r->argc) return none;
        first += spec->first_at;
        last = first + (count - 1) * spec->step;
        if (last >= r->argc) return none;
    } else if (spec->last >= 0) last = first + spec->last;
    else last = (spec->limit > 1 ? first + (r->argc - first) / spec->limit : r->argc) + spec->last;
    return (KeyRange){first, last < r->argc ? (int)last + 1 : r->argc, spec->step};
}

int find_first_key(const Request *r) {
    int first = 0;
    for (int spec = 0; spec < r->command->spec_count; spec++) {
        KeyRange range = find_key_range(r, spec);
        if (range.first >= range.end) return 0; /* an unusual count, which Python may still accept */
        if (!first) first = range.first;
    }
    return first;
}

int has_single_slot(const SlotTables *slots, const Request *r) {
    if (slots->count == 1 || r->command->key_index > 0) return 1;
    /* A key that matches the first key up to the end of its hash tag is in the same slot, so it needs no CRC. */
    const Slice *first = &r->argv[r->first_key];
    size_t tag_size;
    const char *tag = find_hash_tag(first->data, first->size, &tag_size);
    size_t prefix_size = tag ? (size_t)(tag - first->data) + tag_size + 1 : SIZE_MAX;
    FOR_EACH_KEY (r, i) {
        const Slice *key = &r->argv[i];
        if (key == first || (key->size >= prefix_size && bytes_equal(key->data, first->data, prefix_size))) continue;
        if (table_for_key(slots, key->data, key->size) != r->table) return 0;
    }
    return 1;
}
