"""FT.SEARCH and FT.EXPLAIN. The modules that implement them are imported when they are first used."""

from hashslot.node.commands.query_runner import run_query
from hashslot.node.commands.search.catalog import check_index_access, find_index
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.protocol.steps import Steps
from hashslot.node.state.context import Context

group = CommandGroup("module")

_ACL = ("search",)


def describe_missing_index(name: bytes) -> str:
    """Return the error of a query on the index `name`, which does not exist."""
    return f"{name[:256].decode('utf-8', 'surrogateescape')}: no such index"


@group.command(
    "FT.SEARCH index query [argument [argument ...]]",
    arity=-3,
    flags=Flag.READONLY,
    acl=_ACL,
    since="1.0.0",
    summary="Returns the documents that match a query, from all shards.",
    complexity="O(N) for N matching documents.",
)
def ft_search(ctx: Context, args: Args) -> Reply:
    from hashslot.node.queries.search import search

    node, client, resp = ctx.node, ctx.client, ctx.client.resp
    options, request = search.parse_search_request(node.config, args)

    def run() -> Steps[Reply]:
        """Look up the index, check the user's access to it, run the query, and return the FT.SEARCH reply."""
        index = yield from find_index(node, args[1], describe_missing_index(args[1]))
        check_index_access(node, client, index)
        return (yield from search.run_search(node.shard, index, options, request, resp))

    return run_query(ctx, run(), options.timeout_ms)


def _explain(ctx: Context, args: Args, as_lines: bool) -> Reply:
    """Return the description of the query in the request `args`: one string, or a list if `as_lines`."""
    from hashslot.node.queries.search import search
    from hashslot.node.search import explain

    node, client = ctx.node, ctx.client
    options, _ = search.parse_search_request(node.config, args)

    def run() -> Steps[Reply]:
        """Look up the index, check the user's access to it, and return the reply of FT.EXPLAIN or FT.EXPLAINCLI."""
        index = yield from find_index(node, args[1], describe_missing_index(args[1]))
        check_index_access(node, client, index)
        lines = [*explain.explain_query(index, options), b""]
        return lines if as_lines else b"\n".join(lines)

    return run_query(ctx, run(), options.timeout_ms)


@group.command(
    "FT.EXPLAIN index query [argument [argument ...]]",
    arity=-3,
    flags=Flag.READONLY,
    acl=_ACL,
    since="1.0.0",
    summary="Describes how a query is parsed.",
)
def ft_explain(ctx: Context, args: Args) -> Reply:
    return _explain(ctx, args, as_lines=False)


@group.command(
    "FT.EXPLAINCLI index query [argument [argument ...]]",
    arity=-3,
    flags=Flag.READONLY,
    acl=_ACL,
    since="1.0.0",
    summary="Describes how a query is parsed, as a list of lines.",
)
def ft_explaincli(ctx: Context, args: Args) -> Reply:
    return _explain(ctx, args, as_lines=True)
