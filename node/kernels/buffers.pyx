"""The native form of buffers.py, on the structure of store/elements.h."""

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.mem cimport PyMem_Calloc, PyMem_Free, PyMem_Realloc
from cpython.object cimport PyObject_TypeCheck, PyTypeObject as TypeObject
from libc.float cimport DBL_MIN
from libc.math cimport NAN
from libc.stdint cimport UINT32_MAX, int16_t, int32_t
from libc.string cimport memchr, memcpy, strlen

from c_engine cimport *

from hashslot.node.kernels.elements cimport locate_element, unescape_element
from hashslot.node.kernels.scalars cimport filter_by_glob, parse_double

cdef extern from "store/elements.h":
    PyTypeObject *element_buffer_type
    Py_ssize_t element_buffer_offset
    bint elements_sort(const Elements *source, Elements *result, bint descending, size_t limit) except False
    void elements_free(Elements *elements)
    bint bytes_equal(const char *first, const char *second, size_t size)

cdef extern from "store/packed_sequence.h":
    const char *elements_skip(const char *ptr, int64_t count)
    const char *elements_back(const char *ptr, int64_t count)

cdef extern from "store/zset_table.h":
    TypeObject *zset_table_type
    ZsetTableStruct *object_zset_table(object table)

cdef extern from "store/fields.h":
    SlotTables *as_field_table(object store)

cdef extern from "algorithms/doubles.h":
    bint c_parse_double "parse_double"(const char *text, size_t size, double *number)

cdef extern from "algorithms/glob.h":
    size_t NATIVE_PATTERN_MAX
    bint glob_match(const char *pattern, size_t pattern_size, const char *text, size_t text_size)

globals().update(LIST=LAYOUT_LIST, SET=LAYOUT_SET, MAP=LAYOUT_MAP, PAIRS=LAYOUT_PAIRS, SCORED=LAYOUT_SCORED)


cdef inline int check_range(Py_ssize_t start, Py_ssize_t stop, Py_ssize_t size) except -1:
    """Raise IndexError unless the range from `start` up to `stop` is within `size`."""
    if not 0 <= start <= stop <= size:
        raise IndexError(start)
    return 0


cdef inline int read_element(ElementBuffer buffer, Py_ssize_t index, Slice *element) except -1:
    """Make `element` borrow the one at `index`."""
    check_range(index, index + 1, buffer.data.count)
    element[0] = elements_get(&buffer.data, index)
    return 0


cdef inline const char *add_delimited(ElementBuffer buffer, const char *ptr, double score, bint is_escaped) except NULL:
    """Add the packed element that follows the zero byte at `ptr`, and return the zero byte after it."""
    cdef size_t size = strlen(ptr + 1)
    if is_escaped:
        buffer.append(unescape_element(ptr[1 : size + 1]), score)
    else:
        elements_append(&buffer.data, Slice(ptr + 1, size), score)
    return ptr + size + 1


cdef inline uint32_t *probe(ElementBuffer buffer, Slice wanted) noexcept:
    """Return the place of `wanted` in the hash table of `buffer`, or the free one where it belongs."""
    cdef size_t position = hash_bytes(wanted.data, wanted.size) & buffer.mask
    cdef Slice other
    while buffer.positions[position]:
        other = elements_get(&buffer.data, buffer.positions[position] - 1)
        if other.size == wanted.size and bytes_equal(other.data, wanted.data, wanted.size):
            break
        position = (position + 1) & buffer.mask
    return buffer.positions + position


