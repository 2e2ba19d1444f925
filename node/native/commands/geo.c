/* Fast paths for the geo commands, which node/commands/geo/ defines. commands/handler.h lists the cases in which every
 * handler declines. */
#include "commands/geo_cells.h"
#include "commands/sorted_set_value.h"

#define LENGTH_MAX 1e15 /* a larger radius, width or height is left to Python */

/* Arguments and replies ------------------------------------------------------------------------------------------------- */

/* Parse a longitude and a latitude. Return false unless they are plainly valid. */
static int parse_point(const Slice *args, GeoPoint *point) {
    return parse_double(args[0].data, args[0].size, &point->longitude) && fabs(point->longitude) <= LONGITUDE_MAX
           && parse_double(args[1].data, args[1].size, &point->latitude) && fabs(point->latitude) <= LATITUDE_MAX;
}

/* Return the length of a unit in meters, or 0 if it is unknown. */
static double parse_unit(const Slice *arg) {
    if (is_keyword(arg, "KM")) return 1000;
    return is_keyword(arg, "M") ? 1 : is_keyword(arg, "MI") ? 1609.34 : is_keyword(arg, "FT") ? 0.3048 : 0;
}

/* Set *point to the position of a member. Return false if it does not exist. */
static int find_position(const Zset *set, const Slice *member, GeoPoint *point) {
    double score;
    if (!zset_find(set, member, &score, NULL)) return 0;
    *point = geo_decode(score);
    return 1;
}

static int reply_distance(Call *call, double distance) {
    char text[DOUBLE_TEXT_MAX];
    return reply_bulk(call, text, (size_t)format_fixed(text, distance, 4));
}

static int reply_point(Call *call, GeoPoint point) {
    return reply_array(call, 2) && reply_human_double(call, point.longitude) && reply_human_double(call, point.latitude);
}

/* Single members -------------------------------------------------------------------------------------------------------- */

/* Start the ZADD that is propagated for GEOADD: the options before argv[first], to be followed by `count` members. Return
 * false if out of memory. */
static bool propagate_zadd_head(Call *call, const Request *r, int first, int count) {
    int failed = !propagate_begin(call, first + 2 * count) || !propagate_arg(call, "zadd", 4);
    for (int i = 1; !failed && i < first; i++) failed = !propagate_slice(call, r->argv + i);
    return !failed;
}

/* Fast path for GEOADD. */
static int geoadd_command(Call *call, Request *r) {
    ZaddOptions options = {0};
    int first = parse_zadd_options(r, &options), count = (r->argc - first) / 3;
    if (!first || !count || (r->argc - first) % 3 || options.gt || options.lt || options.incr) return DECLINED;
    ScoredMember *members = reserve_scored_members(count);
    if (!members || (call->propagates && !propagate_zadd_head(call, r, first, count))) return DECLINED;
    for (int i = 0; i < count; i++) {
        GeoPoint point;
        const Slice *args = r->argv + first + 3 * i;
        if (!parse_point(args, &point)) return DECLINED;
        int64_t geohash = (int64_t)geo_encode(point, LATITUDE_MAX);
        members[i] = (ScoredMember){(double)geohash, args + 2};
        if (call->propagates && (!propagate_integer(call, geohash) || !propagate_slice(call, args + 2))) return DECLINED;
    }
    if (!zset_add(call, r, &options, members, count)) return DECLINED;
    if (!call->changes) call->rewritten.size = call->rewritten_count = 0;
    return DONE;
}

/* Fast path for GEODIST. */
static int geodist_command(Call *call, Request *r) {
    Zset set;
    GeoPoint first, second;
    double unit_m = r->argc == 5 ? parse_unit(r->argv + 4) : 1;
    if (r->argc > 5 || !unit_m || !zset_open(call, r, 1, 0, &set)) return DECLINED;
    if (!find_position(&set, r->argv + 2, &first) || !find_position(&set, r->argv + 3, &second)) return reply_nil(call);
    return reply_distance(call, geo_distance_m(first, second) / unit_m);
}

/* Reply with an array of the requested members' positions. `present` writes one, and `missing` stands for an absent one. */
static int reply_positions(Call *call, Request *r, int (*present)(Call *, GeoPoint), int (*missing)(Call *)) {
    Zset set;
    GeoPoint point;
    int ok = zset_open(call, r, 1, 0, &set) && reply_array(call, r->argc - 2);
    for (int i = 2; ok && i < r->argc; i++)
        ok = find_position(&set, r->argv + i, &point) ? present(call, point) : missing(call);
    return ok;
}

static int reply_geohash(Call *call, GeoPoint point) {
    char text[11] = {[10] = '0'};
    uint64_t bits = geo_encode(point, 90);
    for (int i = 0; i < 10; i++) text[i] = "0123456789bcdefghjkmnpqrstuvwxyz"[bits >> (47 - 5 * i) & 31];
    return reply_bulk(call, text, sizeof text);
}

static int geopos_command(Call *call, Request *r) { return reply_positions(call, r, reply_point, reply_null_array); }

