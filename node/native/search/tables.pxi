# The native versions of the classes in node/search/tables.py, which documents their methods.

cdef extern from "search/tables.h":
    ctypedef struct MatchList:
        uint32_t *numbers
        double *scores
        size_t count
    ctypedef struct Domain:
        const MatchList *list
        uint32_t low, high
    ctypedef struct Scoring:
        double weight, per_frequency, base, per_length
    ctypedef struct SortKey:
        uint64_t high, low
    ctypedef struct FieldSet:
        char has[256]
    ctypedef struct Name:
        uint32_t size
        char *data
    ctypedef struct NameRow:
        Name *name
    ctypedef struct NameTable:
        size_t row_size
        uint32_t count, end
    ctypedef struct DocumentRow:
        NameRow key
        uint64_t sequence
        int64_t text_hash
        uint32_t length, frequency_max
        float score
        unsigned short slot
    ctypedef struct Documents:
        NameTable keys
        uint64_t total_length, writes
        size_t bytes
    ctypedef struct TermRow:
        uint32_t document_count
    ctypedef struct Terms:
        NameTable names
        size_t record_count, bytes
    ctypedef struct Numbers:
        size_t count, bytes
    ctypedef struct Vectors:
        CGraph graph
        size_t size, count, unlinked_count, bytes
    ctypedef struct GraphWalk:
        bint is_done
    int64_t names_find(const NameTable *names, const char *data, size_t size)
    int64_t names_add(NameTable *names, const char *data, size_t size, size_t *bytes)
    void names_remove(NameTable *names, uint32_t number, size_t *bytes)
    void matches_append(MatchList *out, uint32_t number, double score)
    bint matches_reserve(MatchList *out, size_t capacity)
    void matches_sort(MatchList *matches)
    bint matches_subtract(const MatchList *matches, const MatchList *other, MatchList *out)
    bint matches_keep_within(const MatchList *matches, Domain within, MatchList *out)
    bint matches_unite(const MatchList **lists, size_t count, bint takes_highest, MatchList *out)
    void matches_add_scores(MatchList *matches, const MatchList *other)
    DocumentRow *find_document(const Documents *d, uint32_t number)
    bint documents_match_all(const Documents *d, Domain within, const Scoring *scoring, MatchList *out)
    void documents_weigh_scores(const Documents *d, MatchList *matches, int divisor)
    bint documents_select_best(const Documents *d, const MatchList *matches, size_t count, int direction, bint by_key, MatchList *out)
    bint documents_free_some(Documents *d)
    int terms_put(Terms *t, uint32_t number, list parts, uint32_t *length, uint32_t *frequency_max) except -1
    const TermRow *terms_find(const Terms *t, bytes term)
    bint terms_match(const TermRow *row, const FieldSet *fields, Domain within, const Scoring *s, const Documents *d, MatchList *out)
    list terms_list_positions(const Terms *t, uint32_t number, list terms, const FieldSet *fields)
    bint terms_keep_phrase(const Terms *t, const MatchList *matches, list words, const FieldSet *fields, MatchList *out) except 0
    int terms_scan(const Terms *t, const char *prefix, size_t size, SortKey *cursor, size_t count, list found) except -1
    bint terms_free_some(Terms *t)
    bint numbers_put(Numbers *n, uint32_t number, const double *values, size_t count)
    double numbers_get(const Numbers *n, uint32_t number, size_t index)
    size_t numbers_estimate(const Numbers *n, double low, double high)
    bint numbers_match(const Numbers *n, double low, double high, Domain within, MatchList *out)
    bint numbers_free_some(Numbers *n)
    void vectors_init(Vectors *v, int kind, size_t dimensions, int metric, size_t links, size_t build_effort)
    bint vectors_put(Vectors *v, uint32_t number, const char **vectors, size_t count)
    bint vectors_measure(const Vectors *v, const char *query, Domain within, MatchList *out)
    bint vectors_match_unlinked(const Vectors *v, Domain within, MatchList *out)
    bint vectors_link_next(Vectors *v)
    bint vectors_free_some(Vectors *v)
    bint walk_start(GraphWalk *w, const Vectors *v, const char *query, size_t effort, double reach)
    bint walk_advance(GraphWalk *w, size_t comparisons)
    bint walk_list_matches(const GraphWalk *w, MatchList *out)
    void walk_free(GraphWalk *w)

