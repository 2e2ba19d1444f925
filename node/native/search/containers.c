/* Columns, sorted lists and name tables. search/containers.h documents the public functions. */
#include "search/containers.h"
#include <string.h>
#include "store/table.h"
#include "store/check.h"

enum { BLOCK_ENTRIES_MAX = 256 };

void *resize_counted(void *block, size_t old_size, size_t size, size_t *bytes) {
    void *resized = size ? PyMem_Realloc(block, size) : NULL;
    if (!size) PyMem_Free(block);
    if (resized || !size) *bytes += size - old_size;
    return resized;
}

/* Columns --------------------------------------------------------------------------------------------------------------- */

void *column_reserve(Column *column, uint32_t index, size_t size, size_t *bytes) {
    size_t page = index >> COLUMN_PAGE_BITS;
    if (page >= column->page_count) {
        size_t count = page + 1 + page / 4;
        char **pages = resize_counted(column->pages, column->page_count * sizeof *pages, count * sizeof *pages, bytes);
        if (!pages) return NULL;
        memset(pages + column->page_count, 0, (count - column->page_count) * sizeof *pages);
        *column = (Column){pages, count};
    }
    if (!column->pages[page] && (column->pages[page] = resize_counted(NULL, 0, COLUMN_PAGE * size, bytes)))
        memset(column->pages[page], 0, COLUMN_PAGE * size);
    return column_find(column, index, size);
}

bool column_free_page(Column *column, size_t size, void (*release)(void *row)) {
    if (!column->page_count) return false;
    char *page = column->pages[--column->page_count];
    for (size_t i = 0; page && release && i < COLUMN_PAGE; i++) release(page + i * size);
    PyMem_Free(page);
    if (!column->page_count) {
        PyMem_Free(column->pages);
        column->pages = NULL;
    }
    return true;
}

/* Sorted lists ---------------------------------------------------------------------------------------------------------- */

static inline bool is_below(const SortedBlock *block, uint32_t index, SortKey key, int width) {
    const uint64_t *entry = block->words + index * (size_t)width;
    return entry[0] < key.high || (width == 2 && entry[0] == key.high && entry[1] < key.low);
}

static inline bool ends_below(const SortedBlock *block, SortKey key, int width) {
    return is_below(block, block->count - 1, key, width);
}

ListCursor sorted_seek(const SortedList *list, ListCursor from, SortKey key, int width) {
    SortedBlock *const *blocks = sorted_blocks(list);
    if (from.block >= list->count) return from;
    if (ends_below(blocks[from.block], key, width)) {
        uint32_t low = from.block + 1, high = list->count;
        if (ends_below(blocks[high - 1], key, width)) return (ListCursor){high, 0};
        if (!ends_below(blocks[low], key, width)) high = low;
        while (low < high) {
            uint32_t middle = low + (high - low) / 2;
            if (ends_below(blocks[middle], key, width)) low = middle + 1;
            else high = middle;
        }
        from = (ListCursor){low, 0};
    }
    const SortedBlock *block = blocks[from.block];
    if (!is_below(block, from.index, key, width)) return from;
    for (uint32_t count = block->count - from.index; count > 1; count -= count / 2)
        from.index += is_below(block, from.index + count / 2, key, width) ? count / 2 : 0;
    return (ListCursor){from.block, from.index + 1};
}

#ifndef NDEBUG
size_t sorted_check(const SortedList *list, int width) {
    size_t count = 0;
    for (uint32_t n = 0; n < list->count; n++) {
        const SortedBlock *block = sorted_blocks(list)[n];
        assert(block->count && block->count <= block->capacity && block->capacity <= BLOCK_ENTRIES_MAX);
        for (uint32_t i = 0; i < block->count; i++, count++) {
            SortKey key = {block->words[i * width], block->words[i * width + width - 1]};
            assert(i ? is_below(block, i - 1, key, width) : !n || ends_below(sorted_blocks(list)[n - 1], key, width));
        }
    }
    return count;
}
#endif

static size_t block_bytes(uint32_t capacity, int width) { return sizeof(SortedBlock) + capacity * 8u * (size_t)width; }

/* Give the block at `*place`, which may be NULL, room for a fifth more than `count` entries. Return false if out of
 * memory. */
