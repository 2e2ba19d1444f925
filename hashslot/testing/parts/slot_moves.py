"""Slot migrations in a test cluster: whole ones, and those that stop halfway, so that clients get ASK and TRYAGAIN.

Only the nodes remember which slots are open, so a move can be finished after a failover too. The modules of `hashslot.admin`
are imported on first use, so other tests do not pay for them.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

from hashslot.client.options import ConnectOptions, TlsOptions
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.testing.parts.cluster_topology import ClusterTopology
from hashslot.testing.parts.group import Key, NodeGroup, wait_until
from hashslot.testing.parts.history import FaultHistory
from hashslot.testing.parts.topology import NodeName
from hashslot.testing.parts.writes import WriteGuard

if TYPE_CHECKING:
    from hashslot.admin.remote.remote_cluster import RemoteCluster
    from hashslot.placement.moves import Move

_MIGRATE_TIMEOUT_MS = 20_000


class SlotMoves:
    """Moves the slots of a test cluster. The methods of `Cluster` document the arguments and the errors.

    Attributes:
        count: How often slots have moved or begun to move.
    """

    def __init__(self, group: NodeGroup, topology: ClusterTopology, history: FaultHistory, writes: WriteGuard) -> None:
        """Prepare to move slots between the nodes of `group`."""
        self._group = group
        self._topology = topology
        self._history = history
        self._writes = writes
        self.count = 0

    def move_slot(self, key: Key, to: NodeName) -> None:
        """Migrate the slot of `key` to the primary `to`."""
        self._topology.require_assigned_slots("move a slot")
        target = self._topology.find_node(to)
        source = self._topology.find_primary(key)
        if source == target:
            return
        slot = self._topology.fetch_slot(key)
        if self._find_open_target(slot):
            raise ValueError(f"Slot {slot} is half migrated. Call finish_move() or undo_move() first.")
        if target not in (views := self._topology.fetch_primary_views()):
            raise ValueError(f"Node {target.number} is not a reachable primary. Pass a key to select its primary.")
        # A node with an open slot takes part in no atomic migration.
        is_atomic = not any(view.migrating or view.importing for node, view in views.items() if node in (source, target))
        if not is_atomic:
            self._group.require_states("move a slot beside a half-migrated one", "up", "slow", "killed")
        self._history.record(f"move slot {slot} to", [target])
        if is_atomic:
            self._group.execute([source], ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id])
            wait_until(lambda: self._topology.find_slot_owner(slot) == target, "the slot has not moved")
            self._wait_for_new_owners()
        else:
            self._move_key_by_key(slot, source, target)
        self._writes.checkpoint()

    def start_move(self, key: Key, *more: Key, to: NodeName | None = None) -> NodeHandle:
        """Open the slot of `key`, move only the given keys, and return the target."""
        self._topology.require_assigned_slots("move keys")
        self._group.require_states("move keys", "up", "slow", "killed")
        slot = self._topology.fetch_slot(key)
        if strays := [other for other in more if self._topology.fetch_slot(other) != slot]:
            raise ValueError(f"{key!r} and {strays[0]!r} are in different slots. Give them the same hash tag.")
        source = self._find_running_owner(slot)
        target = self._choose_target(slot, source, to)
        self._history.record(f"start to move slot {slot} to", [target])
        self.count += 1
        # The target goes first, so that it accepts the clients that the source redirects.
        self._group.execute([target], ["CLUSTER", "SETSLOT", slot, "IMPORTING", source.id])
        self._group.execute([source], ["CLUSTER", "SETSLOT", slot, "MIGRATING", target.id])
        login = ["AUTH2", *self._group.connections.credentials]
        self._group.execute([source], ["MIGRATE", *target.address, "", 0, _MIGRATE_TIMEOUT_MS, *login, "KEYS", key, *more])
        for primary in (source, target):
            self._writes.catch_up(primary, self._topology.find_replicas(primary))
        self._writes.checkpoint()
        return target

    def _choose_target(self, slot: int, source: NodeHandle, to: NodeName | None) -> NodeHandle:
        """Return the primary to which `slot` moves from `source`: `to`, its present target, or the first other primary.

        Raises: ValueError if that is no other running primary, or the slot is already moving elsewhere.
        """
        open_target = self._find_open_target(slot)
        others = [node for node in self._topology.fetch_primary_views() if node != source]
        target = open_target or next(iter(others), source)
        if to is not None:
            target = self._topology.find_node(to)
        if target not in others:
            raise ValueError(
                f"Slot {slot} can move only to a running primary other than its owner, node {source.number}. "
                "Pass one as the target, or call add_shard()."
            )
        if open_target not in (None, target):
            raise ValueError(f"Slot {slot} is already moving to another node. Call finish_move() or undo_move() first.")
        return target

    def close_slot(self, key: Key, verb: str) -> NodeHandle:
        """Move the remaining keys of the half-migrated slot of `key` to the target, and return the slot's previous owner.

        `verb`, such as "finish", is used in error messages and in the report.
        """
        self._topology.require_assigned_slots(f"{verb} a move")
        self._group.require_states(f"{verb} a move", "up", "slow", "killed")
        slot = self._topology.fetch_slot(key)
        source = self._find_running_owner(slot)
        target = self._find_open_target(slot)
        if target is None:
            raise ValueError(f"Slot {slot} is not half migrated, so there is no move to {verb}. Call start_move() first.")
        if not target.pid:
            raise ValueError(f"The target of slot {slot}, node {target.number}, is killed. Call heal() first.")
        self._history.record(f"{verb} the move of slot {slot} to", [target])
        self._move_key_by_key(slot, source, target)
        self._writes.checkpoint()
        return source

    def _move_key_by_key(self, slot: int, source: NodeHandle, target: NodeHandle) -> None:
        """Move `slot`, which may be open already, with SETSLOT and MIGRATE."""
        from hashslot.placement.moves import Move

        with self.administer(source) as remote:
            self.run_moves(remote, [Move(NodeId(source.id), NodeId(target.id), (slot,))], "classic")

    def _find_running_owner(self, slot: int) -> NodeHandle:
        """Return the owner of `slot`. Raises: ValueError if it is killed."""
        owner = self._topology.find_slot_owner(slot)
        if not owner.pid:
            raise ValueError(f"The owner of slot {slot}, node {owner.number}, is killed. Call failover() or heal() first.")
        return owner

    def _find_open_target(self, slot: int) -> NodeHandle | None:
        """Return the primary that is importing `slot`, or else the node to which its owner is migrating it, or None."""
        views = self._topology.fetch_primary_views()
        named = (self._topology.find_node(view.migrating[slot]) for view in views.values() if slot in view.migrating)
        return next((node for node, view in views.items() if slot in view.importing), None) or next(named, None)

    @contextmanager
    def administer(self, seed: NodeHandle) -> Iterator[RemoteCluster]:
        """Yield the admin tool's client for this cluster, connected through `seed`.

        Raises: OSError, like the other methods of test servers, if a step of the tool fails.
        """
        from hashslot.admin.remote.connection import AdminError
        from hashslot.admin.remote.remote_cluster import RemoteCluster

        details = self._group.details
        tls = TlsOptions(details.tls, "authority", details.tls_key_password) if details.tls else None
        options = ConnectOptions(CONTROL_USER, details.secret, tls=tls)
        addresses = {NodeId(node.id): HostPort(*node.address) for node in self._group.nodes}
        try:
            with RemoteCluster(HostPort(*seed.address), options, own_addresses=addresses) as remote:
                yield remote
        except AdminError as error:
            raise OSError(str(error).replace(details.secret, "(redacted)")) from None

    def run_moves(self, remote: RemoteCluster, moves: Sequence[Move], method: str = "auto") -> None:
        """Run `moves` with the `method` of `hashslot cluster reshard`, and wait until all nodes know the new owners."""
        from hashslot.admin.moves.slot_mover import MoveOptions, SlotMover, find_atomic_protocol
        from hashslot.admin.reporter import Reporter

        if not all(find_atomic_protocol(remote, move) for move in moves):
            method = "classic"  # The test has chosen to emulate a version that has no other, even in synchronous mode.
        reporter = Reporter()
        options = MoveOptions(method, allows_eviction=True)
        SlotMover(remote, options, reporter, reporter.interrupt).run(moves)
        self._wait_for_new_owners()
        self._topology.wait_for_replicas()

    def _wait_for_new_owners(self) -> None:
        """Wait until the nodes agree after a move, which may have given a shard its first slot or taken its last."""
        self.count += 1
        self._topology.wait_for_agreement()
        self._topology.count_shards()
