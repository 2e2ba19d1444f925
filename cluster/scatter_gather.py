"""Decide which primary answers for which slots in a query over the whole cluster, so that each key is counted once.

Asking every primary once is wrong while slots move: a slot can be counted on both sides or on neither. Here the coordinator
assigns each slot to one node. The node answers only for the slots that it serves from the start of its work to the end, and
the others are asked for again.

The keys of a slot that is migrating key by key are on two nodes. They take three requests, strictly in this order:

    SOURCE     The source answers for its keys, and lists them.
    TARGET     The target answers for the other keys. A key that has moved since is on the list, so it is not counted twice.
    CONFIRM    The source confirms that it holds no other keys, as it would after the migration was reversed.

If one of them fails, the slot starts again.
"""

from collections.abc import Mapping
from enum import Enum

from msgspec import Struct
from msgspec.structs import replace

from hashslot.cluster.slotmap import SlotMap, bits_to_slots, slots_to_bits
from hashslot.gossip.ids import NodeId

RETRY_DELAY_MS = 20
_REDIRECTS_MAX = 3
"""After this many redirects the nodes disagree, so the coordinator waits and starts again from its own slot map."""


class Role(Enum):
    """The capacity in which a node is asked."""

    OWNER = "owner"
    SOURCE = "source"
    TARGET = "target"
    CONFIRM = "confirm"


class ShardRequest(Struct, frozen=True):
    """A request to `node` for `slots`, a bitmask.

    Attributes:
        peer: The other node of a key-by-key migration. None for `Role.OWNER`.
        keys: For TARGET and CONFIRM, the keys for which the source has answered.
        redirects: The number of redirects that have led to this request.
    """

    node: NodeId
    slots: int
    role: Role = Role.OWNER
    peer: NodeId | None = None
    keys: frozenset[bytes] = frozenset()
    redirects: int = 0


class ShardAnswer[T](Struct, frozen=True):
    """A node's answer to a `ShardRequest`. Requested slots that no field names are asked for again later.

    Attributes:
        served: The slots that `result` covers.
        keys: For SOURCE, all of the node's keys in those slots.
        interrupted: Slots that the node began to work on. It has discarded the result, because some of them changed.
        migrating: Slots that the node is migrating key by key, by their target.
        moved: Slots that other nodes own, by their owner.
    """

    served: int = 0
    result: T | None = None
    keys: frozenset[bytes] = frozenset()
    interrupted: int = 0
    migrating: dict[NodeId, int] = {}
    moved: dict[NodeId, int] = {}


def select_slots(slotmap: SlotMap, request: ShardRequest) -> int:
    """Return the bitmask of the slots in a cluster-wide query that `request.node` can answer for, given its `slotmap`.

    That depends on `request.role`, which the module's docstring explains. An OWNER answers for its slots that are not
    migrating, and a SOURCE for those that are migrating to `request.peer`. A TARGET answers only if it imports every
    requested slot or owns it without migrating it. For CONFIRM, all requested slots are returned.
    """
    owned = slotmap.bits(request.node)
    if request.role is Role.SOURCE:
        assert request.peer is not None
        return request.slots & owned & slotmap.migrating_to(request.peer)
    stable = owned & ~slots_to_bits(slotmap.migrating)
    if request.role is Role.OWNER:
        return request.slots & stable
    available = request.slots if request.role is Role.CONFIRM else stable | slots_to_bits(slotmap.importing)
    return 0 if request.slots & ~available else request.slots


def add_redirects[T](slotmap: SlotMap, request: ShardRequest, answer: ShardAnswer[T]) -> ShardAnswer[T]:
    """Return `answer` with redirects added for the requested slots that it does not cover.

    Each redirect names the slots' owner or their migration target, according to `slotmap`.
    """
    rest = request.slots & ~answer.served & ~answer.interrupted
    if not rest or request.role not in (Role.OWNER, Role.SOURCE):
        return answer
    owned = rest & slotmap.bits(request.node)
    targets = dict.fromkeys(slotmap.migrating.values())
    return replace(
        answer,
        migrating={node: bits for node in targets if (bits := owned & slotmap.migrating_to(node))},
        moved={node: bits for node in slotmap.owners() if (bits := rest & ~owned & slotmap.bits(node))},
    )


