"""Restores the initial state of test servers between tests, with as few restarts as possible."""

import warnings
from dataclasses import dataclass, field
from typing import Any

from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.clock import ServerClock
from hashslot.testing.parts.endpoint import StableEndpoint
from hashslot.testing.parts.failover import FailoverPolicy
from hashslot.testing.parts.group import NodeGroup
from hashslot.testing.parts.history import FaultHistory
from hashslot.testing.parts.partial_renewal import PartialRenewal
from hashslot.testing.parts.report import FailureReporter
from hashslot.testing.parts.request_faults import RequestFaults
from hashslot.testing.parts.seed_state import SeedState
from hashslot.testing.parts.topology import GroupTopology
from hashslot.testing.parts.writes import WriteGuard


@dataclass(eq=False)
class Resetter:
    """Resets the nodes in place, or else restarts some or all of them. Only a cluster has a `PartialRenewal`."""

    _group: NodeGroup
    _topology: GroupTopology
    _history: FaultHistory
    _reporter: FailureReporter
    _clock: ServerClock
    _seeds: SeedState
    _request_faults: RequestFaults
    _writes: WriteGuard
    _failover: FailoverPolicy
    _endpoint: StableEndpoint
    _partial: PartialRenewal | None
    _baseline: dict[int, Any] = field(default_factory=dict, init=False)
    """The replies to the first REHEARSE RESET or BASELINE. Different replies later mean a changed topology."""
    _initial_pids: list[int] = field(default_factory=list, init=False)
    """The processes that have the state which REHEARSE RESET restores."""

    def record_initial_state(self, may_have_clients: bool) -> None:
        """Record the state that `reset` restores, because the nodes have just been attached.

        With `may_have_clients`, the nodes are not reset, so what their clients have done lasts until the first `reset`.
        """
        self._seeds.forget()
        self._clock.forget()
        self._on_all_started()
        if self._group.details.persistent:  # REHEARSE RESET would delete its data.
            return
        self._baseline = self._set_baseline() if may_have_clients else self._seeds.restore_data(self._group.nodes)
        self._finish_reset()
        if may_have_clients:  # The nodes do not report the clients that came before this.
            self._group.mark_changed()

    def _set_baseline(self) -> dict[int, Any]:
        """Prepare the nodes for later resets with REHEARSE BASELINE, without resetting them now.

        Returns each node's reply by node number. The replies describe the topology, like those of a reset.
        """
        replies = self._group.execute(self._group.nodes, ["REHEARSE", "BASELINE"])
        return {node.number: reply for node, reply in zip(self._group.nodes, replies, strict=True)}

    def reset(self) -> None:
        """Restore the initial state, in the cheapest way that works."""
        self._group.require_running()
        is_restored = self._try_partial_renewal() if self._history.is_disturbed else self._try_reset_in_place()
        if not is_restored:
            self.renew()

    def _try_reset_in_place(self) -> bool:
        """Try to restore the initial state without a restart. That fails if a node is down or has a different role."""
        try:
            self._clock.restore(self._seeds.get_seeded_clock())
            self._seeds.unpin_outdated_layers()
            replies = self._seeds.restore_data(self._group.list_used_nodes())
            if not replies.items() <= self._baseline.items():
                return False
            self._finish_reset()
        except OSError as error:
            self._warn_of_internal_error(error)
            return False
        return True

    def _try_partial_renewal(self) -> bool:
        """Try to restore the initial state by restarting only some nodes, and return whether that succeeded."""
        if self._partial is None:
            return False
        try:
            kept = self._partial.choose_kept_nodes(self._initial_pids)
            if not kept:
                return False
            self._clock.set_state(self._seeds.kept_clock, is_mocked=True)
            restarted = self._partial.restart_others(kept)
            self._forget_failures(restarted)
            self._partial.await_initial_layout(kept)
            self._finish_renewal(restarted)
        except OSError as error:
            self._warn_of_internal_error(error)
            return False
        return True

    def _warn_of_internal_error(self, error: OSError) -> None:
        """Warn if a reset has failed because of a bug in a node, which the restart would otherwise hide."""
        if "ERR internal error" in str(error):
            report = self._reporter.format_report(lambda _: [])
            message = f"The reset restarts all nodes, because one has had an internal error. Please report this.\n{report}"
            warnings.warn(message, RuntimeWarning, stacklevel=1)

    def renew(self) -> None:
        """Restart all nodes, with the initial topology and the data of the last `load`."""
        self._group.connections.close()
        self._clock.prepare_start(self._seeds.kept_clock)
        self._group.renew()
        self._on_all_started()
        self._finish_renewal(self._group.nodes)

    def _on_all_started(self) -> None:
        """Clear the records of failures and establish the initial roles, because all nodes have just started afresh."""
        self._forget_failures(self._group.nodes)
        self._topology.record_initial_roles()
        self._failover.on_all_started()

    def _forget_failures(self, restarted: list[NodeHandle]) -> None:
        """Clear the records of all injected failures, and make the `restarted` nodes record requests."""
        self._seeds.begin_generation()
        self._history.mark_restored()
        self._initial_pids = [node.pid for node in self._group.nodes]
        self._group.forget_faults()
        self._writes.forget()
        self._reporter.start_recording(restarted)

    def _finish_renewal(self, restarted: list[NodeHandle]) -> None:
        """Restore the initial clock and data on all nodes, after the `restarted` nodes have loaded their data files.

        They must have loaded the data of the last `load`, with their clock set to the seed's `kept_clock`.
        """
        self._endpoint.update()
        self._seeds.adopt_restarted(restarted, self._topology.get_initial_primaries())
        self._clock.restore(self._seeds.get_seeded_clock())
        self._baseline = self._seeds.restore_data(self._group.nodes)
        self._finish_reset()

    def _finish_reset(self) -> None:
        """Finish a reset: reapply the changes of wider-scoped fixtures, and clear the last test's faults and history."""
        may_have_changed = self._group.needs_full_reset
        self._seeds.apply_layers()
        self._request_faults.forget()
        self._reporter.clear()
        if may_have_changed:
            self._topology.wait_until_listed()
        self._group.mark_reset()
