/* Memory for tables and their entries, of which it is always known how much there is.
 *
 * Blocks of about one size stand together in chunks of 256 KB, as many as are needed: nothing is written in front of a
 * block, and whoever gives one back says how large it is. Where many were given back, those that are left can be moved
 * together (moving.c), so that whole chunks become free and return to the system. A block above BLOCK_MAX is a mapping of its
 * own. All of this is called by one thread at a time: the one that holds Python's lock.
 */
#ifndef HASHSLOT_HEAP_H
#define HASHSLOT_HEAP_H

#include <stddef.h>
#include <stdint.h>

#define BLOCK_MAX 65536u
#define CHUNK_SIZE (1u << 18)

extern int64_t heap_live;    /* bytes in blocks that somebody has, as large as they really are */
extern int64_t heap_held;    /* the same with the free ones in between: what the system has given */

/* A block whose address ends in four zero bits; NULL without memory. */
void *heap_take(size_t size);
/* The same, filled with zeros. */
void *heap_take_zeros(size_t size);
/* Give a block back, of the size that was asked for. NULL is none. */
void heap_give(void *block, size_t size);
/* So many bytes were taken elsewhere for a value. They count as ours until `heap_settle`, when the process is measured. */
void heap_lend(size_t size);
void heap_settle(void);
/* How many bytes a block of this size takes. */
size_t heap_room(size_t size);

/* Choose chunks that are to become free, as far as the other ones have room for what is in them. Returns whether there are any:
 * then whoever has blocks moves those that `heap_is_leaving` names, and says `heap_stay` at the end. */
int heap_choose(void);
int heap_is_leaving(const void *block, size_t size);
void heap_stay(void);

#endif