static int geohash_command(Call *call, Request *r) { return reply_positions(call, r, reply_geohash, reply_nil); }

/* Parsing searches ------------------------------------------------------------------------------------------------------ */

/* A search. `order` is 1 for ASC, -1 for DESC, and 0 for unsorted. A `count` of 0 means no limit. */
typedef struct {
    Zset set;
    GeoShape shape;
    int has_center, has_size, with_distance, with_hash, with_point, any, order, stores, stores_distances;
    int64_t count;
} GeoSearch;

static int parse_length(const Slice *arg, double *length) {
    return parse_double(arg->data, arg->size, length) && *length >= 0 && *length <= LENGTH_MAX;
}

/* Parse a radius, or a width and a height if `is_box`, followed by a unit. */
static int parse_size(const Slice *args, int is_box, GeoSearch *search) {
    GeoShape *shape = &search->shape;
    shape->is_box = is_box;
    shape->unit_m = parse_unit(args + 1 + is_box);
    return !search->has_size++ && shape->unit_m && parse_length(args, &shape->width)
           && (!is_box || parse_length(args + 1, &shape->height));
}

/* Parse the center: a member if `is_member`, otherwise a longitude and a latitude. */
static int parse_center(const Slice *args, int is_member, GeoSearch *search) {
    if (search->has_center++) return 0;
    if (!is_member) return parse_point(args, &search->shape.center);
    return !search->set.count || find_position(&search->set, args, &search->shape.center);
}

/* Parse the option at argv[index]. Return the number of its arguments, or 0 if the handler must decline. */
static int parse_search_option(const Request *r, int index, GeoSearch *search) {
    const Slice *arg = r->argv + index;
    int remaining = r->argc - index - 1;
    if (remaining >= 2 && is_keyword(arg, "FROMLONLAT")) return parse_center(arg + 1, 0, search) ? 3 : 0;
    if (remaining >= 1 && is_keyword(arg, "FROMMEMBER")) return parse_center(arg + 1, 1, search) ? 2 : 0;
    if (remaining >= 2 && is_keyword(arg, "BYRADIUS")) return parse_size(arg + 1, 0, search) ? 3 : 0;
    if (remaining >= 3 && is_keyword(arg, "BYBOX")) return parse_size(arg + 1, 1, search) ? 4 : 0;
    if (is_keyword(arg, "COUNT")) return parse_int_arg(r, index + 1, &search->count) && search->count > 0 ? 2 : 0;
    if (is_keyword(arg, "ASC")) search->order = 1;
    else if (is_keyword(arg, "DESC")) search->order = -1;
    else if (is_keyword(arg, "WITHDIST")) search->with_distance = 1;
    else if (is_keyword(arg, "WITHHASH")) search->with_hash = 1;
    else if (is_keyword(arg, "WITHCOORD")) search->with_point = 1;
    else if (is_keyword(arg, "ANY")) search->any = 1;
    else if (search->stores && is_keyword(arg, "STOREDIST")) search->stores_distances = 1;
    else return 0;
    return 1;
}

/* Searching ------------------------------------------------------------------------------------------------------------- */

/* A member inside the shape. Results are sorted by `sort_key`, and then by the `index` at which they were found. */
typedef struct {
    double sort_key, distance_m, score;
    int64_t index;
    Slice member;
} GeoResult;

static Buffer found = SCRATCH_BUFFER; /* an array of GeoResult */

static inline int is_nearer(const GeoResult *a, const GeoResult *b) {
    return a->sort_key < b->sort_key || (a->sort_key == b->sort_key && a->index < b->index);
}

/* Put `result` at `index` of a heap of `count` results, whose root is the last in order, and restore the heap. */
static void sift_down(GeoResult *heap, int64_t count, int64_t index, GeoResult result) {
    for (int64_t child; (child = 2 * index + 1) < count; index = child) {
        child += child + 1 < count && is_nearer(heap + child, heap + child + 1);
        if (!is_nearer(&result, heap + child)) break;
        heap[index] = heap[child];
    }
    heap[index] = result;
}

/* Sort the first `wanted` of `count` results into place, in O(count * log(wanted)). */
static void sort_results(GeoResult *results, int64_t count, int64_t wanted) {
    for (int64_t i = wanted / 2; i--;) sift_down(results, wanted, i, results[i]);
    for (int64_t i = wanted; i < count; i++)
        if (is_nearer(results + i, results)) sift_down(results, wanted, 0, results[i]);
    while (wanted-- > 1) {
        GeoResult last = results[wanted];
        results[wanted] = results[0];
        sift_down(results, wanted, 0, last);
    }
}

