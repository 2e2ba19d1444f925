"""Brings a local cluster from "some nodes have been started" to "all are ready". Performs I/O: sockets and files.

The launcher runs this at its start, and a second `hashslot up` runs it for the nodes that are missing later. What a new
cluster does not need is imported where it is used.
"""

import os
import re
from collections.abc import Callable
from pathlib import Path

from hashslot.client.waiting import Deadline, poll
from hashslot.cluster.startup.saved_state import SavedState
from hashslot.formats.host_port import HostPort
from hashslot.formats.quantities import format_count
from hashslot.gossip.ids import NodeId
from hashslot.health.observed import ObservedNode, merge_observed_nodes
from hashslot.health.phases import DataProgress
from hashslot.health.readiness import explain_waiting_shard, find_stranded_shards
from hashslot.local.errors import LaunchError, StartInterrupted
from hashslot.local.launching import cluster_dir
from hashslot.local.launching.children import ChildNode
from hashslot.local.launching.cluster_setup import ClusterSetup
from hashslot.local.launching.readiness import ReadinessCheck, require_admission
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
_POLL_INTERVAL_S = 0.015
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
        self._deadline = Deadline(READY_TIMEOUT_S + _EXTRA_NODE_TIMEOUTS * setup.settings.cluster_node_timeout / 1000)
        self._last_reported = ""
        self._reported_at_s = 0.0

    def complete(self) -> dict[str, ObservedNode]:
        """Adopt the nodes that were left running, replace the lost ones, and wait until all are ready.

        Returns their states by node name. After a few seconds, reports what is still missing.

        Raises: LaunchError if a node exits, a shard needs an operator's decision or a wait times out; StartInterrupted
            if a stop is requested.
        """
        for child in self._setup.children:
            if child.is_left_running and not child.pid:
                self._adopt(child)
        if any(child.is_lost for child in self._setup.children):
            self._replace_lost_nodes()
        return self._wait_until_ready()

    def _check_wait(self, blocker: str, *, is_progressing: bool = False) -> None:
        """Check that the start can go on waiting for `blocker`, and report it if the wait has become long.

        Raises: LaunchError if a node has exited or the timeout has passed; StartInterrupted if a stop is requested.
        """
        setup, waited_s = self._setup, self._deadline.waited_s
        if self._should_stop():
            raise StartInterrupted
        if exit_message := next(filter(None, (child.check_exited() for child in setup.children)), ""):
            raise LaunchError(exit_message)
        if is_progressing:
            self._deadline.extend()
        if self._deadline.has_passed:
            self.has_timed_out = True
            raise LaunchError(
                f"The cluster is not usable after {waited_s:.0f} s: {blocker}. See {setup.directory}/*/node.log"
            )
        if waited_s >= _REPORT_WAIT_AFTER_S and is_worth_reporting(
            blocker, self._last_reported, waited_s - self._reported_at_s
        ):
            self._last_reported, self._reported_at_s = blocker, waited_s
            self._report(f"Waiting: {blocker}.")

    def _adopt(self, child: ChildNode) -> None:
        """Take over supervising the node process that already runs in the directory of `child`.

        If that process is shutting down or cannot be identified, wait until it has exited, and start a new one.
        """
        for _ in poll():
            if not cluster_dir.is_in_use(child.directory):
                self._start_node(child)
                return
            node = self._setup.observe(child.address)
            if node.pid and not node.is_shutting_down and _may_run_in(node.pid, child):
                child.pid, child.is_adopted = node.pid, True
                self._report(f"{child.name} is running already, and keeps its settings.")
                return
            require_admission(node)
            self._check_wait(f"a process that is stopping or does not answer still uses {child.directory}")

    def _replace_lost_nodes(self) -> None:
        """Start each node whose files are gone, as soon as it cannot overwrite a copy of its shard's data."""
        from hashslot.local.launching.replacement import ReplacementAction, list_complete_copies, plan_replacement

        setup, retries = self._setup, dict[NodeId, Deadline]()
        for _ in poll(interval_s=_SLOW_POLL_INTERVAL_S):
            if not (lost := {NodeId(child.id): child for child in setup.children if child.is_lost}):
                return
            members = [child for child in setup.children if not child.is_lost and not child.is_joining]
            nodes = {member.address: setup.observe(member.address) for member in members}
            observed = merge_observed_nodes(
                [*nodes.values(), *(setup.observe(each.address) for each in setup.external_members)]
            )
            states = dict(cluster_dir.read_saved_states(setup.directory))
            state = cluster_dir.choose_newest(list(states.values()))
            running = [child for child in members if child.pid]
            if silent := [child for child in running if not require_admission(nodes[child.address]).is_clustered]:
                self._check_wait(f"{silent[0].name} is not responding yet")
                continue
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
            if step.successor is not None and (step.node not in retries or retries[step.node].has_passed):
                if step.node not in retries:
                    self._report(f"{step.text}.")
                retries[step.node] = Deadline(_FAILOVER_RETRY_S)
                setup.observer.execute(step.successor, "CLUSTER", "FAILOVER", step.action.value)
            self._check_wait(step.text, is_progressing=any(member.is_loading for member in observed.reachable_nodes))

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
        self._deadline.extend()

    def _wait_until_ready(self) -> dict[str, ObservedNode]:
        """Wait until every node reports `cluster_state:ok` and every replica is in sync. Return their states by name.

        The timeout is suspended while a node loads its data or a full sync advances, and while waiting for a member that
        runs elsewhere, which only the user can start.
        """
        readiness, progress = ReadinessCheck(self._setup), DataProgress()
        survey = Deadline(_REPORT_WAIT_AFTER_S)
        shard_wait, is_progressing = "", False
        stranded: dict[str, HostPort] = {}
        for _ in poll(interval_s=_POLL_INTERVAL_S):
            if not (blocker := readiness.find_blocker()):
                break
            if survey.has_passed:
                nodes = readiness.observe_unready_nodes()
                before, stranded = stranded, find_stranded_shards(nodes)
                if stranded and stranded == before:  # One survey may catch a node that has yet to get its replica's news.
                    self._resolve_stranded_shards(stranded)
                    stranded = {}
                shard_wait = explain_waiting_shard(nodes)
                is_progressing = progress.advances(
                    is_loading=any(node.is_loading for node in nodes), synced_bytes=sum(node.synced_bytes for node in nodes)
                )
                survey = Deadline(_SURVEY_PERIOD_S)
            if readiness.is_waiting_for_external_node:
                self._check_wait(blocker, is_progressing=True)
            else:
                self._check_wait(shard_wait or blocker, is_progressing=is_progressing)
        return readiness.ready_nodes

    def _resolve_stranded_shards(self, stranded: dict[str, HostPort]) -> None:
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
            self._setup.observer.execute(best, "CLUSTER", "FAILOVER", "TAKEOVER")


