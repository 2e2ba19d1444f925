"""A shard's side of a query over the whole cluster: run a task on the slots that this node serves throughout. No I/O."""

from collections.abc import Iterator, Mapping
from contextlib import closing
from importlib import import_module
from typing import Any

from msgspec import Raw, Struct, msgpack

from hashslot.cluster.catalog import Catalog, Stamp
from hashslot.cluster.scatter_gather import Role, ShardAnswer, ShardRequest, add_redirects, select_slots
from hashslot.cluster.slotmap import ALL_SLOTS, bits_to_slots, slots_to_bits
from hashslot.cluster.slots import bits_to_ranges
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.catalog_exchange import fetch_newest_catalog
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.queries.peers import decode_request
from hashslot.node.queries.tasks import KeyScope, ShardTask, TaskPostponed, run_task


class GatherRequest(Struct, frozen=True, omit_defaults=True):
    """The argument of FT._GATHER: a `ShardRequest`, the task, and the stamp of the coordinator's catalog."""

    node: NodeId
    slots: bytes
    role: Role
    peer: NodeId | None
    keys: frozenset[bytes]
    task_name: str
    task: Raw
    stamp: Stamp
    may_postpone: bool = False


class GatherReply[T](Struct, frozen=True, omit_defaults=True):
    """The reply to FT._GATHER: a `ShardAnswer`, or the task's `error`.

    `catalog` is the shard's, if that is newer.
    `is_postponed` asks for the same request again later, and is set only if the request has `may_postpone`.
    """

    served: bytes = b""
    result: T | None = None
    keys: frozenset[bytes] = frozenset()
    interrupted: bytes = b""
    migrating: dict[NodeId, bytes] = {}
    moved: dict[NodeId, bytes] = {}
    error: bytes = b""
    catalog: Catalog | None = None
    is_postponed: bool = False


