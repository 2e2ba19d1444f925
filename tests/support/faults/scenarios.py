"""Faults on real processes. Each is a function that acts on a `Trial`."""

import signal
import socket
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

from hashslot.client.replies import Address, ReplyReader, encode_requests
from hashslot.cluster.slots import key_slot
from tests.support.faults.migrations import find_agreed_owner, start_migration, wait_for_phase
from tests.support.faults.trial import FaultScenario, Trial
from tests.support.patience import scale_timeout
from tests.support.processes.cluster import NODES, PRIMARIES, WAIT_S, key_in_shard, tag_of
from tests.support.processes.polling import until

SCENARIOS: dict[str, FaultScenario] = {}
"""The scenarios with an AOF. docs/durability.md shows the results of some."""
SCENARIOS_WITHOUT_AOF: dict[str, FaultScenario] = {}

_BULK_MEGABYTES = 20
"""More than the socket buffers between two nodes hold."""
_QUEUED_WRITES = 5000
_FLOOD_DEPTH = 500
_Injector = Callable[[Trial], None]


def _scenario(description: str, **needs: Any) -> Callable[[_Injector], _Injector]:
    """Return a decorator that registers a function as a scenario. The arguments are those of `FaultScenario`."""

    def register(inject: _Injector) -> _Injector:
        scenario = FaultScenario(inject, description, **needs)
        scenarios = SCENARIOS if scenario.has_aof else SCENARIOS_WITHOUT_AOF
        scenarios[inject.__name__.replace("_", "-")] = scenario
        return inject

    return register


def _wait_for_takeover(trial: Trial) -> None:
    """Wait until the replica has acknowledged a write that was sent after this call."""
    began_s = time.monotonic()
    until(lambda: trial.workload.last_ack_s[trial.replica] > began_s, "replaced", WAIT_S)


# Kills and pauses -----------------------------------------------------------------------------------------------------


@_scenario("The primary is killed")
@_scenario("The primary is killed", has_aof=False)
def kill_primary(trial: Trial) -> None:
    trial.nodes.kill(trial.primary)
    trial.workload.wait_for_writes()


@_scenario("The replica is killed")
def kill_replica(trial: Trial) -> None:
    trial.nodes.kill(trial.replica)
    trial.workload.wait_for_writes()


@_scenario("The primary is killed and restarts at once")
@_scenario("The primary is killed and restarts at once", has_aof=False)
def restart_primary(trial: Trial) -> None:
    trial.nodes.kill(trial.primary)


@_scenario("All nodes are killed and restart at once")
def kill_all(trial: Trial) -> None:
    trial.nodes.kill(*trial.nodes.all)


@_scenario("The primary is paused until it has been replaced")
def pause_primary(trial: Trial) -> None:
    trial.nodes.signal(trial.primary, signal.SIGSTOP)
    _wait_for_takeover(trial)
    trial.nodes.signal(trial.primary, signal.SIGCONT)


@_scenario("The same, and it finds thousands of queued writes when it resumes", has_aof=False)
def pause_primary_with_queued_writes(trial: Trial) -> None:
    with trial.workload.connect(trial.primary, scale_timeout(30)) as queue:
        assert list(queue.send([("PING",)])) == [b"PONG"]
        trial.nodes.signal(trial.primary, signal.SIGSTOP)
        queued = trial.workload.send_writes(queue, 0, _QUEUED_WRITES, b"")
        assert not queue.error, queue.error
        _wait_for_takeover(trial)
        trial.nodes.signal(trial.primary, signal.SIGCONT)
        list(queued)  # This records the replies in the history.
        assert "timed out" not in str(queue.error), "the resumed node has neither answered nor closed the connection"


def _increment_until_disconnected(address: Address, key: bytes) -> int:
    """Send pipelines of INCR `key` until the connection ends, and return the highest value that was acknowledged."""
    requests = encode_requests([("INCR", key)]) * _FLOOD_DEPTH
    reader = ReplyReader()
    highest = 0
    with socket.create_connection(address, WAIT_S) as connection, suppress(OSError):
        while True:
            connection.sendall(requests)
            while (replies := reader.take(_FLOOD_DEPTH)) is None:
                reader.feed(connection.recv(1 << 16))
            highest = _find_last_count(replies, highest)
    return _find_last_count(reader.take_all(), highest)


