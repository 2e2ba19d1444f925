"""Delete the documents of an index, for FT.DROPINDEX DD. The replicas and the AOF get plain deletions. No I/O."""

from collections.abc import Sequence
from typing import Any, ClassVar

from msgspec import Struct

from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.queries.peers import pause
from hashslot.node.queries.search.selection import check_definition
from hashslot.node.queries.tasks import KeyScope
from hashslot.node.search.index import SearchIndex

_KEYS_PER_STEP = 32


class DeleteDocuments(Struct):
    """The `ShardTask` that deletes the keys which are documents of `index`, and returns their number."""

    result_type: ClassVar[Any] = int

    index: bytes
    fingerprint: bytes = b""

    def run(self, shard: LocalShard, scope: KeyScope) -> Steps[int]:
        """Delete the keys in the slots of `scope` that the search index contains (FT.DROPINDEX DD). Return their number.

        If MIGRATE is sending a key, its deletion waits for the outcome.
        """
        indexer, database, start, count = shard.search.indexer, shard.core.databases[0], 0, 0
        previous: SearchIndex | None = None
        while indexer is not None and (index := (yield from indexer.catch_up(self.index))) is not None:
            check_definition(index, self.fingerprint)
            documents, start, previous = index.documents, start if index is previous else 0, index
            if start >= documents.end:
                break
            keys = documents.list_keys(documents.match_all(range(start, min(documents.end, start + _KEYS_PER_STEP)), None))
            keys = [key for key in keys if scope.slots is None or scope.slots[database.get_slot(key)]]
            if _must_wait(shard, keys):
                yield from pause(shard.core.io)
                continue
            count += delete_keys(shard, keys)
            start += _KEYS_PER_STEP
            yield None
        return count


def wait_until_writable(shard: LocalShard) -> Steps[None]:
    """Wait while writes are paused. Raises: CommandError if the node refuses writes."""
    while _must_wait(shard, ()):
        yield from pause(shard.core.io)


def _must_wait(shard: LocalShard, keys: Sequence[bytes]) -> bool:
    """Return whether deleting `keys` must wait, because writes are paused or one of the keys is being migrated.

    Raises: CommandError if the node refuses writes.
    """
    shard.check_writable()
    return shard.core.pause.is_active or any(map(shard.key_transit.is_in_transit, keys))


def delete_keys(shard: LocalShard, keys: list[bytes]) -> int:
    """Delete `keys` as DEL does, and return how many of them existed."""
    database, context, count = shard.core.databases[0], shard.core.context, 0
    with context.save_selection():
        for key in keys:
            context.select_for_server(database, database.get_slot(key))
            if context.delete(key):
                count += 1
                shard.propagator.propagate(database, [b"DEL", key])
                shard.core.observers.notify(database, "del", key)
    shard.rdb_saver.count_changes(count)
    shard.core.io.call_later(0, shard.replication.flush)
    return count