class Gathering[T]:
    """The coordinator's state of one query. Each request that it returns must be reported to `on_answer` once.

    Attributes:
        results: The results so far, which cover no key twice.
        missing: The slots that they do not cover yet.
        progress_ms: When the query began, or a result was last accepted.
    """

    def __init__(self, slots: int, now_ms: int) -> None:
        """Create the state of a cluster-wide query that needs an answer for each slot in the bitmask `slots`."""
        self.results: list[T] = []
        self.missing = self._unassigned = slots
        self.progress_ms = self._retry_ms = now_ms
        self._partial_results: dict[int, list[T]] = {}
        """The results of the source, and then also of the target, by the migrating slots that they belong to."""

    @property
    def is_retrying(self) -> bool:
        """Whether some slots of this cluster-wide query are still waiting for a request to be sent to their owner."""
        return bool(self._unassigned)

    def assign_slots(self, owners: Mapping[NodeId, int], now_ms: int) -> list[ShardRequest]:
        """Assign the query's outstanding slots to their owners, and return one request for each of those nodes.

        `owners` has the slot bitmask of each primary that may be reachable. Returns nothing during a retry delay.
        """
        if now_ms < self._retry_ms:
            return []
        requests = [ShardRequest(node, bits) for node, owned in owners.items() if (bits := owned & self._unassigned)]
        for request in requests:
            self._unassigned &= ~request.slots
        return requests

    def on_answer(self, request: ShardRequest, answer: ShardAnswer[T], now_ms: int) -> list[ShardRequest]:
        """Record a node's `answer` to its part of a cluster-wide query, and return the follow-up requests to send.

        Slots that it neither serves nor redirects are retried later. Pass an empty answer if the node did not reply.
        """
        assert not request.slots & ~self.missing and not answer.served & ~request.slots
        if request.role in (Role.TARGET, Role.CONFIRM):
            return self._continue_migrating_slots(request, answer, now_ms)
        requests = []
        if answer.served and request.role is Role.OWNER:
            self._accept(answer.served, [answer.result], now_ms)  # type: ignore[list-item]
        elif answer.served:
            assert request.peer is not None
            self._partial_results[answer.served] = [answer.result]  # type: ignore[list-item]
            requests.append(ShardRequest(request.peer, answer.served, Role.TARGET, request.node, answer.keys))
        # Splitting isolates the slots that keep changing, so that a long resharding cannot starve the others.
        requests += [replace(request, slots=half) for half in _split_slots(answer.interrupted)]
        if (count := request.redirects + 1) <= _REDIRECTS_MAX:
            requests += [ShardRequest(node, bits, redirects=count) for node, bits in answer.moved.items()]
            for target, bits in answer.migrating.items():
                requests.append(ShardRequest(request.node, bits, Role.SOURCE, target, redirects=count))
        rest = request.slots & ~answer.served
        for following in requests:
            rest &= ~following.slots
        self._retry_later(rest, now_ms)
        return requests

    def _continue_migrating_slots(self, request: ShardRequest, answer: ShardAnswer[T], now_ms: int) -> list[ShardRequest]:
        """Continue a cluster-wide query of migrating slots with the `answer` to `request`. Return the next requests.

        After the migration's target has answered (TARGET), the source is asked to confirm that it holds no other keys
        (CONFIRM), which completes the slots. If an answer leaves out any slot, all slots of the request start again later.
        """
        assert request.peer is not None
        results = self._partial_results.pop(request.slots)
        if answer.served != request.slots:
            self._retry_later(request.slots, now_ms)
        elif request.role is Role.CONFIRM:
            self._accept(request.slots, results, now_ms)
        else:
            self._partial_results[request.slots] = [*results, answer.result]  # type: ignore[list-item]
            return [replace(request, node=request.peer, role=Role.CONFIRM, peer=request.node)]
        return []

    def _accept(self, slots: int, results: list[T], now_ms: int) -> None:
        """Add a shard's `results` to the query's results, and mark the slots in the bitmask `slots` as done."""
        self.results += results
        self.missing &= ~slots
        self.progress_ms = now_ms

    def _retry_later(self, slots: int, now_ms: int) -> None:
        """Schedule another query of the slots in the bitmask `slots`, which `assign_slots` makes after a delay."""
        if slots and not self._unassigned:
            self._retry_ms = now_ms + RETRY_DELAY_MS
        self._unassigned |= slots


def _split_slots(bits: int) -> list[int]:
    """Return the lower and the upper half of the slots in `bits`, or nothing if there are fewer than two."""
    slots = bits_to_slots(bits)
    if len(slots) < 2:
        return []
    lower = bits & (1 << slots[len(slots) // 2]) - 1
    return [lower, bits ^ lower]