def _find_last_count(replies: Sequence[object], default: int) -> int:
    return next((reply for reply in reversed(replies) if isinstance(reply, int)), default)


@_scenario("The primary is killed while a client has hundreds of writes in flight", has_aof=False)
def kill_flooded_primary(trial: Trial) -> None:
    """That client increments a counter, because recording each write in the history would slow it down."""
    key = key_in_shard(0)
    with ThreadPoolExecutor(1) as pool:
        increments = pool.submit(_increment_until_disconnected, trial.nodes.addresses[trial.primary], key)
        try:
            trial.workload.wait_for_writes(500)
        finally:
            trial.nodes.kill(trial.primary)  # This also ends the increments.
    _wait_for_takeover(trial)
    kept = int(trial.nodes.execute(trial.replica, "GET", key) or 0)
    assert 0 < increments.result() <= kept, f"{increments.result()} increments were acknowledged, and {kept} are kept"


@_scenario("The primary is killed while the other voters run only in short bursts", has_aof=False)
def stuttering_voters(trial: Trial) -> None:
    nodes = trial.nodes
    voters = [nodes.primary_of(shard) for shard in range(1, PRIMARIES)]
    timeout_s = nodes.timeout_ms / 1000

    def is_replaced_after_a_pause() -> bool:
        for voter in voters:
            nodes.signal(voter, signal.SIGSTOP)
        time.sleep(0.85 * timeout_s)
        for voter in voters:
            nodes.signal(voter, signal.SIGCONT)
        return bool(nodes.info(trial.replica)["role"] == "master")

    nodes.kill(trial.primary)
    until(is_replaced_after_a_pause, "replaced", WAIT_S, interval_s=0.2 * timeout_s)


# A replica that is behind ---------------------------------------------------------------------------------------------


def _kill_primary_of_paused_replica(trial: Trial, padding: bytes, writes: int) -> None:
    trial.nodes.signal(trial.replica, signal.SIGSTOP)
    trial.workload.padding = padding
    trial.workload.wait_for_writes(writes)
    trial.nodes.kill(trial.primary)
    trial.workload.padding = b""
    trial.nodes.signal(trial.replica, signal.SIGCONT)
    trial.allow_takeover(trial.replica)


@_scenario("The replica is paused for 5,000 writes of 100 bytes, then the primary is killed")
def paused_replica(trial: Trial) -> None:
    _kill_primary_of_paused_replica(trial, bytes(100), 5000)


@_scenario("The same with 1,000 writes of 20 kB", loses_if_asynchronous=True)
def lagging_replica(trial: Trial) -> None:
    _kill_primary_of_paused_replica(trial, bytes(20_000), 1000)


def _restart_replica_empty(trial: Trial) -> None:
    trial.nodes.kill(trial.replica)
    trial.nodes.delete_data(trial.replica)
    trial.nodes.start(trial.replica)


def _resync_replica(trial: Trial) -> None:
    """Restart the replica without data, and return as soon as it reports the end of its full sync."""
    _restart_replica_empty(trial)
    until(lambda: trial.nodes.info(trial.replica)["master_link_status"] == "up", "synced", WAIT_S)


@_scenario(
    "The primary is killed just as the replica's full sync ends", loses_if_asynchronous=True, megabytes=_BULK_MEGABYTES
)
def kill_after_sync(trial: Trial) -> None:
    _resync_replica(trial)
    trial.nodes.kill(trial.primary)
    trial.allow_takeover(trial.replica)


# Restarts with outdated files -----------------------------------------------------------------------------------------


def _restart_stale_node_first(trial: Trial, stale: int, current: int) -> None:
    """Let `current` accept writes while `stale` is down, then kill it and start `stale`."""
    trial.workload.wait_for_writes(500)
    trial.nodes.kill(current)
    trial.nodes.start(stale)
    trial.allow_takeover(stale)


@_scenario("The replica is killed, later the primary; the replica restarts first")
def stale_replica(trial: Trial) -> None:
    trial.nodes.kill(trial.replica)
    _restart_stale_node_first(trial, trial.replica, trial.primary)


