"""The lab's switch for automatic balancing, which runs `hashslot cluster rebalance --watch`'s balancer. Performs I/O."""

import asyncio
from collections.abc import Callable

from hashslot.admin.balancing.balancer import BalanceEvent, Balancer
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address
from hashslot.formats.host_port import HostPort
from hashslot.placement.watch_policy import WatchSettings

_SETTINGS = WatchSettings(threshold=10.0, interval_s=1.0, cooldown_s=5.0, use_empty=True)
"""Quicker than the command's defaults, because the user is watching, and more tolerant, because short samples are noisy."""


class BalancerSwitch:
    """Starts and stops a balancer, and passes its events to the timeline.

    Attributes:
        state: The kind of the balancer's latest event, such as "moving" or "balanced".
        text: The description of that event.
        moved_slot_count: The number of slots that were moved since the lab started.
        first_share: The busiest node's share of the requests, as the running balancer first measured it; 0 until then.
        latest_share: That share in its latest measurement.
    """

    def __init__(self, access: ConnectOptions, add_event: Callable[[str, str], None]) -> None:
        """Create the lab's on/off switch for automatic slot balancing, initially off.

        The balancer will log in with `access`, and report its work to `add_event(kind, text)`.
        """
        self._access = access
        self._add_event = add_event
        self._balancer: Balancer | None = None
        self.state = self.text = ""
        self.moved_slot_count = 0
        self.first_share = self.latest_share = 0.0

    @property
    def is_on(self) -> bool:
        """Whether a balancer is running. One that cannot work, as without slot statistics, stops by itself."""
        return self._balancer is not None and self._balancer.is_running

    @property
    def has_failed(self) -> bool:
        """Whether the balancer has met an error, or sees too few requests to judge. `text` says which."""
        return self.state in ("idle", "error")

    @property
    def has_finished(self) -> bool:
        """Whether the balancer has done all that it can for the current load."""
        return self.state in ("balanced", "hot") or self.has_failed

    def turn_on(self, entry: Address) -> str:
        """Start balancing the cluster of the node at `entry` by requests, and return the equivalent shell command."""
        if self._balancer is None or not self.is_on:
            loop = asyncio.get_running_loop()

            def forward(event: BalanceEvent) -> None:
                """Hand `event` from the balancer's thread to the event loop."""
                loop.call_soon_threadsafe(self._on_event, event)

            self.state = self.text = ""
            self.first_share = self.latest_share = 0.0
            self._balancer = Balancer(HostPort(*entry), self._access, forward, by="requests", settings=_SETTINGS)
            self._balancer.start()
        return self._balancer.command

    async def turn_off(self) -> None:
        """Stop the balancer, if there is one, and wait until it has ended."""
        balancer, self._balancer = self._balancer, None
        if balancer is not None:
            await asyncio.to_thread(balancer.stop)

    def _on_event(self, event: BalanceEvent) -> None:
        """Record the balancer's new state, and log it with any advice."""
        self.state, self.text = event.kind, event.text
        self.moved_slot_count += len(event.slots) if event.kind == "moved" else 0
        if event.before:
            self.first_share, self.latest_share = self.first_share or event.before, event.before
        kind = {"error": "error", "moving": "balancing"}.get(event.kind, "balancer")
        for text in (event.text, *event.advice):
            self._add_event(kind, f"balancer: {text}")
