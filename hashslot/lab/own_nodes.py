"""The lab's faults and switches for a cluster that it has started. Performs I/O: through `LocalCluster`, and sockets.

Each method that changes something returns the equivalent shell commands.
"""

import asyncio
from collections.abc import Mapping
from contextlib import closing, suppress

from hashslot.client.asynchronous import AsyncConnection, NoReplyError
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import NodeReplyError
from hashslot.formats.units import parse_duration
from hashslot.lab.metrics import Frame
from hashslot.lab.monitor import ClusterMonitor
from hashslot.local.launching.node_options import ASYNC_SETTINGS, SYNC_SETTINGS
from hashslot.local.remote_control.fault_table import FAULTS, FaultDefinition, FaultOptions
from hashslot.local.remote_control.local_cluster import REQUEST_TIMEOUT_S, LocalCluster
from hashslot.local.remote_control.messages import NotStarted

FULL_COVERAGE = "cluster-require-full-coverage"
MAX_LAG_MS = 60_000
MAX_SLOW_MS = 2000
"""A slow node also delays a new connection's login, which must stay well within `REQUEST_TIMEOUT_S`."""
_DEFAULT_DELAY = "100ms"
_OBSERVE_INTERVAL_S = 0.5


class ActionError(Exception):
    """An action is not allowed or has failed. The message is one line for the user."""


class OwnNodes:
    """Applies the lab's actions to `cluster`, whose members and roles it takes from the monitor."""

    def __init__(
        self, monitor: ClusterMonitor, cluster: LocalCluster, access: ConnectOptions, settings: Mapping[str, str]
    ) -> None:
        """Take control of `cluster`, whose nodes were started with `settings`. `access` has the clients' login."""
        self._monitor = monitor
        self.cluster = cluster
        self._access = access
        self._is_watching = False
        given = {name.lower(): value.lower() for name, value in settings.items()}
        defaults = {**(ASYNC_SETTINGS if cluster.server.is_hashslot else {}), FULL_COVERAGE: "yes"}
        cluster.assume_settings({name: given.get(name, value) for name, value in defaults.items()})

    @property
    def is_synchronous(self) -> bool:
        """The position of the switch for synchronous replication."""
        return SYNC_SETTINGS.items() <= self.cluster.settings.items()

    @property
    def requires_full_coverage(self) -> bool:
        """The position of the switch for `cluster-require-full-coverage`."""
        return self.cluster.settings[FULL_COVERAGE] != "no"

    def list_faults(self) -> Frame:
        """Return the active faults for display."""
        self._update_members()
        return self.cluster.describe_faults()

    def _update_members(self) -> None:
        """Give the cluster the members that the monitor has seen last."""
        self.cluster.members = {node: self._monitor.get_address(node) for node in self._monitor.sample.nodes}

    async def watch(self) -> None:
        """Keep noticing what other programs do to the nodes, until cancelled. A measurement does without these polls."""
        self._is_watching = True
        while True:
            await asyncio.sleep(_OBSERVE_INTERVAL_S)
            with suppress(NotStarted):  # The next action reports that the launcher has exited.
                await self.refresh()

    async def refresh(self) -> None:
        """Update the members and, during `watch`, their faults and settings. Call this before an action."""
        self._update_members()
        if self._is_watching:
            await self.cluster.observe()

    # Faults -----------------------------------------------------------------------------------------------------------

    async def inject(self, name: str, /, node: str, ms: str = "", clients: str = "off") -> str:
        """Inject the fault `name` into `node`, a zone or the comma-separated IDs of nodes. `ms` is its delay.

        Raises: ActionError if the lab did not start one of the nodes, or if the fault does not apply to them.
        """
        fault = FAULTS[name]
        names = node.split(",")
        nodes = [each["id"] for each in self._monitor.frame["nodes"] if each["id"] in names or each["zone"] == node]
        if not all(map(self.cluster.find_node, nodes)):
            raise ActionError("this node was not started by the lab")
        primaries: dict[str, str] = {}
        if fault.is_for_replicas:
            killed = self.list_faults()["killed"]
            entries = [self._monitor.sample.nodes[each].entry for each in nodes if each not in killed]
            primaries = {entry.id: str(entry.primary) for entry in entries if entry.primary is not None}
            nodes = list(primaries)
            if not nodes:
                raise ActionError("this node is not a replica that is running. Select one.")
        if fault.needs_delay:
            ms = ms or _DEFAULT_DELAY
        options = FaultOptions(parse_delay_ms(ms, fault) if ms else None, clients == "on", primaries)
        return "\n".join(await self.cluster.inject(name, nodes, options))

    async def heal(self) -> str:
        """End all network faults, resume the paused nodes and restart the dead ones.

        Raises: ActionError if a member still does not answer its clients. That is checked only during `watch`.
        """
        commands = await self.cluster.heal()
        if self._is_watching:
            await self.refresh()
            commands += await self.cluster.heal()  # A paused node could not report its other faults.
            if any(problems := await asyncio.gather(*map(self._explain_silence, self.cluster.members))):
                raise ActionError(" ".join([*filter(None, problems), "All other faults have ended."]))
        return "\n".join(commands) or "# There was no fault to end."

    async def _explain_silence(self, node: str) -> str:
        """Return "" if the member `node` answers a client, and otherwise what the user can do."""
        name = self._monitor.sample.nodes[node].name
        with suppress(NoReplyError), closing(AsyncConnection(self.cluster.members[node], self._access)) as connection:
            await connection.execute_all([("PING",)], REQUEST_TIMEOUT_S)
            return ""
        if self.cluster.find_node(node) is None:
            return f"{name} does not answer, and the lab did not start it. Start or resume it yourself."
        return f"{name} does not answer for an unknown reason, such as CLIENT PAUSE. Restart it."

    # Switches ---------------------------------------------------------------------------------------------------------

    async def switch_sync(self, state: str) -> str:
        """Turn synchronous replication "on" or "off" on all nodes."""
        return "\n".join(await self.cluster.update_nodes(SYNC_SETTINGS if state == "on" else ASYNC_SETTINGS))

    async def switch_full_coverage(self, state: str) -> str:
        """Turn `cluster-require-full-coverage` "on" or "off" on all nodes."""
        return "\n".join(await self.cluster.update_nodes({FULL_COVERAGE: "yes" if state == "on" else "no"}))

    async def set_memory_limit(self, maxmemory: int, policy: str) -> str:
        """Set `maxmemory`, in bytes, and `maxmemory-policy` on all nodes, also on those that start later.

        Raises: ActionError if a node fails.
        """
        try:
            return "\n".join(await self.cluster.update_nodes({"maxmemory": str(maxmemory), "maxmemory-policy": policy}))
        except (NoReplyError, NodeReplyError) as error:
            raise ActionError(f"Cannot set maxmemory: {error}") from None


def parse_delay_ms(text: str, fault: FaultDefinition) -> int:
    """Parse the delay of `fault`, such as "200ms" or "1s". A bare number is in milliseconds.

    Raises: ActionError unless it is a whole number of milliseconds from 1 to the lab's limit.
    """
    limit_ms = MAX_LAG_MS if fault.is_for_replicas else MAX_SLOW_MS
    with suppress(ValueError):
        delay_ms = parse_duration(text, "ms")
        if 1 <= delay_ms <= limit_ms and delay_ms == int(delay_ms):
            return int(delay_ms)
    raise ActionError(f"the delay must be a whole number of milliseconds from 1 to {limit_ms:,}")
