"""Look up and change the definitions of indexes on behalf of a client."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.cluster.catalog import Catalog
from hashslot.node.access.selectors import READ
from hashslot.node.engine.client import Client
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args
from hashslot.node.engine.resp import OK, Reply
from hashslot.node.queries.tasks import Steps

if TYPE_CHECKING:
    from hashslot.node.runtime.node import Node
    from hashslot.node.search.index import SearchIndex


def find_index(node: Node, name: bytes, error: str) -> Steps[SearchIndex]:
    """Return the index with the name or alias `name`. Raises: CommandError with the text `error` if there is none."""
    yield from ()
    if node.search.indexer is None or (index := node.search.indexer.find(name)) is None:
        raise CommandError(error)
    return index


def refresh_catalog(node: Node) -> Steps[None]:
    """Wait until this node has the latest catalog."""
    yield from ()


def check_index_access(node: Node, client: Client, index: SearchIndex) -> None:
    """Raise CommandError unless `client` may read every key that `index` can cover."""
    if not node.users.can_access_prefixes(client, index.schema.prefixes, READ):
        raise CommandError("NOPERM User does not have the required permissions to query the index")


def change_catalog(ctx: Context, args: Args) -> Reply:
    """Run the request `args`, which changes the definitions, and return its reply."""
    from hashslot.node.search import changes
    from hashslot.node.search.definitions import decode_definitions, encode_definitions

    search = ctx.node.search
    if ctx.node.clustered:
        raise CommandError("ERR This command is not supported in cluster mode")
    if ctx.database.index:
        raise CommandError("Cannot create index on db != 0")
    definitions = changes.apply_change(decode_definitions(search.catalog.data), args)
    if changes.deletes_documents(args) and search.indexer is not None:
        ctx.propagate(b"FT.DROPINDEX", args[1])
        ctx.select_slot(ctx.database, 0)
        for key in search.indexer.list_keys_now(args[1]):
            if ctx.delete(key):
                ctx.modified("del", key)
                ctx.propagate(b"DEL", key)
    catalog = Catalog(search.catalog.version + 1, encode_definitions(definitions))
    search.install(catalog, skips_scan=changes.skips_initial_scan(args))
    ctx.dirty += 1
    return OK
