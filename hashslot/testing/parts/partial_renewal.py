"""Restores the initial layout of a test cluster by restarting only some nodes.

A node is restarted if it is down or has been restarted by the test. So is the initial primary of its shard, and of each
shard that has changed. These primaries start with a higher epoch, so that their replicas follow them again.
"""

from hashslot.client.replies import parse_info_fields
from hashslot.local.remote_control.faults import NodeConditions
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.cluster_topology import RENEWAL_TIMEOUT_S, ClusterTopology, Members
from hashslot.testing.parts.group import NodeGroup, wait_until


class PartialRenewal:
    """The steps of a partial renewal. Each raises OSError if it fails, and all nodes must then be restarted."""

    def __init__(self, group: NodeGroup, topology: ClusterTopology) -> None:
        """Prepare to restore the initial layout of `topology`."""
        self._group = group
        self._topology = topology

    def choose_kept_nodes(self, initial_pids: list[int]) -> list[NodeHandle]:
        """Return the nodes that can keep running. `initial_pids` are the processes that have the initial state.

        The list is empty if the cluster has been reshaped or holds elections, or if slots have moved or are moving.
        """
        if self._topology.is_reshaped or self._topology.has_elections:
            return []
        self._group.refresh_nodes()
        intact = [node for node in self._group.reachable_nodes if node.pid == initial_pids[node.number]]
        if not intact or self._has_open_slot(intact):
            return []
        layout = self._topology.fetch_view(intact[0])
        if not self._has_each_shard_its_slots(layout):
            return []
        initial = self._topology.initial_layout
        unchanged = [node for node in intact if node.id in layout and layout[node.id].role == initial[node.id].role]
        changed = [node for node in self._group.nodes if node not in unchanged]
        restarted_ids = {self._get_initial_primary_id(node.id) for node in changed}
        return [node for node in intact if node.id not in restarted_ids]

    def _has_open_slot(self, nodes: list[NodeHandle]) -> bool:
        """Return whether one of `nodes` is importing or migrating a slot, which CLUSTER NODES shows in brackets."""
        return any(b"[" in view for (view,) in self._group.execute(nodes, ["CLUSTER", "NODES"]))

    def _has_each_shard_its_slots(self, layout: Members) -> bool:
        """Return whether each shard has its initial slots in `layout`. No epoch takes back slots that were handed over."""
        initial = self._topology.initial_layout
        if sorted(entry.slots for entry in layout.values()) != sorted(entry.slots for entry in initial.values()):
            return False
        owners = [entry for entry in layout.values() if entry.slots and entry.id in initial]
        return all(owner.slots == initial[self._get_initial_primary_id(owner.id)].slots for owner in owners)

    def _get_initial_primary_id(self, node_id: str) -> str:
        """Return the ID of the node that started as the primary of the shard of `node_id`."""
        return self._topology.initial_layout[node_id].primary or node_id

    def restart_others(self, kept: list[NodeHandle]) -> list[NodeHandle]:
        """End the faults of the nodes `kept`, restart all others, and return those once they have loaded their data."""
        healing = [*NodeConditions().build_requests(), ("CLIENT", "UNPAUSE"), ("REHEARSE", "CUT", "BUS")]
        replies = self._group.execute(kept, *healing, ["CLUSTER", "INFO"])
        epoch = max(int(parse_info_fields(reply[-1])["cluster_current_epoch"]) for reply in replies)
        self._demote_successors(kept)
        if others := [node for node in self._group.nodes if node not in kept]:
            self._group.connections.drop(node.address for node in others)
            self._group.order("renew", only=[node.number for node in others], epoch=epoch)
        restarted = [node for node in self._group.nodes if node not in kept]
        for node in restarted:
            self._group.wait_until_loaded(node)
        return restarted

    def _demote_successors(self, kept: list[NodeHandle]) -> None:
        """Turn the promoted replicas among the nodes `kept` back into replicas of their initial primaries.

        Otherwise a promoted replica would keep its slots, even if the initial primary returned with a higher epoch. A shard
        is skipped if its initial primary has become a replica.
        """
        for node in kept:
            if primary_id := self._topology.initial_layout[node.id].primary:
                view = self._topology.fetch_view(node)
                if view[node.id].slots and view[primary_id].is_primary:
                    self._group.execute(
                        [node], ["FLUSHALL"], ["CLUSTER", "FLUSHSLOTS"], ["CLUSTER", "REPLICATE", primary_id]
                    )

    def await_initial_layout(self, kept: list[NodeHandle]) -> None:
        """Wait until all nodes have their initial roles and slots again. All but `kept` have just been restarted."""
        self._group.execute(kept, ["REHEARSE", "FAILED"])
        self._topology.wait_for_agreement(self._topology.initial_layout)
        wait_until(self._do_epochs_agree, "the nodes disagree about epochs", RENEWAL_TIMEOUT_S)
        self._group.execute(self._group.nodes, ["REHEARSE", "AGREED"])
        self._topology.wait_for_replicas()

    def _do_epochs_agree(self) -> bool:
        """Return whether all nodes have the same current epoch. If not, make them gossip.

        A restarted primary that had kept its slots brings a new epoch, but no change of the layout.
        """
        replies = self._group.execute(self._group.nodes, ["CLUSTER", "INFO"])
        if len({parse_info_fields(info)["cluster_current_epoch"] for (info,) in replies}) == 1:
            return True
        self._group.execute(self._group.nodes, ["REHEARSE", "TELL"])
        return False
