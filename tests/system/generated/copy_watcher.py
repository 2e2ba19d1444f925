"""Reports takeovers, acknowledged writes and full syncs to `copy_promises.py`.

It goes by the log lines that match Redis's, the lists that the nodes hold, and what CLUSTER NODES would show. It knows
nothing of how nodes rank their copies. A file counts by what its node loads from it.
"""

import math
from collections import defaultdict
from collections.abc import Collection, Iterable

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.slots import key_slot
from hashslot.verify.history import Outcome
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.support.simulated.platform import SimulatedPlatform
from tests.system.generated.copy_promises import CopyPromises, Takeover
from tests.system.generated.promises import History
from tests.system.generated.recorded_clients import KEYS
from tests.system.generated.world import World

_SLOTS = {key: key_slot(key.encode()) for key in KEYS}
_INTERVAL_S = 0.05


class CopyWatcher:
    """Watches the members of one cluster on the simulated platform, and ends the run at the first finding."""

    def __init__(self, world: World, platform: SimulatedPlatform, history: History, damaged: Collection[Host] = ()) -> None:
        """`damaged` always has the hosts whose files an operator has changed. No others may find theirs too old."""
        self._damaged = damaged
        self._world = world
        self._platform = platform
        self._get_view = platform.get_cluster_view
        self._history = history
        self._answer_s = 0.5 + world.node_timeout_s / 4
        """How long a host must have been present to count as reachable."""
        self._promises: defaultdict[str, CopyPromises] = defaultdict(CopyPromises)
        self._handover_numbers: dict[str, int] = {}
        self._operation_count = 0
        self._stopped_s: defaultdict[Host, float] = defaultdict(lambda: -math.inf)
        self._disturbed_s: defaultdict[Host, float] = defaultdict(lambda: -math.inf)
        """When each host was last paused, partitioned from a running host, or unknown to one."""
        self._active_processes: dict[Host, ClusterMachine] = {}
        """The latest process of each host that has led its shard or synced, by its cluster state."""

    def start(self) -> None:
        """Begin to watch a healthy cluster."""
        self._active_processes = {host: self._get_view(host) for host in self._list_members()}
        self._platform.log_listeners.append(self._on_log)
        self._platform.observe_regularly(_INTERVAL_S, self._update)

    def give_up(self, keys: Iterable[str]) -> None:
        """Allow any copy of `keys` to win, as far as their present values go."""
        for key in keys:
            self._promises.pop(key, None)

    def clear_history(self) -> None:
        """Empty the list of the clients' operations, whose values stay promised."""
        self._update()
        self._history.operations.clear()
        self._operation_count = 0

    # Observations -----------------------------------------------------------------------------------------------------

    def _list_members(self) -> list[Host]:
        return [host for host in self._world.hosts if host.is_member]

    def _update(self) -> None:
        self._update_presence()
        self._update_slots()
        for operation in self._history.operations[self._operation_count :]:
            if operation.is_write and operation.outcome is Outcome.OK:
                owner = self._find_owner(operation.key)
                if owner is not None and owner.name == operation.node:  # A replaced primary's history is abandoned.
                    self._promises[operation.key].on_acknowledged(owner.name, operation.value)
        self._operation_count = len(self._history.operations)

    def _update_presence(self) -> None:
        running = self._world.list_members()
        for host in self._world.hosts:
            if host not in running:
                self._stopped_s[host] = self._world.now_s
            elif self._platform.is_paused(host) or not all(self._is_in_contact(host, other) for other in running):
                self._disturbed_s[host] = self._world.now_s

    def _is_in_contact(self, host: Host, other: Host) -> bool:
        can_connect = self._platform.network.can_connect
        is_known = host.node_id in self._get_view(other).members and other.node_id in self._get_view(host).members
        return is_known and can_connect(host.ip, other.ip) and can_connect(other.ip, host.ip)

    def _update_slots(self) -> None:
        """Give up each key whose slot is moving or has moved, because the copy without it may then be the better one."""
        views = [self._get_view(host) for host in self._list_members()]
        for key, slot in _SLOTS.items():
            number = max((view.handovers.table.get_number(slot) for view in views), default=0)
            is_open = any(slot in view.slotmap.migrating or slot in view.slotmap.importing for view in views)
            if is_open or number != self._handover_numbers.get(key):
                self.give_up([key])
            self._handover_numbers[key] = number

    def _list_shard_keys(self, host: Host) -> list[str]:
        """Return the keys that the shard of `host` owns in its view, unless it has missed their latest handover."""
        view = self._get_view(host)
        return [
            key
            for key, slot in _SLOTS.items()
            if view.slot_owner(slot) is view.shard_primary(view.myself)
            and view.handovers.table.get_number(slot) == self._handover_numbers[key]
        ]

    def _find_owner(self, key: str) -> Host | None:
        """Return the host that claims the slot of `key` with the highest epoch."""
        primaries = [host for host in self._list_members() if self._get_view(host).myself.is_primary]
        claimants = [host for host in primaries if key in self._list_shard_keys(host)]
        return max(claimants, key=lambda host: self._get_view(host).myself.config_epoch, default=None)

    def _find_primary(self, host: Host) -> Host | None:
        """Return the host that `host` follows, or `host` itself if it is a primary."""
        view = self._get_view(host)
        return next((other for other in self._list_members() if other.node_id == view.shard_primary(view.myself).id), None)

    def _list_reachable(self, host: Host) -> list[Host]:
        """Return the other hosts of the shard of `host` that have had time to answer."""
        since_s = self._world.now_s - self._answer_s
        shard_name = self._get_view(host).shard_name
        return [
            other
            for other in self._world.list_members()
            if other is not host
            and self._get_view(other).shard_name == shard_name
            and max(self._stopped_s[other], self._disturbed_s[other]) < since_s
        ]

    def _has_only_files(self, host: Host) -> bool:
        return self._active_processes.get(host) is not self._get_view(host)

    def _read_values(self, host: Host, key: str) -> frozenset[int]:
        return frozenset(map(int, self._platform.read_list(host, key.encode())))

    # Events -----------------------------------------------------------------------------------------------------------

    def _on_log(self, name: str, line: str) -> None:
        host = next((host for host in self._list_members() if host.name == name), None)
        if host is None:
            return
        if "files are older than the cluster's record" in line:
            self._world.counts["older files noticed"] += 1
            if host not in self._damaged:
                self._world.actors.report(Finding("false alarm", f"{name} has its own files, but has logged: {line}"))
        is_restarted_primary = self._get_view(host).myself.is_primary and self._has_only_files(host)
        if "Failover election won" in line or (is_restarted_primary and "Cluster state changed: ok" in line):
            self._on_takeover(host)
        elif "Full resync from master" in line:
            self._on_full_sync(host)
        elif "Successful partial resynchronization" not in line:
            return
        self._active_processes[host] = self._get_view(host)

    def _on_takeover(self, host: Host) -> None:
        """Report that `host` is about to be promoted, or to serve for the first time since its start."""
        self._update()
        primary = self._find_primary(host)
        reachable = self._list_reachable(host)
        is_after_restart = primary in (host, *reachable) and self._has_only_files(primary)
        is_from_file = self._has_only_files(host)
        if self._world.is_synchronous or self._get_view(host).manual_failover.deadline_ms:
            reachable = []  # The in-sync set or the operator has chosen the copy.
            is_from_file = False
        names = [other.name for other in reachable]
        for key in self._list_shard_keys(host):
            if primary is not host or self._find_owner(key) is host:
                values = self._read_values(host, key)
                takeover = Takeover(host.name, self._world.now_s, values, names, is_after_restart, is_from_file)
                self._promises[key].on_takeover(takeover)
        self._world.counts["takeovers beside another copy after a restart"] += is_after_restart and bool(reachable)

    def _on_full_sync(self, host: Host) -> None:
        """Judge the full sync that is about to replace the data of `host`."""
        self._update()
        primary = self._find_primary(host)
        if primary is None or self._world.is_synchronous:
            return
        is_early = self._has_only_files(primary) and self._disturbed_s[host] < self._world.now_s - self._answer_s
        for key in self._list_shard_keys(primary):
            promises = self._promises[key]
            sync = (host.name, self._read_values(host, key), self._read_values(primary, key))
            finding = promises.judge_sync(*sync)
            if finding is None and is_early:
                finding = promises.judge_early_sync(*sync)
            if finding is not None:
                self._world.note(f"a full sync replaces {key} on {host.name}")
                self._world.actors.report(finding)
                return
