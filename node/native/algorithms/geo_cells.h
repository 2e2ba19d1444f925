/* Geohashes, distances and the search of a sorted set. node/types/geohash.py defines and explains them. The
 * floating-point operations here are the same and in the same order, so the results are identical. */
#ifndef HASHSLOT_COMMANDS_GEO_CELLS_H
#define HASHSLOT_COMMANDS_GEO_CELLS_H
#include "store/zset_table.h"

#define LONGITUDE_MAX 180.0
#define LATITUDE_MAX 85.05112878

typedef struct {
    double longitude, latitude;
} GeoPoint;

/* Return the 52-bit geohash of a point, in a grid that spans the latitudes up to `latitude_max`. */
uint64_t geo_encode(GeoPoint point, double latitude_max);

/* Return the center of the cell that a score stands for. */
GeoPoint geo_decode(double score);

/* Return the great-circle distance between two points in meters. */
double geo_distance_m(GeoPoint first, GeoPoint second);

/* A circle of radius `width`, or a box of `width` by `height`. Both are in units of `unit_m` meters. */
typedef struct {
    GeoPoint center;
    int is_box;
    double width, height, unit_m;
} GeoShape;

typedef struct {
    double distance_m, score;
    Slice member; /* valid until the sorted set changes */
    size_t index; /* the number of matches that were found before it */
} GeoMatch;

/* Append a GeoMatch to the empty `matches` for each member inside `shape`, in the order of the search, and for at most
 * `limit` members unless that is 0. The sorted set is `table`, or if that is NULL, the `count` members of `packed`
 * (node/kernels/scores.py). Return false if out of memory. */
bool geo_search(const GeoShape *shape, const ZsetTable *table, const char *packed, int64_t count, size_t limit,
                Buffer *matches);

/* Sort by distance, ascending if `step` is 1 and descending if it is -1. Equal distances keep their order. */
void geo_sort(GeoMatch *matches, size_t count, int step);

#endif
