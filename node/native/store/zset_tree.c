/* The B+ tree of a large sorted set. store/zset_tree.h documents the public functions. */
#include "store/zset_tree.h"
#include "store/heap.h"

/* A child of an inner node, with its lowest entry, that entry's score, and the number of entries below it. */
typedef struct {
    double score;
    Entry *first;
    TreeNode *node;
    int64_t total;
} Branch;

enum { LEAF_CAPACITY = 63, INNER_CAPACITY = 31 }; /* 512 and 1000 bytes */

enum { SHARED_MIN = 8 }; /* the free slots that make a neighbouring leaf worth sharing with */

/* Nodes ----------------------------------------------------------------------------------------------------------------- */

static inline Branch *branches(const TreeNode *node) { return (Branch *)(void *)node->items; }

static inline int capacity(int is_leaf) { return is_leaf ? LEAF_CAPACITY : INNER_CAPACITY; }

static inline size_t item_size(int is_leaf) { return is_leaf ? sizeof(Entry *) : sizeof(Branch); }

static inline size_t node_size(int is_leaf) { return sizeof(TreeNode) + (size_t)capacity(is_leaf) * item_size(is_leaf); }

static inline char *item_at(TreeNode *node, int index) {
    return (char *)node->items + (size_t)index * item_size(node->is_leaf);
}

static inline Entry *first_entry(const TreeNode *node) { return node->is_leaf ? node->items[0] : branches(node)->first; }

/* Return a new empty node, or NULL if out of memory. */
static TreeNode *new_node(ZsetTree *tree, int is_leaf) {
    TreeNode *node = heap_alloc(node_size(is_leaf));
    if (!node) return NULL;
    node->count = 0;
    node->is_leaf = is_leaf;
    tree->bytes += node_size(is_leaf);
    return node;
}

static void free_node(ZsetTree *tree, TreeNode *node) {
    tree->bytes -= node_size(node->is_leaf);
    heap_free(node, node_size(node->is_leaf));
}

/* Insert an item into a node that is not full. */
static void insert_item(TreeNode *node, int index, const void *item) {
    size_t size = item_size(node->is_leaf);
    memmove(item_at(node, index + 1), item_at(node, index), (size_t)(node->count++ - index) * size);
    if (node->is_leaf) memcpy(item_at(node, index), item, sizeof(Entry *));
    else memcpy(item_at(node, index), item, sizeof(Branch));
}

static void remove_items(TreeNode *node, int index, int count) {
    node->count -= count;
    memmove(item_at(node, index), item_at(node, index + count), (size_t)(node->count - index) * item_size(node->is_leaf));
}

/* Move the items of `from`, starting at `index`, to the end of `to`. */
static void move_items(TreeNode *to, TreeNode *from, int index) {
    memcpy(item_at(to, to->count), item_at(from, index), (size_t)(from->count - index) * item_size(to->is_leaf));
    to->count += from->count - index;
    from->count = index;
}

/* Return the branch that leads to `node`. */
static Branch make_branch(TreeNode *node) {
    int64_t total = node->is_leaf ? node->count : 0;
    for (int i = 0; !node->is_leaf && i < node->count; i++) total += branches(node)[i].total;
    return (Branch){entry_score(first_entry(node)), first_entry(node), node, total};
}

/* Searching ------------------------------------------------------------------------------------------------------------- */

/* A position in the order. `address` decides among equal entries: 0 is before them all, and UINTPTR_MAX after. */
typedef struct {
    double score;
    const Slice *member; /* NULL to compare only scores */
    uintptr_t address;
} SortKey;

/* Return whether an entry with this `score` is at or before `key`. */
static inline int is_at_or_before(double score, const Entry *e, const SortKey *key) {
    if (score != key->score) return score < key->score;
    if ((uintptr_t)e == key->address) return 1;
    Slice member = key->member ? entry_member(e) : (Slice){0};
    int order = key->member ? compare_slices(&member, key->member) : 0;
    return order ? order < 0 : (uintptr_t)e < key->address;
}

