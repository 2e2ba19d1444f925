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


cdef int list_to_request(args, Request *request, Slice *argv) except -1:
    """Make `request` borrow the bytes of the list `args`. `argv` must have space for them."""
    cdef int i
    memset(request, 0, sizeof(Request))
    request.argc, request.argv = len(args), argv
    for i in range(request.argc):
        arg = (<list>args)[i]
        argv[i] = Slice(PyBytes_AS_STRING(arg), PyBytes_GET_SIZE(arg))
    return 0


cdef int WRITE_FLAG, READONLY_FLAG, MAY_REPLICATE_FLAG, NOSCRIPT_FLAG, BLOCKING_FLAG, UNQUEUEABLE_FLAGS, DENYOOM_FLAG
cdef dict DIRECT_CALL_TRAITS = {
    "never": 0,
    "data": IS_DATA,
    "plain": IS_PLAIN,
    "reporting": READS_STATISTICS,
    "connection": CHANGES_OWN_CLIENT,
    "stateful": IS_STATEFUL,
}
cdef tuple STATEFUL_GROUPS = ("cluster", "connection", "pubsub", "transactions")
# The traits that follow from a command's name. NOT_WHILE_SUBSCRIBED is inverted here, because nearly all commands have it.
cdef dict NAMED_TRAITS = {
    "copy": NAMES_DATABASE,
    "move": NAMES_DATABASE,
    "multi": IS_MULTI,
    "restore-asking": IMPLIES_ASKING,
    "exec": IS_EXEC | ENDS_TRANSACTION | IS_REFUSED_IN_PYTHON,
    "discard": ENDS_TRANSACTION | IS_REFUSED_IN_PYTHON,
    **dict.fromkeys(("echo", "ping", "publish", "spublish", "time", "unwatch"), IS_QUEUEABLE),
    **dict.fromkeys(("subscribe", "psubscribe", "ssubscribe"), NOT_WHILE_SUBSCRIBED),
    **dict.fromkeys(("unsubscribe", "punsubscribe", "sunsubscribe"), NOT_WHILE_SUBSCRIBED),
}
cdef object direct_calls, counts_as_access, get_required_level  # from Python modules that import the engine
cdef object borrowed_commands = None  # the CommandTable whose commands the native table borrows
cdef object loaded_commands = None  # the same, once all of them have been loaded
cdef object preloaded_commands = None  # the same, if `preload_commands` has loaded them and no node has used them


def preload_commands(commands):
    """Load the `CommandTable` `commands` for the next node, so that each node that this process forks need not."""
    global preloaded_commands
    load_command_metadata(commands)
    preloaded_commands = commands


cdef int load_command_metadata(commands) except -1:
    """Copy arity, key positions and flags from the `CommandTable` `commands` to the native command table.

    A command that has been renamed or disabled, or that the emulated version lacks, is left to Python.
    """
    global borrowed_commands, loaded_commands, preloaded_commands
    global WRITE_FLAG, READONLY_FLAG, MAY_REPLICATE_FLAG, NOSCRIPT_FLAG, BLOCKING_FLAG, UNQUEUEABLE_FLAGS, DENYOOM_FLAG
    global direct_calls, counts_as_access, get_required_level
    is_preloaded, preloaded_commands = commands is preloaded_commands, None
    if is_preloaded:
        return 0
    from hashslot.node.engine import direct_calls
    from hashslot.node.replication.compatibility import get_required_level
    from hashslot.node.protocol.registry import Flag
    from hashslot.node.memory.key_access import counts_as_access
    cdef int i
    WRITE_FLAG, READONLY_FLAG, MAY_REPLICATE_FLAG, DENYOOM_FLAG = Flag.WRITE, Flag.READONLY, Flag.MAY_REPLICATE, Flag.DENYOOM
    NOSCRIPT_FLAG, BLOCKING_FLAG, UNQUEUEABLE_FLAGS = Flag.NOSCRIPT, Flag.BLOCKING, Flag.NO_MULTI | Flag.ASKING | Flag.ADMIN
    clear_command_cache()
    for i in range(command_count):
        command_table[i].python, command_table[i].histogram = NULL, NULL
    borrowed_commands, loaded_commands = commands, None
    for name, declared in commands.by_name.items():
        if declared.name.encode() == name:
            load_command(commands, declared)
            for subcommand in declared.subcommands.values():
                load_command(commands, subcommand)
    loaded_commands = commands
    return 0


