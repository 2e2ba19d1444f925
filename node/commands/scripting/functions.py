"""FCALL and FUNCTION: Lua function libraries (https://redis.io/docs/interact/programmability/functions-intro/).

`node/scripts/libraries.py` stores and runs the libraries. Commands that change them are propagated verbatim.
"""

from hashslot.node.binary.errors import PayloadError
from hashslot.node.commands.help import container_help
from hashslot.node.commands.scripting.scripts import SCRIPT_RUN_FLAGS, UNKNOWN_KEY_USE_NOTE, build_script_key_specs
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump_functions, restore_functions
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, OrderedSet, Reply
from hashslot.node.scripts.busy import ScriptKind
from hashslot.node.scripts.libraries import Library, LibraryFunction
from hashslot.node.scripts.source import FLAGS
from hashslot.node.state.context import Context
from hashslot.node.text.glob import compile_glob

group = CommandGroup("scripting")

_ACL = ("scripting",)
_WRITE_FLAGS = Flag.NOSCRIPT | Flag.WRITE
_ON_ALL_SHARDS = ("request_policy:all_shards", "response_policy:all_succeeded")


@group.command(
    "FCALL function numkeys [key ...] [arg ...]",
    arity=-3,
    flags=SCRIPT_RUN_FLAGS | Flag.MAY_REPLICATE,
    keys=build_script_key_specs("RW access update", UNKNOWN_KEY_USE_NOTE),
    acl=_ACL,
    since="7.0.0",
    summary="Calls a function of a library.",
    complexity="Depends on the function.",
)
def fcall(ctx: Context, args: Args) -> Reply:
    """Handle FCALL: run a Lua function of a loaded library, and reply with its result."""
    return ctx.node.libraries.run(ctx.client, args, read_only=False)


@group.command(
    "FCALL_RO function numkeys [key ...] [arg ...]",
    arity=-3,
    flags=SCRIPT_RUN_FLAGS | Flag.READONLY,
    keys=build_script_key_specs("RO access", UNKNOWN_KEY_USE_NOTE),
    acl=_ACL,
    since="7.0.0",
    summary="Calls a read-only function of a library.",
    complexity="Depends on the function.",
)
def fcall_ro(ctx: Context, args: Args) -> Reply:
    """Handle FCALL_RO: run a read-only Lua function of a loaded library, and reply with its result."""
    return ctx.node.libraries.run(ctx.client, args, read_only=True)


group.container("FUNCTION", since="7.0.0", summary="Manages libraries of Lua functions.", acl=())


@group.command(
    "FUNCTION LOAD [REPLACE] function-code",
    of="FUNCTION",
    arity=-3,
    flags=_WRITE_FLAGS | Flag.DENYOOM,
    acl=_ACL,
    hints=_ON_ALL_SHARDS,
    since="7.0.0",
    summary="Loads a library and returns its name.",
    complexity="O(1), not counting that it is compiled.",
)
def function_load(ctx: Context, args: Args) -> Reply:
    """Handle FUNCTION LOAD: load a library of Lua functions and reply with its name. REPLACE allows overwriting one."""
    options = args[2:-1] if args[-1].lower() != b"replace" or len(args) > 3 else args[2:]
    unknown = next((option for option in options if option.lower() != b"replace"), None)
    if unknown is not None:
        raise CommandError(f"ERR Unknown option given: {unknown.decode('utf-8', 'surrogateescape')}")
    name = ctx.node.libraries.load(args[-1], replace=bool(options))
    ctx.dirty += 1
    return name.encode()


@group.command(
    "FUNCTION DELETE library-name",
    of="FUNCTION",
    arity=3,
    flags=_WRITE_FLAGS,
    acl=_ACL,
    hints=_ON_ALL_SHARDS,
    since="7.0.0",
    summary="Removes a library.",
)
def function_delete(ctx: Context, args: Args) -> Reply:
    """Handle FUNCTION DELETE: remove the named library and its functions."""
    ctx.node.libraries.delete(args[2].decode("utf-8", "surrogateescape"))
    ctx.dirty += 1
    return OK