/* Collect the members inside the shape in `found`. Return their number, or -1 if out of memory. */
static int64_t collect_results(const GeoSearch *search) {
    GeoRange ranges[GEO_RANGES_MAX];
    int64_t count = 0;
    int range_count = search->set.count ? geo_cover_shape(&search->shape, ranges) : 0;
    found.size = 0;
    for (const GeoRange *range = ranges; range < ranges + range_count; range++) {
        ZsetIterator it;
        int64_t rank = zset_count_below(&search->set, range->low, 0);
        if (rank < search->set.count) zset_seek(&search->set, rank, 1, &it);
        for (; rank < search->set.count; rank++) {
            GeoResult result;
            if ((result.score = zset_next(&it, &result.member)) >= range->high) break;
            if (!geo_shape_contains(&search->shape, geo_decode(result.score), &result.distance_m)) continue;
            result.sort_key = search->order * result.distance_m;
            result.index = count++;
            if (!buffer_append(&found, (const char *)&result, sizeof result)) return -1;
            if (search->any && count == search->count) return count;
        }
    }
    return count;
}

static int reply_result(Call *call, const GeoSearch *search, const GeoResult *result) {
    int extras = search->with_distance + search->with_hash + search->with_point;
    return (!extras || reply_array(call, 1 + extras)) && reply_element(call, result->member.data, result->member.size)
           && (!search->with_distance || reply_distance(call, result->distance_m / search->shape.unit_m))
           && (!search->with_hash || reply_integer(call, (int64_t)result->score))
           && (!search->with_point || reply_point(call, geo_decode(result->score)));
}

/* Store `count` results as the sorted set of GEOSEARCHSTORE, and reply. */
static int store_results(Call *call, Request *r, const GeoSearch *search, const GeoResult *results, int64_t count) {
    SortItem *members = reserve_sort_items(count);
    int64_t distinct = 0;
    if (!members || search->with_distance || search->with_hash || search->with_point) return DECLINED;
    for (int64_t i = 0; i < count; i++) {
        double score = search->stores_distances ? results[i].distance_m / search->shape.unit_m : results[i].score;
        members[i] = (SortItem){score, results[i].member, 0};
    }
    if (!sort_items(members, count, 1)) return DECLINED;
    for (int64_t i = 0; i < count; i++) /* the cells of a very large shape can coincide, so that a member is found twice */
        if (!distinct || members[i].text.data != members[distinct - 1].text.data) members[distinct++] = members[i];
    if (!zset_store(call, r, members, distinct, "geosearchstore")) return DECLINED;
    if (distinct) call->changes = distinct;
    return DONE;
}

/* Parse the options from argv[index] on, run the search, and reply. Declines for BYPOLYGON, and if GEORADIUS stores. */
static int run_search(Call *call, Request *r, int index, GeoSearch *search) {
    for (int size; index < r->argc; index += size)
        if (!(size = parse_search_option(r, index, search))) return DECLINED;
    if (!search->has_center || !search->has_size || (search->any && !search->count)) return DECLINED;
    if (search->count && !search->order && !search->any) search->order = 1;
    int64_t count = collect_results(search), wanted = search->count && search->count < count ? search->count : count;
    GeoResult *results = (GeoResult *)(void *)found.data;
    if (search->order && count > 1) sort_results(results, count, wanted);
    if (search->stores) return count >= 0 && store_results(call, r, search, results, wanted);
    int ok = count >= 0 && reply_array(call, wanted);
    for (int64_t i = 0; ok && i < wanted; i++) ok = reply_result(call, search, results + i);
    return ok;
}

/* Fast path for GEOSEARCH. */
static int geosearch_command(Call *call, Request *r) {
    GeoSearch search = {0};
    return zset_open(call, r, 1, 0, &search.set) && run_search(call, r, 2, &search);
}

/* Fast path for GEOSEARCHSTORE. */
static int geosearchstore_command(Call *call, Request *r) {
    GeoSearch search = {.stores = 1};
    return zset_open(call, r, 2, 0, &search.set) && run_search(call, r, 3, &search);
}

/* Fast path for GEORADIUS, GEORADIUSBYMEMBER and their read-only variants. */
static int georadius_generic(Call *call, Request *r, int is_member) {
    GeoSearch search = {0};
    return zset_open(call, r, 1, 0, &search.set) && parse_center(r->argv + 2, is_member, &search)
           && parse_size(r->argv + 4 - is_member, 0, &search) && run_search(call, r, 6 - is_member, &search);
}

static int georadius_command(Call *call, Request *r) { return georadius_generic(call, r, 0); }

static int georadiusbymember_command(Call *call, Request *r) { return georadius_generic(call, r, 1); }

static const HandlerSpec HANDLERS[] = {
    {"GEOADD", geoadd_command, CMD_WRITE},
    {"GEODIST", geodist_command, CMD_READ},
    {"GEOPOS", geopos_command, CMD_READ},
    {"GEOHASH", geohash_command, CMD_READ},
    {"GEOSEARCH", geosearch_command, CMD_READ},
    {"GEOSEARCHSTORE", geosearchstore_command, CMD_WRITE},
    {"GEORADIUS", georadius_command, CMD_WRITE},
    {"GEORADIUS_RO", georadius_command, CMD_READ},
    {"GEORADIUSBYMEMBER", georadiusbymember_command, CMD_WRITE},
    {"GEORADIUSBYMEMBER_RO", georadiusbymember_command, CMD_READ},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
