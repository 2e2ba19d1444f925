"""FT.AGGREGATE and FT.CURSOR (https://redis.io/docs/latest/commands/ft.aggregate/). See `node/queries/aggregation/`."""

from typing import TYPE_CHECKING

from hashslot.node.commands.query_runner import run_query
from hashslot.node.commands.search.catalog import check_index_access, find_index
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.aggregation.cursors import Cursor
from hashslot.node.state.client import Client
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_int

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node
    from hashslot.node.queries.aggregation.replies import ResultRows
    from hashslot.node.queries.aggregation.request import AggregateRequest
    from hashslot.node.search.index import SearchIndex

group = CommandGroup("module")

_ACL = ("search",)
_SERIAL_LIMIT = 1 << 32
_NOT_FOUND = {b"READ": "Cursor not found, id: {}", b"DEL": "Cursor does not exist"}


@group.command(
    "FT.AGGREGATE index query [argument [argument ...]]",
    arity=-3,
    flags=Flag.READONLY,
    acl=_ACL,
    since="1.1.0",
    summary="Runs a query on an index, and transforms, groups and sorts its results.",
    complexity="O(N) for N matches, and O(N log N) to sort them all.",
)
def ft_aggregate(ctx: Context, args: Args) -> Reply:
    """Handle FT.AGGREGATE: pass a query's matches through steps such as GROUPBY and SORTBY, and reply with the rows."""
    from hashslot.node.queries.aggregation.request import parse_request
    from hashslot.node.search.options import create_query_options

    request = parse_request(args, create_query_options(ctx.config, args))
    return run_query(
        ctx, _aggregate(ctx.node, ctx.client, request, ctx.client.resp, ctx.may_block), request.options.timeout_ms
    )


def _aggregate(node: Node, client: Client, request: AggregateRequest, protocol: int, encodes: bool) -> Steps[Reply]:
    """Run the FT.AGGREGATE `request`, and return its reply for RESP version `protocol`, with a cursor if requested.

    With `encodes`, the rows are also encoded step by step.
    """
    from hashslot.node.queries.aggregation.phases import run_plan
    from hashslot.node.queries.aggregation.planner import build_plan
    from hashslot.node.queries.aggregation.replies import ResultRows
    from hashslot.node.queries.aggregation.request import apply_result_limits
    from hashslot.node.queries.search.selection import prepare_query
    from hashslot.node.search.options import show

    limit = apply_result_limits(request, node.config)
    index = yield from find_index(node, request.options.index, f"{show(request.options.index)}: no such index")
    check_index_access(node, client, index)
    query = yield from prepare_query(node.shard, index, request.options, request.adds_scores)
    plan = yield from build_plan(request, index.schema, query, node.random.randrange(_SERIAL_LIMIT))
    query.read_fields = [source.path for source in plan.sources.values()]
    rows = ResultRows(plan, *(yield from run_plan(node.shard, index, query, plan)))
    if request.cursor_count is None or len(rows) < request.cursor_count:
        reply = yield from rows.take_reply(request.cursor_count or limit, protocol, encodes)
        return reply if request.cursor_count is None else [reply, 0]
    cursor = _create_cursor(node, index, rows, request.cursor_count, request.idle_ms)
    return (yield from _read_cursor(node, _choose_cursor_id(node), cursor, protocol, encodes))


def _create_cursor(node: Node, index: SearchIndex, rows: ResultRows, count: int, idle_ms: int) -> Cursor:
    """Return a cursor for `rows`, which takes over the memory of the running query.

    Raises: CommandError if a limit is reached, or `index` has been dropped since the query began.
    """
    from hashslot.node.queries.search.selection import REDEFINED

    indexer = node.search.indexer
    if indexer is None or not index.definition.is_continued_by(indexer.definitions.indexes.get(index.name)):
        raise CommandError(REDEFINED)
    indexer.watch_drops(node.cursors.delete_all)
    account = rows.account = node.memory.working.split_active()
    account.estimate(rows)
    try:
        node.cursors.check_capacity(index.name, node.config.search_index_cursor_limit)
    except CommandError:
        account.close()
        raise
    return Cursor(index.name, rows, account, count, min(idle_ms, node.config.search_cursor_max_idle))


