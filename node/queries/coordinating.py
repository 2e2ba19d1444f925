"""The coordinator's side of a query over the whole cluster. `cluster/scatter_gather.py` decides whom to ask. No I/O."""

from typing import Any

from msgspec import Raw, msgpack

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.routing import UNBOUND
from hashslot.cluster.scatter_gather import Gathering, ShardAnswer, ShardRequest
from hashslot.cluster.slotmap import ALL_SLOTS
from hashslot.gossip.ids import NodeId
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.answering import GatherReply, GatherRequest, answer_request, pack_slots, unpack_slots
from hashslot.node.queries.lanes import Lane
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.queries.peers import PeerCalls, check_patience, decode_reply, is_reachable, pause, wait_until_revealable
from hashslot.node.queries.tasks import ShardTask
from hashslot.node.state.node_io import PeerReply

_POSTPONEMENT_MS = 100


def gather_from_shards[T](shard: LocalShard, task: ShardTask[T], only_slot: int | None) -> Steps[list[T]]:
    """Run the query `task` on all primaries of the cluster, or only for `only_slot`, and return their results.

    Slots that move or fail over meanwhile are retried, so that each key is covered once. This node may be a replica.
    """
    cluster, read_clock_ms = shard.core.cluster, shard.core.io.monotonic_ms
    assert cluster is not None
    slots = ALL_SLOTS if only_slot is None else 1 << only_slot
    gathering: Gathering[T] = Gathering(slots, read_clock_ms())
    requests: list[ShardRequest] = []
    postponed: list[tuple[int, ShardRequest]] = []
    with PeerCalls[ShardRequest](shard, Lane.QUERY) as calls:
        while gathering.missing:
            check_patience(cluster, read_clock_ms() - gathering.progress_ms if gathering.is_retrying else 0)
            if gathering.is_retrying:
                requests += gathering.assign_slots(_find_owners(cluster, gathering.missing), read_clock_ms())
            while postponed and postponed[0][0] <= read_clock_ms():
                requests.append(postponed.pop(0)[1])
            own = [request for request in requests if request.node == cluster.myself.id]
            for request in requests:
                if request not in own:
                    calls.send(request, request.node, _encode_request(shard, request, task))
            if own and len(own) < len(requests):
                yield from pause(shard.core.io, 0)  # The requests leave first, so that the shards work in parallel.
            requests = []
            for request in own:
                answer = yield from answer_request(shard, request, task)
                # A result that covers everything goes straight into the reply, which the client's connection holds.
                if answer.served not in (0, slots) and not (yield from wait_until_revealable(shard)):
                    answer = ShardAnswer()
                requests += gathering.on_answer(request, answer, read_clock_ms())
            if gathering.missing and not requests:
                yield from calls.wait()
            for request, _, reply in calls.take_replies():
                if (received := _read_reply(shard, request, task, reply)) is None:
                    postponed.append((read_clock_ms() + _POSTPONEMENT_MS, request))
                else:
                    requests += gathering.on_answer(request, received, read_clock_ms())
    return gathering.results


def _find_owners(cluster: ClusterMachine, slots: int) -> dict[NodeId, int]:
    """Return the slots of each primary that has not failed.

    Raises: CommandError (CLUSTERDOWN) if one of `slots` has no owner.
    """
    owners = {node_id: cluster.slotmap.bits(node_id) for node_id in cluster.slotmap.owners()}
    if slots & ~sum(owners.values()):
        raise CommandError(UNBOUND.text)
    return {node_id: bits for node_id, bits in owners.items() if is_reachable(cluster, node_id)}


def _encode_request(shard: LocalShard, request: ShardRequest, task: ShardTask[Any]) -> list[bytes]:
    """Return the FT._GATHER command that asks another node to run the query `task` on the slots of `request`."""
    message = GatherRequest(
        request.node,
        pack_slots(request.slots),
        request.role,
        request.peer,
        request.keys,
        type(task).__name__,
        Raw(msgpack.encode(task)),
        shard.search.catalog.stamp,
        may_postpone=True,
    )
    return [b"FT._GATHER", msgpack.encode(message)]


def _read_reply[T](shard: LocalShard, request: ShardRequest, task: ShardTask[T], reply: PeerReply) -> ShardAnswer[T] | None:
    """Decode another node's `reply` to its part of a distributed query. Return None if it has postponed the `task`.

    Raises: CommandError if the task has failed there, or the node refuses the request permanently.
    """
    message: GatherReply[T] | None = decode_reply(request.node, reply, GatherReply[task.result_type])  # type: ignore[name-defined]
    if message is None:
        return ShardAnswer()
    if message.is_postponed:
        return None
    if message.catalog is not None:
        shard.catalog_keeper.on_stamp_seen(message.catalog.stamp)
    if message.error:
        raise CommandError(message.error.decode("utf-8", "surrogateescape"))
    return ShardAnswer(
        unpack_slots(message.served),
        message.result,
        message.keys,
        unpack_slots(message.interrupted),
        {target: unpack_slots(packed) for target, packed in message.migrating.items()},
        {owner: unpack_slots(packed) for owner, packed in message.moved.items()},
    )
