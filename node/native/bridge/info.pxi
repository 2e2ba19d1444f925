# The passes over all commands, clients and histogram buckets that INFO makes, and the encoding of cached replies.

cdef extern from "bridge/counters.h":
    bint has_layout "is_instance_of"(ClassLayout *layout, object value)
    int CLIENT_QUERY_BYTES, CLIENT_IS_REPLICA

cdef extern from "bridge/python_reply.h":
    bint reply_python_value(Call *call, object value, object encode) except 0

cdef extern from "bridge/statistics.h":
    int BLOCK_BUCKETS "HISTOGRAM_BLOCK_BUCKETS"
    list select_used_commands(tuple commands)
    uint64_t sum_histogram_blocks(const uint64_t *counts, size_t blocks, uint64_t *before)

cdef enum:
    BLOCKS_MAX = 64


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


def list_used_commands(tuple commands not None):
    """Return those of `commands` that have statistics, like the function of node/protocol/registry.py."""
    return select_used_commands(commands)


def sum_call_stats(tuple commands not None):
    """Return the calls and the nanoseconds of `commands` in total, like the function of node/protocol/registry.py."""
    cdef int64_t calls = 0, ns = 0
    for command in select_used_commands(commands):
        calls += attr_get_int(command, &COMMAND_CLASS, COMMAND_CALLS)
        ns += attr_get_int(command, &COMMAND_CLASS, COMMAND_NSEC)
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
    cdef uint64_t total, rank, seen
    cdef double percent
    cdef list indexes = []
    if size % BLOCK_BUCKETS or blocks > BLOCKS_MAX:
        raise ValueError("unexpected number of buckets")
    total = sum_histogram_blocks(counts, blocks, before)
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
