/* The tables of a search index. node/search/tables.py defines them, and documents the methods that these functions
 * implement for search/tables.pxi. A function that returns bool returns false if out of memory. Those that produce matches
 * take an empty `out`, which the caller frees in either case. Any document number may be passed, whether it exists or not.
 *
 * Temporary memory comes from PyMem_RawMalloc rather than malloc, so that tests can make it fail. */
#ifndef HASHSLOT_SEARCH_TABLES_H
#define HASHSLOT_SEARCH_TABLES_H
#include "search/containers.h"
#include "algorithms/hnsw.h"

/* Matches (matches.c) --------------------------------------------------------------------------------------------------- */

typedef struct {
    uint32_t *numbers; /* ascending */
    double *scores;    /* owns the memory of both */
    size_t count;
} MatchList;

/* The documents in `list`, or if that is NULL, those from `low` up to `high`. */
typedef struct {
    const MatchList *list;
    uint32_t low, high;
} Domain;

static inline size_t domain_size(Domain d) { return d.list ? d.list->count : d.high - d.low; }

static inline uint32_t domain_at(Domain d, size_t i) { return d.list ? d.list->numbers[i] : d.low + (uint32_t)i; }

static inline void matches_append(MatchList *out, uint32_t number, double score) {
    out->numbers[out->count] = number;
    out->scores[out->count++] = score;
}

bool matches_reserve(MatchList *out, size_t capacity);

/* Sort numbers that were appended in any order with a score of 0, and remove repetitions. */
void matches_sort(MatchList *list);

bool matches_subtract(const MatchList *list, const MatchList *other, MatchList *out);
bool matches_keep_within(const MatchList *list, Domain within, MatchList *out);
bool matches_unite(const MatchList *const *lists, size_t count, bool takes_highest, MatchList *out);
void matches_add_scores(MatchList *list, const MatchList *other);

/* Documents (documents.c) ----------------------------------------------------------------------------------------------- */

typedef struct {
    NameRow key;
    uint64_t sequence;
    int64_t text_hash;
    uint32_t length, frequency_max;
    float score;
    uint16_t slot;
} DocumentRow;

typedef struct {
    NameTable keys;
    uint64_t total_length, writes;
    size_t bytes;
} Documents;

/* All 0 if nothing is scored. */
typedef struct {
    double weight, per_frequency, base, per_length;
} Scoring;

static inline DocumentRow *find_document(const Documents *d, uint32_t number) {
    return names_row(&d->keys, number, sizeof(DocumentRow));
}

static inline double compute_score(const Scoring *s, const Documents *d, uint32_t number, uint32_t frequency) {
    const DocumentRow *row = s->per_length ? find_document(d, number) : NULL;
    if (!s->weight) return 0;
    return s->weight * frequency / (s->per_frequency * frequency + s->base + s->per_length * (row ? row->length : 0));
}

bool documents_match_all(const Documents *d, Domain within, const Scoring *scoring, MatchList *out);
void documents_weigh_scores(const Documents *d, MatchList *list, int divisor);
bool documents_select_best(const Documents *d, const MatchList *list, size_t count, int direction, bool by_key,
                           MatchList *out);

/* This and the like free a small part of a table that is no longer used, and return whether they have. */
bool documents_free_some(Documents *d);

/* Terms (terms.c) ------------------------------------------------------------------------------------------------------- */

typedef struct {
    NameRow term;
    SortedList postings; /* document << 32 | field << 16 | frequency */
    uint32_t document_count;
} TermRow;

typedef struct {
    NameTable names;
    SortedList order; /* the first 12 bytes of each term, and its number */
    Column records;   /* the terms of each document, in order */
    size_t record_count, bytes;
} Terms;

/* One byte for each field: whether a query looks at it. */
typedef struct {
    bool has[256];
} FieldSet;

/* Replace the terms of a document with `parts`. Return 1 and set its lengths, 0 if they are the same, or -1 with an
 * exception set. The document then has its old terms, or none. */
int terms_put(Terms *t, uint32_t number, PyObject *parts, uint32_t *length, uint32_t *frequency_max);

const TermRow *terms_find(const Terms *t, PyObject *term);
bool terms_match(const TermRow *row, const FieldSet *fields, Domain within, const Scoring *scoring, const Documents *d,
                 MatchList *out);