cdef int load_command(commands, declared) except -1:
    """Copy the metadata of the Python `Command` `declared`, from the table `commands`, to the native command table."""
    described = commands.describe(declared)
    if described is None:
        return 0
    cdef bytes name = declared.name.upper().encode(), keyword
    cdef Command *command = declare_command(name)
    cdef KeySpec *to
    if command == NULL:
        return 0
    if command.last_request == NULL:
        last_request = tuple(name.split(b"|"))
        Py_INCREF(last_request)
        command.last_request = <PyObject *>last_request
    command.python = <PyObject *>declared
    command.args_min, command.args_max = described.min_args, min(described.max_args, 1 << 30)
    command.key_index, command.is_quick = declared.key_index, declared.is_constant_time
    command.traits, command.reveals = find_traits(declared), declared.reveals
    cdef int direct_call = DIRECT_CALL_TRAITS[direct_calls.choose_direct_call(declared).value]
    if commands.version is None or direct_call == IS_DATA:  # for the others, the executor knows what a version lacks
        command.traits |= direct_call
    level = get_required_level(name.partition(b"|")[0])
    command.replica_level = LEVEL_OF_PAYLOAD if level is None else level
    command.checked_args_min = declared.checked_args_min
    command.stored_first, command.stored_last = direct_calls.STORED_ARGUMENTS.get(declared.name, (0, 0))
    if command.handler == NULL:
        command.flags = CMD_WRITE if <int>declared.flags & (WRITE_FLAG | MAY_REPLICATE_FLAG) else 0
        if declared.group in ("hash", "set") and declared.syntax.split()[2:3] in (["field"], ["member"]):
            command.flags |= CMD_HAS_FIELD
    command.spec_count = 0
    for spec in declared.keys[:1 if command.traits & HAS_UNKNOWN_KEYS else KEY_SPECS_MAX]:
        to, keyword = &command.specs[command.spec_count], spec.keyword.encode()[:sizeof(to.keyword) - 1]
        to.begin, to.last, to.step, to.limit, to.first_at = spec.begin, spec.last, spec.step, spec.limit, spec.first_at
        to.count_at = -1 if spec.count_at is None else spec.count_at
        memcpy(to.keyword, PyBytes_AS_STRING(keyword), len(keyword) + 1)
        command.spec_count += 1
    return 0


cdef int find_traits(declared) except -1:
    """Return the traits (net/command_table.h) of the Python `Command` `declared`."""
    cdef int flags = declared.flags, traits = NAMED_TRAITS.get(declared.name, 0) ^ NOT_WHILE_SUBSCRIBED
    cdef bint is_script = declared.group == "scripting"
    if declared.subcommands:
        traits |= IS_CONTAINER
    if declared.find_keys is not None or len(declared.keys) > KEY_SPECS_MAX:
        traits |= HAS_UNKNOWN_KEYS
    if flags & NOSCRIPT_FLAG:
        traits |= IS_NOSCRIPT if traits & (IS_MULTI | IS_EXEC) else IS_NOSCRIPT | NEEDS_CONNECTION
    if flags & MAY_REPLICATE_FLAG:
        traits |= MAY_REPLICATE
    if flags & (WRITE_FLAG | MAY_REPLICATE_FLAG | DENYOOM_FLAG):
        traits |= WRITES_IN_PYTHON
    if declared.keys and counts_as_access(declared):
        traits |= COUNTS_AS_ACCESS
    if declared.reads_one_slot:
        traits |= READS_ONE_SLOT
    if flags & BLOCKING_FLAG:
        traits |= IS_BLOCKING
    if flags & READONLY_FLAG and declared.keys and not is_script:
        traits |= IS_TRACKABLE
    if (declared.keys or flags & READONLY_FLAG) and declared.group not in STATEFUL_GROUPS and not flags & UNQUEUEABLE_FLAGS:
        traits |= IS_QUEUEABLE
    return traits


def list_native_commands():
    """Return the names of the commands that have a native handler, such as "multi" and "client|caching"."""
    cdef int i
    return [command_table[i].name.decode().lower() for i in range(command_count) if command_table[i].handler != NULL]


cdef int register_handler(const char *name, Handler handler) except -1:
    """Give the command `name` a handler that is written in Cython and changes no data."""
    declare_command(name).handler = handler
    return 0
