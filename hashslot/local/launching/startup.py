"""Brings a local cluster from "some nodes have been started" to "all are ready". Performs I/O: sockets and files.

The launcher runs this at its start, and a second `hashslot up` runs it for the nodes that are missing later. What a new
cluster does not need is imported where it is used.
"""

import os
import re
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

from hashslot.cluster.startup.saved_state import SavedState
from hashslot.formats.quantities import format_count
from hashslot.gossip.ids import NodeId
from hashslot.health.node_status import StatusFields, explain_waiting_shard, find_stranded_shards
from hashslot.local.errors import LaunchError, StartInterrupted
from hashslot.local.launching import cluster_dir
from hashslot.local.launching.children import ChildNode
from hashslot.local.launching.cluster_setup import ClusterSetup
from hashslot.local.launching.readiness import ReadinessCheck, require_admission
from hashslot.local.probe import StatusProbe
from hashslot.node.base.files import write_atomically
from hashslot.node.runtime import kept_settings

READY_TIMEOUT_S = 30.0
_EXTRA_NODE_TIMEOUTS = 3
"""Node timeouts added to the startup timeout. A node flagged FAIL is cleared only after two node timeouts."""
_REPORT_WAIT_AFTER_S = 2.0
"""Shorter waits are not reported to the user."""
_PROGRESS_PERIOD_S = 10.0
_PERCENTAGE = re.compile(r"[\d.]+ %")
_SURVEY_PERIOD_S = 1.0
"""How often all nodes are asked whether their shard waits, once the start has become slow."""
_POLL_INTERVAL_S = 0.01
_SLOW_POLL_INTERVAL_S = 0.1
_FAILOVER_RETRY_S = 6.0
"""A manual failover is abandoned after five seconds."""
_SETTLE_S = 3.0
"""How long gossip may take to tell all nodes that the others are back."""


