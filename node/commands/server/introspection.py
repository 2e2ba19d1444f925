"""The COMMAND command, which reports the metadata declared beside each handler.

Every new cluster client sends COMMAND, so each command's entry is encoded only once per process. Metadata never changes.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import cache, lru_cache

from hashslot.node.base.version import Version, is_later
from hashslot.node.commands.help import add_help
from hashslot.node.protocol import errors
from hashslot.node.protocol.changes import NewArity, NewOptions
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.key_flags import find_keys_and_flags
from hashslot.node.protocol.registry import Args, Command, CommandGroup, CommandTable, Flag, KeySpec
from hashslot.node.protocol.resp import EncodedReply, OrderedSet, Reply, ReusedArray, encode_nested
from hashslot.node.state.context import Context
from hashslot.node.text.command_syntax import Argument, parse_syntax
from hashslot.node.text.glob import compile_glob
from hashslot.node.text.syntax_matching import omit_tokens

group = CommandGroup("server")

_HIDDEN_FLAGS = Flag.PROTECTED | Flag.MAY_REPLICATE
_FLAGS_OF_7_0 = int(Flag.BLOCKING | Flag.NO_MULTI | Flag.ALLOW_BUSY | Flag.NO_MANDATORY_KEYS | Flag.NO_ASYNC_LOADING)
_FLAG_NAMES = [(int(flag), (flag.name or "").lower()) for flag in Flag if flag & ~_HIDDEN_FLAGS]


# COMMAND INFO ---------------------------------------------------------------------------------------------------------


def list_flag_names(command: Command) -> list[str]:
    """Return the command's flags as COMMAND INFO names them."""
    flags = int(command.flags)  # IntFlag arithmetic is slow.
    if is_later("7.0.0", command.as_of):
        flags &= ~_FLAGS_OF_7_0
    return [name for flag, name in _FLAG_NAMES if flags & flag]


def compute_legacy_key_range(command: Command) -> tuple[int, int, int]:
    """Return the (first key position, last key position, step) triple that COMMAND INFO reports for `command`.

    The triple is derived from the key specs, which replaced it in Redis 7. Specs that it cannot express are skipped;
    the result is all zeros if none is left.
    """
    first, last, step, previous = 0, 0, 0, 0
    for spec in command.keys:
        if spec.unknown or spec.keyword or spec.count_at is not None or (previous and previous != spec.begin - 1):
            continue
        first = first or spec.begin
        previous = last = spec.begin + spec.last if spec.last >= 0 else spec.last
        step = spec.step if not step else 1
    return first, last, step


def describe_key_spec(spec: KeySpec) -> dict[bytes, object]:
    """Return the COMMAND INFO representation of one key spec."""
    names = spec.flags.split()
    if spec.incomplete and "incomplete" not in names:
        names.append("incomplete")
    reply: dict[bytes, object] = {b"notes": spec.notes.encode()} if spec.notes else {}
    reply[b"flags"] = OrderedSet(names)
    if spec.unknown:
        reply[b"begin_search"] = reply[b"find_keys"] = {b"type": b"unknown", b"spec": {}}
        return reply
    if spec.keyword:
        search: dict[bytes, object] = {b"keyword": spec.keyword.encode(), b"startfrom": spec.begin}
        reply[b"begin_search"] = {b"type": b"keyword", b"spec": search}
    else:
        reply[b"begin_search"] = {b"type": b"index", b"spec": {b"index": spec.begin}}
    if spec.count_at is None:
        reply[b"find_keys"] = {
            b"type": b"range",
            b"spec": {b"lastkey": spec.last, b"keystep": spec.step, b"limit": spec.limit},
        }
    else:
        reply[b"find_keys"] = {
            b"type": b"keynum",
            b"spec": {b"keynumidx": spec.count_at, b"firstkey": spec.first_at, b"keystep": spec.step},
        }
    return reply