cdef extern from "generated/constants.h":
    int VALUE_PAGE_BITS

KERNEL_COST = 1


cdef inline int check_memory(bint has_succeeded) except -1:
    """Raise MemoryError unless a function that can only run out of memory `has_succeeded`."""
    if not has_succeeded:
        raise MemoryError
    return 0


cdef NativeMatches new_matches(size_t capacity=0):
    """Return empty matches. Without a `capacity`, the function that fills them allocates."""
    cdef NativeMatches found = NativeMatches.__new__(NativeMatches)
    if capacity:
        check_memory(matches_reserve(&found.items, capacity))
    return found


cdef Domain to_domain(within) except *:
    """Return the C form of matches or a range, which must outlive it."""
    if type(within) is NativeMatches:
        return Domain(&(<NativeMatches>within).items, 0, 0)
    cdef uint32_t low = within.start, high = within.stop
    return Domain(NULL, low, max(low, high))


cdef Scoring to_scoring(tuple scoring) except *:
    """Return the C form of `scoring`, which may be None."""
    if scoring is None:
        return Scoring(0, 0, 0, 0)
    weight, per_frequency, base, per_length = scoring
    return Scoring(weight, per_frequency, base, per_length)


cdef inline object read_page(list pages, uint32_t number):
    """Return the element of `pages` for a document, or None if it has none."""
    if number >> VALUE_PAGE_BITS >= len(pages):
        return None
    cdef list page = pages[number >> VALUE_PAGE_BITS]
    cdef Py_ssize_t index = number & (1 << VALUE_PAGE_BITS) - 1
    return page[index] if index < len(page) else None


cdef void load_fields(FieldSet *to, bytes fields) noexcept:
    """Mark the numbered `fields`, or all if there are none."""
    cdef Py_ssize_t i
    memset(to, PyBytes_GET_SIZE(fields) == 0, sizeof(FieldSet))
    for i in range(PyBytes_GET_SIZE(fields)):
        to.has[<unsigned char>PyBytes_AS_STRING(fields)[i]] = 1


@cython.final
@cython.auto_pickle(False)
cdef class NativeMatches:
    cdef MatchList items
    cdef size_t expected  # the size of a group, while `group_by` counts it

    def __init__(self, list numbers=None):
        if numbers and self.items.scores == NULL:
            check_memory(matches_reserve(&self.items, len(numbers)))
            for number in numbers:
                matches_append(&self.items, <uint32_t>number & 0x7fffffff, 0)
            matches_sort(&self.items)

    def __dealloc__(self):
        PyMem_RawFree(self.items.scores)

    def __len__(self):
        return self.items.count

    def list_numbers(self):
        return [number for number in self.items.numbers[: self.items.count]]

    def list_scores(self):
        return [score for score in self.items.scores[: self.items.count]]

    def slice(self, size_t start, size_t stop):
        cdef size_t i, end = max(start, min(stop, self.items.count))
        cdef NativeMatches found = new_matches(end - start)
        for i in range(start, end):
            matches_append(&found.items, self.items.numbers[i], self.items.scores[i])
        return found

    def take(self, list pages not None):
        cdef list values = []
        for number in self.items.numbers[: self.items.count]:
            values.append(read_page(pages, number))
        return values

    def group_by(self, list pages not None):
        cdef dict groups = {}
        cdef list members = []
        cdef NativeMatches group
        cdef size_t i
        for i in range(self.items.count):
            value = read_page(pages, self.items.numbers[i])
            found = groups.get(value)
            if found is None:
                found = groups[value] = new_matches()
            (<NativeMatches>found).expected += 1
            members.append(found)
        for i in range(self.items.count):
            group = <NativeMatches>members[i]
            if group.items.scores == NULL:
                check_memory(matches_reserve(&group.items, group.expected))
            matches_append(&group.items, self.items.numbers[i], self.items.scores[i])
        return groups

    def subtract(self, NativeMatches other not None):
        cdef NativeMatches found = new_matches()
        check_memory(matches_subtract(&self.items, &other.items, &found.items))
        return found

    def keep_within(self, within):
        cdef NativeMatches found = new_matches()
        check_memory(matches_keep_within(&self.items, to_domain(within), &found.items))
        return found

    def keep_up_to(self, double score_max):
        cdef NativeMatches found = new_matches(self.items.count)
        cdef size_t i
        for i in range(self.items.count):
            if self.items.scores[i] <= score_max:
                matches_append(&found.items, self.items.numbers[i], self.items.scores[i])
        return found

    def unite(self, list others not None, bint takes_highest):
        cdef NativeMatches other, found = new_matches()
        cdef bytes space = PyBytes_FromStringAndSize(NULL, (len(others) + 1) * sizeof(void *))
        cdef const MatchList **lists = <const MatchList **>PyBytes_AS_STRING(space)
        cdef size_t count = 1
        lists[0] = &self.items
        for each in others:
            other = <NativeMatches?>each
            lists[count] = &other.items
            count += 1
        check_memory(matches_unite(lists, count, takes_highest, &found.items))
        return found

    def add_scores(self, NativeMatches other not None):
        matches_add_scores(&self.items, &other.items)

    def fill_scores(self, double score):
        cdef size_t i
        for i in range(self.items.count):
            self.items.scores[i] = score

    def set_scores(self, list scores not None):
        cdef size_t i
        for i in range(min(self.items.count, <size_t>len(scores))):
            self.items.scores[i] = scores[i]