class ClusterStartup:
    """Completes the start of the nodes in one `ClusterSetup`."""

    def __init__(
        self,
        setup: ClusterSetup,
        start_node: Callable[[ChildNode], None],
        should_stop: Callable[[], bool],
        report: Callable[[str], None],
    ) -> None:
        """Create the helper that starts any remaining nodes of the cluster `setup`, and waits until all are ready.

        `start_node` starts a node and sets its `pid`. `should_stop` returns whether to give up, and `report` is called with
        messages for the user.
        """
        self._setup, self._start_node, self._should_stop, self._report = setup, start_node, should_stop, report
        self.has_timed_out = False
        self._waiting_since = time.monotonic()
        self._last_reported = ""
        self._reported_at = 0.0

    def complete(self) -> dict[str, StatusFields]:
        """Adopt the nodes that were left running, replace the lost ones, and wait until all are ready.

        Returns their INFO fields by node name. After a few seconds, reports what is still missing.

        Raises: LaunchError if a node exits, a shard needs an operator's decision or a wait times out; StartInterrupted
            if a stop is requested.
        """
        for child in self._setup.children:
            if child.is_left_running and not child.pid:
                self._adopt(child)
        if any(child.is_lost for child in self._setup.children):
            self._replace_lost_nodes()
        return self._wait_until_ready()

    def _pause(self, blocker: str, duration_s: float = _POLL_INTERVAL_S, *, has_limit: bool = True) -> None:
        """Sleep briefly because of `blocker`, and report it if the wait has become long.

        The time counts toward the timeout only if the wait `has_limit`.

        Raises: LaunchError if a node has exited or the timeout has passed; StartInterrupted if a stop is requested.
        """
        setup = self._setup
        if self._should_stop():
            raise StartInterrupted
        if exit_message := next(filter(None, (child.check_exited() for child in setup.children)), ""):
            raise LaunchError(exit_message)
        waited_s = time.monotonic() - self._waiting_since
        if not has_limit:
            self._waiting_since = time.monotonic() - min(waited_s, _REPORT_WAIT_AFTER_S)
        elif waited_s > READY_TIMEOUT_S + _EXTRA_NODE_TIMEOUTS * setup.settings.cluster_node_timeout / 1000:
            self.has_timed_out = True
            raise LaunchError(
                f"The cluster is not usable after {waited_s:.0f} s: {blocker}. See {setup.directory}/*/node.log"
            )
        if waited_s >= _REPORT_WAIT_AFTER_S and is_worth_reporting(
            blocker, self._last_reported, time.monotonic() - self._reported_at
        ):
            self._last_reported = blocker
            self._reported_at = time.monotonic()
            self._report(f"Waiting: {blocker}.")
        time.sleep(duration_s)

    def _adopt(self, child: ChildNode) -> None:
        """Take over supervising the node process that already runs in the directory of `child`.

        If that process is shutting down or cannot be identified, wait until it has exited, and start a new one.
        """
        with closing(self._setup.open_probe(child.address)) as probe:
            while cluster_dir.is_in_use(child.directory):
                server = probe.fetch_server_info()
                pid = int(server.get("process_id", 0))
                if pid and "shutdown_in_milliseconds" not in server and _may_run_in(pid, child):
                    child.pid, child.is_adopted = pid, True
                    self._report(f"{child.name} is running already, and keeps its settings.")
                    return
                require_admission(child.name, probe.fetch_status())
                self._pause(f"a process that is stopping or does not answer still uses {child.directory}")
        self._start_node(child)

    def _replace_lost_nodes(self) -> None:
        """Start each node whose files are gone, as soon as it cannot overwrite a copy of its shard's data."""
        from hashslot.health.summary import build_observed_cluster
        from hashslot.local.launching.replacement import ReplacementAction, list_complete_copies, plan_replacement

        setup, retry_at = self._setup, dict[NodeId, float]()
        while lost := {NodeId(child.id): child for child in setup.children if child.is_lost}:
            statuses = dict(self._fetch_statuses())
            states = dict(cluster_dir.read_saved_states(setup.directory))
            state = cluster_dir.choose_newest(list(states.values()))
            running = [child for child in setup.children if child.pid and not child.is_joining]
            if silent := [child for child in running if not statuses[child.address.ip, child.address.port].get("nodes")]:
                require_admission(silent[0].name, statuses[silent[0].address.ip, silent[0].address.port])
                self._pause(f"{silent[0].name} is not responding yet", _SLOW_POLL_INTERVAL_S)
                continue
            observed = build_observed_cluster(statuses)
            left_running = [child.id for child in setup.children if child.is_left_running]
            own_states = {NodeId(child.id): states[child.directory] for child in running if child.directory in states}
            step = plan_replacement(lost.keys(), left_running, list_complete_copies(own_states, state), observed, state)
            if step.loss and not setup.requested.accept_data_loss:
                raise LaunchError(
                    f"{lost[step.node].directory} is missing, and {step.loss}. Put that directory back. To continue "
                    "without it, add --accept-data-loss."
                )
            if step.action is ReplacementAction.START:
                assert step.state is not None
                self._start_empty(lost[step.node], step.state, step.text)
                continue
            if step.successor is not None and time.monotonic() >= retry_at.get(step.node, 0):
                if step.node not in retry_at:
                    self._report(f"{step.text}.")
                retry_at[step.node] = time.monotonic() + _FAILOVER_RETRY_S
                with closing(StatusProbe(step.successor.name, step.successor.port, setup.login, setup.tls_context)) as probe:
                    probe.fail_over(step.action.value)
            is_loading = any(member.is_loading for member in observed.reachable_nodes)
            self._pause(step.text, _SLOW_POLL_INTERVAL_S, has_limit=not is_loading)

    def _fetch_statuses(self) -> Iterator[tuple[tuple[str, int], StatusFields]]:
        """Query each cluster member, except those that are joining or have lost their files. Yield (address, status)."""
        setup = self._setup
        local = [child.address for child in setup.children if not child.is_lost and not child.is_joining]
        for address in (*local, *(member.address for member in setup.external_members)):
            with closing(setup.open_probe(address)) as probe:
                yield (address.ip, address.port), probe.fetch_status()

    def _start_empty(self, child: ChildNode, state: SavedState, role: str) -> None:
        """Start the node `child`, whose directory was lost, without data and with `state` as its nodes.conf.

        `role` describes the node's role in the message to the user. A replica gets the settings that its primary has kept.
        """
        primary_id = next(node.primary for node in state.nodes if node.id == child.id)
        primary_dirs = [other.directory for other in self._setup.children if other.id == primary_id]
        kept = [path / kept_settings.FILE_NAME for path in primary_dirs]
        try:
            cluster_dir.write_nodes_conf(child.directory, state, NodeId(child.id))
            for path in filter(Path.exists, kept):
                write_atomically(child.directory / path.name, path.read_bytes(), 0o600)
        except OSError as error:
            raise LaunchError(f"Cannot create {child.directory}: {error.strerror}.") from error
        self._report(f"{child.directory} was missing, so its node starts without data, {role}.")
        child.is_lost = False
        self._start_node(child)
        self._waiting_since = time.monotonic()

    def _wait_until_ready(self) -> dict[str, StatusFields]:
        """Wait until every node reports `cluster_state:ok` and every replica is in sync. Return INFO fields by node name.

        The timeout is suspended while a node loads its data or a full sync advances, and while waiting for a member that
        runs elsewhere, which only the user can start.
        """
        setup = self._setup
        members = {child.address: child.pid for child in setup.children if not child.is_joining}
        readiness = ReadinessCheck(
            members, setup.external_members, setup.login, setup.tls_context, setup.settings.target_sync_replicas
        )
        shard_wait, is_loading = "", False
        survey_at = time.monotonic() + _REPORT_WAIT_AFTER_S
        stranded: dict[str, str] = {}
        most_synced_bytes = 0  # A sync that fails and begins again does not advance.
        while blocker := readiness.find_blocker():
            if time.monotonic() >= survey_at:
                statuses = readiness.fetch_unready_statuses()
                before, stranded = stranded, find_stranded_shards(statuses)
                if stranded and stranded == before:  # One survey may catch a node that has yet to get its replica's news.
                    self._resolve_stranded_shards(readiness, stranded)
                    stranded = {}
                shard_wait = explain_waiting_shard(statuses)
                synced_bytes = sum(int(status.get("master_sync_read_bytes", 0)) for status in statuses.values())
                is_loading = any(status.get("loading") == "1" for status in statuses.values())
                is_loading |= synced_bytes > most_synced_bytes
                most_synced_bytes = max(most_synced_bytes, synced_bytes)
                survey_at = time.monotonic() + _SURVEY_PERIOD_S
            if readiness.is_waiting_for_external_node:
                self._pause(blocker, has_limit=False)
            else:
                self._pause(shard_wait or blocker, has_limit=not is_loading)
        return readiness.statuses

    def _resolve_stranded_shards(self, readiness: ReadinessCheck, stranded: dict[str, str]) -> None:
        """Force each synchronous shard in `stranded` to serve, although no node is known to have all its writes.

        `stranded` maps each such shard's primary to the node with the most data, which takes over.

        Raises: LaunchError unless the user has accepted that this may lose acknowledged writes.
        """
        if not self._setup.requested.accept_data_loss:
            raise LaunchError(
                f"The synchronous shards of {', '.join(stranded)} wait, because none of their nodes is known to have all "
                "acknowledged writes. That follows a start without the nodes' latest files, or a power loss while they "
                "ran without `appendfsync always`. To serve the data as it is, start again with --accept-data-loss."
            )
        for best in stranded.values():
            self._report(f"{best} serves its shard with the data that it has, which may lack acknowledged writes.")
            readiness.take_over(best)