cdef class ElementBuffer:
    def __dealloc__(self):
        elements_free(&self.data)
        PyMem_Free(self.positions)

    def __len__(self):
        return self.data.count

    @property
    def layout(self):
        return self.data.layout

    @layout.setter
    def layout(self, int layout):
        assert layout != LAYOUT_SCORED
        self.data.layout = layout

    @property
    def longest(self):
        return self.data.longest

    cpdef bytes get(self, Py_ssize_t index):
        cdef Slice element
        read_element(self, index, &element)
        return element.data[: element.size]

    cpdef double get_score(self, Py_ssize_t index) except? -1:
        check_range(index, index + 1, self.data.count)
        return elements_get_score(&self.data, index)

    cpdef set_score(self, Py_ssize_t index, double score):
        check_range(index, index + 1, self.data.count)
        if self.data.layout == LAYOUT_SCORED:
            self.data.scores[index] = score

    cpdef add_scores(self):
        cdef size_t index
        cdef double *scores = <double *>PyMem_Realloc(self.data.scores, self.data.count_capacity * sizeof(double))
        if scores == NULL:
            raise MemoryError
        self.data.scores, self.data.layout = scores, LAYOUT_SCORED
        for index in range(self.data.count):
            scores[index] = 1

    cpdef list to_list(self):
        cdef size_t index
        return [self.get(index) for index in range(self.data.count)]

    cpdef append(self, bytes element, double score):
        elements_append(&self.data, Slice(element, len(element)), score)

    cpdef extend(self, list elements):
        for element in elements:
            self.append(element, 1)

    cpdef copy_from(self, ElementBuffer source, Py_ssize_t index, double score):
        cdef Slice element
        read_element(source, index, &element)
        elements_append(&self.data, element, score)

    cpdef add_packed(self, bytes packed, Py_ssize_t count, Py_ssize_t start, Py_ssize_t stop):
        check_range(start, stop, count)
        cdef const char *ptr = <const char *>packed + locate_element(packed, count, start)
        cdef bint is_escaped = memchr(<const char *>packed, 1, len(packed)) != NULL
        for _ in range(stop - start):
            ptr = add_delimited(self, ptr, 1, is_escaped)

    cpdef add_ranks(self, bytes packed, Py_ssize_t count, Py_ssize_t start, Py_ssize_t stop, bint reverse):
        check_range(start, stop, count)
        check_range(0, count, len(packed) // 9)
        cdef const char *scores = packed
        cdef const char *ptr = elements_skip(scores + 8 * count, stop if reverse else start)
        cdef bint is_escaped = memchr(scores + 8 * count, 1, len(packed) - 8 * count) != NULL
        cdef Py_ssize_t rank
        cdef double score
        for rank in range(start, stop):
            memcpy(&score, scores + 8 * (stop - 1 - rank + start if reverse else rank), 8)
            if reverse:
                ptr = elements_back(ptr, 1)
                add_delimited(self, ptr, score, is_escaped)
            else:
                ptr = add_delimited(self, ptr, score, is_escaped)

    cpdef add_pairs(self, bytes data, unsigned char first, unsigned char second, bint with_names, bint with_values):
        cdef const char *text = data
        cdef Py_ssize_t start = 1, size
        cdef bint is_name = True
        while start < len(data):
            size = <const char *>memchr(text + start, second if is_name else first, len(data) - start) - text - start
            check_range(0, size, len(data))
            if with_names if is_name else with_values:
                elements_append(&self.data, Slice(text + start, size), 1)
            start, is_name = start + size + 1, not is_name

    cpdef add_integers(self, numbers, Py_ssize_t start, Py_ssize_t stop):
        cdef Py_buffer view
        cdef char[20] digits
        cdef int64_t number
        cdef Py_ssize_t index
        check_range(start, stop, len(numbers))
        PyObject_GetBuffer(numbers, &view, PyBUF_SIMPLE)
        PyBuffer_Release(&view)  # No other code runs that could resize the array.
        for index in range(start, stop):
            if view.itemsize == 2:
                number = (<int16_t *>view.buf)[index]
            else:
                number = (<int32_t *>view.buf)[index] if view.itemsize == 4 else (<int64_t *>view.buf)[index]
            elements_append(&self.data, Slice(&digits[0], format_int64(digits, number)), 1)

    cpdef Py_ssize_t find(self, ElementBuffer source, Py_ssize_t index) except -2:
        cdef Slice wanted
        cdef size_t mask = 63
        if 2 * self.data.count >= self.mask:
            while 2 * self.data.count >= mask:
                mask = 2 * mask + 1
            PyMem_Free(self.positions)
            self.positions = <uint32_t *>PyMem_Calloc(mask + 1, sizeof(uint32_t)) if mask <= UINT32_MAX else NULL
            self.mask, self.indexed_count = 0 if self.positions == NULL else mask, 0
            if self.positions == NULL:
                raise MemoryError
        while self.indexed_count < self.data.count:
            probe(self, elements_get(&self.data, self.indexed_count))[0] = self.indexed_count + 1
            self.indexed_count += 1
        read_element(source, index, &wanted)
        return <Py_ssize_t>probe(self, wanted)[0] - 1

    cpdef double look_up(self, Py_ssize_t index, table) except? -1:
        cdef Slice member
        cdef const Entry *e
        read_element(self, index, &member)
        if as_field_table(table) != NULL:
            return NAN if field_find(as_field_table(table), &member) == NULL else 1
        if zset_table_type != NULL and PyObject_TypeCheck(table, zset_table_type):
            e = zset_table_find(object_zset_table(table), &member)
            return NAN if e == NULL else entry_score(e)
        score = table.get(self.get(index), NAN)
        return score if isinstance(score, float) else 1

    cpdef bint matches(self, Py_ssize_t index, bytes pattern) except -1:
        cdef Slice element
        read_element(self, index, &element)
        if len(pattern) > NATIVE_PATTERN_MAX:
            return len(filter_by_glob([self.get(index)], pattern))
        return glob_match(pattern, len(pattern), element.data, element.size)

    cpdef double parse_number(self, Py_ssize_t index) except? -1:
        cdef Slice element
        cdef double number
        read_element(self, index, &element)
        if not c_parse_double(element.data, element.size, &number):
            parsed = parse_double(self.get(index))
            number = NAN if parsed is None else parsed
        return NAN if 0 < abs(number) < DBL_MIN else number

    cpdef ElementBuffer sort(self, bint descending, size_t limit):
        cdef ElementBuffer result = create_buffer(self.data.layout)
        PyMem_Free(self.positions)  # Sorting needs the room, and `find` can build it again.
        self.positions, self.mask = NULL, 0
        elements_sort(&self.data, &result.data, descending, limit)
        return result


cpdef ElementBuffer create_buffer(int layout):
    cdef ElementBuffer buffer = ElementBuffer.__new__(ElementBuffer)
    buffer.data.layout = layout
    return buffer


cdef ElementBuffer instance = create_buffer(LAYOUT_LIST)
element_buffer_type = <PyTypeObject *>ElementBuffer
element_buffer_offset = <char *>&instance.data - <char *><PyObject *>instance