@cython.final
@cython.auto_pickle(False)
cdef class NativeDocumentTable:
    cdef Documents table

    def __cinit__(self):
        self.table.keys.row_size = sizeof(DocumentRow)

    def __dealloc__(self):
        while documents_free_some(&self.table):
            pass

    def free(self, budget):
        """Free a part of a dropped table. Return None when done."""
        return documents_free_some(&self.table) or None

    def __len__(self):
        return self.table.keys.count

    @property
    def end(self):
        return self.table.keys.end

    @property
    def total_length(self):
        return self.table.total_length

    def count_bytes(self):
        return self.table.bytes

    cdef DocumentRow *get_row(self, uint32_t number) except NULL:
        """Return the row of a document that must exist."""
        cdef DocumentRow *row = find_document(&self.table, number)
        if row == NULL:
            raise KeyError(number)
        return row

    def find(self, bytes key not None):
        return names_find(&self.table.keys, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))

    def put(self, bytes key not None, unsigned short slot, float score):
        cdef int64_t number = names_find(&self.table.keys, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
        if number < 0:
            number = names_add(&self.table.keys, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), &self.table.bytes)
            check_memory(number >= 0)
        cdef DocumentRow *row = self.get_row(number)
        self.table.writes += 1
        row.slot, row.score, row.sequence = slot, score, self.table.writes
        return number

    def get_text_hash(self, uint32_t number):
        return self.get_row(number).text_hash

    def set_text_hash(self, uint32_t number, int64_t text_hash):
        self.get_row(number).text_hash = text_hash

    def set_lengths(self, uint32_t number, uint32_t length, uint32_t frequency_max):
        cdef DocumentRow *row = self.get_row(number)
        self.table.total_length += <uint64_t>length - row.length
        row.length, row.frequency_max = length, frequency_max

    def remove(self, uint32_t number):
        self.table.total_length -= self.get_row(number).length
        names_remove(&self.table.keys, number, &self.table.bytes)

    def match_all(self, within, tuple scoring):
        cdef NativeMatches found = new_matches()
        cdef Scoring formula = to_scoring(scoring)
        check_memory(documents_match_all(&self.table, to_domain(within), &formula, &found.items))
        return found

    def keep_slots(self, NativeMatches matches not None, bytes slots not None):
        cdef NativeMatches found = new_matches(matches.items.count)
        cdef size_t i
        cdef Py_ssize_t slot
        for i in range(matches.items.count):
            slot = self.get_row(matches.items.numbers[i]).slot
            if slot < PyBytes_GET_SIZE(slots) and PyBytes_AS_STRING(slots)[slot]:
                matches_append(&found.items, matches.items.numbers[i], matches.items.scores[i])
        return found

    def list_keys(self, NativeMatches matches not None):
        cdef Name *name
        cdef list keys = []
        for number in matches.items.numbers[: matches.items.count]:
            name = self.get_row(number).key.name
            keys.append(PyBytes_FromStringAndSize(name.data, name.size))
        return keys

    def list_sequences(self, NativeMatches matches not None):
        return [self.get_row(number).sequence for number in matches.items.numbers[: matches.items.count]]

    def sum_lengths(self, NativeMatches matches not None):
        cdef uint64_t total = 0
        for number in matches.items.numbers[: matches.items.count]:
            total += self.get_row(number).length
        return total

    def weigh_scores(self, NativeMatches matches not None, int divisor):
        documents_weigh_scores(&self.table, &matches.items, divisor)

    def select_best(self, NativeMatches matches not None, size_t count, int direction, bint by_key):
        cdef NativeMatches found = new_matches()
        check_memory(documents_select_best(&self.table, &matches.items, count, direction, by_key, &found.items))
        return found


