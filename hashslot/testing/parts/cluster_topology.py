"""The roles and slot owners of a test cluster: reading them from the nodes, and waiting until the nodes agree on them."""

import itertools
from collections.abc import Mapping
from contextlib import suppress

from hashslot.health.observed import NodeEntry, NodesReply, ObservedNode, parse_nodes_reply
from hashslot.health.readiness import are_replicas_online, have_same_roles
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.group import Key, NodeGroup, wait_until
from hashslot.testing.parts.topology import GroupTopology

Members = Mapping[str, NodeEntry]
"""The entries of a CLUSTER NODES reply, by node ID."""

_POLLS_PER_BROADCAST = 4
_ANNOUNCEMENT_TIMEOUT_S = 2.0
RENEWAL_TIMEOUT_S = 3.0
"""After this time, restarting all nodes is the quicker way back to the initial layout."""


class ClusterTopology(GroupTopology):
    """The roles of test servers in cluster mode.

    Attributes:
        shard_count: The current number of shards that own slots.
        initial_layout: The slots and roles that the nodes started with.
        is_reshaped: Whether the cluster has changed in a way that only a restart of all nodes undoes.
        unassigned: The former owner of each slot that the test has unassigned.
    """

    is_clustered = True

    def __init__(self, group: NodeGroup, primary_count: int) -> None:
        """Create a view of the roles in `group`, whose first `primary_count` nodes start as primaries."""
        super().__init__(group)
        self._primary_count = primary_count
        self.shard_count = primary_count
        self.initial_layout: Members = {}
        self.unassigned: dict[int, NodeHandle] = {}
        self.is_reshaped = False

    def record_initial_roles(self) -> None:
        """Record the roles and slots of the nodes, which have all just started."""
        self.shard_count = self._primary_count
        self.is_reshaped = False
        self.unassigned.clear()
        self.initial_layout = self.fetch_view(self._group.nodes[0])

    def mark_reshaped(self) -> None:
        """Note that a shard is being added or removed, an address changed, or a slot unassigned."""
        self.is_reshaped = True

    def require_assigned_slots(self, action: str) -> None:
        """Check that the test has unassigned no slot. A change of roles or owners could discard its keys.

        Raises: ValueError, saying that `action` is not possible, otherwise.
        """
        if self.unassigned:
            raise ValueError(f"Cannot {action} while slot {min(self.unassigned)} has no owner. Call heal() first.")

    def count_shards(self) -> None:
        """Update `shard_count` after a move, which may have given a shard its first slot or taken its last."""
        layout = self.fetch_view(self._group.reachable_nodes[0])
        self.shard_count = sum(bool(entry.slots) for entry in layout.values())

    def get_initial_primaries(self) -> list[NodeHandle]:
        """Return the nodes that were primaries when the cluster started, whatever their roles are now."""
        return self._group.nodes[: self._primary_count]

    def find_replicas(self, primary: NodeHandle) -> list[NodeHandle]:
        """Return the reachable nodes that replicate `primary`, according to their own view."""
        others = [node for node in self._group.reachable_nodes if node.number != primary.number]
        roles = self._group.execute(others, ["ROLE"])
        return [node for node, (role,) in zip(others, roles, strict=True) if role[0] == b"slave" and role[2] == primary.port]

    def describe_role(self, node: NodeHandle) -> str:
        """Return the role of the running `node` in its own view, with the slots of a primary."""
        ranges = [f"{low}-{high}" if high > low else str(low) for low, high in self.fetch_view(node)[node.id].slots]
        return f"primary of slots {', '.join(ranges)}" if ranges else super().describe_role(node)

    def find_primary(self, key: Key | None) -> NodeHandle:
        """Return the primary that serves `key`.

        Raises: TypeError if there is no key to choose by; ValueError if no node is reachable.
        """
        if key is None and self.shard_count > 1:
            raise TypeError("Pass a node, or a key to select the primary that serves it.")
        if not self._group.reachable_nodes:
            raise ValueError("No node is reachable, so the key's primary is unknown. Pass a node, or call heal().")
        return self.find_slot_owner(self.fetch_slot(key or b""))

    def fetch_slot(self, key: Key) -> int:
        """Return the hash slot of `key`."""
        return int(self._group.execute(self._group.reachable_nodes[:1], ["CLUSTER", "KEYSLOT", key])[0][0])

    def find_slot_owner(self, slot: int) -> NodeHandle:
        """Return the owner of `slot` according to the first reachable node, or its former owner if it is unassigned."""
        if slot in self.unassigned:
            return self.unassigned[slot]
        view = self.fetch_view(self._group.reachable_nodes[0])
        return next(
            member for member in self._group.nodes if any(low <= slot <= high for low, high in view[member.id].slots)
        )

    def fetch_view(self, node: NodeHandle) -> dict[str, NodeEntry]:
        """Return the parsed CLUSTER NODES output of `node`, keyed by node ID."""
        view = parse_nodes_reply(self._group.execute([node], ["CLUSTER", "NODES"])[0][0].decode())
        return {entry.id: entry for entry in view.nodes.values()}

    def fetch_primary_views(self) -> dict[NodeHandle, NodesReply]:
        """Return the CLUSTER NODES of each reachable primary. Only a node's own reply has its open slots."""
        nodes = self._group.reachable_nodes
        views = [parse_nodes_reply(text.decode()) for (text,) in self._group.execute(nodes, ["CLUSTER", "NODES"])]
        return {node: view for node, view in zip(nodes, views, strict=True) if view.nodes[view.myself].is_primary}

    def owns_slots(self, node: NodeHandle) -> bool:
        """Return whether `node` is a primary with slots, according to its own view."""
        return bool(self.fetch_view(node)[node.id].slots)

    def list_fenced(self) -> list[NodeHandle]:
        """Return the reachable synchronous primaries that cannot prove that they have their data, and so do not serve."""
        nodes = self._group.reachable_nodes if self.has_elections else []
        return [node for node, state in zip(nodes, self._group.observe(nodes), strict=True) if _is_fenced(state)]

    # Waiting for convergence -------------------------------------------------------------------------------------------

    def wait_for_agreement(self, expected: Members | None = None) -> None:
        """Wait until all reachable nodes report the same slot owners and roles: the `expected` ones, if given."""
        polls = itertools.count(1)
        nodes = self._group.reachable_nodes

        def do_views_agree() -> bool:
            """Return whether all nodes report the same layout. After repeated failures, make them gossip at once."""
            first = expected or self.fetch_view(nodes[0])
            for node in nodes if expected else nodes[1:]:
                if not have_same_roles(self.fetch_view(node), first):
                    nodes.insert(0 if expected else 1, nodes.pop(nodes.index(node)))  # The next poll can stop early.
                    if next(polls) % _POLLS_PER_BROADCAST == 0:
                        self._group.execute(nodes, ["REHEARSE", "TELL"])
                    return False
            return True

        timeout = {"timeout_s": RENEWAL_TIMEOUT_S} if expected else {}
        wait_until(do_views_agree, "the nodes disagree about slot owners or roles", **timeout)

    def wait_for_replicas(self) -> None:
        """Wait until the reachable replicas are in sync, and the reachable nodes serve clients."""

        def is_settled() -> bool:
            """Return whether one observation of the nodes shows both."""
            states = self._group.observe(self._group.reachable_nodes)
            return self._are_replicas_in_sync(states) and self._do_all_serve(states)

        wait_until(is_settled, "a replica is not in sync, or a node still reports that the cluster is down")

    def wait_for_in_sync_sets(self) -> None:
        """Wait until every synchronous replica knows that it is in its primary's in-sync set.

        A replica that is promoted earlier loses its slots and its writes when the former primary returns. Does not wait if
        any node has a fault or is fenced.
        """
        group = self._group
        if not self.has_elections or any(group.describe_state(node) != "up" for node in group.nodes) or self.list_fenced():
            return
        wait_until(
            lambda: all(state.sync_state != "catching-up" for state in group.observe(group.nodes)),
            "a replica has not joined its in-sync set",
        )

    def _are_replicas_in_sync(self, states: list[ObservedNode]) -> bool:
        """Return whether each replica and its primary both report their link as online, in the reachable nodes' `states`.

        Unreachable nodes, fenced primaries and replicas that the test has made lag are skipped.
        """
        nodes = self._group.reachable_nodes
        view = states[0].known_nodes
        following = [state for node, state in zip(nodes, states, strict=True) if not self.is_lagging(node)]
        return all(
            are_replicas_online(primary, [replica for replica in following if view[replica.id].primary == primary.id])
            for primary in states
            if primary.sync_state != "fenced"
        )

    def is_serving(self) -> bool:
        """Return whether all reachable nodes serve, as far as waiting can bring that about."""
        return self._do_all_serve(self._group.observe(self._group.reachable_nodes))

    def _do_all_serve(self, states: list[ObservedNode]) -> bool:
        """Return whether the `states` of the reachable nodes show that they serve.

        Also returns True if an unreachable or fenced node owns slots, because the cluster cannot recover by waiting then.
        """
        unreachable = {node.id for node in self._group.nodes} - {node.id for node in self._group.reachable_nodes}
        if any(entry.slots for entry in states[0].known_nodes.values() if entry.id in unreachable):
            return True
        return any(map(_is_fenced, states)) or all(state.is_serving for state in states)

    def wait_for_client_addresses(self) -> None:
        """Wait until all nodes give clients the addresses that the others have moved to, or announce."""
        if self._group.may_announce_client_addresses or self.is_reshaped:
            wait_until(self._do_client_addresses_agree, "the nodes disagree about their addresses for clients")

    def _do_client_addresses_agree(self) -> bool:
        """Return whether the reachable nodes list each other at the addresses at which they list themselves."""
        views = {node.id: self.fetch_view(node) for node in self._group.reachable_nodes}
        own_entries = [view[node] for node, view in views.items()]
        return all(
            (view[own.id].host, view[own.id].port) == (own.host, own.port)
            for own in own_entries
            for view in views.values()
            if own.host and own.id in view
        )

    def wait_until_listed(self) -> None:
        """Wait briefly until CLUSTER SLOTS lists all nodes, so that a new client knows the replicas."""
        self.wait_for_client_addresses()
        with suppress(TimeoutError):
            wait_until(self._are_all_listed, "", _ANNOUNCEMENT_TIMEOUT_S)

    def _are_all_listed(self) -> bool:
        """Return whether CLUSTER SLOTS lists all nodes.

        As in Redis, a replica is listed only once the others know that it has received some data. Nodes that are missing
        are therefore asked to announce their offsets.
        """
        ranges = self._group.execute(self._group.nodes[:1], ["CLUSTER", "SLOTS"])[0][0]
        listed = {node[2].decode() for _, _, *nodes in ranges for node in nodes}
        missing = [node for node in self._group.nodes if node.id not in listed]
        self._group.execute(missing, ["REHEARSE", "TELL"])
        return not missing


def _is_fenced(node: ObservedNode) -> bool:
    """Return whether `node` owns slots, but cannot prove that it has their data."""
    return node.sync_state == "fenced" and bool(node.entry.slots)
