/* Choosing random members. commands/sampling.h documents the public functions. */
#include "commands/sampling.h"

enum { SAMPLE_MAX = 1 << 16 };

int parse_sample_count(const Request *r, int index, int64_t *count) {
    return parse_int_arg(r, index, count) && *count >= -SAMPLE_MAX && *count <= SAMPLE_MAX;
}

int begin_sample(Sample *sample, int64_t size, int64_t count) {
    static Buffer storage = SCRATCH_BUFFER;
    sample->count = size;
    sample->handles = (uintptr_t *)buffer_reserve(&storage, (size_t)(size + (count < 0 ? -count : 1)) * sizeof(uintptr_t));
    return sample->handles != NULL;
}

void choose_sample(Sample *sample, int64_t count) {
    uintptr_t *handles = sample->handles;
    int64_t size = sample->count;
    if (count < 0) {
        sample->handles += size;
        sample->count = -count;
        for (int64_t i = 0; i < -count; i++) sample->handles[i] = handles[random_below((uint64_t)size)];
    } else if (count < size) {
        sample->count = count;
        for (int64_t i = 0; i < count; i++) {
            uintptr_t *other = handles + i + random_below((uint64_t)(size - i)), chosen = *other;
            *other = handles[i];
            handles[i] = chosen;
        }
    }
}

/* Choose `count` distinct entries by drawing until there are enough. An open-addressed set after them detects repeats. */
static int draw_distinct(Sample *sample, const Table *table, int64_t count) {
    size_t capacity = (size_t)4 << (63 - __builtin_clzll((uint64_t)count | 1));
    if (!begin_sample(sample, count + (int64_t)capacity, 0)) return 0;
    uintptr_t *seen = memset(sample->handles + count, 0, capacity * sizeof *seen);
    for (sample->count = 0; sample->count < count;) {
        uintptr_t handle = (uintptr_t)table_random(table);
        size_t pos = (size_t)(handle * 0x9e3779b97f4a7c15ull >> 32) & (capacity - 1);
        while (seen[pos] && seen[pos] != handle) pos = (pos + 1) & (capacity - 1);
        if (!seen[pos]) seen[pos] = sample->handles[sample->count++] = handle;
    }
    return 1;
}

int sample_table(Sample *sample, SlotTables *fields, int64_t count) {
    int64_t size = (int64_t)fields->key_count;
    if (count >= 0 && count * 3 < size) return draw_distinct(sample, fields->tables, count);
    if (!begin_sample(sample, count < 0 ? -count : size, 0)) return 0;
    TableIterator it = iterator_at(fields, 0, 1, 0);
    for (int64_t i = 0; i < sample->count; i++)
        sample->handles[i] = (uintptr_t)(count < 0 ? table_random(fields->tables) : bucket_entry(*iterator_next(&it)));
    if (count >= 0) choose_sample(sample, count);
    return 1;
}