@cython.final
@cython.auto_pickle(False)
cdef class NativeTermTable:
    cdef Terms table

    def __cinit__(self):
        self.table.names.row_size = sizeof(TermRow)

    def __dealloc__(self):
        while terms_free_some(&self.table):
            pass

    def free(self, budget):
        """Free a part of a dropped table. Return None when done."""
        return terms_free_some(&self.table) or None

    def __len__(self):
        return self.table.names.count

    @property
    def record_count(self):
        return self.table.record_count

    def count_bytes(self):
        return self.table.bytes

    def put(self, uint32_t number, list parts not None):
        cdef uint32_t length = 0, frequency_max = 0
        return (length, frequency_max) if terms_put(&self.table, number, parts, &length, &frequency_max) else None

    def count(self, bytes term not None):
        cdef const TermRow *row = terms_find(&self.table, term)
        return 0 if row == NULL else row.document_count

    def match(self, bytes term not None, bytes fields not None, within, tuple scoring, NativeDocumentTable documents not None):
        cdef NativeMatches found = new_matches()
        cdef Scoring formula = to_scoring(scoring)
        cdef Domain domain = to_domain(within)
        cdef FieldSet allowed
        load_fields(&allowed, fields)
        check_memory(terms_match(terms_find(&self.table, term), &allowed, domain, &formula, &documents.table, &found.items))
        return found

    def list_positions(self, uint32_t number, list terms not None, bytes fields not None):
        cdef FieldSet allowed
        load_fields(&allowed, fields)
        return terms_list_positions(&self.table, number, terms, &allowed)

    def keep_phrase(self, NativeMatches matches not None, list words not None, bytes fields not None):
        cdef NativeMatches found = new_matches()
        cdef FieldSet allowed
        load_fields(&allowed, fields)
        terms_keep_phrase(&self.table, &matches.items, words, &allowed, &found.items)
        return found

    def scan_terms(self, bytes prefix not None, tuple cursor, size_t count):
        cdef SortKey at
        cdef list found = []
        at.high, at.low = cursor or (0, 0)
        has_more = terms_scan(&self.table, PyBytes_AS_STRING(prefix), PyBytes_GET_SIZE(prefix), &at, count, found)
        return (at.high, at.low) if has_more else None, found


