# Converts parsed requests to Python lists, and copies the metadata of commands from Python to C.

cdef list request_to_list(const Request *request):
    """Return a request as the list of bytes that Python handlers take."""
    return args_to_list(request, 0)


cdef list request_to_views(const Request *request):
    """Like `request_to_list`, but long arguments are memoryviews of the input, which the caller must not retain."""
    cdef int i
    return [
        PyBytes_FromStringAndSize(request.argv[i].data, request.argv[i].size) if request.argv[i].size <= INLINE_STRING_MAX
        else PyMemoryView_FromMemory(<char *>request.argv[i].data, request.argv[i].size, PyBUF_READ)
        for i in range(request.argc)
    ]


cdef list args_to_list(const Request *request, int first):
    """Return the arguments of a request from index `first` on, as a list of bytes."""
    cdef int i
    return [PyBytes_FromStringAndSize(request.argv[i].data, request.argv[i].size) for i in range(first, request.argc)]


cdef int load_command_metadata(dict by_name) except -1:
    """Copy arity, key positions and flags from the Python declarations in `by_name` to the commands with native handlers.

    A command that has been renamed or disabled is left to Python.
    """
    cdef Command *command
    cdef int remaining = get_commands(&command)
    clear_command_cache()
    while remaining:
        remaining -= 1
        name = <bytes>command.name
        python_command = by_name.get(name.lower())
        if python_command is None or python_command.name.encode() != name.lower():
            command.python, command.histogram = NULL, NULL
            command += 1
            continue
        if command.last_request == NULL:
            last_request = [name]
            Py_INCREF(last_request)
            command.last_request = <PyObject *>last_request
        command.python, command.histogram = <PyObject *>python_command, NULL
        command.args_min, command.args_max = python_command.min_args, min(python_command.max_args, 1 << 30)
        command.has_key = python_command.key_index != 0
        command.is_quick = python_command.is_constant_time
        command.keys_end, command.keys_step = 2, 1
        if python_command.key_slice is not None:
            command.keys_end, command.keys_step = python_command.key_slice.stop or 0, python_command.key_slice.step
        command += 1
    return 0
