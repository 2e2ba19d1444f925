"""The commands that nodes send to each other for search and for queries over many time series.

They name no keys but reach all of them, so they are administrative commands that also need access to all keys.
"""

from msgspec import msgpack

from hashslot.cluster.catalog import Catalog
from hashslot.node.access.selectors import READ, WRITE
from hashslot.node.base.version import MODULES_SINCE
from hashslot.node.commands.cluster.commands import require_cluster
from hashslot.node.commands.query_runner import run_query
from hashslot.node.commands.search.aggregate import prepare_cursor_request
from hashslot.node.commands.search.catalog import edit_catalog, is_catalog_command, run_change
from hashslot.node.protocol.errors import NOT_AN_INTEGER, SYNTAX, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.catalog_keeper import CatalogRequest
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_int

group = CommandGroup("cluster")

TASK_MODULES: dict[str, str] = {
    "AggregationTask": "hashslot.node.queries.aggregation.pipeline",
    "StatisticsTask": "hashslot.node.queries.search.selection",
    "SearchTask": "hashslot.node.queries.search.search",
    "UsageTask": "hashslot.node.queries.search.reports",
    "TagsTask": "hashslot.node.queries.search.reports",
    "DeleteDocuments": "hashslot.node.queries.search.deletion",
    "FindSeries": "hashslot.node.commands.time_series.queries",
}
"""The module of each class of `ShardTask`, by the class's name. Another node can have only these run."""
_FLAGS = Flag.ADMIN | Flag.NOSCRIPT | Flag.SKIP_SLOWLOG
_VERSION_LIMIT = 1 << 62


def _require_all_keys(ctx: Context) -> None:
    """Raise CommandError (NOPERM) unless the client may read and write every key."""
    if not ctx.node.users.can_access_prefixes(ctx.client, [b""], READ | WRITE):
        raise CommandError("NOPERM This internal command needs access to all keys")


def _check_catalog(catalog: Catalog | None) -> None:
    """Raise CommandError if `catalog`, a set of search index definitions, has an invalid version or malformed data."""
    from hashslot.node.search.definitions import decode_definitions

    if catalog is not None and not 0 <= catalog.version < _VERSION_LIMIT:
        raise CommandError(NOT_AN_INTEGER)
    try:
        decode_definitions(b"" if catalog is None else catalog.data)
    except ValueError as error:
        raise CommandError(f"ERR {error}") from None


@group.command(
    "FT._GATHER request",
    arity=2,
    flags=_FLAGS | Flag.NO_MULTI,
    since="0.2.0",
    redis_since=MODULES_SINCE,
    is_always_accepted=True,
    summary="Internal: runs a shard's part of a query over the whole cluster.",
    complexity="Depends on the query.",
)
def gather(ctx: Context, args: Args) -> Reply:
    """Handle the internal FT._GATHER: run this shard's part of another node's cluster-wide query, and reply with the result.

    The argument and the reply are defined in `node/queries/answering.py`.
    """
    from hashslot.node.queries.answering import GatherRequest, serve_request
    from hashslot.node.queries.peers import decode_request

    require_cluster(ctx)
    _require_all_keys(ctx)
    request: GatherRequest = decode_request(args[1], GatherRequest)
    return run_query(ctx, serve_request(ctx.node.shard, request, TASK_MODULES))


@group.command(
    "FT._CATALOG request",
    arity=2,
    flags=_FLAGS | Flag.NO_MULTI | Flag.MAY_REPLICATE,
    since="0.2.0",
    redis_since=MODULES_SINCE,
    is_always_accepted=True,
    summary="Internal: compares or changes the definitions of the search indexes.",
    complexity="O(N) for N indexes.",
)
def catalog(ctx: Context, args: Args) -> Reply:
    """Handle the internal FT._CATALOG, with which nodes compare and change their search index definitions.

    The argument and the reply are defined in `node/queries/catalog_exchange.py`.
    """
    from hashslot.node.queries.catalog_exchange import serve_request
    from hashslot.node.queries.peers import decode_request

    require_cluster(ctx)
    _require_all_keys(ctx)
    request: CatalogRequest = decode_request(args[1], CatalogRequest)
    _check_catalog(request.catalog)
    if request.change:
        command = ctx.node.commands.resolve(request.change)
        command.check_arity(request.change)
        if not is_catalog_command(command):
            raise CommandError(SYNTAX)
    steps = serve_request(ctx.node.shard, request, edit_catalog)
    return run_change(ctx, steps) if request.change else run_query(ctx, steps)


@group.command(
    "FT._SETCATALOG version data [SKIPINITIALSCAN]",
    arity=-3,
    flags=_FLAGS | Flag.WRITE,
    since="0.2.0",
    redis_since=MODULES_SINCE,
    is_always_accepted=True,
    summary="Internal: replaces the definitions of all search indexes on a replica, or when the AOF is loaded.",
    complexity="O(N) for N indexes.",
)
def setcatalog(ctx: Context, args: Args) -> Reply:
    """Handle the internal FT._SETCATALOG: replace the search index definitions on this node, whatever their version.

    The other primaries are not consulted.
    """
    _require_all_keys(ctx)
    if [option.upper() for option in args[3:]] not in ([], [b"SKIPINITIALSCAN"]):
        raise CommandError(SYNTAX)
    version = parse_int(args[1])
    replacement = Catalog(-1 if version is None else version, args[2])
    _check_catalog(replacement)
    ctx.node.catalog_keeper.store(replacement, skips_scan=len(args) > 3)
    return OK


@group.command(
    "FT._FORWARD protover command [arg [arg ...]]",
    arity=-3,
    flags=_FLAGS | Flag.NO_MULTI,
    since="0.2.0",
    redis_since=MODULES_SINCE,
    is_always_accepted=True,
    summary="Internal: runs FT.CURSOR for a client of another node.",
    complexity="O(N) for N rows.",
)
def forward(ctx: Context, args: Args) -> Reply:
    """Handle the internal FT._FORWARD: run an FT.CURSOR request for another node, and reply with its encoded reply.

    `args[1]` is the RESP version to use, which stays in effect on the connection.
    """
    require_cluster(ctx)
    _require_all_keys(ctx)
    if args[1] not in (b"2", b"3") or args[2].upper() != b"FT.CURSOR":
        raise CommandError(SYNTAX)
    ctx.client.set_protocol(int(args[1]))
    return run_query(ctx, _serve_forwarded(ctx, args[2:]))


def _serve_forwarded(ctx: Context, args: list[bytes]) -> Steps[bytes]:
    """Run the FT.CURSOR request `args`. Return the reply or error in RESP, wrapped in MessagePack."""
    client = ctx.client
    try:
        ctx.node.commands.resolve(args).check_arity(args)
        reply = yield from prepare_cursor_request(ctx, args)
    except CommandError as error:
        reply = error
    return msgpack.encode(bytes(client.encode_reply(reply)))