@cython.final
@cython.auto_pickle(False)
cdef class NativeNumberTable:
    cdef Numbers table

    def __dealloc__(self):
        while numbers_free_some(&self.table):
            pass

    def free(self, budget):
        """Free a part of a dropped table. Return None when done."""
        return numbers_free_some(&self.table) or None

    def __len__(self):
        return self.table.count

    def count_bytes(self):
        return self.table.bytes

    def put(self, uint32_t number, list values not None):
        cdef size_t i, count = len(values)
        cdef double only = 0
        cdef bytes space = PyBytes_FromStringAndSize(NULL, count * sizeof(double) if count > 1 else 0)
        cdef double *numbers = <double *>PyBytes_AS_STRING(space) if count > 1 else &only
        for i in range(count):
            numbers[i] = values[i]
        check_memory(numbers_put(&self.table, number, numbers, count))

    def get(self, uint32_t number):
        cdef list values = []
        cdef double value = numbers_get(&self.table, number, 0)
        while value == value:
            values.append(value)
            value = numbers_get(&self.table, number, len(values))
        return values

    def estimate(self, double low, double high):
        return numbers_estimate(&self.table, low, high)

    def match(self, double low, double high, within):
        cdef NativeMatches found = new_matches()
        check_memory(numbers_match(&self.table, low, high, to_domain(within), &found.items))
        return found

    def list_first(self, NativeMatches matches not None):
        cdef list values = []
        cdef double value
        for number in matches.items.numbers[: matches.items.count]:
            value = numbers_get(&self.table, number, 0)
            values.append(<object>value if value == value else None)
        return values

    def score_by_value(self, NativeMatches matches not None):
        cdef NativeMatches found = new_matches(matches.items.count)
        for number in matches.items.numbers[: matches.items.count]:
            matches_append(&found.items, number, numbers_get(&self.table, number, 0))
        return found


@cython.final
@cython.auto_pickle(False)
cdef class NativeVectorTable:
    cdef Vectors table

    def __cinit__(self, int kind, size_t dimensions, int metric, size_t links, size_t build_effort):
        if links == 1 or not build_effort:
            raise ValueError("a graph needs at least two links, and some effort")
        vectors_init(&self.table, kind, dimensions, metric, links, build_effort)

    def __dealloc__(self):
        while vectors_free_some(&self.table):
            pass

    def free(self, budget):
        """Free a part of a dropped table. Return None when done."""
        return vectors_free_some(&self.table) or None

    def __len__(self):
        return self.table.count

    @property
    def linked_count(self):
        return self.table.count - self.table.unlinked_count if self.table.graph.width else 0

    @property
    def linkable_count(self):
        return self.table.unlinked_count

    def count_bytes(self):
        return self.table.bytes + self.table.graph.bytes + self.table.graph.capacity * sizeof(void *)

    cdef const char *checked_vector(self, bytes vector) except NULL:
        """Return the bytes of a vector after checking its size."""
        if vector is None or <size_t>PyBytes_GET_SIZE(vector) != self.table.size:
            raise ValueError("the vector's size does not match the field's dimensions")
        return PyBytes_AS_STRING(vector)

    def put(self, uint32_t number, list vectors not None):
        cdef size_t i, count = len(vectors)
        cdef bytes space = PyBytes_FromStringAndSize(NULL, count * sizeof(char *))
        cdef const char **texts = <const char **>PyBytes_AS_STRING(space)
        for i in range(count):
            texts[i] = self.checked_vector(vectors[i])
        check_memory(vectors_put(&self.table, number, texts, count))

    def measure(self, bytes query, within):
        cdef NativeMatches found = new_matches()
        check_memory(vectors_measure(&self.table, self.checked_vector(query), to_domain(within), &found.items))
        return found

    def match_unlinked(self, within):
        cdef NativeMatches found = new_matches()
        check_memory(vectors_match_unlinked(&self.table, to_domain(within), &found.items))
        return found

    def link_next(self):
        if not self.table.unlinked_count:
            return False
        check_memory(vectors_link_next(&self.table))
        return True

    def walk_graph(self, bytes query, size_t effort, double reach):
        cdef NativeGraphWalk started = NativeGraphWalk.__new__(NativeGraphWalk)
        started.owner = self
        check_memory(walk_start(&started.walk, &self.table, self.checked_vector(query), effort, reach))
        return started


@cython.final
@cython.no_gc
@cython.auto_pickle(False)
cdef class NativeGraphWalk:
    cdef GraphWalk walk
    cdef NativeVectorTable owner  # keeps the table alive

    def __dealloc__(self):
        walk_free(&self.walk)

    def advance(self, size_t comparisons):
        check_memory(walk_advance(&self.walk, comparisons))
        if not self.walk.is_done:
            return None
        cdef NativeMatches found = new_matches()
        check_memory(walk_list_matches(&self.walk, &found.items))
        return found