@group.command(
    "FUNCTION FLUSH [ASYNC|SYNC]",
    of="FUNCTION",
    arity=-2,
    flags=_WRITE_FLAGS,
    acl=_ACL,
    hints=_ON_ALL_SHARDS,
    since="7.0.0",
    summary="Removes all libraries.",
    complexity="O(N) for N functions.",
)
def function_flush(ctx: Context, args: Args) -> Reply:
    """Handle FUNCTION FLUSH: remove all function libraries. ASYNC and SYNC behave the same."""
    if len(args) > 3:
        raise _make_usage_error(args)
    if len(args) == 3 and args[2].lower() not in (b"async", b"sync"):
        raise CommandError("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    ctx.node.libraries.clear()
    ctx.dirty += 1
    return OK


def _make_usage_error(args: Args) -> CommandError:
    """Return the error for a FUNCTION request with too many arguments. It names the subcommand as it was sent."""
    return CommandError(f"ERR unknown subcommand or wrong number of arguments for '{args[1].decode()}'. Try FUNCTION HELP.")


def _describe_function(function: LibraryFunction) -> Reply:
    """Return the FUNCTION LIST entry for one function."""
    flags = OrderedSet(name for name in FLAGS if name in function.flag_names)
    return {b"name": function.name, b"description": function.description, b"flags": flags}


def _describe_library(library: Library, with_code: bool) -> Reply:
    """Return the FUNCTION LIST entry for `library`, including its source if `with_code` is true."""
    entry: dict[bytes, Reply] = {
        b"library_name": library.name.encode(),
        b"engine": b"LUA",
        b"functions": [_describe_function(function) for function in library.functions],
    }
    return entry | {b"library_code": library.code} if with_code else entry


@group.command(
    "FUNCTION LIST [LIBRARYNAME library-name-pattern] [WITHCODE]",
    of="FUNCTION",
    arity=-2,
    flags=Flag.NOSCRIPT,
    acl=_ACL,
    hints=("nondeterministic_output_order",),
    since="7.0.0",
    summary="Lists libraries and their functions.",
    complexity="O(N) for N functions.",
)
def function_list(ctx: Context, args: Args) -> Reply:
    """Handle FUNCTION LIST: reply with the libraries and their functions, optionally filtered by a name pattern."""
    pattern, with_code = None, False
    options = iter(args[2:])
    for option in options:
        if option.lower() == b"withcode" and not with_code:
            with_code = True
        elif option.lower() == b"libraryname" and pattern is None:
            pattern = next(options, None)
            if pattern is None:
                raise CommandError("ERR library name argument was not given")
        else:
            raise CommandError(f"ERR Unknown argument {option.decode('utf-8', 'surrogateescape')}")
    matches = compile_glob(b"*" if pattern is None else pattern, nocase=True)
    libraries = ctx.node.libraries.by_name.values()
    return [_describe_library(library, with_code) for library in libraries if matches(library.name.encode())]


@group.command(
    "FUNCTION STATS",
    of="FUNCTION",
    arity=2,
    flags=Flag.NOSCRIPT | Flag.ALLOW_BUSY,
    acl=_ACL,
    hints=("nondeterministic_output", "request_policy:all_shards", "response_policy:special"),
    since="7.0.0",
    summary="Reports the running function and the numbers of libraries and functions.",
)
def function_stats(ctx: Context, args: Args) -> Reply:
    """Handle FUNCTION STATS: reply with the running function, if any, and the numbers of libraries and functions."""
    libraries, busy = ctx.node.libraries, ctx.node.script_runner.busy
    if busy.is_suspended and busy.kind is ScriptKind.SCRIPT:
        raise CommandError(busy.busy_error)
    counts = {b"libraries_count": len(libraries.by_name), b"functions_count": libraries.functions_count}
    return {b"running_script": busy.describe_running_script(), b"engines": {b"LUA": counts}}


@group.command(
    "FUNCTION DUMP",
    of="FUNCTION",
    arity=2,
    flags=Flag.NOSCRIPT,
    acl=_ACL,
    since="7.0.0",
    summary="Returns all libraries as a payload for FUNCTION RESTORE.",
    complexity="O(N) for N functions.",
)
def function_dump(ctx: Context, args: Args) -> Reply:
    """Handle FUNCTION DUMP: reply with all libraries, serialized as a payload for FUNCTION RESTORE."""
    options = SaveOptions(compress=ctx.config.rdbcompression)
    return dump_functions(ctx.node.libraries.list_sources(), options)


@group.command(
    "FUNCTION RESTORE serialized-value [FLUSH|APPEND|REPLACE]",
    of="FUNCTION",
    arity=-3,
    flags=_WRITE_FLAGS | Flag.DENYOOM,
    acl=_ACL,
    hints=_ON_ALL_SHARDS,
    since="7.0.0",
    summary="Loads the libraries in a FUNCTION DUMP payload.",
    complexity="O(N) for N functions in the payload.",
)
def function_restore(ctx: Context, args: Args) -> Reply:
    """Handle FUNCTION RESTORE: load the libraries in a FUNCTION DUMP payload, with the APPEND, REPLACE or FLUSH policy."""
    if len(args) > 4:
        raise _make_usage_error(args)
    policy = args[3].lower() if len(args) == 4 else b"append"
    if policy not in (b"append", b"replace", b"flush"):
        raise CommandError("ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
    try:
        codes = restore_functions(args[2])
    except PayloadError as error:
        raise CommandError(f"ERR {error}") from None
    ctx.node.libraries.restore(codes, policy)
    ctx.dirty += 1
    return OK


@group.command(
    "FUNCTION KILL",
    of="FUNCTION",
    arity=2,
    flags=Flag.NOSCRIPT | Flag.ALLOW_BUSY,
    acl=_ACL,
    hints=("request_policy:all_shards", "response_policy:one_succeeded"),
    since="7.0.0",
    summary="Stops the running function, unless it has already written data.",
)
def function_kill(ctx: Context, args: Args) -> Reply:
    """Handle FUNCTION KILL: stop the running function, unless it has already written data."""
    ctx.node.script_runner.kill(ScriptKind.FUNCTION)
    return OK


@group.command(
    "FUNCTION HELP",
    of="FUNCTION",
    arity=2,
    flags=Flag.LOADING | Flag.STALE,
    acl=_ACL,
    since="7.0.0",
    summary="Shows the subcommands of FUNCTION.",
)
def function_help(ctx: Context, args: Args) -> Reply:
    """Handle FUNCTION HELP: reply with the list of subcommands."""
    return container_help(ctx, args)
