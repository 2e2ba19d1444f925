"""The MODULE command. Module types such as JSON are built in, so modules can be listed but not loaded or unloaded."""

from hashslot.node.commands.help import add_help
from hashslot.node.commands.server.info_sections import list_modules
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context

group = CommandGroup("server")

_MODULES_UNSUPPORTED = (
    "ERR Loadable modules are not supported; JSON, search, time series and the probabilistic types are built in "
    "(see MODULE LIST)"
)
_LOAD_FLAGS = Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_ASYNC_LOADING

group.container("MODULE", since="4.0.0", summary="Lists the built-in modules. Loading modules is not supported.")


@group.command(
    "MODULE LIST",
    arity=2,
    flags=Flag.ADMIN | Flag.NOSCRIPT,
    since="4.0.0",
    summary="Lists the modules whose commands are built in, such as JSON and search.",
    complexity="O(N) for N modules.",
    hints=("nondeterministic_output_order",),
    of="MODULE",
)
def module_list(ctx: Context, args: Args) -> Reply:
    """Handle MODULE LIST: reply with the Redis modules whose commands are built in."""
    return list_modules(ctx.node)


@group.command(
    "MODULE LOAD path [arg [arg ...]]",
    arity=-3,
    flags=_LOAD_FLAGS,
    since="4.0.0",
    summary="Always fails, because loadable modules are not supported.",
    of="MODULE",
)
def module_load(ctx: Context, args: Args) -> Reply:
    """Handle MODULE LOAD: always raise CommandError, because loadable modules are not supported."""
    raise CommandError(_MODULES_UNSUPPORTED)


@group.command(
    "MODULE LOADEX path [CONFIG name value [CONFIG name value ...]] [ARGS args [args ...]]",
    arity=-3,
    flags=_LOAD_FLAGS,
    since="7.0.0",
    summary="Always fails, because loadable modules are not supported.",
    of="MODULE",
)
def module_loadex(ctx: Context, args: Args) -> Reply:
    """Handle MODULE LOADEX: always raise CommandError, because loadable modules are not supported."""
    raise CommandError(_MODULES_UNSUPPORTED)


@group.command(
    "MODULE UNLOAD name",
    arity=3,
    flags=_LOAD_FLAGS,
    since="4.0.0",
    summary="Always fails, because built-in modules cannot be unloaded.",
    of="MODULE",
)
def module_unload(ctx: Context, args: Args) -> Reply:
    """Handle MODULE UNLOAD: always raise CommandError, because built-in modules cannot be unloaded."""
    raise CommandError(_MODULES_UNSUPPORTED)


add_help(group, "MODULE", since="5.0.0")