/* Fill in the path to the leaf in which `key` belongs, and return that leaf. The tree must not be empty. */
static TreeNode *find_leaf(const ZsetTree *tree, const SortKey *key, TreeCursor *cursor) {
    TreeNode *node = tree->root;
    int depth = 0;
    for (; !node->is_leaf; depth++) {
        const Branch *children = branches(node);
        int low = 0;
        for (int count = node->count; count > 1; count -= count / 2) {
            const Branch *middle = children + low + count / 2;
            low += is_at_or_before(middle->score, middle->first, key) ? count / 2 : 0;
        }
        cursor->nodes[depth] = node;
        cursor->index[depth] = low;
        node = children[low].node;
    }
    cursor->leaf = depth;
    return cursor->nodes[depth] = node;
}

/* Position *cursor after the last entry that is at or before `key`. That may be the end of a leaf. */
static void seek_key(const ZsetTree *tree, const SortKey *key, TreeCursor *cursor) {
    const TreeNode *leaf = find_leaf(tree, key, cursor);
    int low = 0, high = leaf->count;
    while (low < high) {
        int middle = (low + high) / 2;
        const Entry *e = leaf->items[middle];
        __builtin_prefetch(leaf->items[(low + middle) / 2]);
        __builtin_prefetch(leaf->items[(middle + high) / 2]);
        if (is_at_or_before(entry_score(e), e, key)) low = middle + 1;
        else high = middle;
    }
    cursor->index[cursor->leaf] = low;
}

/* Return the number of entries before the cursor. */
static int64_t cursor_rank(const TreeCursor *cursor) {
    int64_t rank = cursor->index[cursor->leaf];
    for (int depth = 0; depth < cursor->leaf; depth++)
        for (int i = 0; i < cursor->index[depth]; i++) rank += branches(cursor->nodes[depth])[i].total;
    return rank;
}

int64_t tree_find(const ZsetTree *tree, const Entry *e, TreeCursor *cursor) {
    Slice member = entry_member(e);
    const TreeNode *leaf = find_leaf(tree, &(SortKey){entry_score(e), &member, (uintptr_t)e}, cursor);
    int index = 0;
    while (leaf->items[index] != e) index++; /* unlike a binary search, this reads no other entry */
    cursor->index[cursor->leaf] = index;
    return cursor_rank(cursor);
}

int64_t tree_count_below(const ZsetTree *tree, double score, const Slice *member, int or_equal) {
    TreeCursor cursor;
    if (!tree->root) return 0;
    seek_key(tree, &(SortKey){score, member, or_equal ? UINTPTR_MAX : 0}, &cursor);
    return cursor_rank(&cursor);
}

int tree_seek_member(const ZsetTree *tree, double score, const Slice *member, TreeCursor *cursor) {
    if (!tree->root) return 0;
    seek_key(tree, &(SortKey){score, member, 0}, cursor);
    return cursor->index[cursor->leaf] < cursor->nodes[cursor->leaf]->count || tree_step_to_leaf(cursor, 1);
}

void tree_seek(const ZsetTree *tree, int64_t rank, TreeCursor *cursor) {
    TreeNode *node = tree->root;
    int depth = 0;
    for (; !node->is_leaf; depth++) {
        const Branch *child = branches(node);
        for (; rank >= child->total; child++) rank -= child->total;
        cursor->nodes[depth] = node;
        cursor->index[depth] = (int)(child - branches(node));
        node = child->node;
    }
    cursor->leaf = depth;
    cursor->nodes[depth] = node;
    cursor->index[depth] = (int)rank;
}

int tree_step_to_leaf(TreeCursor *cursor, int step) {
    int depth = cursor->leaf;
    do {
        if (!depth--) return 0;
        cursor->index[depth] += step;
    } while ((unsigned)cursor->index[depth] >= (unsigned)cursor->nodes[depth]->count);
    for (; depth < cursor->leaf; depth++) {
        TreeNode *child = cursor->nodes[depth + 1] = branches(cursor->nodes[depth])[cursor->index[depth]].node;
        cursor->index[depth + 1] = step > 0 ? 0 : child->count - 1;
    }
    return 1;
}

