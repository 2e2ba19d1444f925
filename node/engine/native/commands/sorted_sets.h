/* Declarations shared by the sorted set handlers. */
#ifndef HASHSLOT_COMMANDS_SORTED_SETS_H
#define HASHSLOT_COMMANDS_SORTED_SETS_H
#include "commands/doubles.h"
#include "store/zset_order.h"
#include "store/packed_sequence.h"

extern ClassLayout ZSET_CLASS;
extern const SeqLayout ZSET_LAYOUT;

/* A large sorted set. `scores` is its dict. `order` is its ordered index, or NULL if that has not been built. */
typedef struct { PyObject *object, *scores, *order; int skiplist; } LargeZset;

/* Fill *set from an entry. Return false if the value is not a large sorted set, or is in a state that only Python
 * handles. */
int open_large(const Entry *entry, LargeZset *set);
/* Look up a member's score in a large set. Return 1 if found, 0 if not, or -1 if the handler must decline. */
int get_large_score(const LargeZset *set, PyObject *member, double *score);

/* Return the bytes that the scores of a packed set take. */
static inline size_t scores_size(const PackedSeq *set) { return (size_t)set->count * (set->has_float_scores ? 4 : 8); }
/* Return the score at `rank` in a packed set. */
static inline double score_at(const PackedSeq *set, int64_t rank) {
    double score;
    float float_score;
    if (set->has_float_scores) {
        memcpy(&float_score, set->text + 4 * rank, 4);
        return (double)float_score;
    }
    memcpy(&score, set->text + 8 * rank, 8);
    return score;
}
/* Return the rank of `member` in the packed members `names` and set *ptr to the zero byte before it. Return -1 if it is
 * missing. */
int64_t find_packed_member(const char *names, size_t size, const Slice *member, const char **ptr);

int zscore_command(Call *call, Request *r);
int zcard_command(Call *call, Request *r);
int zrank_command(Call *call, Request *r);
int zrevrank_command(Call *call, Request *r);
int zrange_command(Call *call, Request *r);
int zrevrange_command(Call *call, Request *r);

#endif