def _choose_cursor_id(node: Node) -> int:
    """Return an unused, random FT.AGGREGATE cursor ID, which also encodes that `node` holds the cursor."""
    from hashslot.node.queries.forwarding import TAG_LIMIT, get_node_tag

    cursor_id = 0
    while not cursor_id or cursor_id in node.cursors:
        cursor_id = node.random.randrange(_SERIAL_LIMIT) * TAG_LIMIT + get_node_tag(node.shard)
    return cursor_id


def _read_cursor(node: Node, cursor_id: int, cursor: Cursor, protocol: int, encodes: bool) -> Steps[Reply]:
    """Return the next rows of `cursor` and the cursor ID for the next read, which is 0 at the end.

    As in Redis, the end is the first read that is not full, and may have no rows. The cursor is deleted then, or
    if building the reply fails.
    """
    node.cursors.put(cursor_id, cursor)
    magnitude = len(cursor.rows).bit_length()
    cursor.is_ending = len(cursor.rows) < cursor.count
    next_id = 0 if cursor.is_ending else cursor_id
    steps = cursor.rows.take_reply(cursor.count, protocol, encodes)
    reply = None
    try:
        reply = yield from steps
    finally:
        if reply is None or not next_id:
            node.cursors.delete(cursor_id)
    if len(cursor.rows).bit_length() < magnitude:  # An estimate takes longer than a short read.
        cursor.account.estimate(cursor.rows)
    return [reply, next_id]


@group.command(
    "FT.CURSOR <READ | DEL> index cursor-id [COUNT read-size]",
    arity=-4,
    flags=Flag.READONLY,
    acl=_ACL,
    since="1.1.0",
    summary="Reads the next rows from a cursor of FT.AGGREGATE, or deletes it.",
    complexity="O(N) for N rows.",
)
def ft_cursor(ctx: Context, args: Args) -> Reply:
    """Handle FT.CURSOR READ and FT.CURSOR DEL. A COUNT also applies to later reads."""
    return run_query(ctx, prepare_cursor_request(ctx, args), ctx.config.search_timeout)


def prepare_cursor_request(ctx: Context, args: Args) -> Steps[Reply]:
    """Validate the FT.CURSOR request `args`, and return a generator that runs it and returns its reply.

    Raises: CommandError if an argument is invalid.
    """
    if args[1].upper() not in _NOT_FOUND:
        raise CommandError("Unknown subcommand")
    if (cursor_id := parse_int(args[3])) is None:
        raise CommandError("Bad cursor ID")
    if len(args) > 4 and (len(args) != 6 or args[4].upper() != b"COUNT"):
        raise CommandError(SYNTAX)
    count = parse_int(args[5]) if len(args) > 4 else 0
    if count is None or count < 0:
        raise CommandError("Bad value for COUNT")
    return _use_cursor(ctx.node, ctx.client, args, cursor_id, count, ctx.client.resp, ctx.may_block)


def _use_cursor(
    node: Node, client: Client, args: Args, cursor_id: int, count: int, protocol: int, encodes: bool
) -> Steps[Reply]:
    """Return the reply to the FT.CURSOR request `args`, from the node that holds the cursor. `count` is 0 if not given."""
    from hashslot.node.queries.forwarding import TAG_LIMIT, forward_to_tagged_node, get_node_tag

    node.memory.working.waive_limit()
    action = args[1].upper()
    not_found = _NOT_FOUND[action].format(cursor_id)
    index = yield from find_index(node, args[2], not_found)
    check_index_access(node, client, index)
    if node.cluster is not None and cursor_id % TAG_LIMIT != get_node_tag(node.shard):
        return (yield from forward_to_tagged_node(node.shard, cursor_id % TAG_LIMIT, args, protocol, not_found))
    cursor = node.cursors.find(cursor_id, index.name)
    if cursor is None:
        raise CommandError(not_found)
    if action == b"DEL":
        node.cursors.delete(cursor_id)
        return OK
    cursor.count = count or cursor.count
    return (yield from _read_cursor(node, cursor_id, cursor, protocol, encodes))
