# The passes over all commands, clients and histogram buckets that INFO makes.

cdef extern from "bridge/counters.h":
    PyObject *get_attribute "attr_get"(object owner, const ClassLayout *layout, int attr)
    bint has_layout "is_instance_of"(ClassLayout *layout, object value)
    int CLIENT_QUERY_BYTES, CLIENT_IS_REPLICA


def sum_call_stats(tuple commands not None):
    """Return the calls and the nanoseconds of `commands` in total, like the function of node/protocol/registry.py."""
    cdef int64_t calls = 0, ns = 0
    for command in commands:
        if not has_layout(&COMMAND_CLASS, command):
            raise TypeError("expected a Command")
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
    cdef Py_ssize_t i, first = 0, size = len(histogram.counts)
    cdef uint64_t total = 0, rank, seen
    cdef double percent
    cdef list indexes = []
    while first < size and not counts[first]:
        first += 1
    for i in range(first, size):
        total += counts[i]
    for percent in percentiles if total else ():
        rank, i, seen = <uint64_t>(percent / 100 * total + 0.5), first, counts[first]
        while seen < rank and i + 1 < size:
            i += 1
            seen += counts[i]
        indexes.append(i)
    return indexes
