# Adds the requests of the fast path to a test server's recent requests (node/rehearse/recent_requests.py).


cdef int record_requests(
    NativeService service, NativeTransport link, const Request *requests, int count, size_t reply_start
) except -1:
    """Record the `count` executed `requests`, whose replies begin at offset `reply_start` of the link's output."""
    recent = service.recent_requests
    cdef int arguments_max = recent.arguments_kept
    cdef size_t argument_bytes_max = recent.argument_bytes_kept, reply_bytes_max = recent.reply_bytes_kept
    cdef list shortened = []
    cdef int i, j
    for i in range(count):
        shortened.append([
            PyBytes_FromStringAndSize(requests[i].argv[j].data, min(requests[i].argv[j].size, argument_bytes_max))
            for j in range(min(requests[i].argc, arguments_max))
        ])
    replies = PyBytes_FromStringAndSize(link.out.data + reply_start, min(link.out.size - reply_start, reply_bytes_max))
    recent.add_shortened(link.client, service.read_guard_clock(), shortened, replies)
    return 0