/* These two take a list of bytes. They return NULL or false with an exception set. */
PyObject *terms_list_positions(const Terms *t, uint32_t number, PyObject *terms, const FieldSet *fields);
bool terms_keep_phrase(const Terms *t, const MatchList *list, PyObject *words, const FieldSet *fields, MatchList *out);

/* Append to `found` those of the next `count` terms from *cursor on that have the prefix, and advance *cursor, which starts
 * as 0. Return 1 if there may be more, 0 if not, or -1 with an exception set. */
int terms_scan(const Terms *t, const char *prefix, size_t size, SortKey *cursor, size_t count, PyObject *found);

bool terms_free_some(Terms *t);

/* Numbers (numbers.c) --------------------------------------------------------------------------------------------------- */

/* Values are stored as integers that have their order, and are never 0. */
typedef struct {
    Column first, all; /* `all` has the count and the values of a document with more than one */
    SortedList order;  /* value, document */
    size_t count, bytes;
} Numbers;

bool numbers_put(Numbers *n, uint32_t number, const double *values, size_t count);

/* Return the value of a document at `index`, or NaN after its last. */
double numbers_get(const Numbers *n, uint32_t number, size_t index);

size_t numbers_estimate(const Numbers *n, double low, double high);
bool numbers_match(const Numbers *n, double low, double high, Domain within, MatchList *out);
bool numbers_free_some(Numbers *n);

/* Vectors (nearest.c) --------------------------------------------------------------------------------------------------- */

/* Each vector is a Point. One without layers is not in the graph. */
typedef struct {
    Graph graph; /* first, so that it leads to the table */
    int type, metric;
    size_t size, build_effort; /* size: bytes per vector */
    Column points;             /* the first of each document */
    SortedList unlinked;       /* the documents that wait to be linked; empty if the graph's width is 0 */
    size_t count, unlinked_count, bytes;
    uint64_t random;
} Vectors;

void vectors_init(Vectors *v, int type, size_t dimensions, int metric, size_t links, size_t build_effort);

/* Replace the vectors of a document. If memory runs out, it has the old ones, or none. */
bool vectors_put(Vectors *v, uint32_t number, const char *const *vectors, size_t count);

bool vectors_measure(const Vectors *v, const char *query, Domain within, MatchList *out);
bool vectors_match_unlinked(const Vectors *v, Domain within, MatchList *out);

/* Link the first document that waits, of which there must be one. */
bool vectors_link_next(Vectors *v);

/* Return a query in the form of a stored vector, or NULL if out of memory. The caller frees it with PyMem_RawFree. */
char *vectors_prepare_query(const Vectors *v, const char *query);

/* Return the distance of a point from a prepared query, in single precision. Meanwhile, fetch `next` into the cache. */
float vectors_estimate(const Vectors *v, const char *query, const Point *p, const Point *next);

/* Return the point with an ID, which is its position among its document's vectors << 32 | the document, or NULL. */
const Point *vectors_find_point(const Vectors *v, uint64_t id);

bool vectors_free_some(Vectors *v);

/* Searching the graph (walk.c) ------------------------------------------------------------------------------------------ */

typedef struct {
    float distance;
    uint64_t id;
} Candidate;

typedef struct {
    Candidate *items;
    size_t count, capacity;
} CandidateList;

/* A hash table with linear probing. Its capacity is a power of two, and 0 marks a free cell. */
typedef struct {
    uintptr_t *cells;
    size_t count, capacity;
} AddressSet;

typedef struct {
    const Vectors *table;
    char *query;
    size_t effort, work; /* work: so far, in comparisons */
    double reach;
    uint32_t level;
    bool is_done;
    CandidateList frontier; /* a heap of the points whose links have not been followed */
    CandidateList best;     /* a heap with negated distances; it exceeds the effort only if all are in reach */
    CandidateList upper;    /* all that were compared above the lowest layer */
    AddressSet visited;
} GraphWalk;

/* The table must outlive the walk. After one of these has failed, the walk is only good for walk_free. */
bool walk_start(GraphWalk *w, const Vectors *v, const char *query, size_t effort, double reach);
bool walk_advance(GraphWalk *w, size_t comparisons);
bool walk_list_matches(const GraphWalk *w, MatchList *out);
void walk_free(GraphWalk *w);

#endif
