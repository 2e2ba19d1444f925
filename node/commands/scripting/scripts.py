"""EVAL and SCRIPT: Lua scripts (https://redis.io/docs/interact/programmability/eval-intro/). `node/scripts/` runs them."""

from hashslot.node.base.version import NOT_IN_REDIS, only_in_valkey
from hashslot.node.commands.help import container_help
from hashslot.node.protocol.changes import NewArity
from hashslot.node.protocol.errors import CommandError, arity_error
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec, format_c_string
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.scripts.busy import ScriptKind
from hashslot.node.state.context import Context

group = CommandGroup("scripting")

SCRIPT_RUN_FLAGS = Flag.NOSCRIPT | Flag.SKIP_MONITOR | Flag.NO_MANDATORY_KEYS | Flag.STALE | Flag.MOVABLEKEYS
_ACL = ("scripting",)
_COMPLEXITY = "Depends on the script."


def build_script_key_specs(flags: str, notes: str = "") -> tuple[KeySpec, ...]:
    """Return the key specs of a command of the form `NAME script numkeys [key ...]`.

    `flags` are the keys' access flags, such as "RO access", and `notes` is the spec's comment in COMMAND INFO.
    """
    return (KeySpec(flags, begin=2, count_at=0, first_at=1, notes=notes),)


UNKNOWN_KEY_USE_NOTE = "The server cannot know how a script will use its keys."


@group.command(
    "EVAL script numkeys [key ...] [arg ...]",
    arity=-3,
    flags=SCRIPT_RUN_FLAGS | Flag.MAY_REPLICATE,
    keys=build_script_key_specs("RW access update", UNKNOWN_KEY_USE_NOTE),
    acl=_ACL,
    since="2.6.0",
    summary="Runs a Lua script.",
    complexity=_COMPLEXITY,
)
def eval_(ctx: Context, args: Args) -> Reply:
    """Handle EVAL: cache and run a Lua script, and reply with its result."""
    scripts = ctx.node.scripts
    return scripts.run(ctx.client, scripts.load(args[1]), args, read_only=False)


@group.command(
    "EVALSHA sha1 numkeys [key ...] [arg ...]",
    arity=-3,
    flags=SCRIPT_RUN_FLAGS | Flag.MAY_REPLICATE,
    keys=build_script_key_specs("RW access update"),
    acl=_ACL,
    since="2.6.0",
    summary="Runs a cached Lua script by its SHA-1.",
    complexity=_COMPLEXITY,
)
def evalsha(ctx: Context, args: Args) -> Reply:
    """Handle EVALSHA: run the cached Lua script with the given SHA-1, and reply with its result."""
    scripts = ctx.node.scripts
    return scripts.run(ctx.client, scripts.find_by_sha(args[1]), args, read_only=False)


@group.command(
    "EVAL_RO script numkeys [key ...] [arg ...]",
    arity=-3,
    flags=SCRIPT_RUN_FLAGS | Flag.READONLY,
    keys=build_script_key_specs("RO access", UNKNOWN_KEY_USE_NOTE),
    acl=_ACL,
    since="7.0.0",
    summary="Runs a Lua script that is not allowed to write.",
    complexity=_COMPLEXITY,
)
def eval_ro(ctx: Context, args: Args) -> Reply:
    """Handle EVAL_RO: run a Lua script without allowing it to write, and reply with its result."""
    scripts = ctx.node.scripts
    return scripts.run(ctx.client, scripts.load(args[1]), args, read_only=True)


@group.command(
    "EVALSHA_RO sha1 numkeys [key ...] [arg ...]",
    arity=-3,
    flags=SCRIPT_RUN_FLAGS | Flag.READONLY,
    keys=build_script_key_specs("RO access"),
    acl=_ACL,
    since="7.0.0",
    summary="Runs a cached Lua script by its SHA-1, without allowing it to write.",
    complexity=_COMPLEXITY,
)
def evalsha_ro(ctx: Context, args: Args) -> Reply:
    """Handle EVALSHA_RO: run the cached Lua script with the given SHA-1, without allowing it to write."""
    scripts = ctx.node.scripts
    return scripts.run(ctx.client, scripts.find_by_sha(args[1]), args, read_only=True)


group.container("SCRIPT", since="2.6.0", summary="Manages the cache of Lua scripts.", acl=())