static bool fit_block(SortedBlock **place, uint32_t count, int width, size_t *bytes) {
    uint32_t capacity = (count + count / 5) | 1, old = *place ? (*place)->capacity : 0;
    capacity = capacity < BLOCK_ENTRIES_MAX ? capacity : BLOCK_ENTRIES_MAX;
    SortedBlock *block = resize_counted(*place, old ? block_bytes(old, width) : 0, block_bytes(capacity, width), bytes);
    if (!block) return false;
    if (!old) block->count = 0;
    block->capacity = capacity;
    *place = block;
    return true;
}

/* Insert a block at `position`, with the last `moved` entries of the one before it and room for another. Return false if
 * out of memory. */
static bool add_block(SortedList *list, uint32_t position, uint32_t moved, int width, size_t *bytes) {
    if (list->count && list->count >= list->capacity) {
        SortedBlock **old = list->capacity ? list->many : NULL;
        SortedBlock **many = resize_counted(old, list->capacity * sizeof *many, 2 * list->count * sizeof *many, bytes);
        if (!many) return false;
        if (!old) many[0] = list->only;
        list->many = many;
        list->capacity = 2 * list->count;
    }
    SortedBlock **blocks = (SortedBlock **)sorted_blocks(list), *block = NULL;
    if (!fit_block(&block, moved + 1, width, bytes)) return false;
    memmove(blocks + position + 1, blocks + position, (list->count++ - position) * sizeof *blocks);
    blocks[position] = block;
    if (moved) {
        SortedBlock *before = blocks[position - 1];
        before->count -= block->count = moved;
        memcpy(block->words, before->words + before->count * (size_t)width, moved * 8u * (size_t)width);
        fit_block(&blocks[position - 1], before->count + 1, width, bytes);
    }
    return true;
}

static bool is_at(const SortedList *list, ListCursor at, SortKey key, int width) {
    const uint64_t *entry = sorted_entry(list, at, width);
    return entry && entry[0] == key.high && (width == 1 || entry[1] == key.low);
}

bool sorted_insert(SortedList *list, SortKey key, int width, size_t *bytes) {
    bool is_last = !list->count || ends_below(sorted_blocks(list)[list->count - 1], key, width);
    ListCursor at = is_last ? (ListCursor){list->count, 0} : sorted_seek(list, (ListCursor){0, 0}, key, width);
    if (is_at(list, at, key, width)) return true;
    if (is_last && at.block && sorted_blocks(list)[at.block - 1]->count < BLOCK_ENTRIES_MAX) {
        at = (ListCursor){at.block - 1, sorted_blocks(list)[at.block - 1]->count};
    } else if (is_last) {
        if (!add_block(list, at.block, 0, width, bytes)) return false;
    } else if (sorted_blocks(list)[at.block]->count == BLOCK_ENTRIES_MAX) {
        if (!add_block(list, at.block + 1, BLOCK_ENTRIES_MAX / 2, width, bytes)) return false;
        if (at.index > BLOCK_ENTRIES_MAX / 2) at = (ListCursor){at.block + 1, at.index - BLOCK_ENTRIES_MAX / 2};
    }
    SortedBlock **place = (SortedBlock **)sorted_blocks(list) + at.block;
    if ((*place)->count == (*place)->capacity && !fit_block(place, (*place)->count + 2, width, bytes)) return false;
    uint64_t *entry = (*place)->words + at.index * (size_t)width;
    memmove(entry + width, entry, ((*place)->count++ - at.index) * 8u * (size_t)width);
    entry[width - 1] = key.low;
    entry[0] = key.high;
    return true;
}

void sorted_remove_at(SortedList *list, ListCursor at, int width, size_t *bytes) {
    SortedBlock **place = (SortedBlock **)sorted_blocks(list) + at.block, *block = *place;
    uint64_t *entry = block->words + at.index * (size_t)width;
    memmove(entry, entry + width, (--block->count - at.index) * 8u * (size_t)width);
    if (block->count) {
        if (block->count + 2 < block->capacity / 2) fit_block(place, block->count, width, bytes);
        return;
    }
    resize_counted(block, block_bytes(block->capacity, width), 0, bytes);
    memmove(place, place + 1, (--list->count - at.block) * sizeof *place);
    if (list->count) return;
    if (list->capacity) resize_counted(list->many, list->capacity * sizeof *place, 0, bytes);
    *list = (SortedList){0};
}

