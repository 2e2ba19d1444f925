"""Find an index, check a user's access to it, and change the definitions, on a standalone server or in a cluster.

A standalone server propagates a change as it was sent. A cluster agrees on a new catalog (`cluster/catalog.py`).
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from hashslot.node.access.selectors import READ, WRITE
from hashslot.node.commands.query_runner import run_query
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.output_labels import Reveals
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.gathering import gather
from hashslot.node.state.client import Client
from hashslot.node.state.context import Context

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node
    from hashslot.node.search.index import SearchIndex

_NO_ACCESS = "NOPERM User does not have the required permissions to query the index"


def refresh_catalog(node: Node, *, asks_all: bool = False) -> Steps[None]:
    """Fetch the newest index definitions from the other primaries, if this node's may be outdated or `asks_all` is set.

    Afterwards this node has every change that its cluster has acknowledged. A primary with slots normally has them already.

    Raises: CommandError if a shard is unavailable.
    """
    if node.cluster is not None and (asks_all or _may_lack_changes(node)):
        from hashslot.node.queries.catalog_exchange import fetch_newest_catalog

        yield from fetch_newest_catalog(node.shard)


def _may_lack_changes(node: Node) -> bool:
    """Return whether this node may have missed a change to the search index definitions that the cluster acknowledged."""
    return node.cluster is not None and not (node.catalog_keeper.is_current and node.cluster.myself.owns_slots)


def find_index(node: Node, name: bytes, error: str) -> Steps[SearchIndex]:
    """Return the index with the name or alias `name`. This must be the first step of its request.

    A transaction or script cannot ask other shards, so for an index within one slot it relies on this node's definition.

    Raises: CommandError with `error` if no shard knows the index.
    """
    index = _get_index(node, name)
    if _may_lack_changes(node) and not node.core.context.may_block:
        from hashslot.node.queries.catalog_exchange import fetch_in_background

        fetch_in_background(node.shard)
        if index is not None and index.only_slot is not None:
            return index
    yield from refresh_catalog(node, asks_all=index is None)
    if (index := _get_index(node, name)) is None:
        raise CommandError(error)
    return index


def _get_index(node: Node, name: bytes) -> SearchIndex | None:
    """Return this node's index with the name or alias `name`, or None."""
    return None if node.search.indexer is None else node.search.indexer.find(name)


def check_index_access(node: Node, client: Client, index: SearchIndex) -> None:
    """Raise CommandError (NOPERM) unless the user of `client` may read every key that `index` can hold."""
    _check_prefixes(node, client, index.schema.prefixes, READ)


def _check_prefixes(node: Node, client: Client, prefixes: Sequence[bytes], access: int) -> None:
    """Raise CommandError (NOPERM) unless the user of `client` has `access` to all keys with one of the `prefixes`."""
    if not node.users.can_access_prefixes(client, prefixes, access):
        raise CommandError(_NO_ACCESS)


def is_catalog_command(command: Command) -> bool:
    """Return whether `command` changes the search index definitions, as FT.CREATE does."""
    return command.handler is change_catalog


def change_catalog(ctx: Context, args: Args) -> Reply:
    """Handle a command that changes the search index definitions, such as FT.CREATE. The reply may be deferred."""
    from hashslot.node.queries.search.deletion import delete_keys
    from hashslot.node.search.changes import deletes_documents

    node = ctx.node
    if ctx.database.index:
        raise CommandError("Cannot create index on db != 0")
    if not ctx.client.is_primary and (node.clustered or deletes_documents(args)):
        return run_change(ctx, _change_in_steps(node, ctx.client, args))
    _check_change_access(node, ctx.client, args)
    if deletes_documents(args) and node.search.indexer is not None:  # A primary's stream cannot wait.
        delete_keys(node.shard, node.search.indexer.list_keys_now(args[1]))
    if ctx.client.is_primary and args[0].upper() == b"FT.DROPINDEX":  # It also stands for a drop of a missing index.
        args = [b"FT._DROPINDEXIFX", *args[1:]]
    _change_locally(node, args)
    ctx.dirty += 1
    return OK


def edit_catalog(data: bytes, args: Args) -> tuple[bytes, bool]:
    """Apply the command `args`, such as FT.CREATE, to the encoded index definitions `data`.

    Returns the new encoded definitions, and whether the command has SKIPINITIALSCAN.

    Raises: CommandError if the command is invalid.
    """
    from hashslot.node.search.changes import apply_change, skips_initial_scan
    from hashslot.node.search.definitions import decode_definitions, encode_definitions

    return encode_definitions(apply_change(decode_definitions(data), args)), skips_initial_scan(args)


def _change_locally(node: Node, args: Args) -> None:
    """Apply `args`, a command such as FT.CREATE, to the index definitions of this node alone, without propagating it."""
    node.catalog_keeper.change_locally(*edit_catalog(node.search.catalog.data, args))


def run_change(ctx: Context, steps: Steps[Reply]) -> Reply:
    """Run `steps`, which change the index definitions, and return the reply or a `Deferred` for it.

    If this node is or becomes a replica, the outcome depends only on the primaries. The reply then waits for no commit
    here, which in a synchronous shard would replace it with UNCOMMITTED.
    """
    node = ctx.node
    reply: Reply = None

    def change() -> Steps[Reply]:
        """Run the generator that changes the search index definitions, and return its reply.

        If this node is a replica by then, a deferred reply is sent without waiting for a commit.
        """
        try:
            return (yield from steps)
        finally:
            if isinstance(reply, Deferred) and node.cluster is not None and node.cluster.myself.is_replica:
                reply.reveals = Reveals.NOTHING

    reply = run_query(ctx, change())
    return reply


def _change_in_steps(node: Node, client: Client, args: Args) -> Steps[Reply]:
    """Run the command `args`, which changes index definitions, where that may have to wait, and return OK.

    This is for any change in a cluster, and for dropping an index together with its documents.
    """
    from hashslot.node.queries.catalog_exchange import submit_change
    from hashslot.node.queries.search.deletion import DeleteDocuments, wait_until_writable
    from hashslot.node.search.changes import deletes_documents

    yield from refresh_catalog(node, asks_all=deletes_documents(args))
    _check_change_access(node, client, args)
    if deletes_documents(args) and (index := _get_index(node, args[1])) is not None:
        edit_catalog(node.search.catalog.data, args)  # An invalid command deletes nothing.
        yield from gather(node.shard, DeleteDocuments(index.name, index.fingerprint))
    if node.clustered:
        yield from submit_change(node.shard, args, edit_catalog)
    else:
        yield from wait_until_writable(node.shard)
        _change_locally(node, args)
        node.rdb_saver.count_changes(1)
        node.propagator.propagate(node.databases[0], [b"FT.DROPINDEX", args[1]])
    client.write_offset = node.replication.offset
    return OK


def _check_change_access(node: Node, client: Client, args: Args) -> None:
    """Raise CommandError (NOPERM) unless the user of `client` may read the indexes that the command `args` concerns.

    To delete their documents, it must also be allowed to write them.
    """
    from hashslot.node.search.changes import deletes_documents
    from hashslot.node.search.schema import parse_schema

    if node.users.can_access_prefixes(client, [b""], READ | WRITE):
        return
    command = args[0].upper()
    if b"CREATE" in command:
        _check_prefixes(node, client, parse_schema(args[2:]).prefixes, READ)
        return
    for name in args[1:3] if b"ALIAS" in command else args[1:2]:
        if (index := _get_index(node, name)) is not None:
            _check_prefixes(node, client, index.schema.prefixes, READ | WRITE if deletes_documents(args) else READ)
