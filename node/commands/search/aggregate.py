"""FT.AGGREGATE and FT.CURSOR (https://redis.io/docs/latest/commands/ft.aggregate/). See `node/search/aggregation/`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.commands.search.catalog import check_index_access, find_index
from hashslot.node.engine.client import Client
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, CommandError
from hashslot.node.engine.registry import Args, CommandGroup, Flag
from hashslot.node.engine.resp import OK, Reply
from hashslot.node.queries.runner import run_query
from hashslot.node.queries.tasks import Steps
from hashslot.node.search.aggregation.cursors import Cursor
from hashslot.node.text.numbers import parse_int

if TYPE_CHECKING:
    from hashslot.node.runtime.node import Node
    from hashslot.node.search.aggregation.request import AggregateRequest

group = CommandGroup("module")

_ACL = ("search",)
_SERIAL_LIMIT = 1 << 32
_NOT_FOUND = {b"READ": "Cursor not found", b"DEL": "Cursor does not exist"}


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
    """Handle FT.AGGREGATE."""
    from hashslot.node.search.aggregation.request import parse_request
    from hashslot.node.search.options import create_query_options

    request = parse_request(args, create_query_options(ctx.node.config, args))
    return run_query(
        ctx, _aggregate(ctx.node, ctx.client, request, ctx.client.resp, ctx.may_block), request.options.timeout_ms
    )


def _aggregate(node: Node, client: Client, request: AggregateRequest, protocol: int, encodes: bool) -> Steps[Reply]:
    """Return the reply to `request`. See `ResultRows.take_reply` for `protocol` and `encodes`."""
    from hashslot.node.queries.forwarding import TAG_LIMIT, get_node_tag
    from hashslot.node.queries.gathering import gather
    from hashslot.node.search.aggregation.pipeline import AggregationTask, finish_plan
    from hashslot.node.search.aggregation.plan import ROWS_MAX
    from hashslot.node.search.aggregation.planner import build_plan
    from hashslot.node.search.aggregation.replies import ResultRows
    from hashslot.node.search.options import show
    from hashslot.node.search.selection import prepare_query

    index = yield from find_index(node, request.options.index, f"{show(request.options.index)}: no such index")
    check_index_access(node, client, index)
    query = yield from prepare_query(node, index, request.options, request.adds_scores)
    plan = yield from build_plan(request, index.schema, query, node.random.randrange(_SERIAL_LIMIT))
    results = yield from gather(node, AggregationTask(query, plan), index.only_slot)
    rows = ResultRows(plan, *(yield from finish_plan(plan, results)))
    reply = yield from rows.take_reply(request.cursor_count or ROWS_MAX, protocol, encodes)
    if request.cursor_count is None:
        return reply
    cursor_id = 0
    if rows:
        node.cursors.check_capacity(index.name)
        while not cursor_id or cursor_id in node.cursors:
            cursor_id = node.random.randrange(_SERIAL_LIMIT) * TAG_LIMIT + get_node_tag(node)
        node.cursors.put(cursor_id, Cursor(index.name, rows, request.cursor_count, request.idle_ms))
    return [reply, cursor_id]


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
    if args[1].upper() not in _NOT_FOUND:
        raise CommandError("Unknown subcommand")
    if (cursor_id := parse_int(args[3])) is None:
        raise CommandError("Bad cursor ID")
    if len(args) > 4 and (len(args) != 6 or args[4].upper() != b"COUNT"):
        raise CommandError(SYNTAX)
    count = parse_int(args[5]) if len(args) > 4 else 0
    if count is None or count < 0:
        raise CommandError("Bad value for COUNT")
    steps = _use_cursor(ctx.node, ctx.client, args, cursor_id, count, ctx.client.resp, ctx.may_block)
    return run_query(ctx, steps, ctx.node.config.search_timeout)


def _use_cursor(
    node: Node, client: Client, args: Args, cursor_id: int, count: int, protocol: int, encodes: bool
) -> Steps[Reply]:
    """Return the reply to the FT.CURSOR request `args`, from the node that holds the cursor. `count` is 0 if not given."""
    from hashslot.node.queries.forwarding import TAG_LIMIT, forward_to_tagged_node, get_node_tag

    action = args[1].upper()
    index = yield from find_index(node, args[2], _NOT_FOUND[action])
    check_index_access(node, client, index)
    if node.cluster is not None and cursor_id % TAG_LIMIT != get_node_tag(node):
        return (yield from forward_to_tagged_node(node, cursor_id % TAG_LIMIT, args, protocol))
    cursor = node.cursors.take(cursor_id, index.name)
    if cursor is None:
        raise CommandError(_NOT_FOUND[action])
    if action == b"DEL":
        node.io.free_later([[cursor]])
        return OK
    cursor.count = count or cursor.count
    steps = cursor.rows.take_reply(cursor.count, protocol, encodes)
    if has_more := bool(cursor.rows):
        node.cursors.put(cursor_id, cursor)
    return [(yield from steps), cursor_id if has_more else 0]
