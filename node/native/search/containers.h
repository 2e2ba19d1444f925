/* The containers of a search index. They grow in small steps, so that none pauses the node, and they allocate with
 * PyMem_Malloc, so that they count as used memory. Each adds what it allocates to the `bytes` of its table. */
#ifndef HASHSLOT_SEARCH_CONTAINERS_H
#define HASHSLOT_SEARCH_CONTAINERS_H
#include <Python.h>
#include <stdbool.h>
#include <stdint.h>

/* Allocate, resize or free (with a `size` of 0) a block of `old_size` bytes. Return NULL if out of memory. */
void *resize_counted(void *block, size_t old_size, size_t size, size_t *bytes);

/* Columns --------------------------------------------------------------------------------------------------------------- */

enum { COLUMN_PAGE_BITS = 9, COLUMN_PAGE = 1 << COLUMN_PAGE_BITS };

/* A sparse array of rows of one size, in pages. A row that has never been written is zero. */
typedef struct {
    char **pages;
    size_t page_count;
} Column;

/* Return a row, or NULL if its page does not exist. */
static inline void *column_find(const Column *column, uint32_t index, size_t size) {
    size_t page = index >> COLUMN_PAGE_BITS;
    return page < column->page_count && column->pages[page] ? column->pages[page] + index % COLUMN_PAGE * size : NULL;
}

/* Return a row of eight bytes, or 0. */
static inline uint64_t column_get(const Column *column, uint32_t index) {
    const uint64_t *row = column_find(column, index, sizeof *row);
    return row ? *row : 0;
}

/* Return a row, creating its page if necessary. Return NULL if out of memory. */
void *column_reserve(Column *column, uint32_t index, size_t size, size_t *bytes);

/* Free the last page, after calling `release`, if given, with each of its rows. Return false if there was none. */
bool column_free_page(Column *column, size_t size, void (*release)(void *row));

/* Sorted lists ---------------------------------------------------------------------------------------------------------- */

/* An entry of a sorted list. In a list whose `width` is 1, entries have no `low`. */
typedef struct {
    uint64_t high, low;
} SortKey;

typedef struct {
    uint32_t count, capacity;
    uint64_t words[];
} SortedBlock;

/* A set of entries in blocks of at most 256. No block is empty. Every function takes the words per entry, `width`. */
typedef struct {
    union {
        SortedBlock *only;  /* if `capacity` is 0 */
        SortedBlock **many; /* otherwise */
    };

    uint32_t count, capacity;
} SortedList;

/* A position in a sorted list. It is at the end if `block` is the list's `count`. Changes of the list invalidate it. */
typedef struct {
    uint32_t block, index;
} ListCursor;

static inline SortedBlock *const *sorted_blocks(const SortedList *list) { return list->capacity ? list->many : &list->only; }

/* Return the words of the entry at `at`, or NULL at the end. */
static inline const uint64_t *sorted_entry(const SortedList *list, ListCursor at, int width) {
    return at.block < list->count ? sorted_blocks(list)[at.block]->words + at.index * (size_t)width : NULL;
}

/* Return the position after `at`, which must not be the end. */
static inline ListCursor sorted_next(const SortedList *list, ListCursor at) {
    return at.index + 1 < sorted_blocks(list)[at.block]->count ? (ListCursor){at.block, at.index + 1}
                                                               : (ListCursor){at.block + 1, 0};
}

/* Return the position of the first entry from `from` on that is not below `key`. */
ListCursor sorted_seek(const SortedList *list, ListCursor from, SortKey key, int width);

/* Assert that the list is valid, and return the number of its entries (store/check.h). */
size_t sorted_check(const SortedList *list, int width);

/* Add an entry, unless it exists. Return false if out of memory. */
bool sorted_insert(SortedList *list, SortKey key, int width, size_t *bytes);

/* Remove the entry at `at`. */
void sorted_remove_at(SortedList *list, ListCursor at, int width, size_t *bytes);

/* Remove an entry, if it exists. */
void sorted_remove(SortedList *list, SortKey key, int width, size_t *bytes);

/* Free up to `count` blocks of a list that is no longer used. Return whether any are left. */
bool sorted_free_blocks(SortedList *list, size_t count);

/* Names ----------------------------------------------------------------------------------------------------------------- */

typedef struct {
    uint32_t size;
    char data[];
} Name;

/* The start of each row of a NameTable. `name` is NULL if the row is free. `next` is a number plus 1, or 0 for none. */
typedef struct {
    Name *name;
    uint32_t next, hash;
} NameRow;

/* Rows of `row_size` bytes that are found by name, and have small numbers that are reused. It uses linear hashing. */
typedef struct {
    Column rows, buckets;
    size_t row_size;
    uint32_t count, end, free, bucket_count;
} NameTable;

/* Return the row with a number, or NULL if it is free. */
static inline void *names_row(const NameTable *names, uint32_t number, size_t row_size) {
    NameRow *row = column_find(&names->rows, number, row_size);
    return row && row->name ? row : NULL;
}

/* Return the number of a name, or -1. */
int64_t names_find(const NameTable *names, const char *data, size_t size);

/* Add a name that does not exist, with a row of zeros. Return its number, or -1 if out of memory. */
int64_t names_add(NameTable *names, const char *data, size_t size, size_t *bytes);

/* Remove the name with a number. */
void names_remove(NameTable *names, uint32_t number, size_t *bytes);

#endif