def is_worth_reporting(blocker: str, reported: str, age_s: float) -> bool:
    """Return whether to report `blocker`, `age_s` after the one `reported`. A new percentage alone is reported seldom."""
    if _PERCENTAGE.sub("", blocker) != _PERCENTAGE.sub("", reported):
        return True
    return blocker != reported and age_s >= _PROGRESS_PERIOD_S


def describe_origin(setup: ClusterSetup, statuses: dict[str, StatusFields]) -> str:
    """Return whether the start has created the cluster or resumed it, with its keys. `statuses` has its ready nodes."""
    if setup.is_new:
        return f"Created a new, empty cluster in {setup.directory}."
    total = 0
    for child in setup.children:
        if statuses[child.name]["role"] == "master":
            with closing(setup.open_probe(child.address)) as probe:
                if (count := probe.fetch_key_count()) is None:
                    return f"Resumed the cluster in {setup.directory}."
            total += count
    place = " on its local primaries" if setup.external_members else ""
    return f"Resumed the cluster in {setup.directory}, with {format_count(total, 'key')}{place}."


def wait_for_node_id(setup: ClusterSetup, child: ChildNode) -> str:
    """Wait until the new node `child` responds, and return the ID that it has chosen.

    Raises: LaunchError if it exits or does not respond in time.
    """
    deadline = time.monotonic() + READY_TIMEOUT_S
    with closing(setup.open_probe(child.address)) as probe:
        while not (node_id := (status := probe.fetch_status()).get("id")):
            require_admission(child.name, status)
            if (exit_message := child.check_exited()) or time.monotonic() > deadline:
                raise LaunchError(exit_message or f"The new node {child.name} does not respond. See {child.log_path}")
            time.sleep(_POLL_INTERVAL_S)
    return node_id


def _may_run_in(pid: int, child: ChildNode) -> bool:
    """Return whether the process `pid` has the directory of `child` as its working directory. Always true without /proc.

    A node in another container reports a process ID that means a different process here.
    """
    try:
        return not os.path.isdir("/proc/self") or os.path.samefile(f"/proc/{pid}/cwd", child.directory)
    except OSError:
        return False


def judge_started_cluster(setup: ClusterSetup) -> tuple[str, str]:
    """Return the health of the cluster, whose local nodes are ready, and the reason unless it is "healthy"."""
    if setup.is_new:  # All its members are ready nodes, which were given the same topology and have never had a key.
        return "healthy", ""
    from hashslot.local.survey import survey_health

    addresses = [(child.address.ip, child.address.port) for child in setup.children]
    deadline = time.monotonic() + _SETTLE_S
    while True:
        summary = survey_health(addresses, [setup.login], setup.tls_context)
        if not summary.reason or time.monotonic() > deadline:
            return summary.health, summary.reason
        time.sleep(_SLOW_POLL_INTERVAL_S)