def pack_slots(bits: int) -> bytes:
    """Encode `bits`, a bitmask of hash slots, as little-endian bytes, because MessagePack has no large integers."""
    return bits.to_bytes((bits.bit_length() + 7) // 8, "little")


def unpack_slots(packed: bytes) -> int:
    """Decode a bitmask of hash slots from the little-endian bytes that `pack_slots` has produced."""
    return int.from_bytes(packed, "little") & ALL_SLOTS


def serve_request(shard: LocalShard, message: GatherRequest, task_modules: Mapping[str, str]) -> Steps[bytes]:
    """Run this shard's part of another node's cluster-wide query, `message`, and return the encoded `GatherReply`.

    Raises: CommandError if the request is malformed.
    """
    if message.task_name not in task_modules or (message.role is Role.OWNER) != (message.peer is None):
        raise CommandError("ERR Invalid internal request: unknown task. Do all nodes run the same version?")
    task = decode_request(bytes(message.task), getattr(import_module(task_modules[message.task_name]), message.task_name))
    if message.stamp > shard.search.catalog.stamp:
        yield from fetch_newest_catalog(shard, skips_foreign=True)
    request = ShardRequest(message.node, unpack_slots(message.slots), message.role, message.peer, message.keys)
    error, answer = b"", ShardAnswer[Any]()
    try:
        answer = yield from answer_request(shard, request, task, message.may_postpone)
    except TaskPostponed:
        return msgpack.encode(GatherReply(is_postponed=True))
    except CommandError as failure:
        error = failure.text.encode("utf-8", "surrogateescape")
    catalog = shard.search.catalog
    reply = GatherReply(
        pack_slots(answer.served),
        answer.result,
        answer.keys,
        pack_slots(answer.interrupted),
        {target: pack_slots(bits) for target, bits in answer.migrating.items()},
        {owner: pack_slots(bits) for owner, bits in answer.moved.items()},
        error,
        catalog if catalog.stamp > message.stamp else None,
    )
    return msgpack.encode(reply)


def answer_request[T](
    shard: LocalShard, request: ShardRequest, task: ShardTask[T], may_postpone: bool = False
) -> Steps[ShardAnswer[T]]:
    """Run `task` on the slots of `request` that this node serves, and name the nodes to ask for the others.

    Raises: CommandError if the task fails. TaskPostponed instead of a long wait, if `may_postpone` is set.
    """
    assert shard.core.cluster is not None
    answer: ShardAnswer[T] = ShardAnswer()
    if request.node != shard.core.cluster.myself.id:  # Another node has had this address.
        return answer
    if slots := _select_served_slots(shard, request):
        if request.role is not Role.CONFIRM:
            answer = yield from _run_task(shard, request, slots, task, may_postpone)
        elif request.keys.issuperset(_iterate_live_keys(shard, slots)):
            answer = ShardAnswer(slots)
    return add_redirects(shard.core.cluster.slotmap, request, answer)


def _select_served_slots(shard: LocalShard, request: ShardRequest) -> int:
    """Return the bitmask of the slots in the query `request` for which this node can answer now.

    A slot is left out during its handover or a manual failover, because its next owner may already have accepted writes.
    """
    cluster = shard.core.cluster
    assert cluster is not None
    is_up = cluster.ok or cluster.settings.allow_reads_when_down
    if not (is_up and cluster.myself.is_primary) or shard.core.pause.failover_until_ms > 0:
        return 0
    slots = select_slots(cluster.slotmap, request)
    unavailable = slots & slots_to_bits((*shard.paused_slots, *shard.core.databases[0].hidden))
    return 0 if unavailable and request.role is Role.TARGET else slots ^ unavailable


def _run_task[T](
    shard: LocalShard, request: ShardRequest, slots: int, task: ShardTask[T], may_postpone: bool
) -> Steps[ShardAnswer[T]]:
    """Run the query `task` on this node's keys in the bitmask `slots`, and return the answer.

    The answer reports the slots as interrupted if, meanwhile, the node stops serving one of them, or keys leave one that is
    migrating. The same holds after a flush, or if keys are imported while the task runs on all local keys.
    """
    assert shard.core.cluster is not None
    slotmap, database = shard.core.cluster.slotmap, shard.core.databases[0]
    is_open = request.role is not Role.OWNER
    keys = frozenset(_iterate_live_keys(shard, slots)) if is_open else frozenset()
    is_whole = not is_open and shard.holds_only(slots)
    scope = (
        KeyScope(may_postpone=may_postpone) if is_whole else KeyScope(_build_slot_table(slots), request.keys, may_postpone)
    )
    version, data, has_paused = slotmap.version, database.data, False
    with closing(run_task(shard, task, scope)) as steps:
        while True:
            try:
                awaited = next(steps)
            except StopIteration as end:
                result = end.value
                break
            yield awaited
            has_paused = True
            is_disturbed = slotmap.version != version or shard.paused_slots or shard.core.pause.failover_until_ms
            if is_disturbed and slots & ~_select_served_slots(shard, request):
                return ShardAnswer(interrupted=slots)
            if database.data is not data or (is_whole and shard.is_receiving_keys):
                return ShardAnswer(interrupted=slots)
            version = slotmap.version
    if is_open and has_paused and not keys.issubset(_iterate_live_keys(shard, slots)):
        return ShardAnswer(interrupted=slots)
    return ShardAnswer(slots, result, keys if request.role is Role.SOURCE else frozenset())


def _iterate_live_keys(shard: LocalShard, slots: int) -> Iterator[bytes]:
    """Yield this node's unexpired keys in the bitmask `slots`.

    An expired key is left out, because a client may create it again on the target of the slot's migration.
    """
    database, until_ms = shard.core.databases[0], shard.core.context.expired_until_ms
    for slot in bits_to_slots(slots):
        keys = database.get_visible_keys(slot)
        yield from (key for key in keys if not database.is_expired(key, until_ms)) if database.expires else keys


def _build_slot_table(slots: int) -> bytes:
    """Return the bitmask `slots` as one byte per slot."""
    table = bytearray(SLOT_COUNT)
    for first, last in bits_to_ranges(slots):
        table[first : last + 1] = b"\x01" * (last + 1 - first)
    return bytes(table)