def describe_command(command: Command) -> list[object]:
    """Return the COMMAND INFO entry for `command`, including its subcommands. Before Redis 7, it has 7 elements."""
    entry: list[object] = [
        command.name.encode(),
        command.arity,
        OrderedSet(list_flag_names(command)),
        *compute_legacy_key_range(command),
        OrderedSet(command.get_categories()),
        OrderedSet(map(str.encode, command.hints)),
        OrderedSet(map(describe_key_spec, command.keys)),
        OrderedSet(map(describe_command, command.subcommands.values())),
    ]
    return entry[:7] if is_later("7.0.0", command.as_of) else entry


@lru_cache(maxsize=64)
def _describe_once(command: Command | None) -> list[object] | None:
    """Return the COMMAND INFO entry of `command`, which the caller must not change, or None if `command` is None."""
    return None if command is None else ReusedArray(describe_command(command))


@cache
def _encode_info_entry(command: Command, protocol: int) -> bytes:
    """Return the COMMAND INFO entry for `command` in RESP version `protocol`."""
    return encode_nested(describe_command(command), protocol)


@lru_cache(maxsize=2)
def encode_command_reply(table: CommandTable, protocol: int) -> EncodedReply:
    """Return the array of the COMMAND INFO entries of all commands of `table` in RESP version `protocol`."""
    entries = [_encode_info_entry(entry, protocol) for entry in table.list_described()]
    return EncodedReply(b"".join([b"*%d\r\n" % len(entries), *entries]))


@group.command(
    "COMMAND",
    arity=-1,
    flags=Flag.LOADING | Flag.STALE,
    since="2.8.13",
    summary="Describes every command: its arity, flags and key positions.",
    complexity="O(N) for N commands.",
    acl=("connection",),
    hints=("nondeterministic_output_order",),
)
def command(ctx: Context, args: Args) -> Reply:
    """Handle COMMAND without a subcommand: reply with the COMMAND INFO entry of every command."""
    return encode_command_reply(ctx.node.commands, ctx.client.resp)


@group.command(
    "COMMAND COUNT",
    arity=2,
    flags=Flag.LOADING | Flag.STALE,
    since="2.8.13",
    summary="Counts the commands.",
    acl=("connection",),
    of="COMMAND",
)
def command_count(ctx: Context, args: Args) -> Reply:
    """Handle COMMAND COUNT: reply with the number of commands."""
    return _count_commands(ctx.node.commands)


@lru_cache(maxsize=1)
def _count_commands(table: CommandTable) -> int:
    """Return the number of top-level commands that clients see in `table`."""
    return len(table.list_described())


@group.command(
    "COMMAND INFO [command-name [command-name ...]]",
    arity=-2,
    flags=Flag.LOADING | Flag.STALE,
    since="2.8.13",
    summary="Describes the named commands as COMMAND does.",
    complexity="O(N) for N names.",
    acl=("connection",),
    hints=("nondeterministic_output_order",),
    history=(("7.0.0", "Without a name it describes every command."),),
    of="COMMAND",
)
def command_info(ctx: Context, args: Args) -> Reply:
    """Handle COMMAND INFO: reply with the arity, flags and key specs of the named commands (nil if unknown), or of all."""
    if len(args) == 2:
        return encode_command_reply(ctx.node.commands, ctx.client.resp)
    return list(map(_describe_once, map(ctx.node.commands.find_described, args[2:])))


# COMMAND DOCS ---------------------------------------------------------------------------------------------------------


def build_command_docs(command: Command) -> dict[bytes, object]:
    """Return the COMMAND DOCS entry for `command`, including its subcommands."""
    docs: dict[bytes, object] = {
        b"summary": command.summary.encode(),
        b"since": command.since.encode(),
        b"group": command.group.encode(),
        b"complexity": command.complexity.encode(),
    }
    if command.deprecated_since:
        docs[b"doc_flags"] = OrderedSet(["deprecated"])
        docs[b"deprecated_since"] = command.deprecated_since.encode()
        docs[b"replaced_by"] = command.replaced_by.encode()
    if command.history:
        docs[b"history"] = OrderedSet([version.encode(), change.encode()] for version, change in command.history)
    later = [
        change for change in command.changes if isinstance(change, NewOptions) and is_later(change.since, command.as_of)
    ]
    later_tokens = {token for change in later for token in change.tokens.split()}
    if arguments := omit_tokens(parse_syntax(command.syntax, 2 if "|" in command.name else 1), later_tokens):
        docs[b"arguments"] = _build_argument_docs(arguments, _iter_key_spec_indexes(command), command.as_of)
    if command.subcommands:
        docs[b"subcommands"] = {
            subcommand.name.encode(): build_command_docs(subcommand) for subcommand in command.subcommands.values()
        }
    return docs


