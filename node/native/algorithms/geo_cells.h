/* Geohashes, distances and the grid cells that a search visits. node/types/geohash.py defines and explains them. The
 * floating-point operations here are the same and in the same order, so the results are identical. */
#ifndef HASHSLOT_COMMANDS_GEO_CELLS_H
#define HASHSLOT_COMMANDS_GEO_CELLS_H
#include "bridge/call.h"

#define LONGITUDE_MAX 180.0
#define LATITUDE_MAX 85.05112878
#define GEO_RANGES_MAX 9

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

/* Return whether a point is inside a shape. If so, set *distance_m to its distance from the center. */
int geo_shape_contains(const GeoShape *shape, GeoPoint point, double *distance_m);

/* The scores from `low` up to but not including `high`. */
typedef struct {
    double low, high;
} GeoRange;

/* Store the score ranges that cover a shape in `ranges`, in the order of the search, and return their number. */
int geo_cover_shape(const GeoShape *shape, GeoRange ranges[GEO_RANGES_MAX]);

#endif