#ifndef NDEBUG
/* Assert the order and the branches of a subtree whose entries follow *last, which is advanced. Return its bytes. */
static size_t check_subtree(const TreeNode *node, const Entry **last) {
    size_t bytes = node_size(node->is_leaf);
    assert(node->count > 0 && node->count <= capacity(node->is_leaf));
    for (int i = 0; node->is_leaf && i < node->count; *last = node->items[i++]) {
        Slice member = entry_member(node->items[i]);
        SortKey key = {entry_score(node->items[i]), &member, (uintptr_t)node->items[i]};
        assert(!*last || (*last != node->items[i] && is_at_or_before(entry_score(*last), *last, &key)));
    }
    for (int i = 0; !node->is_leaf && i < node->count; i++) {
        Branch stored = branches(node)[i], actual = make_branch(stored.node);
        assert(stored.first == actual.first && stored.score == actual.score && stored.total == actual.total);
        assert(stored.node->is_leaf == branches(node)->node->is_leaf);
        bytes += check_subtree(stored.node, last);
    }
    return bytes;
}

int64_t tree_check(const ZsetTree *tree) {
    const Entry *last = NULL;
    assert(tree->bytes == (tree->root ? check_subtree(tree->root, &last) : 0));
    return tree->root ? make_branch(tree->root).total : 0;
}
#endif

/* Inserting ------------------------------------------------------------------------------------------------------------- */

/* Allocate the nodes that an insertion at the cursor needs: one for each full node from the leaf up, and a new root if
 * all are full. Return false if out of memory. */
static int allocate_splits(ZsetTree *tree, const TreeCursor *cursor, TreeNode **spare) {
    for (int depth = cursor->leaf, count = 0; depth >= -1; depth--, count++) {
        if (depth >= 0 && cursor->nodes[depth]->count < capacity(!count)) break;
        if ((spare[count] = new_node(tree, !count))) continue;
        while (count) free_node(tree, spare[--count]);
        return 0;
    }
    return 1;
}

/* Return how many entries stay in the cursor's full leaf when it is split. A set that grows at one end, as with
 * timestamps or while it is loaded, leaves full leaves behind. */
static int choose_leaf_split(const TreeCursor *cursor) {
    int index = cursor->index[cursor->leaf], is_last = index == LEAF_CAPACITY;
    for (int depth = 0; is_last && depth < cursor->leaf; depth++)
        is_last = cursor->index[depth] == cursor->nodes[depth]->count - 1;
    return is_last || !index ? index : LEAF_CAPACITY / 2;
}

/* Even out the cursor's full leaf with a neighbour that has some free space, which keeps leaves fuller than splitting
 * does. Return whether there was one; the cursor is then invalid. */
static int share_with_neighbour(const TreeCursor *cursor) {
    const TreeNode *parent = cursor->leaf ? cursor->nodes[cursor->leaf - 1] : NULL;
    for (int side = 1; parent && side >= 0; side--) {
        int index = cursor->index[cursor->leaf - 1] - side;
        if (index < 0 || index + 1 == parent->count) continue;
        Branch *pair = branches(parent) + index;
        int total = (int)(pair[0].total + pair[1].total);
        if (total > 2 * LEAF_CAPACITY - SHARED_MIN) continue;
        TreeNode *left = pair[0].node, *right = pair[1].node;
        void *entries[2 * LEAF_CAPACITY];
        memcpy(entries, left->items, (size_t)left->count * sizeof *entries);
        memcpy(entries + left->count, right->items, (size_t)right->count * sizeof *entries);
        left->count = total / 2;
        right->count = total - total / 2;
        memcpy(left->items, entries, (size_t)left->count * sizeof *entries);
        memcpy(right->items, entries + left->count, (size_t)right->count * sizeof *entries);
        pair[0].total = left->count;
        pair[1] = make_branch(right);
        return 1;
    }
    return 0;
}