@cache
def _encode_docs_entry(command: Command, protocol: int) -> bytes:
    """Return the name of `command` and its COMMAND DOCS entry in RESP version `protocol`."""
    return encode_nested(command.name.encode(), protocol) + encode_nested(build_command_docs(command), protocol)


def _iter_key_spec_indexes(command: Command) -> Iterator[int]:
    """Yield the `key_spec_index` that COMMAND DOCS reports for each successive key argument of `command`.

    The indexes are 0, 1, 2 ... up to that of the last key spec, which then repeats forever. Yields nothing if the
    command has no key specs.
    """
    yield from range(len(command.keys))
    while command.keys:
        yield len(command.keys) - 1


def _build_argument_docs(
    arguments: Iterable[Argument], specs: Iterator[int], version: Version | None
) -> list[dict[bytes, object]]:
    """Return the `arguments` field of COMMAND DOCS in `version`. Each key takes its key spec index from `specs`."""
    docs = []
    for argument in arguments:
        index = next(specs, None) if argument.type == "key" else None
        kind = "string" if argument.type == "key" and index is None else argument.type
        entry: dict[bytes, object] = {b"name": argument.name.encode(), b"type": kind.encode()}
        if not argument.arguments and not is_later("7.2.0", version):
            entry[b"display_text"] = argument.name.encode()
        if index is not None:
            entry[b"key_spec_index"] = index
        if argument.token:
            entry[b"token"] = argument.token.encode()
        if argument.flags:
            entry[b"flags"] = OrderedSet(argument.flags)
        if argument.arguments:
            entry[b"arguments"] = _build_argument_docs(argument.arguments, specs, version)
        docs.append(entry)
    return docs


@group.command(
    "COMMAND DOCS [command-name [command-name ...]]",
    arity=-2,
    flags=Flag.LOADING | Flag.STALE,
    since="7.0.0",
    summary="Returns the documentation of the named commands, or of all.",
    complexity="O(N) for N names.",
    acl=("connection",),
    hints=("nondeterministic_output_order",),
    of="COMMAND",
)
def command_docs(ctx: Context, args: Args) -> Reply:
    """Handle COMMAND DOCS: reply with the documentation of the named commands, or of all. Unknown names are skipped."""
    table, protocol = ctx.node.commands, ctx.client.resp
    if len(args) == 2:
        entries = [_encode_docs_entry(entry, protocol) for entry in table.list_described()]
        header = b"%%%d\r\n" % len(entries) if protocol == 3 else b"*%d\r\n" % (2 * len(entries))
        return EncodedReply(b"".join([header, *entries]))
    selected = [entry for name in args[2:] if (entry := table.find_described(name)) is not None]
    return {entry.name.encode(): build_command_docs(entry) for entry in selected}


# COMMAND LIST ---------------------------------------------------------------------------------------------------------


@group.command(
    "COMMAND LIST [FILTERBY <MODULE module-name | ACLCAT category | PATTERN pattern>]",
    arity=-2,
    flags=Flag.LOADING | Flag.STALE,
    since="7.0.0",
    summary="Lists command names, optionally filtered.",
    complexity="O(N) for N commands.",
    acl=("connection",),
    hints=("nondeterministic_output_order",),
    of="COMMAND",
)
def command_list(ctx: Context, args: Args) -> Reply:
    """Handle COMMAND LIST: reply with the names of all commands and subcommands, or of those that match FILTERBY."""
    matches: Callable[[Command], bool] = _match_all
    if len(args) == 5 and args[2].lower() == b"filterby":
        matches = _build_command_filter(args[3].lower(), args[4])
    elif len(args) != 2:
        raise CommandError(errors.SYNTAX)
    everything = [entry for parent in ctx.node.commands.list_described() for entry in (parent, *parent.subcommands.values())]
    return [entry.name.encode() for entry in everything if matches(entry)]


