/* The arithmetic of t-digests. node/types/probabilistic/tdigest.py has the same operations in the same order, and explains
 * them. */
#ifndef HASHSLOT_ALGORITHMS_TDIGEST_H
#define HASHSLOT_ALGORITHMS_TDIGEST_H
#include <stddef.h>
#include <stdint.h>

typedef struct {
    double mean, weight;
    double below; /* the weight of all earlier centroids; set by digest_compress */
} Centroid;

/* Sort and merge centroids in place, and return how many remain. `count` is at least 1, and `centroids` has space for
 * twice as many. */
size_t digest_compress(Centroid *centroids, size_t count, int64_t compression);

/* The result of digest_compress, with the total weight and the lowest and highest observations. */
typedef struct {
    const Centroid *centroids;
    size_t count;
    double total, low, high;
} DigestView;

double digest_rank(const DigestView *view, double value);
double digest_value_at_rank(const DigestView *view, double rank);
double digest_trimmed_mean(const DigestView *view, double low, double high);

#endif
