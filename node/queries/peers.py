"""Send requests to other nodes, and wait for their replies inside a query. No I/O."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from msgspec import DecodeError, msgpack

from hashslot.cluster.failover.lease import is_taking_over
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.routing import DOWN
from hashslot.cluster.synchronous.sync_queries import is_foreign
from hashslot.gossip.ids import NodeId
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.lanes import Lane
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.state.node_io import NodeIO, PeerFailure, PeerReply

POLL_INTERVAL_MS = 20
_POLL_INTERVAL_MAX_MS = 500
_PATIENCE_MARGIN_MS = 5000
_TRANSIENT_CODES = frozenset(
    ("BUSY", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "NOREPLICAS", "TRYAGAIN", "UNBLOCKED", "UNCOMMITTED")
)
_LOGIN_CODES = frozenset(("NOAUTH", "NOPERM", "WRONGPASS"))
_LOGIN_REMEDY = ". Set masteruser and masterauth to a user with access to all keys and the @admin commands."


class PeerCalls[Tag]:
    """The requests that one query has sent to other nodes, each with a tag. Leaving its `with` block cancels them."""

    def __init__(self, shard: LocalShard, lane: Lane) -> None:
        """Create the tracker of one query's requests to other nodes. `lane` selects their concurrency limit."""
        assert shard.core.cluster is not None
        self._io, self._cluster, self._lanes, self._lane = shard.core.io, shard.core.cluster, shard.lanes, lane
        self._pending: dict[Tag, tuple[NodeId, Callable[[], None]]] = {}
        self._replies: list[tuple[Tag, NodeId, PeerReply]] = []
        self._wakeup = Deferred()
        self._has_timer = False

    def __enter__(self) -> PeerCalls[Tag]:
        """Return this object."""
        return self

    def __exit__(self, *_: object) -> None:
        """Cancel the requests that have no reply yet."""
        for _node, cancel in self._pending.values():
            cancel()
        self._pending.clear()
        self._replies.clear()  # A timer may keep this object for longer than its query.

    def send(self, tag: Tag, node_id: NodeId, args: list[bytes]) -> None:
        """Send the request `args` to the node `node_id`.

        Raises: CommandError if that is a Redis or Valkey node.
        """
        member = self._cluster.members.get(node_id)
        if member is not None and is_foreign(member):
            raise CommandError(f"ERR This command needs all shards to run hashslot, but node {node_id} runs another server")
        self._pending[tag] = node_id, self._lanes.send(node_id, self._lane, args, partial(self._on_reply, tag))

    def call(self, tag: Tag, node_id: NodeId, args: list[bytes]) -> Steps[PeerReply]:
        """Send the request `args` to the node `node_id`, wait, and return the reply. No other request may be pending."""
        self.send(tag, node_id, args)
        while True:
            yield from self.wait()
            for _, _, reply in self.take_replies():
                return reply

    def _on_reply(self, tag: Tag, reply: PeerReply) -> None:
        """Keep `reply` for `take_replies`, and wake the query."""
        node_id, _ = self._pending.pop(tag)
        self._replies.append((tag, node_id, reply))
        self._wakeup.resolve(None)

    def wait(self) -> Steps[None]:
        """Suspend the query until another node replies or a poll interval passes, so that it can check its timeouts.

        The interval grows with the number of queued requests, so that polling does not slow down an overloaded node.
        """
        if self._replies:
            return
        if not self._has_timer:
            self._has_timer = True
            self._io.call_later(min(POLL_INTERVAL_MS + self._lanes.count_waiting(), _POLL_INTERVAL_MAX_MS), self._on_timer)
        self._wakeup = Deferred()
        yield self._wakeup

    def _on_timer(self) -> None:
        """Resume the query that is waiting for other nodes' replies, because its poll interval has passed."""
        self._has_timer = False
        self._wakeup.resolve(None)

    def take_replies(self) -> Iterator[tuple[Tag, NodeId, PeerReply]]:
        """Remove and yield (tag, node ID, reply) for each finished request, where the tag is the one passed to `send`.

        A pending request to a node that has failed is cancelled, and yields `PeerFailure.NO_REPLY`.
        """
        for tag, (node_id, cancel) in list(self._pending.items()):
            if not is_reachable(self._cluster, node_id):
                cancel()
                self._on_reply(tag, PeerFailure.NO_REPLY)
        while self._replies:
            yield self._replies.pop(0)


def is_reachable(cluster: ClusterMachine, node_id: NodeId) -> bool:
    """Return whether `node_id` is a member that has not been flagged as failed."""
    member = cluster.members.get(node_id)
    return member is not None and not member.is_failed


def decode_reply(node_id: NodeId, reply: PeerReply, kind: Any) -> Any:
    """Return the `reply` of the node `node_id` as an object of type `kind`, or None if the node cannot answer for now.

    Raises: CommandError if repeating the request would not help.
    """
    if isinstance(reply, PeerFailure) or (isinstance(reply, CommandError) and reply.code in _TRANSIENT_CODES):
        return None
    if isinstance(reply, CommandError):
        remedy = _LOGIN_REMEDY if reply.code in _LOGIN_CODES else ""
        raise CommandError(f"ERR Node {node_id} has refused this node's request: {reply.text.rstrip('.')}{remedy}")
    try:
        return msgpack.decode(reply, type=kind)
    except DecodeError as error:
        raise CommandError(f"ERR Cannot read the reply of node {node_id}: {error}") from None


def decode_request(payload: bytes, kind: Any) -> Any:
    """Return the `payload` of another node's request as an object of type `kind`.

    Raises: CommandError if it is malformed.
    """
    try:
        return msgpack.decode(payload, type=kind)
    except (DecodeError, RecursionError, UnicodeError) as error:
        raise CommandError(f"ERR Invalid internal request: {error}") from None


def check_patience(cluster: ClusterMachine, waited_ms: int, *, writes: bool = False) -> None:
    """Stop a query from waiting for an unavailable shard if the cluster is down, or if `waited_ms` is too long.

    While the winner of a manual failover is holding its clients, the cluster does not count as down.

    Raises: CommandError (CLUSTERDOWN) if the cluster is down, or a failover would have ended by now.
    """
    is_down = not cluster.ok and not is_taking_over(cluster)
    if is_down and (writes or not cluster.settings.allow_reads_when_down):
        raise CommandError(DOWN.text)
    if waited_ms > 2 * cluster.settings.node_timeout_ms + _PATIENCE_MARGIN_MS:
        raise CommandError("CLUSTERDOWN A shard does not answer on its client port, or a slot's migration is stuck")


def pause(io: NodeIO, delay_ms: int = POLL_INTERVAL_MS) -> Steps[None]:
    """Wait for `delay_ms`. In a transaction or script, this ends the query with an error."""
    wakeup = Deferred()
    io.call_later(delay_ms, lambda: wakeup.resolve(None))
    yield wakeup


def wait_until_revealable(shard: LocalShard) -> Steps[bool]:
    """Wait until the data that this node has read is safe to send to a client. Return False if it may be lost.

    Other nodes withhold their replies until their lease and their in-sync replicas confirm the data. This applies the same
    rule to the coordinator's own part of a result.
    """
    held, verdict = shard.replication.held_replies, Deferred()
    if held.is_synchronous:
        shard.core.io.call_later(0, shard.replication.flush)
    held.call_when_released(shard.replication.offset if held.is_synchronous else 0, lambda kept: verdict.resolve(int(kept)))
    if not verdict.ready:
        yield verdict
    return bool(verdict.value)
