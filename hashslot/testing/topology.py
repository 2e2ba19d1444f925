"""The roles and slot owners of a test cluster: reading them from the nodes, and waiting until the nodes agree on them."""

from __future__ import annotations

import itertools

from hashslot.admin.planning.observed import NodeEntry
from hashslot.local.health import (
    STATUS_REQUESTS,
    Layout,
    are_replicas_online,
    explain_not_serving,
    get_layout,
    parse_members,
    parse_status,
)
from hashslot.local.messages import NodeHandle
from hashslot.testing.processes import Key, NodeName
from hashslot.testing.servers import ManagedServers

_POLLS_PER_BROADCAST = 4
RENEWAL_TIMEOUT_S = 3.0
"""After this time, restarting all nodes is the quicker way back to the initial layout."""


class ClusteredServers(ManagedServers):
    """Test servers in cluster mode."""

    _shard_count: int
    """The current number of shards that own slots."""

    def replicas_of(self, which: NodeName) -> list[NodeHandle]:
        """Return the reachable replicas of a primary.

        Args:
            which: The primary, or a key that it serves.
        """
        return self._find_replicas(self.node(which))

    def _find_replicas(self, primary: NodeHandle) -> list[NodeHandle]:
        """Return the reachable nodes that replicate `primary`, according to their own view."""
        others = [node for node in self._reachable_nodes if node.number != primary.number]
        roles = self._execute(others, ["ROLE"])
        return [node for node, (role,) in zip(others, roles, strict=True) if role[0] == b"slave" and role[2] == primary.port]

    def _describe_role(self, node: NodeHandle) -> str:
        """Return the role of the running `node` in its own view, with the slots of a primary."""
        ranges = [f"{low}-{high}" if high > low else str(low) for low, high in self._fetch_view(node)[node.id].slots]
        return f"primary of slots {', '.join(ranges)}" if ranges else super()._describe_role(node)

    def _find_primary(self, key: Key | None) -> NodeHandle:
        """Return the primary that serves `key`.

        Raises: TypeError if there is no key to choose by; ValueError if no node is reachable.
        """
        if key is None and self._shard_count > 1:
            raise TypeError("Pass a node, or a key to select the primary that serves it.")
        if not self._reachable_nodes:
            raise ValueError("No node is reachable, so the key's primary is unknown. Pass a node, or call heal().")
        return self._find_slot_owner(self._fetch_slot(key or b""))

    def _fetch_slot(self, key: Key) -> int:
        """Return the hash slot of `key`."""
        return int(self._execute(self._reachable_nodes[:1], ["CLUSTER", "KEYSLOT", key])[0][0])

    def _find_slot_owner(self, slot: int) -> NodeHandle:
        """Return the owner of `slot` according to the first reachable node."""
        view = self._fetch_view(self._reachable_nodes[0])
        return next(member for member in self.nodes if any(low <= slot <= high for low, high in view[member.id].slots))

    def _fetch_view(self, node: NodeHandle) -> dict[str, NodeEntry]:
        """Return the parsed CLUSTER NODES output of `node`, keyed by node ID."""
        return parse_members(self._execute([node], ["CLUSTER", "NODES"])[0][0].decode())

    def _fetch_layout(self, node: NodeHandle) -> Layout:
        """Return the slot owners and roles that `node` knows."""
        return get_layout(self._fetch_view(node))

    def _owns_slots(self, node: NodeHandle) -> bool:
        """Return whether `node` is a primary with slots, according to its own view."""
        return bool(self._fetch_view(node)[node.id].slots)

    def _list_fenced(self) -> list[NodeHandle]:
        """Return the reachable synchronous primaries that cannot prove that they have their data, and so do not serve."""
        nodes = self._reachable_nodes if self._has_elections else []
        replies = zip(nodes, self._execute(nodes, ["INFO", "replication"]), strict=True)
        return [node for node, (info,) in replies if b"sync_state:fenced" in info and self._owns_slots(node)]

    # Waiting for convergence -------------------------------------------------------------------------------------------

    def _wait_for_agreement(self, expected: Layout | None = None) -> None:
        """Wait until all reachable nodes report the same slot owners and roles: the `expected` ones, if given."""
        polls, nodes = itertools.count(1), self._reachable_nodes

        def do_views_agree() -> bool:
            """Return whether all nodes report the same layout. After repeated failures, make them gossip at once."""
            first = expected or self._fetch_layout(nodes[0])
            for node in nodes if expected else nodes[1:]:
                if self._fetch_layout(node) != first:
                    nodes.insert(0 if expected else 1, nodes.pop(nodes.index(node)))  # The next poll can stop early.
                    if next(polls) % _POLLS_PER_BROADCAST == 0:
                        self._execute(nodes, ["REHEARSE", "TELL"])
                    return False
            return True

        timeout = {"timeout_s": RENEWAL_TIMEOUT_S} if expected else {}
        self._wait_until(do_views_agree, "the nodes disagree about slot owners or roles", **timeout)

    def _wait_for_replicas(self) -> None:
        """Wait until the reachable replicas are in sync, and the reachable nodes serve clients."""
        self._wait_until(self._are_replicas_in_sync, "a replica is not in sync")
        self._wait_until(self._is_serving, "a node still reports that the cluster is down")

    def _wait_for_in_sync_sets(self) -> None:
        """Wait until every synchronous replica knows that it is in its primary's in-sync set.

        A replica that is promoted earlier loses its slots and its writes when the former primary returns. Does not wait if
        any node has a fault or is fenced.
        """
        if self._has_elections and all(self.describe_state(node) == "up" for node in self.nodes) and not self._list_fenced():
            self._wait_until(
                lambda: all(self._fetch_info(node, "replication").get("sync_state") != "catching-up" for node in self.nodes),
                "a replica has not joined its in-sync set",
            )

    def _are_replicas_in_sync(self) -> bool:
        """Return whether each replica and its primary both report their replication link as online.

        Unreachable nodes, fenced primaries and replicas that the test has made lag are skipped.
        """
        view, nodes = self._fetch_view(self._reachable_nodes[0]), self._reachable_nodes
        infos = {node.id: self._fetch_info(node, "replication") for node in nodes}
        following = [node.id for node in nodes if not self._is_lagging(node)]
        return all(
            are_replicas_online(info, [infos[replica] for replica in following if view[replica].primary == primary])
            for primary, info in infos.items()
            if info.get("sync_state") != "fenced"
        )

    def _is_serving(self) -> bool:
        """Return whether all reachable nodes serve.

        Also returns True if an unreachable or fenced node owns slots, because the cluster cannot recover by waiting then.
        """
        view, nodes = self._fetch_view(self._reachable_nodes[0]), self._reachable_nodes
        if any(view[member.id].slots for member in self.nodes if member not in nodes) or self._list_fenced():
            return True
        return not any(explain_not_serving("", parse_status(replies)) for replies in self._execute(nodes, *STATUS_REQUESTS))