@group.command(
    "SCRIPT DEBUG <YES | SYNC | NO> [engine]",
    of="SCRIPT",
    arity=-3,
    changes=(NewArity(only_in_valkey("9.1.0"), before=3),),
    flags=Flag.NOSCRIPT,
    acl=_ACL,
    since="3.2.0",
    summary="Turns the debugger on or off for the scripts that this client sends.",
)
def script_debug(ctx: Context, args: Args) -> Reply:
    """Handle SCRIPT DEBUG: turn the Lua debugger on (YES or SYNC) or off (NO) for the scripts that this client sends."""
    if len(args) > 4:
        raise arity_error("script|debug")
    if len(args) == 4 and args[3].lower() != b"lua":
        raise CommandError(f"ERR No scripting engine found with name '{format_c_string(args[3], 128)}' to enable debug")
    if not ctx.may_block:
        raise CommandError("ERR SCRIPT DEBUG must be called outside a pipeline")
    ctx.node.script_debugging.set_mode(ctx.client, args[2])
    return OK


@group.command(
    "SCRIPT LOAD script",
    of="SCRIPT",
    arity=3,
    flags=Flag.NOSCRIPT | Flag.STALE,
    acl=_ACL,
    hints=("request_policy:all_nodes", "response_policy:all_succeeded"),
    since="2.6.0",
    summary="Caches a script for EVALSHA and returns its SHA-1.",
    complexity="O(N) for N bytes of the script.",
)
def script_load(ctx: Context, args: Args) -> Reply:
    """Handle SCRIPT LOAD: cache a Lua script for EVALSHA, and reply with its SHA-1."""
    return ctx.node.scripts.load(args[2], keep=True).name


@group.command(
    "SCRIPT EXISTS sha1 [sha1 ...]",
    of="SCRIPT",
    arity=-3,
    flags=Flag.NOSCRIPT,
    acl=_ACL,
    hints=("request_policy:all_shards", "response_policy:agg_logical_and"),
    since="2.6.0",
    summary="Checks which of the given SHA-1 digests are in the script cache.",
    complexity="O(N) for N scripts, so O(1) for one.",
)
def script_exists(ctx: Context, args: Args) -> Reply:
    """Handle SCRIPT EXISTS: reply for each SHA-1 with 1 if that script is cached, otherwise with 0."""
    cached = ctx.node.scripts.by_name
    return [int(name.lower() in cached) for name in args[2:]]


@group.command(
    "SCRIPT FLUSH [ASYNC|SYNC]",
    of="SCRIPT",
    arity=-2,
    flags=Flag.NOSCRIPT,
    acl=_ACL,
    hints=("request_policy:all_nodes", "response_policy:all_succeeded"),
    since="2.6.0",
    summary="Empties the script cache.",
    complexity="O(N) for N scripts.",
    history=(("6.2.0", "Takes `ASYNC` and `SYNC`."),),
)
def script_flush(ctx: Context, args: Args) -> Reply:
    """Handle SCRIPT FLUSH: empty the script cache. ASYNC and SYNC behave the same."""
    if len(args) > 3 or (len(args) == 3 and args[2].lower() not in (b"async", b"sync")):
        raise CommandError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    ctx.node.scripts.flush()
    return OK


@group.command(
    "SCRIPT KILL",
    of="SCRIPT",
    arity=2,
    flags=Flag.NOSCRIPT | Flag.ALLOW_BUSY,
    acl=_ACL,
    hints=("request_policy:all_shards", "response_policy:one_succeeded"),
    since="2.6.0",
    summary="Stops the running script, unless it has already written data.",
)
def script_kill(ctx: Context, args: Args) -> Reply:
    """Handle SCRIPT KILL: stop the running script, unless it has already written data."""
    ctx.node.script_runner.kill(ScriptKind.SCRIPT)
    return OK


@group.command(
    "SCRIPT SHOW sha1",
    of="SCRIPT",
    arity=3,
    flags=Flag.NOSCRIPT,
    acl=_ACL,
    since="8.0.0",
    valkey_since="8.0.0",
    redis_since=NOT_IN_REDIS,
    summary="Returns the source of a cached script.",
)
def script_show(ctx: Context, args: Args) -> Reply:
    """Handle SCRIPT SHOW: reply with the source of the cached script that has the given SHA-1."""
    return ctx.node.scripts.find_by_sha(args[2]).text


@group.command(
    "SCRIPT HELP",
    of="SCRIPT",
    arity=2,
    flags=Flag.LOADING | Flag.STALE,
    acl=_ACL,
    since="5.0.0",
    summary="Shows the subcommands of SCRIPT.",
)
def script_help(ctx: Context, args: Args) -> Reply:
    """Handle SCRIPT HELP: reply with the list of subcommands."""
    return container_help(ctx, args)
