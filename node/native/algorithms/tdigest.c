/* The arithmetic of t-digests. algorithms/tdigest.h documents the public functions. */
#include "algorithms/tdigest.h"
#include <math.h>
#include <stdbool.h>
#include <string.h>

static const double PI = 3.141592653589793;

static double lerp(double start, double end, double fraction) {
    double distance = end - start,
           point = isfinite(distance) ? start + distance * fraction : start * (1 - fraction) + end * fraction;
    if (start > point) point = start;
    return end < point ? end : point;
}

static double interpolate(double value, double low, double high, double start, double end) {
    double span = high - low;
    if (!(span > 0)) return start;
    return lerp(start, end, isfinite(span) ? value / span - low / span : (value / 2 - low / 2) / (high / 2 - low / 2));
}

/* Merging --------------------------------------------------------------------------------------------------------------- */

static inline bool precedes(const Centroid *a, const Centroid *b) {
    return a->mean < b->mean || (a->mean == b->mean && a->weight < b->weight);
}

/* Sort with a merge sort, which is stable like Python's: 0.0 and -0.0 keep their order. */
static void sort_centroids(Centroid *centroids, size_t count, Centroid *spare) {
    if (count < 2) return;
    size_t half = count / 2, left = 0, right = half;
    sort_centroids(centroids, half, spare);
    sort_centroids(centroids + half, count - half, spare);
    if (!precedes(&centroids[half], &centroids[half - 1])) return;
    memcpy(spare, centroids, half * sizeof *spare);
    for (Centroid *to = centroids; left < half; to++)
        *to = right < count && precedes(&centroids[right], &spare[left]) ? centroids[right++] : spare[left++];
}

static double compute_quantile_limit(double quantile, double scale) {
    double k = scale * asin(2 * quantile - 1) + 1;
    return k >= scale * PI / 2 ? 1 : (sin(k / scale) + 1) / 2;
}

size_t digest_compress(Centroid *centroids, size_t count, int64_t compression) {
    double total = 0, scale = (double)compression / (2 * PI), limit = compute_quantile_limit(0, scale);
    Centroid *last = centroids;
    for (size_t i = 0; i < count; i++) total += centroids[i].weight;
    sort_centroids(centroids, count, centroids + count);
    last->below = 0;
    for (const Centroid *next = centroids + 1; next < centroids + count; next++) {
        double weight = last->weight + next->weight;
        if ((last->below + weight) / total <= limit) {
            last->mean = lerp(last->mean, next->mean, next->weight / weight);
            last->weight = weight;
            continue;
        }
        last[1] = (Centroid){next->mean, next->weight, last->below + last->weight};
        limit = compute_quantile_limit((++last)->below / total, scale);
    }
    return (size_t)(last + 1 - centroids);
}

/* Queries --------------------------------------------------------------------------------------------------------------- */

static inline double get_centre(const Centroid *centroid) { return centroid->below + centroid->weight / 2; }

/* Return the first centroid whose mean, or whose centre if `by_centre`, is greater than `value`. */
static const Centroid *find_above(const DigestView *view, double value, bool by_centre) {
    const Centroid *low = view->centroids, *high = low + view->count;
    while (low < high) {
        const Centroid *middle = low + (high - low) / 2;
        if (value < (by_centre ? get_centre(middle) : middle->mean)) high = middle;
        else low = middle + 1;
    }
    return low;
}

double digest_rank(const DigestView *view, double value) {
    if (value < view->low) return 0;
    if (value > view->high) return view->total;
    const Centroid *above = find_above(view, value, false), *equal = above;
    while (equal > view->centroids && equal[-1].mean == value) equal--;
    if (equal < above) return (equal->below + above[-1].below + above[-1].weight) / 2;
    if (above == view->centroids) return interpolate(value, view->low, above->mean, 0.5, get_centre(above));
    const Centroid *below = above - 1;
    if (above == view->centroids + view->count)
        return interpolate(value, below->mean, view->high, get_centre(below), view->total - 0.5);
    double start = get_centre(below) + (below->weight == 1 ? 0.5 : 0),
           end = get_centre(above) - (above->weight == 1 ? 0.5 : 0);
    return interpolate(value, below->mean, above->mean, start, end);
}

double digest_value_at_rank(const DigestView *view, double rank) {
    const Centroid *first = view->centroids, *last = first + view->count - 1;
    if (rank < 1) return view->low;
    if (rank > view->total - 1) return view->high;
    if (rank < get_centre(first)) return interpolate(rank, 1, get_centre(first), view->low, first->mean);
    if (rank >= get_centre(last)) return interpolate(rank, get_centre(last), view->total - 1, last->mean, view->high);
    const Centroid *above = find_above(view, rank, true), *below = above - 1;
    double start = get_centre(below), end = get_centre(above);
    if (below->weight == 1 && rank < (start += 0.5)) return below->mean;
    if (above->weight == 1 && rank >= (end -= 0.5)) return above->mean;
    return interpolate(rank, start, end, below->mean, above->mean);
}

double digest_trimmed_mean(const DigestView *view, double low, double high) {
    double start = floor(view->total * low), end = ceil(view->total * high), count = 0, total = 0;
    for (const Centroid *c = view->centroids; c < view->centroids + view->count; c++) {
        double after = c->below + c->weight, overlap = (after < end ? after : end) - (c->below > start ? c->below : start);
        if (overlap <= 0) continue;
        count += overlap;
        total += c->mean * overlap;
    }
    return count ? total / count : NAN;
}
