/* The order of a large sorted set: a B+ tree of entries by score and then by member, with counts for ranks.
 *
 * An entry's key is the member, and its value starts with the score. A leaf holds only the addresses of entries, so the
 * tree takes 8 to 16 bytes per member. Removal never allocates. Two entries with the same score and member, which exist
 * only while a change is staged (store/zset_table.h), are ordered by address. */
#ifndef HASHSLOT_STORE_ZSET_TREE_H
#define HASHSLOT_STORE_ZSET_TREE_H
#include "bridge/call.h"

/* A level is added only after at least 15 splits of the level below, so this height cannot be reached. */
#define TREE_HEIGHT_MAX 16

/* `items` are entry addresses in a leaf, and branches in an inner node. A node is never empty. */
typedef struct {
    int count, is_leaf;
    void *items[];
} TreeNode;

typedef struct {
    TreeNode *root; /* NULL if the tree is empty */
    size_t bytes;   /* the size of all nodes */
} ZsetTree;

/* A position in a tree: the path from the root to a leaf. It is valid until the tree changes. */
typedef struct {
    TreeNode *nodes[TREE_HEIGHT_MAX];
    int index[TREE_HEIGHT_MAX];
    int leaf; /* the depth of the leaf */
} TreeCursor;

static inline Slice entry_member(const Entry *e) { return (Slice){entry_key(e), entry_key_size(e)}; }

static inline double entry_score(const Entry *e) {
    double score;
    memcpy(&score, entry_value(e), sizeof score);
    return score;
}

/* Compare two strings bytewise, like memcmp. A prefix comes first. */
static inline int compare_slices(const Slice *a, const Slice *b) {
    int order = memcmp(a->data, b->data, a->size < b->size ? a->size : b->size);
    return order ? order : (a->size > b->size) - (a->size < b->size);
}

/* Assert that the tree is valid, and return the number of its entries (store/check.h). */
int64_t tree_check(const ZsetTree *tree);

/* Insert an entry. Return false if out of memory (nothing is changed). */
int tree_insert(ZsetTree *tree, Entry *e);

/* Position *cursor at an entry of the tree, and return its rank. */
int64_t tree_find(const ZsetTree *tree, const Entry *e, TreeCursor *cursor);

/* Remove `count` entries from the cursor on, all of which must be in its leaf. The entries are not read or freed. */
void tree_remove(ZsetTree *tree, TreeCursor *cursor, int count);

/* Return the number of entries before (`score`, `member`), including those equal to it if `or_equal`. If `member` is NULL,
 * only scores are compared. */
int64_t tree_count_below(const ZsetTree *tree, double score, const Slice *member, int or_equal);

/* Position *cursor at the first entry that is not before (`score`, `member`). Return false if there is none. */
int tree_seek_member(const ZsetTree *tree, double score, const Slice *member, TreeCursor *cursor);

/* Position *cursor at `rank`, which must exist. */
void tree_seek(const ZsetTree *tree, int64_t rank, TreeCursor *cursor);

/* Return the entry at the cursor. */
static inline Entry *tree_entry(const TreeCursor *cursor) {
    return cursor->nodes[cursor->leaf]->items[cursor->index[cursor->leaf]];
}

/* The slow part of tree_step: move to the adjacent leaf. */
int tree_step_to_leaf(TreeCursor *cursor, int step);

/* Move the cursor by `step`, which is 1 or -1. Return false if there is no such entry; the cursor is then invalid. */
static inline int tree_step(TreeCursor *cursor, int step) {
    const TreeNode *leaf = cursor->nodes[cursor->leaf];
    int index = cursor->index[cursor->leaf] += step;
    if ((unsigned)(index + 4 * step) < (unsigned)leaf->count) __builtin_prefetch(leaf->items[index + 4 * step]);
    return (unsigned)index < (unsigned)leaf->count || tree_step_to_leaf(cursor, step);
}

/* Make the tree refer to `to`, a copy of its entry `from`. */
void tree_replace(ZsetTree *tree, const Entry *from, Entry *to);

/* Apply heap_move to the nodes on the path to `rank`, which must exist. Return the rank at which the next leaf starts. */
int64_t tree_move_nodes(ZsetTree *tree, int64_t rank);

/* Free up to `count` leaves of a tree that is being dropped, without reading entries. Return whether any remain. */
int tree_free_leaves(ZsetTree *tree, int64_t count);

#endif