@_scenario("The same, but the replica was shut down cleanly")
def stale_replica_after_shutdown(trial: Trial) -> None:
    trial.nodes.signal(trial.replica, signal.SIGTERM)
    _restart_stale_node_first(trial, trial.replica, trial.primary)


@_scenario("The same, but the replica was killed during a full sync", megabytes=2, needs_hosts=True)
def stale_replica_after_partial_load(trial: Trial) -> None:
    trial.hosts.limit_input(trial.replica, mbit_per_s=8)
    _restart_replica_empty(trial)
    until(lambda: trial.nodes.info(trial.replica)["master_sync_in_progress"], "in its full sync", WAIT_S)
    trial.nodes.kill(trial.replica)
    trial.hosts.limit_input(trial.replica, mbit_per_s=1000)
    _restart_stale_node_first(trial, trial.replica, trial.primary)


@_scenario("The primary is killed, later its successor; the old primary restarts first")
def stale_primary(trial: Trial) -> None:
    trial.nodes.kill(trial.primary)
    _restart_stale_node_first(trial, trial.primary, trial.replica)


def _promote_new_replica(trial: Trial) -> None:
    """Run CLUSTER FAILOVER on a replica whose AOF does not have the data of its full sync yet."""
    _resync_replica(trial)
    requested_s = 0.0

    def is_promoted() -> bool:
        nonlocal requested_s
        if trial.nodes.info(trial.replica)["role"] == "master":
            return True
        if time.monotonic() > requested_s + 1:  # An attempt can fail while the primary still sees the replica as failed.
            trial.nodes.execute(trial.replica, "CLUSTER", "FAILOVER")
            requested_s = time.monotonic()
        return False

    until(is_promoted, "promoted", WAIT_S)


@_scenario("A replica is promoted right after its full sync; all nodes are killed at once", megabytes=_BULK_MEGABYTES)
def early_promotion(trial: Trial) -> None:
    _promote_new_replica(trial)
    trial.nodes.kill(*trial.nodes.all)


@_scenario("The same, but they are killed after its first write", megabytes=_BULK_MEGABYTES)
def early_promotion_and_write(trial: Trial) -> None:
    began_s = time.monotonic()
    _promote_new_replica(trial)
    until(lambda: trial.workload.last_ack_s[trial.replica] > began_s, "accepting writes", WAIT_S)
    trial.nodes.kill(*trial.nodes.all)


# Slot migration -------------------------------------------------------------------------------------------------------


def _migrate(trial: Trial, target: int, phase: str, interval_s: float = 0.0) -> None:
    """Start migrating the workload's slot to `target`, and return when the migration has reached `phase` or ended."""
    trial.add_clients(target % PRIMARIES)
    start_migration(trial.nodes, trial.primary, target, key_slot(tag_of(0)))
    wait_for_phase(trial.nodes, trial.primary, phase, interval_s)


@_scenario("A slot migrates to a primary whose replica is paused; that primary is killed", megabytes=_BULK_MEGABYTES)
def migration_to_lagging_shard(trial: Trial) -> None:
    target = trial.nodes.primary_of(1)
    replica = (target + PRIMARIES) % NODES
    trial.nodes.signal(replica, signal.SIGSTOP)
    _migrate(trial, target, "success", interval_s=0.05)
    trial.workload.wait_for_writes()
    trial.nodes.kill(target)
    trial.nodes.signal(replica, signal.SIGCONT)
    trial.allow_takeover(replica)


@_scenario("The source of a migration is killed during the handover and restarts at once", megabytes=1)
def restart_source(trial: Trial) -> None:
    _migrate(trial, trial.nodes.primary_of(1), "failover-granted")
    trial.nodes.kill(trial.primary)


@_scenario("The same with all nodes", megabytes=1)
def kill_all_in_handover(trial: Trial) -> None:
    _migrate(trial, trial.nodes.primary_of(1), "failover-granted")
    trial.nodes.kill(*trial.nodes.all)