def _match_all(command: Command) -> bool:
    """Accept every command; the filter of COMMAND LIST without FILTERBY."""
    return True


def _build_command_filter(kind: bytes, value: bytes) -> Callable[[Command], bool]:
    """Return a function that tests whether a command passes `COMMAND LIST FILTERBY kind value`.

    `kind` is "aclcat", "pattern" or "module", which matches no command.

    Raises: CommandError for any other `kind`.
    """
    if kind == b"module":
        return lambda command: False
    if kind == b"aclcat":
        category = "@" + value.lower().decode("latin-1")
        return lambda command: category in command.get_categories()
    if kind == b"pattern":
        matches = compile_glob(value, True)
        return lambda command: matches(command.name.encode())
    raise CommandError(errors.SYNTAX)


# COMMAND GETKEYS ------------------------------------------------------------------------------------------------------


@group.command(
    "COMMAND GETKEYS command [arg [arg ...]]",
    arity=-3,
    flags=Flag.LOADING | Flag.STALE,
    since="2.8.13",
    changes=(NewArity("7.0.0", before=-3), NewArity("7.2.0", before=-4)),
    summary="Returns the keys that a given command line would use.",
    complexity="O(N) for a request of N arguments.",
    acl=("connection",),
    of="COMMAND",
)
def command_getkeys(ctx: Context, args: Args) -> Reply:
    """Handle COMMAND GETKEYS: reply with the keys that the given command line would use."""
    request, table = args[2:], ctx.node.commands
    command = table.spellings.get(request[0])
    if command is not None and command.keys and command.find_keys is None and command.allows(request):
        is_simple = command.key_index > 0 or command.key_slice is not None
        if is_simple and command.keys[0].flags != "not_key" and (keys := command.get_keys(request)):
            return keys
    return [request[index] for index, _ in _find_request_keys(ctx, request)]


@group.command(
    "COMMAND GETKEYSANDFLAGS command [arg [arg ...]]",
    arity=-3,
    flags=Flag.LOADING | Flag.STALE,
    since="7.0.0",
    changes=(NewArity("7.2.0", before=-4),),
    summary="Returns the keys that a given command line would use, with their access flags.",
    complexity="O(N) for a request of N arguments.",
    acl=("connection",),
    of="COMMAND",
)
def command_getkeysandflags(ctx: Context, args: Args) -> Reply:
    """Handle COMMAND GETKEYSANDFLAGS: reply with the keys that the given command line would use, and their access flags."""
    request = args[2:]
    return [[request[index], OrderedSet(flags.split())] for index, flags in _find_request_keys(ctx, request)]


def _find_request_keys(ctx: Context, request: Args) -> list[tuple[int, str]]:
    """Return the index of each key in `request`, with the flags of its key spec.

    Raises: CommandError with Redis's message if the command is unknown, has no keys or has invalid arguments.
    """
    try:
        resolved = ctx.node.commands.resolve_in_version(request)
    except CommandError:
        raise CommandError("ERR Invalid command specified") from None
    if resolved.find_keys is None and all(spec.flags == "not_key" for spec in resolved.keys):
        raise CommandError("ERR The command has no key arguments")
    try:
        resolved.check_arity(request)
    except CommandError:
        raise CommandError("ERR Invalid number of arguments specified for command") from None
    positions = find_keys_and_flags(resolved, request)
    if not positions and not resolved.flags & Flag.NO_MANDATORY_KEYS:
        raise CommandError("ERR Invalid arguments specified for command")
    return positions


add_help(group, "COMMAND", since="5.0.0", acl=("connection",))