void sorted_remove(SortedList *list, SortKey key, int width, size_t *bytes) {
    ListCursor at = sorted_seek(list, (ListCursor){0, 0}, key, width);
    if (is_at(list, at, key, width)) sorted_remove_at(list, at, width, bytes);
}

bool sorted_free_blocks(SortedList *list, size_t count) {
    while (list->count && count--) PyMem_Free(sorted_blocks(list)[--list->count]);
    if (list->count) return true;
    if (list->capacity) PyMem_Free(list->many);
    *list = (SortedList){0};
    return false;
}

/* Names ----------------------------------------------------------------------------------------------------------------- */

static inline NameRow *get_row(const NameTable *names, uint32_t number) {
    return column_find(&names->rows, number, names->row_size);
}

/* Return the head of the chain for a hash. There must be a bucket. */
static inline uint32_t *find_bucket(const NameTable *names, uint32_t hash) {
    uint32_t mask = UINT32_MAX >> __builtin_clz(names->bucket_count), index = hash & mask;
    return column_find(&names->buckets, index < names->bucket_count ? index : index & mask >> 1, sizeof(uint32_t));
}

int64_t names_find(const NameTable *names, const char *data, size_t size) {
    uint32_t hash = (uint32_t)hash_bytes(data, size);
    for (uint32_t next = names->count ? *find_bucket(names, hash) : 0; next;) {
        const NameRow *row = get_row(names, next - 1);
        if (row->hash == hash && row->name->size == size && !memcmp(row->name->data, data, size)) return next - 1;
        next = row->next;
    }
    return -1;
}

#ifndef NDEBUG
/* Assert that each row is either found by its name or in the free list. */
static void check_names(const NameTable *names) {
    uint32_t count = 0;
    for (uint32_t number = 0; number < names->end; number++) {
        const Name *name = get_row(names, number)->name;
        assert(!name || names_find(names, name->data, name->size) == number);
        count += name != NULL;
    }
    assert(count == names->count);
    for (uint32_t next = names->free; next; next = get_row(names, next - 1)->next, count++)
        assert(!get_row(names, next - 1)->name && count < names->end);
    assert(count == names->end);
}
#endif

/* Put a row at the head of its chain. */
static void link_row(NameTable *names, uint32_t number) {
    NameRow *row = get_row(names, number);
    uint32_t *bucket = find_bucket(names, row->hash);
    row->next = *bucket;
    *bucket = number + 1;
}

/* Add a bucket, and divide the chain that it relieves between the two. Return false if out of memory. */
static bool add_bucket(NameTable *names, size_t *bytes) {
    if (!column_reserve(&names->buckets, names->bucket_count, sizeof(uint32_t), bytes)) return false;
    uint32_t none = 0, *old = names->bucket_count ? find_bucket(names, names->bucket_count) : &none, next = *old;
    *old = 0;
    names->bucket_count++;
    while (next) {
        uint32_t number = next - 1;
        next = get_row(names, number)->next;
        link_row(names, number);
    }
    return true;
}

int64_t names_add(NameTable *names, const char *data, size_t size, size_t *bytes) {
    uint32_t number = names->free ? names->free - 1 : names->end;
    if (number >= 1u << 30 || size > UINT32_MAX || (names->count >= names->bucket_count && !add_bucket(names, bytes)))
        return -1;
    NameRow *row = column_reserve(&names->rows, number, names->row_size, bytes);
    Name *name = row ? resize_counted(NULL, 0, sizeof(Name) + size, bytes) : NULL;
    if (!name) return -1;
    name->size = (uint32_t)size;
    memcpy(name->data, data, size);
    if (names->free) names->free = row->next;
    else names->end++;
    memset(row, 0, names->row_size);
    *row = (NameRow){name, 0, (uint32_t)hash_bytes(data, size)};
    link_row(names, number);
    names->count++;
    CHECK_STRUCTURE(check_names(names), names->end);
    return number;
}

void names_remove(NameTable *names, uint32_t number, size_t *bytes) {
    NameRow *row = get_row(names, number);
    uint32_t *link = find_bucket(names, row->hash);
    while (*link != number + 1) link = &get_row(names, *link - 1)->next;
    *link = row->next;
    resize_counted(row->name, sizeof(Name) + row->name->size, 0, bytes);
    *row = (NameRow){NULL, names->free, 0};
    names->free = number + 1;
    names->count--;
    CHECK_STRUCTURE(check_names(names), names->end);
}