def _kill_side_of_migration(trial: Trial, side: str, phase: str) -> None:
    """Kill the source or the target in `phase`, and start it after its replacement. Both shards must agree on the owner."""
    nodes = trial.nodes
    target = nodes.primary_of(1)
    victim = trial.primary if side == "source" else target
    _migrate(trial, target, phase)
    nodes.kill(victim)
    until(lambda: nodes.info((victim + PRIMARIES) % NODES)["role"] == "master", "replaced", WAIT_S)
    nodes.start(victim)
    members = [*nodes.nodes_of(0), *nodes.nodes_of(1)]
    until(lambda: find_agreed_owner(nodes, members, key_slot(tag_of(0))), "agreed on one owner", WAIT_S)


SCENARIOS_WITHOUT_AOF |= {
    f"kill-{side}-{phase}": FaultScenario(
        partial(_kill_side_of_migration, side=side, phase=phase),
        f"The {side} of a migration is killed when the source's job has the state {phase}",
        megabytes=2,
        has_aof=False,
    )
    for side in ("source", "target")
    for phase in ("snapshotting", "replicating", "failover-paused", "failover-granted", "success")
}


# Partitions and full disks --------------------------------------------------------------------------------------------


@_scenario(
    "The primary is partitioned from all nodes, but not from its clients", loses_if_asynchronous=True, needs_hosts=True
)
def isolated_primary(trial: Trial) -> None:
    trial.hosts.partition([trial.primary])
    _wait_for_takeover(trial)
    trial.hosts.heal()


def _partition_minority(trial: Trial, minority: Sequence[int]) -> None:
    """Partition `minority`, which has the primary. That must stop acknowledging writes before its successor begins."""
    trial.hosts.partition(minority)
    _wait_for_takeover(trial)
    successor_wrote_s = trial.workload.last_ack_s[trial.replica]
    time.sleep(trial.nodes.timeout_ms / 1000)
    assert trial.workload.last_ack_s[trial.primary] < successor_wrote_s, "both nodes acknowledge writes"
    trial.hosts.heal()


@_scenario("The primary is partitioned alone", loses_if_asynchronous=True, needs_hosts=True, has_aof=False)
def minority_of_one(trial: Trial) -> None:
    _partition_minority(trial, [trial.primary])


@_scenario("The same, together with another shard's replica", loses_if_asynchronous=True, needs_hosts=True, has_aof=False)
def minority_of_two(trial: Trial) -> None:
    _partition_minority(trial, [trial.primary, (trial.nodes.primary_of(1) + PRIMARIES) % NODES])


@_scenario("All that the primary sends is delayed for two node timeouts", needs_hosts=True, has_aof=False)
def delayed_primary(trial: Trial) -> None:
    trial.hosts.add_delay(trial.primary, delay_ms=trial.nodes.timeout_ms * 15 // 100)
    time.sleep(2 * trial.nodes.timeout_ms / 1000)
    trial.hosts.remove_delay(trial.primary)


@_scenario("The primary is partitioned from its replica only, then killed", loses_if_asynchronous=True, needs_hosts=True)
def separated_replica(trial: Trial) -> None:
    trial.hosts.separate([trial.primary, trial.replica])
    trial.workload.wait_for_writes(1500)
    trial.nodes.kill(trial.primary)
    trial.allow_takeover(trial.replica)
    trial.hosts.heal()


def _kill_primary_with_full_disk(trial: Trial, node: int) -> None:
    """Fill the disk of `node`, kill the primary one node timeout after the AOF has failed, and free the disk later."""
    nodes = trial.nodes
    trial.disks[node].fill()

    def has_failed() -> bool:
        trial.disks[node].fill()  # Replacing nodes.conf can free a page.
        return not nodes.is_running(node) or nodes.info(node, "persistence")["aof_last_write_status"] != "ok"

    until(has_failed, "out of disk space")
    time.sleep(nodes.timeout_ms / 1000)
    nodes.kill(trial.primary)
    trial.allow_takeover(trial.replica)
    trial.disks[node].free()


@_scenario("The primary's disk is full for a node timeout, then the primary is killed", needs_disks=True)
def full_primary_disk(trial: Trial) -> None:
    _kill_primary_with_full_disk(trial, trial.primary)


@_scenario("The replica's disk is full, then the primary is killed", needs_disks=True)
def full_replica_disk(trial: Trial) -> None:
    _kill_primary_with_full_disk(trial, trial.replica)
