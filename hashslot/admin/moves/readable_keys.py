"""Check, before a key-by-key move between different servers, that its target can read every key. Performs I/O.

Once some keys of a slot have moved, they cannot return while clients use it. One key that cannot follow them would keep
the slot open. A server's version does not tell which types and modules it has, so the first value of each encoding is
offered with RESTORE and an expiry time in the past: the target decodes it, and stores nothing.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from hashslot.admin.moves.classic_move import close_empty_imports, send_setslot
from hashslot.admin.moves.key_mover import describe_unreadable_key
from hashslot.admin.remote.connection import AdminConnection, AdminError, ErrorReply
from hashslot.admin.remote.databases import count_database_keys, list_used_databases
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.admin.restoring.payloads import (
    UnsupportedKeyError,
    build_slot_key,
    decode_value,
    get_encoding,
    is_payload_rejection,
)
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump, fallback_rdb_version, unwrap_encoded_value
from hashslot.placement.moves import Move


def require_readable_keys(cluster: RemoteCluster, move: Move, batch_size: int) -> None:
    """Check that the target of `move` can read the keys that its slots have now, fetching `batch_size` values at a time.

    Raises: AdminError that names a key which it cannot read, or if a node fails or refuses a command.
    """
    source, target = (cluster.observed.members[node] for node in (move.source, move.target))
    if source.server == target.server:
        return
    samples: dict[bytes, tuple[bytes, bytes]] = {}
    for key, payload in _dump_keys(cluster.connection_to(source.id), move, batch_size):
        samples.setdefault(get_encoding(payload), (key, payload))
    if not samples:
        return
    with _choose_slot(cluster, move) as slot:
        for key, payload in samples.values():
            forms = _list_forms(payload) if source.server.startswith("hashslot") else [payload]
            if not any(_can_read(cluster.connection_to(target.id), slot, form) for form in forms):
                raise AdminError(
                    f"no slots are moved, because {describe_unreadable_key(target, key)}. "
                    "Choose a target that can read it, or delete or replace that key"
                )


def _dump_keys(source: AdminConnection, move: Move, batch_size: int) -> Iterator[tuple[bytes, bytes]]:
    """Yield each key that `source` has in the slots of `move`, in any database, with its DUMP payload."""
    for database in list_used_databases(source):
        keys: list[bytes] = []
        for slot, count in zip(move.slots, count_database_keys(source, move.slots, database), strict=True):
            if count:
                keys += source.execute("CLUSTER", "GETKEYSINSLOT", slot, count, database=database)
            while keys and (len(keys) >= batch_size or slot == move.slots[-1]):
                batch = keys[-batch_size:]
                del keys[-batch_size:]
                for key, payload in zip(batch, source.execute_many([("DUMP", key) for key in batch], database), strict=True):
                    if isinstance(payload, ErrorReply):
                        raise payload
                    if payload is not None:
                        yield key, payload


@contextmanager
def _choose_slot(cluster: RemoteCluster, move: Move) -> Iterator[int]:
    """Yield a slot whose keys the target of `move` accepts after ASKING.

    A target without slots imports one during the block. No client notices that, because the source does not migrate it.
    """
    if owned := cluster.observed.slots.get(move.target):
        yield owned[0]
        return
    target = cluster.connection_to(move.target)
    try:
        send_setslot(target, move.slots[:1], "IMPORTING", move.source)
        yield move.slots[0]
    finally:
        close_empty_imports(target, move.slots[:1], move.source)


def _list_forms(payload: bytes) -> Iterator[bytes]:
    """Yield the DUMP `payload` of a hashslot node, and then the one that its MIGRATE sends if that is rejected."""
    yield payload
    if version := fallback_rdb_version(payload[0]):
        with suppress(UnsupportedKeyError):
            yield dump(decode_value(unwrap_encoded_value(payload)), SaveOptions(version=version))


def _can_read(target: AdminConnection, slot: int, payload: bytes) -> bool:
    """Return False if `target`, which serves or imports `slot`, cannot decode `payload`.

    Any other refusal would also stop the first MIGRATE, which leaves no slot open.
    """
    _, reply = target.execute_many([("ASKING",), ("RESTORE", build_slot_key(slot), 1, payload, "ABSTTL")])
    return not (isinstance(reply, ErrorReply) and is_payload_rejection(reply))
