# The passes over all commands, clients and histogram buckets that INFO makes, and the encoding of cached replies.

cdef extern from "bridge/counters.h":
    PyObject *get_attribute "attr_get"(object owner, const ClassLayout *layout, int attr)
    bint has_layout "is_instance_of"(ClassLayout *layout, object value)
    int CLIENT_QUERY_BYTES, CLIENT_IS_REPLICA, COMMAND_REJECTED, COMMAND_FAILED

cdef extern from "bridge/python_reply.h":
    bint reply_python_value(Call *call, object value, object encode) except 0

cdef enum:
    BLOCK_BUCKETS = 32  # a histogram is summed in blocks of this size
    BLOCKS_MAX = 64

cdef object PYTHON_ZERO = 0


def encode_large_reply(value, int protocol, encode):
    """Return `encode(value)`, like the function of node/protocol/resp.py."""
    cdef Call call
    cdef Buffer out
    memset(&call, 0, sizeof(call))
    memset(&out, 0, sizeof(out))
    call.out, call.resp = &out, protocol
    try:
        reply_python_value(&call, value, encode)
        return PyBytes_FromStringAndSize(out.data, out.size)
    finally:
        free(out.data)


cdef inline PyObject *borrow_command(tuple commands, Py_ssize_t index) except NULL:
    """Return one of `commands` without changing its reference count, which would unshare its page after a fork."""
    cdef PyObject *command = PyTuple_GET_ITEM(commands, index)
    if not has_layout(&COMMAND_CLASS, <object>command):
        raise TypeError("expected a Command")
    return command


cdef inline int64_t read_counter(PyObject *command, int attr) noexcept:
    """Return a counter of `command`. Most are zero."""
    if get_attribute(<object>command, &COMMAND_CLASS, attr) == <PyObject *>PYTHON_ZERO:
        return 0
    return attr_get_int(<object>command, &COMMAND_CLASS, attr)


def list_used_commands(tuple commands not None):
    """Return those of `commands` that have statistics, like the function of node/protocol/registry.py."""
    cdef list used = []
    cdef PyObject *command
    cdef Py_ssize_t i
    for i in range(len(commands)):
        command = borrow_command(commands, i)
        if read_counter(command, COMMAND_CALLS) or read_counter(command, COMMAND_REJECTED) or read_counter(command, COMMAND_FAILED):
            used.append(<object>command)
    return used


def sum_call_stats(tuple commands not None):
    """Return the calls and the nanoseconds of `commands` in total, like the function of node/protocol/registry.py."""
    cdef int64_t calls = 0, ns = 0
    cdef PyObject *command
    cdef Py_ssize_t i
    for i in range(len(commands)):
        command = borrow_command(commands, i)
        if get_attribute(<object>command, &COMMAND_CLASS, COMMAND_CALLS) != <PyObject *>PYTHON_ZERO:
            calls += read_counter(command, COMMAND_CALLS)
            ns += read_counter(command, COMMAND_NSEC)
    return calls, ns


def list_busy_clients(clients):
    """Return those of `clients` that hold any state, like the function of node/state/client.py."""
    cdef list busy = []
    cdef int attr
    for client in clients:
        if not has_layout(&CLIENT_CLASS, client):
            raise TypeError("expected a Client")
        for attr in range(CLIENT_QUERY_BYTES, CLIENT_IS_REPLICA + 1):
            if <object>get_attribute(client, &CLIENT_CLASS, attr):
                busy.append(client)
                break
    return busy


def find_percentile_buckets(histogram, percentiles):
    """Return the index of the bucket of each of `percentiles`, like the function of node/protocol/histogram.py."""
    cdef const uint64_t *counts = histogram_buckets(histogram)
    cdef Py_ssize_t i, block, size = len(histogram.counts), blocks = size // BLOCK_BUCKETS
    cdef uint64_t[BLOCKS_MAX] before  # the total of all earlier blocks
    cdef uint64_t total = 0, rank, seen
    cdef double percent
    cdef list indexes = []
    if size % BLOCK_BUCKETS or blocks > BLOCKS_MAX:
        raise ValueError("unexpected number of buckets")
    for block in range(blocks):
        before[block] = total
        for i in range(BLOCK_BUCKETS):
            total += counts[block * BLOCK_BUCKETS + i]
    for percent in percentiles if total else ():
        rank, block = max(<uint64_t>1, <uint64_t>(percent / 100 * total + 0.5)), blocks - 1
        while before[block] >= rank:
            block -= 1
        i = block * BLOCK_BUCKETS
        seen = before[block] + counts[i]
        while seen < rank and i + 1 < size:
            i += 1
            seen += counts[i]
        indexes.append(i)
    return indexes
