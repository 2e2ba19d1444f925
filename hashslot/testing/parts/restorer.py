"""Gives a node that was killed or paused, or is new, the test's state that the other nodes have."""

from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.clock import ServerClock
from hashslot.testing.parts.group import NodeGroup
from hashslot.testing.parts.report import FailureReporter
from hashslot.testing.parts.request_faults import RequestFaults
from hashslot.testing.parts.seed_state import SeedState


class NodeRestorer:
    """Resends the seed's settings, the clock and the faults for requests."""

    def __init__(
        self,
        group: NodeGroup,
        reporter: FailureReporter,
        seeds: SeedState,
        clock: ServerClock,
        request_faults: RequestFaults,
    ) -> None:
        """Store the parts whose state a node of `group` may have missed."""
        self._group = group
        self._reporter = reporter
        self._seeds = seeds
        self._clock = clock
        self._request_faults = request_faults

    def restore_volatile_state(self, node: NodeHandle) -> None:
        """Resend to a restarted or added `node` the settings, users and scripts that wider-scoped fixtures have created.

        It also gets the current clock, and the injected request faults that have not been used up.
        """
        self._reporter.start_recording([node])
        self._seeds.resend_settings(node)
        self.send_clock_and_faults(node)

    def send_clock_and_faults(self, node: NodeHandle) -> None:
        """Send `node`, which was killed or paused, the current clock and the faults that have not been used up."""
        pending = self._request_faults.list_pending(node)
        self._group.execute([node], self._clock.build_request(self._clock.state.is_followed), *pending)