def is_worth_reporting(blocker: str, reported: str, age_s: float) -> bool:
    """Return whether to report `blocker`, `age_s` after the one `reported`. A new percentage alone is reported seldom."""
    if _PERCENTAGE.sub("", blocker) != _PERCENTAGE.sub("", reported):
        return True
    return blocker != reported and age_s >= _PROGRESS_PERIOD_S


def describe_origin(setup: ClusterSetup, statuses: dict[str, ObservedNode]) -> str:
    """Return whether the start has created the cluster or resumed it, with its keys. `statuses` has its ready nodes."""
    if setup.is_new:
        return f"Created a new, empty cluster in {setup.directory}."
    total = sum(node.keys or 0 for node in statuses.values() if node.is_primary)
    place = " on its local primaries" if setup.external_members else ""
    return f"Resumed the cluster in {setup.directory}, with {format_count(total, 'key')}{place}."


def wait_for_node_id(setup: ClusterSetup, child: ChildNode) -> str:
    """Wait until the new node `child` responds, and return the ID that it has chosen.

    Raises: LaunchError if it exits or does not respond in time.
    """
    for _ in poll(READY_TIMEOUT_S, _POLL_INTERVAL_S):
        if node_id := require_admission(setup.observe(child.address)).id:
            return node_id
        if exit_message := child.check_exited():
            raise LaunchError(exit_message)
    raise LaunchError(f"The new node {child.name} does not respond. See {child.log_path}")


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
    for _ in poll(_SETTLE_S, _SLOW_POLL_INTERVAL_S):
        summary = setup.observer.check_health((child.address.ip, child.address.port) for child in setup.children)
        if not summary.reason:
            break
    return summary.health, summary.reason
