"""Delete the documents of an index, for FT.DROPINDEX DD. The replicas and the AOF get plain deletions. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, ClassVar

from msgspec import Struct

from hashslot.node.engine.admission import check_writable
from hashslot.node.queries.peers import pause
from hashslot.node.queries.tasks import KeyScope, Steps
from hashslot.node.search.index import SearchIndex
from hashslot.node.search.selection import check_definition

if TYPE_CHECKING:
    from hashslot.node.runtime.node import Node

_KEYS_PER_STEP = 32


class DeleteDocuments(Struct):
    """The `ShardTask` that deletes the keys which are documents of `index`, and returns their number."""

    result_type: ClassVar[Any] = int

    index: bytes
    fingerprint: bytes = b""

    def run(self, node: Node, scope: KeyScope) -> Steps[int]:
        """Delete the documents in the slots of `scope`. A key that MIGRATE is sending waits for the outcome."""
        indexer, database, start, count = node.search.indexer, node.databases[0], 0, 0
        previous: SearchIndex | None = None
        while indexer is not None and (index := (yield from indexer.catch_up(self.index))) is not None:
            check_definition(index, self.fingerprint)
            documents, start, previous = index.documents, start if index is previous else 0, index
            if start >= documents.end:
                break
            keys = documents.list_keys(documents.match_all(range(start, min(documents.end, start + _KEYS_PER_STEP)), None))
            keys = [key for key in keys if scope.slots is None or scope.slots[database.get_slot(key)]]
            if _must_wait(node, keys):
                yield from pause(node.io)
                continue
            count += delete_keys(node, keys)
            start += _KEYS_PER_STEP
            yield None
        return count


def wait_until_writable(node: Node) -> Steps[None]:
    """Wait while writes are paused. Raises: CommandError if the node refuses writes."""
    while _must_wait(node, ()):
        yield from pause(node.io)


def _must_wait(node: Node, keys: Sequence[bytes]) -> bool:
    """Return whether `keys` may not be written now. Raises: CommandError if the node refuses writes."""
    check_writable(node)
    return node.pause.is_active or any(map(node.key_transit.is_in_transit, keys))


def delete_keys(node: Node, keys: list[bytes]) -> int:
    """Delete `keys` as DEL does, and return how many of them existed."""
    database, context, count = node.databases[0], node.context, 0
    with context.save_selection():
        for key in keys:
            context.select_for_server(database, database.get_slot(key))
            if context.delete(key):
                count += 1
                node.propagator.propagate(database, [b"DEL", key])
                node.observers.notify(database, "del", key)
    node.rdb_saver.count_changes(count)
    node.io.call_later(0, node.replication.flush)
    return count
