"""The data and settings that a reset restores: those of `load`, and the seed layers of wider-scoped fixtures."""

import itertools
from collections.abc import Sequence
from typing import Any

from hashslot.client.replies import Request
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.node.rehearse.rehearse_dir import CATALOG_RESTORED
from hashslot.node.state.adjustable_clock import ClockState
from hashslot.testing.parts.clock import ServerClock
from hashslot.testing.parts.group import NodeGroup
from hashslot.testing.seeds import NodeChanges, SeedLayer

_REPLAY_BATCH = 1000
_RESET_REPEATS_MAX = 10


class SeedState:
    """The seed of test servers.

    Attributes:
        kept_clock: Stands at the time of the last `load`, so that its keys have their full TTLs when a node loads them
            again.
    """

    def __init__(self, group: NodeGroup, clock: ServerClock) -> None:
        """Create an empty seed for the nodes of `group`."""
        self._group = group
        self._clock = clock
        self._layers: list[SeedLayer] = []
        self._are_layers_pinned = True
        """Whether the state that REHEARSE RESET restores includes exactly `_layers`."""
        self.kept_clock = ClockState()
        self._generation = 0
        """Changes whenever earlier results of `read_changes` can no longer be compared with new ones."""

    def forget(self) -> None:
        """Drop the seed, because new nodes have started."""
        self._layers = []
        self._are_layers_pinned = True
        self.kept_clock = ClockState()

    def begin_generation(self) -> None:
        """Outdate the earlier results of `read_changes`, because nodes have restarted."""
        self._generation += 1

    # The data of `load` -----------------------------------------------------------------------------------------------

    def keep_loaded(self, primaries: list[NodeHandle]) -> None:
        """Make the current state the one that resets and renewals restore. `primaries` are the initial ones."""
        replies = self._group.execute(self._group.nodes, ["REHEARSE", "CHANGES", "NOKEYS"])
        self._group.execute(primaries, ["REHEARSE", "KEEP"], ["SAVE"])
        self._group.order("keep")
        is_followed = self._clock.state.is_followed
        self.kept_clock = ClockState(frozen_ms=max(1, round(self._clock.time() * 1000)), is_followed=is_followed)
        self.begin_generation()
        for layer in self._layers:
            for changes in layer.nodes:
                changes.forget_data()
        # The RDB files lack scripts, settings and users, so those become a layer.
        nodes = [NodeChanges(commands=NodeChanges.parse(reply).commands) for (reply,) in replies]
        layer = SeedLayer(nodes, ClockState(is_followed=True) if is_followed else None)
        if not layer.is_empty:
            self._layers.append(layer)
        if layer.changes_state:
            self._group.execute(self._group.nodes, ["REHEARSE", "PIN"])

    def adopt_restarted(self, restarted: list[NodeHandle], primaries: list[NodeHandle]) -> None:
        """Make the data that the `restarted` nodes have loaded the seed again. `primaries` are the initial ones."""
        for layer, node in itertools.product(self._layers, restarted):
            layer.nodes[node.number].client_ids = []
        self._group.execute([node for node in self._group.nodes if node not in restarted], ["REHEARSE", "UNPIN"])
        self._group.execute([node for node in primaries if node in restarted], ["REHEARSE", "KEEP", "LOADED"])
        self._are_layers_pinned = False

    def unpin_outdated_layers(self) -> None:
        """Make the next REHEARSE RESET restore only the data of `load`, if the layers have changed since their pinning."""
        if not self._are_layers_pinned:
            self._group.execute(self._group.nodes, ["REHEARSE", "UNPIN"])

    def restore_data(self, nodes: list[NodeHandle]) -> dict[int, Any]:
        """Reset `nodes` with REHEARSE RESET, keeping the connections that wider-scoped fixtures have opened.

        Returns each node's reply by node number. A reply has values such as the node's replica count and epoch, so
        different replies than last time mean that the topology has changed.
        """
        replies = self._send_reset(nodes)
        for _ in range(_RESET_REPEATS_MAX):
            if not any(CATALOG_RESTORED in reply for (reply,) in replies.values()):
                break
            replies = self._send_reset(self._group.nodes)
        return replies

    def _send_reset(self, nodes: list[NodeHandle]) -> dict[int, Any]:
        """Send REHEARSE RESET to `nodes` once, and return their replies by node number."""
        requests: dict[tuple[str, int], Sequence[Request]] = {}
        for node in nodes:
            spared = [number for layer in self._layers for number in layer.nodes[node.number].client_ids]
            requests[node.address] = [["REHEARSE", "RESET", "EXCEPT", *spared]]
        return {
            node.number: replies for node, replies in zip(nodes, self._group.connections.execute_each(requests), strict=True)
        }

    # Seed layers ------------------------------------------------------------------------------------------------------

    def read_changes(self) -> SeedLayer | None:
        """Return the changes that a reset would undo, or None if a node does not answer."""
        if not self._group.is_attached:
            return None
        try:
            replies = self._group.execute(self._group.nodes, ["REHEARSE", "CHANGES"])
        except OSError:
            return None
        return SeedLayer([NodeChanges.parse(reply) for (reply,) in replies], self._clock.unmocked_state, self._generation)

    def keep_changes(self, since: SeedLayer | None = None) -> SeedLayer | None:
        """Make the changes after `since`, or after the last reset, a layer. Return it, or None if there are none."""
        current = self.read_changes()
        if current is None:
            return None
        if since is None or since.generation != current.generation:
            since = SeedLayer([NodeChanges() for _ in self._group.nodes], self.get_seeded_clock())
        nodes = [now.subtract(earlier) for now, earlier in zip(current.nodes, since.nodes, strict=True)]
        clock = current.clock if current.clock != since.clock else None
        layer = SeedLayer(nodes, clock, keeps_expiry=self._clock.state.is_followed)
        if layer.is_empty:
            return None
        self._layers.append(layer)
        if layer.changes_state and since.changes_state:
            self._are_layers_pinned = False  # The nodes also hold changes that must not survive.
        elif layer.changes_state:
            self._group.execute(self._group.nodes, ["REHEARSE", "PIN"])
        return layer

    def drop_changes(self, layer: SeedLayer) -> None:
        """Let the next reset undo the changes in `layer`, a result of `keep_changes`."""
        if layer in self._layers:
            self._layers.remove(layer)
            self._group.mark_changed()
            if layer.changes_state:
                self._are_layers_pinned = False

    def apply_layers(self) -> None:
        """Reapply the changes that wider-scoped fixtures have made, and make later resets restore the resulting state.

        The nodes must just have been reset. Does nothing if resets already restore these changes.
        """
        if not self._are_layers_pinned and any(layer.changes_state for layer in self._layers):
            for layer in self._layers:
                self._replay_layer(layer)
            self._group.execute(self._group.nodes, ["REHEARSE", "PIN"])
            self.restore_data(self._group.nodes)  # Waits for the replicas.
        self._are_layers_pinned = True

    def _replay_layer(self, layer: SeedLayer) -> None:
        """Send each node the commands that recreate `layer`, the data and settings written by a wider-scoped fixture."""
        clock = self._clock.state
        if layer.keeps_expiry:  # Its expiry times may lie before the current time.
            self._clock.set_state(ClockState(frozen_ms=0, is_followed=True), is_mocked=True)
        for node, changes in zip(self._group.nodes, layer.nodes, strict=True):
            requests = [*changes.list_config_requests(), *changes.list_data_requests(layer.keeps_expiry)]
            for start in range(0, len(requests), _REPLAY_BATCH):
                self._group.execute([node], *requests[start : start + _REPLAY_BATCH])
        self._clock.set_state(clock, is_mocked=True)

    def get_seeded_clock(self) -> ClockState:
        """Return the nodes' clock for the start of a test: as last set by a wider-scoped fixture, or the system clock.

        A mocked time takes precedence over this clock.
        """
        return next((layer.clock for layer in reversed(self._layers) if layer.clock is not None), ClockState())

    def resend_settings(self, node: NodeHandle) -> None:
        """Send a restarted or added `node` the settings, users and scripts of all layers."""
        for layer in self._layers:
            changes = layer.nodes[node.number if node.number < len(layer.nodes) else 0]  # An added node has no seed.
            self._group.execute([node], *changes.list_config_requests())