int tree_insert(ZsetTree *tree, Entry *e) {
    if (!tree->root) {
        if (!(tree->root = new_node(tree, 1))) return 0;
        insert_item(tree->root, 0, &e);
        return 1;
    }
    TreeCursor cursor;
    TreeNode *spare[TREE_HEIGHT_MAX + 1], **next_spare = spare;
    Slice member = entry_member(e);
    double score = entry_score(e);
    do seek_key(tree, &(SortKey){score, &member, (uintptr_t)e}, &cursor);
    while (cursor.nodes[cursor.leaf]->count == LEAF_CAPACITY && share_with_neighbour(&cursor));
    if (!allocate_splits(tree, &cursor, spare)) return 0;
    int depth = cursor.leaf, index = cursor.index[depth], is_lowest = !index;
    const void *item = &e;
    Branch left, right;
    for (; cursor.nodes[depth]->count == capacity(depth == cursor.leaf); item = &right) {
        TreeNode *node = cursor.nodes[depth], *sibling = *next_spare++;
        int split = node->is_leaf ? choose_leaf_split(&cursor) : INNER_CAPACITY / 2;
        move_items(sibling, node, split);
        if (index < split || !index) insert_item(node, index, item);
        else insert_item(sibling, index - split, item);
        left = make_branch(node);
        right = make_branch(sibling);
        if (!depth--) {
            insert_item(tree->root = *next_spare, 0, &left);
            insert_item(tree->root, 1, &right);
            return 1;
        }
        branches(cursor.nodes[depth])[cursor.index[depth]] = left;
        index = cursor.index[depth] + 1;
    }
    insert_item(cursor.nodes[depth], index, item);
    while (depth--) {
        Branch *branch = branches(cursor.nodes[depth]) + cursor.index[depth];
        branch->total++;
        if (is_lowest) branch->first = e, branch->score = score;
    }
    return 1;
}

/* Removing -------------------------------------------------------------------------------------------------------------- */

/* Merge the children `index` and `index + 1` of `parent` if they exist and leave some free space in one node. Return
 * whether they were merged. */
static int merge_children(ZsetTree *tree, TreeNode *parent, int index) {
    if (index < 0 || index + 1 >= parent->count) return 0;
    Branch *left = branches(parent) + index, *right = left + 1;
    if (left->node->count + right->node->count > capacity(left->node->is_leaf) * 7 / 8) return 0;
    move_items(left->node, right->node, 0);
    left->total += right->total;
    free_node(tree, right->node);
    remove_items(parent, index + 1, 1);
    return 1;
}

void tree_remove(ZsetTree *tree, TreeCursor *cursor, int count) {
    remove_items(cursor->nodes[cursor->leaf], cursor->index[cursor->leaf], count);
    for (int depth = cursor->leaf; depth--;) {
        TreeNode *parent = cursor->nodes[depth], *node = cursor->nodes[depth + 1];
        int index = cursor->index[depth];
        Branch *branch = branches(parent) + index;
        if (!node->count) {
            free_node(tree, node);
            remove_items(parent, index, 1);
            continue;
        }
        branch->total -= count;
        if (branch->first != first_entry(node)) branch->score = entry_score(branch->first = first_entry(node));
        if (node->count < capacity(node->is_leaf) / 2 && !merge_children(tree, parent, index - 1))
            merge_children(tree, parent, index);
    }
    for (TreeNode *root; (root = tree->root) && root->count < (root->is_leaf ? 1 : 2); free_node(tree, root))
        tree->root = root->count ? branches(root)->node : NULL;
}

void tree_replace(ZsetTree *tree, const Entry *from, Entry *to) {
    TreeCursor cursor;
    tree_find(tree, from, &cursor);
    cursor.nodes[cursor.leaf]->items[cursor.index[cursor.leaf]] = to;
    for (int depth = 0; depth < cursor.leaf; depth++) {
        Branch *branch = branches(cursor.nodes[depth]) + cursor.index[depth];
        if (branch->first == from) branch->first = to;
    }
}

int64_t tree_move_nodes(ZsetTree *tree, int64_t rank) {
    int64_t below = 0;
    for (TreeNode **link = &tree->root;;) {
        TreeNode *node = *link = heap_move(*link, node_size((*link)->is_leaf));
        if (node->is_leaf) return below + node->count;
        Branch *child = branches(node);
        for (; rank >= below + child->total; child++) below += child->total;
        link = &child->node;
    }
}

/* Free the last leaves below `node` while *budget lasts. Return whether `node` itself was freed. */
static int free_subtree(ZsetTree *tree, TreeNode *node, int64_t *budget) {
    for (; !node->is_leaf && node->count; node->count--)
        if (*budget <= 0 || !free_subtree(tree, branches(node)[node->count - 1].node, budget)) return 0;
    --*budget;
    free_node(tree, node);
    return 1;
}

int tree_free_leaves(ZsetTree *tree, int64_t count) {
    if (tree->root && free_subtree(tree, tree->root, &count)) tree->root = NULL;
    return tree->root != NULL;
}
