/* What the files of handlers for sorted sets share. node/types/zset.py defines the value.
 *
 * A small one is one text (small.h): its scores, of 8 or 4 bytes each, then its members with zero bytes around them, in the same order.
 * A big one is a ZSet with a dict from members to scores and, once somebody asked for ranks or it has grown, an Order. */
#ifndef HASHSLOT_SORTED_SETS_H
#define HASHSLOT_SORTED_SETS_H
#include "commands/doubles.h"
#include "store/zset_order.h"
#include "store/packed_sequence.h"

extern Class ZSET_CLASS;
extern const Form ZSET_FORM;

typedef struct { PyObject *object, *scores, *order; int skiplist; } Big;       /* order: NULL while there is none */

/* What a big one consists of. False when the entry is something else, or in a state that only Python knows. */
int big_read(const Entry *entry, Big *set);
/* The score of a member in a big one: 1, 0 when it is not there, -1 when Python has to look. */
int big_score(const Big *set, PyObject *member, double *score);

/* How many bytes the scores of a small one take, and one of them. */
static inline size_t scores_size(const Small *set) { return (size_t)set->count * (set->narrow ? 4 : 8); }
static inline double score_at(const Small *set, int64_t rank) {
    double score;
    float narrow;
    if (set->narrow) {
        memcpy(&narrow, set->text + 4 * rank, 4);
        return (double)narrow;
    }
    memcpy(&score, set->text + 8 * rank, 8);
    return score;
}
/* The rank of a member among `count` whose names these are, -1 when it is not there. at: where it stands. */
int64_t find_name(const char *names, size_t size, const Text *member, const char **at);

int zscore(Call *call, Request *r);
int zcard(Call *call, Request *r);
int zrank(Call *call, Request *r);
int zrevrank(Call *call, Request *r);
int zrange(Call *call, Request *r);
int zrevrange(Call *call, Request *r);

#endif
