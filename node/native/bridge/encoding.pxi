# Encodes and splits single requests for Python, as they appear in the replication stream and the AOF, and hashes their keys.


cpdef bytes encode_request(args):
    """The fast path of `resp.encode_request`."""
    cdef list parts = [arg if isinstance(arg, bytes) else b"%b" % (arg,) for arg in args]
    cdef char[24] scratch
    cdef Py_ssize_t size, total = write_length(scratch, b"*", len(parts))
    for part in parts:
        total += write_length(scratch, b"$", PyBytes_GET_SIZE(part)) + PyBytes_GET_SIZE(part) + 2
    cdef bytes encoded = PyBytes_FromStringAndSize(NULL, total)
    cdef char *to = PyBytes_AS_STRING(encoded)
    to += write_length(to, b"*", len(parts))
    for part in parts:
        size = PyBytes_GET_SIZE(part)
        to += write_length(to, b"$", size)
        memcpy(to, PyBytes_AS_STRING(part), size)
        memcpy(to + size, b"\r\n", 2)
        to += size + 2
    return encoded


cdef inline int write_length(char *to, char kind, int64_t length) noexcept:
    """Write the header line of an array or a bulk string, and return its size."""
    cdef int digits = format_int64(to + 1, length)
    to[0], to[digits + 1], to[digits + 2] = kind, b"\r", b"\n"
    return digits + 3


def split_request(bytes data, Py_ssize_t start):
    """The fast path of `StreamParser`: parse the RESP array at offset `start` of `data`.

    Return its arguments and its end; None and the size that `data` needs next; or None and 0 if Python must parse it.
    """
    cdef const char *text = PyBytes_AS_STRING(data)
    cdef Py_ssize_t size = len(data), position = start, length
    cdef Py_ssize_t count = read_length(text, size, &position, b"*")
    cdef list args = []
    length = count
    while length >= 0 and len(args) < count:
        length = read_length(text, size, &position, b"$")
        if length >= 0:
            if position + length + 2 > size:
                return None, position + length + 2
            args.append(text[position : position + length])
            position += length + 2
    return (args, position) if length >= 0 else (None, size + 1 if length == -1 else 0)


cdef Py_ssize_t read_length(const char *text, Py_ssize_t size, Py_ssize_t *position, char kind) noexcept:
    """Read a line of `kind` and up to nine digits, and move past it. Return -1 if it is cut off, or -2 for any other line."""
    cdef Py_ssize_t first = position[0] + 1, end = first, length = 0
    if first > size or text[first - 1] != kind:
        return -1 if first > size else -2
    while end < min(size, first + 9) and b"0" <= text[end] <= b"9":
        length, end = length * 10 + text[end] - 48, end + 1
    if end == size or (end + 1 == size and text[end] == b"\r"):
        return -1
    if end == first or memcmp(text + end, b"\r\n", 2):
        return -2
    position[0] = end + 2
    return length


def key_slot(bytes key):
    """The fast path of `key_slot` in cluster/slots.py."""
    return key_hash_slot(key, len(key))
