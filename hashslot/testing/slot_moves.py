"""Slot migrations in a test cluster: whole ones, and those that stop halfway, so that clients get ASK and TRYAGAIN.

Only the nodes remember which slots are open, so a move can be finished after a failover too. The modules of `hashslot.admin`
are imported on first use, so other tests do not pay for them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

from hashslot.admin.planning.observed import NodesReply, parse_nodes_reply
from hashslot.client.options import ConnectOptions, TlsOptions
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.local.messages import NodeHandle
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.testing.processes import Key, NodeName
from hashslot.testing.state import DataLoader
from hashslot.testing.topology import ClusteredServers

if TYPE_CHECKING:
    from hashslot.admin.planning.moves import Move
    from hashslot.admin.remote_cluster import RemoteCluster

_MIGRATE_TIMEOUT_MS = 20_000


class _SilentProgress:
    """A `ProgressReporter` that shows nothing."""

    def advance(self, slots: int, keys: int) -> None:
        """Ignore the progress."""
        return

    def print_line(self, text: str) -> None:
        """Ignore the message."""
        return


class MigratingCluster(ClusteredServers):
    """A test cluster whose slots can move."""

    _move_count = 0
    """How often slots have moved or begun to move."""

    def _run_loader(self, fill: DataLoader, client: object) -> None:
        """Call the user's function `fill` with `client`, so that it writes the cluster's initial data.

        Raises: ValueError if `fill` moves slots, because a reset would then lose their keys.
        """
        count = self._move_count
        super()._run_loader(fill, client)
        if self._move_count != count:
            raise ValueError("A load function cannot move slots or change the shards. Do that in the test.")

    def move_slot(self, key: Key, to: NodeName) -> None:
        """Migrate the hash slot of `key`, with all its keys, and wait until every node knows the new owner.

        Args:
            key: Any key in the slot.
            to: The target primary, or a key that it serves. Nothing happens if it already owns the slot.

        Raises: ValueError if the target is no reachable primary or the slot is half migrated; also if another slot of either
            node is, while any node is paused, partitioned or lagging.
        """
        target, source = self.node(to), self._find_primary(key)
        if source == target:
            return
        slot = self._fetch_slot(key)
        if self._find_open_target(slot):
            raise ValueError(f"Slot {slot} is half migrated. Call finish_move() or undo_move() first.")
        if target not in (views := self._fetch_primary_views()):
            raise ValueError(f"Node {target.number} is not a reachable primary. Pass a key to select its primary.")
        # A node with an open slot takes part in no atomic migration.
        is_atomic = not any(view.migrating or view.importing for node, view in views.items() if node in (source, target))
        if not is_atomic:
            self._require_states("move a slot beside a half-migrated one", "up", "slow", "killed")
        self._record(f"move slot {slot} to", [target])
        if is_atomic:
            self._execute([source], ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id])
            self._wait_until(lambda: self._find_slot_owner(slot) == target, "the slot has not moved")
            self._wait_for_new_owners()
        else:
            self._move_key_by_key(slot, source, target)
        self.checkpoint()

    def start_move(self, key: Key, *more: Key, to: NodeName | None = None) -> NodeHandle:
        """Leave a slot half migrated: the given keys move to the target, and all other keys of the slot stay.

        The owner then answers ASK for each key that it lacks, and TRYAGAIN for a request with keys on both sides. The
        target serves the slot only after ASKING. This lasts until `finish_move`, `undo_move` or `reset` is called.
        Another call moves more keys of the slot.

        Args:
            key, *more: The keys to move, which must share a slot. They need not exist.
            to: The target primary, or a key that it serves. The default is the first other primary.

        Returns the target.

        Raises: ValueError if the keys are in different slots, the target is no other running primary, or a node is
            paused, partitioned or lagging.

        Example:
            client.mset({"{cart}:items": 2, "{cart}:total": 30})
            cluster.start_move("{cart}:items")
            assert client.get("{cart}:items") == b"2"  # The client has followed an ASK.
        """
        self._require_states("move keys", "up", "slow", "killed")
        slot = self._fetch_slot(key)
        if strays := [other for other in more if self._fetch_slot(other) != slot]:
            raise ValueError(f"{key!r} and {strays[0]!r} are in different slots. Give them the same hash tag.")
        source, open_target = self._find_running_owner(slot), self._find_open_target(slot)
        others = [node for node in self._list_primaries() if node != source]
        target = self.node(to) if to is not None else open_target or next(iter(others), source)
        if target not in others:
            raise ValueError(
                f"Slot {slot} can move only to a running primary other than its owner, node {source.number}. "
                "Pass one as the target, or call add_shard()."
            )
        if open_target not in (None, target):
            raise ValueError(f"Slot {slot} is already moving to another node. Call finish_move() or undo_move() first.")
        self._record(f"start to move slot {slot} to", [target])
        self._move_count += 1
        # The target goes first, so that it accepts the clients that the source redirects.
        self._execute([target], ["CLUSTER", "SETSLOT", slot, "IMPORTING", source.id])
        self._execute([source], ["CLUSTER", "SETSLOT", slot, "MIGRATING", target.id])
        login = ["AUTH2", *self._connections.credentials]
        self._execute([source], ["MIGRATE", *target.address, "", 0, _MIGRATE_TIMEOUT_MS, *login, "KEYS", key, *more])
        for primary in (source, target):
            self._catch_up(primary, self._find_replicas(primary))
        self.checkpoint()
        return target

    def finish_move(self, key: Key) -> None:
        """Move the remaining keys of a half-migrated slot, and wait until every node knows that the target owns it.

        Args:
            key: Any key in the slot.

        Raises: ValueError if the slot is not half migrated, its owner or target is killed, or a node is paused,
            partitioned or lagging.
        """
        self._close_slot(key, "finish")

    def undo_move(self, key: Key) -> None:
        """Give all keys of a half-migrated slot back to its owner, with the writes that they have had meanwhile.

        Clients would miss keys that moved against the direction of an open slot. So the move is finished first, and the
        slot then moves back as a whole. The argument and the errors are those of `finish_move`.
        """
        self.move_slot(key, to=self._close_slot(key, "undo"))

    def _close_slot(self, key: Key, verb: str) -> NodeHandle:
        """Move the remaining keys of the half-migrated slot of `key` to the target, and return the slot's previous owner.

        `verb`, such as "finish", is used in error messages and in the report.
        """
        self._require_states(f"{verb} a move", "up", "slow", "killed")
        slot = self._fetch_slot(key)
        source, target = self._find_running_owner(slot), self._find_open_target(slot)
        if target is None:
            raise ValueError(f"Slot {slot} is not half migrated, so there is no move to {verb}. Call start_move() first.")
        if not target.pid:
            raise ValueError(f"The target of slot {slot}, node {target.number}, is killed. Call heal() first.")
        self._record(f"{verb} the move of slot {slot} to", [target])
        self._move_key_by_key(slot, source, target)
        self.checkpoint()
        return source

    def _move_key_by_key(self, slot: int, source: NodeHandle, target: NodeHandle) -> None:
        """Move `slot`, which may be open already, with SETSLOT and MIGRATE."""
        from hashslot.admin.planning.moves import Move

        with self._administer(source) as remote:
            self._run_moves(remote, [Move(NodeId(source.id), NodeId(target.id), (slot,))], "classic")

    def _require_states(self, action: str, *allowed: str) -> None:
        """Check that every node is in one of the `allowed` states, as `describe_state` names them.

        Raises: ValueError, saying that `action` is not possible, if a node is in another state or none is reachable.
        """
        self.refresh_nodes()
        for node in self.nodes:
            if (state := self.describe_state(node)) not in allowed:
                raise ValueError(f"Cannot {action} while node {node.number} is {state}. Call heal() first.")
        if not self._reachable_nodes:
            raise ValueError(f"Cannot {action} while all nodes are killed. Call heal() first.")

    def _find_running_owner(self, slot: int) -> NodeHandle:
        """Return the owner of `slot`. Raises: ValueError if it is killed."""
        owner = self._find_slot_owner(slot)
        if not owner.pid:
            raise ValueError(f"The owner of slot {slot}, node {owner.number}, is killed. Call failover() or heal() first.")
        return owner

    def _fetch_primary_views(self) -> dict[NodeHandle, NodesReply]:
        """Return the CLUSTER NODES of each reachable primary. Only a node's own reply has its open slots."""
        nodes = self._reachable_nodes
        views = [parse_nodes_reply(text.decode()) for (text,) in self._execute(nodes, ["CLUSTER", "NODES"])]
        return {node: view for node, view in zip(nodes, views, strict=True) if view.nodes[view.myself].is_primary}

    def _list_primaries(self) -> list[NodeHandle]:
        """Return the reachable primaries, with or without slots."""
        return list(self._fetch_primary_views())

    def _find_open_target(self, slot: int) -> NodeHandle | None:
        """Return the primary that is importing `slot`, or else the node to which its owner is migrating it, or None."""
        views = self._fetch_primary_views()
        named = (self.node(view.migrating[slot]) for view in views.values() if slot in view.migrating)
        return next((node for node, view in views.items() if slot in view.importing), None) or next(named, None)

    @contextmanager
    def _administer(self, seed: NodeHandle) -> Iterator[RemoteCluster]:
        """Yield the admin tool's client for this cluster, connected through `seed`.

        Raises: OSError, like the other methods of test servers, if a step of the tool fails.
        """
        from hashslot.admin.connection import AdminError
        from hashslot.admin.remote_cluster import RemoteCluster

        details = self._details
        tls = TlsOptions(details.tls, "authority", details.tls_key_password) if details.tls else None
        try:
            with RemoteCluster(HostPort(*seed.address), ConnectOptions(CONTROL_USER, details.secret, tls=tls)) as remote:
                yield remote
        except AdminError as error:
            raise OSError(str(error).replace(details.secret, "(redacted)")) from None

    def _run_moves(self, remote: RemoteCluster, moves: Sequence[Move], method: str = "auto") -> None:
        """Run `moves` with the `method` of `hashslot cluster reshard`, and wait until all nodes know the new owners."""
        from hashslot.admin.interrupt import InterruptHandler
        from hashslot.admin.slot_mover import MoveOptions, SlotMover, find_atomic_protocol

        if not all(find_atomic_protocol(remote, move) for move in moves):
            method = "classic"  # The test has chosen to emulate a version that has no other, even in synchronous mode.
        progress = _SilentProgress()
        SlotMover(remote, MoveOptions(method), progress, InterruptHandler(progress.print_line)).run(moves)
        self._wait_for_new_owners()
        self._wait_for_replicas()

    def _wait_for_new_owners(self) -> None:
        """Wait until the nodes agree after a move, which may have given a shard its first slot or taken its last."""
        self._move_count += 1
        self._wait_for_agreement()
        self._shard_count = sum(bool(slots) for slots, _ in self._fetch_layout(self._reachable_nodes[0]).values())
