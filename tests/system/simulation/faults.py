"""The kinds of fault in a fault run. Each function injects one fault, which ends by itself or with the run."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random

from hashslot.cluster.events import ClusterError, LinkAccepted, LinkClosed, MessageReceived
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.gossip.messages import (
    Fail,
    FailoverAuthAck,
    FailoverAuthRequest,
    Message,
    MessageFlag,
    MessageType,
    MfStart,
    Ping,
    Update,
)
from hashslot.simulation.network import NetworkFaults
from tests.system.simulation.fault_nodes import SLOTS, BufferedStream, FaultRunNode, ScheduledCrash
from tests.system.simulation.fault_reshards import override, reshard, resize
from tests.system.simulation.fault_run import FORGED_EPOCH, FaultRun

Fault = Callable[[FaultRun, Random], None]
DURATIONS_MS = (100, 400, 900, 1500, 2200, 3000, 5000, 9000, 15_000)


def _list_running_hosts(fault_run: FaultRun) -> list[FaultRunNode]:
    return [host for host in fault_run.hosts if host.running and host.paused_events is None]


def _pick_running_host(fault_run: FaultRun, random: Random) -> FaultRunNode | None:
    """Return a random running host, preferring primaries, or None if there is none."""
    up = _list_running_hosts(fault_run)
    primaries = [host for host in up if host.cluster.myself.is_primary]
    candidates = primaries if primaries and random.random() < 0.6 else up
    return random.choice(candidates) if candidates else None


def _pick_two_hosts(fault_run: FaultRun, random: Random) -> tuple[FaultRunNode, FaultRunNode]:
    first, other = random.sample(fault_run.hosts, 2)
    return first, other


# Hosts ----------------------------------------------------------------------------------------------------------------


def _crash(fault_run: FaultRun, random: Random, *, durable: bool) -> None:
    """Schedule a random host to crash after a random number of effects. `durable` says whether its data survives."""
    host = _pick_running_host(fault_run, random)
    if host is not None:
        host.durable = durable
        host.scheduled_crash = ScheduledCrash(random.randrange(1, 40))


def crash(fault_run: FaultRun, random: Random) -> None:
    """Crash a process between two effects. It loses its data but keeps its nodes.conf."""
    _crash(fault_run, random, durable=False)


def durable(fault_run: FaultRun, random: Random) -> None:
    """Crash a process whose data is on disk, as with `appendfsync always`."""
    _crash(fault_run, random, durable=True)


def torn(fault_run: FaultRun, random: Random) -> None:
    """Crash hosts during their next write of nodes.conf, which is provoked by crashing another host."""
    victim = _pick_running_host(fault_run, random)
    if victim is None:
        return
    for host in _list_running_hosts(fault_run):
        if host is not victim and random.random() < 0.4:
            host.scheduled_crash = ScheduledCrash(1, in_write=True)
    victim.kill(silent=random.random() < 0.5)
    fault_run.on_crash(victim)


def blank(fault_run: FaultRun, random: Random) -> None:
    """Destroy a host's disk, so that its node ID never returns."""
    if len(fault_run.replaced) >= 2:
        return
    host = _pick_running_host(fault_run, random)
    if host is None:
        return
    host.kill(silent=random.random() < 0.5)
    fault_run.counts.crashes += 1
    fault_run.replaced.append((host, host.id))
    host.lose_disk()
    fault_run.register_fault([host], random.choice(DURATIONS_MS), lambda: fault_run.restart(host))


def pause(fault_run: FaultRun, random: Random) -> None:
    """Freeze a process, like SIGSTOP or a suspended machine. Client requests wait in its sockets."""
    host = _pick_running_host(fault_run, random)
    if host is None:
        return
    host.pause()
    incarnation = host.incarnation

    def undo() -> None:
        if host.running and host.incarnation == incarnation and host.paused_events is not None:
            host.resume()

    fault_run.register_fault([host], random.choice(DURATIONS_MS), undo)


def clock(fault_run: FaultRun, random: Random) -> None:
    """Step a host's wall clock, or make its clocks drift slightly."""
    host = random.choice(fault_run.hosts)
    if random.random() < 0.3:
        before_ms = host.now_ms
        host.clock_ppm = random.choice([-300, -50, 0, 50, 300])
        gained_ms = before_ms - host.now_ms  # Keep the drift accumulated so far.
        host.clock_offset_ms += gained_ms
        host.wall_offset_ms += gained_ms
    else:
        host.wall_offset_ms += random.choice([-1, 1]) * random.choice([20, 90, 300, 900, 1000, 2500, 10_000, 3_600_000])
    fault_run.register_fault([host], 1, lambda: None)


def downgrade(fault_run: FaultRun, random: Random) -> None:
    """Restart a node as a version without handover numbers, and usually upgrade it again later."""
    host = _pick_running_host(fault_run, random)
    if host is None:
        return

    def restart(*, has_numbers: bool) -> None:
        host.has_numbers = has_numbers
        if host.running:
            host.durable = True
            host.kill()
            host.start()

    fault_run.overridden.update(SLOTS)
    restart(has_numbers=False)
    if random.random() < 0.7:
        fault_run.register_fault([host], random.choice(DURATIONS_MS), lambda: restart(has_numbers=True))


def slow(fault_run: FaultRun, random: Random) -> None:
    """Make a replica apply its primary's stream slowly."""
    host = random.choice(fault_run.hosts)
    host.rate = random.choice([0, 1, 2])

    def undo() -> None:
        host.rate = None

    fault_run.register_fault([], random.choice(DURATIONS_MS), undo)


def busy(fault_run: FaultRun, random: Random) -> None:
    """Overload machines, so that their processes run briefly and then freeze for longer."""
    runs_ms, frozen_ms = random.choice([(100, 400), (200, 900), (400, 1700)])
    hosts = random.sample(_list_running_hosts(fault_run), random.randrange(len(_list_running_hosts(fault_run)) + 1))
    frozen: set[str] = set()
    over: list[bool] = []

    def freeze(host: FaultRunNode) -> None:
        if over:
            return
        if host.running and host.paused_events is None:
            host.pause()
            frozen.add(host.name)
        fault_run.clock.call_later(frozen_ms, lambda: run(host))

    def run(host: FaultRunNode) -> None:
        if host.name in frozen:
            frozen.discard(host.name)
            if host.running and host.paused_events is not None:
                host.resume()
        if not over:
            fault_run.clock.call_later(runs_ms, lambda: freeze(host))

    def undo() -> None:
        over.append(True)
        for host in hosts:
            run(host)

    for host in hosts:
        fault_run.clock.call_later(random.randrange(runs_ms + frozen_ms), lambda host=host: freeze(host))  # type: ignore[misc]
    fault_run.register_fault(hosts, random.choice(DURATIONS_MS), undo)


def _schedule_crash(fault_run: FaultRun, random: Random, host: FaultRunNode) -> None:
    def die() -> None:
        if host.running:
            host.kill(silent=random.random() < 0.5)
            fault_run.on_crash(host)

    fault_run.register_fault([], random.choice([50, 300, 1000]), die)


def join(fault_run: FaultRun, random: Random) -> None:
    """Move a replica to another shard with a slow full sync. The new primary may die before the sync ends."""
    replicas = [host for host in _list_running_hosts(fault_run) if host.cluster.myself.is_replica]
    if not replicas:
        return
    host = random.choice(replicas)
    if fault_run.is_last_copy(host):
        return
    heads = [
        first
        for first in _list_running_hosts(fault_run)
        if first.cluster.myself.slot_count and first.id != host.following[0]
    ]
    heads = [first for first in heads if first.id in host.cluster.members and host.cluster.members[first.id].is_primary]
    if not heads:
        return
    head = random.choice(heads)
    host.full_sync_ms = random.choice([400, 3000, 9000])
    host.apply_effects(host.cluster.operations.replicate(head.id, True, host.now_ms))
    if random.random() < 0.7:
        _schedule_crash(fault_run, random, head)

    def undo() -> None:
        host.full_sync_ms = 0

    fault_run.register_fault([host], random.choice(DURATIONS_MS), undo)


def unread(fault_run: FaultRun, random: Random) -> None:
    """Stop a replica from reading its socket, so that its primary's stream is still buffered there when the primary dies."""
    in_sync = {host.id: host for host in _list_running_hosts(fault_run) if host.cluster.myself.is_primary}
    replicas = [
        host
        for host in _list_running_hosts(fault_run)
        if host.stream is None and host.following[0] in in_sync and host.replicate() and host.cluster.myself.is_replica
    ]
    if not replicas:
        return
    host = random.choice(replicas)
    primary = in_sync[host.following[0]]  # type: ignore[index]
    if primary.writes[: len(host.writes)] != host.writes:
        return
    stream = host.stream = BufferedStream(primary, primary.incarnation)
    if random.random() < 0.7:
        _schedule_crash(fault_run, random, primary)

    def undo() -> None:
        stream.reads = True

    fault_run.register_fault([host], random.choice(DURATIONS_MS), undo)


# The network ----------------------------------------------------------------------------------------------------------


def cut(fault_run: FaultRun, random: Random) -> None:
    """Partition the hosts into two or three groups."""
    hosts = fault_run.hosts[:]
    random.shuffle(hosts)
    first = random.randrange(1, len(hosts))
    second = random.randrange(first, len(hosts))
    groups = [hosts[:first], hosts[first:second], hosts[second:]]
    before = set(fault_run.network.partitioned_pairs)
    fault_run.network.partition(*[[host.name for host in group] for group in groups])
    new = fault_run.network.partitioned_pairs - before
    fault_run.register_fault(
        hosts, random.choice(DURATIONS_MS), lambda: fault_run.network.partitioned_pairs.difference_update(new)
    )


def oneway(fault_run: FaultRun, random: Random) -> None:
    """Block all messages from some hosts to some others, in one direction only."""
    speakers = random.sample(fault_run.hosts, random.randrange(1, len(fault_run.hosts)))
    listeners = [
        host for host in random.sample(fault_run.hosts, random.randrange(1, len(fault_run.hosts))) if host not in speakers
    ]
    new = {(first.name, other.name) for first in speakers for other in listeners} - fault_run.network.one_way_blocks
    fault_run.network.one_way_blocks |= new
    fault_run.register_fault(
        [*speakers, *listeners], random.choice(DURATIONS_MS), lambda: fault_run.network.one_way_blocks.difference_update(new)
    )


def clog(fault_run: FaultRun, random: Random) -> None:
    """Delay some links, each direction separately. Messages stay in order."""
    hosts = set()
    new: dict[tuple[str, str], int] = {}
    for _ in range(random.randrange(1, 2 * len(fault_run.hosts))):
        first, other = _pick_two_hosts(fault_run, random)
        hosts |= {first, other}
        new[first.name, other.name] = random.choice([50, 300, 900, 1900, 4000])
    fault_run.network.extra_delay_ms.update(new)

    def undo() -> None:
        for link in new:
            fault_run.network.extra_delay_ms.pop(link, None)

    fault_run.register_fault(sorted(hosts, key=lambda host: host.name), random.choice(DURATIONS_MS), undo)


def noise(fault_run: FaultRun, random: Random) -> None:
    """Add random delays so that links overtake each other, duplicate the frames that may repeat, and break links."""
    faults = NetworkFaults(duplication=0.3, delay_ms=(0, random.choice([20, 100, 300])))
    fault_run.set_network_faults(faults)
    for host in _list_running_hosts(fault_run):
        for connection, end in list(host.ends.values()):
            if random.random() < 0.1:
                fault_run.close(connection, end)
                host.on_disconnected(end)

    def undo() -> None:
        if fault_run.network.faults is faults:
            fault_run.set_network_faults(NetworkFaults())

    fault_run.register_fault(fault_run.hosts, random.choice(DURATIONS_MS), undo)


def lossy(fault_run: FaultRun, random: Random) -> None:
    """Lose, duplicate and reorder single messages, which TCP never does."""
    fault_run.network.tcp = False
    fault_run.set_network_faults(NetworkFaults(loss=random.random() * 0.1, duplication=0.1, reorder=0.2, delay_ms=(0, 50)))
    fault_run.register_fault(
        fault_run.hosts, random.choice(DURATIONS_MS), lambda: fault_run.set_network_faults(NetworkFaults())
    )


def stranger(fault_run: FaultRun, random: Random) -> None:
    """Connect as an impostor of a member and send forged epochs, slot claims, failure reports and votes."""
    up = _list_running_hosts(fault_run)
    if not up:
        return
    target = random.choice(up)
    members = [first for first in target.cluster.members.values() if first is not target.cluster.myself]
    if not members:
        return
    name = random.choice(members)
    genuine = next((host for host in fault_run.hosts if host.id == name.id), target).cluster.build_header()
    header = type(genuine)(
        sender=name.id,
        port=genuine.port,
        bus_port=genuine.bus_port,
        flags=genuine.flags,
        current_epoch=FORGED_EPOCH,
        config_epoch=FORGED_EPOCH,
        offset=genuine.offset,
        slots=b"\xff" * 2048,
        ip="",
        primary=genuine.primary,
        message_flags=MessageFlag.EXTENSIONS | MessageFlag.FORCE_VOTE,
    )
    live = random.choice(members).id
    forged: list[Message] = [
        Ping(MessageType.PING, header),
        Ping(MessageType.PONG, header),
        Fail(header, live),
        FailoverAuthAck(header),
        Update(header, FORGED_EPOCH, live, b"\xff" * 2048),
        FailoverAuthRequest(header),
        MfStart(header),
    ]
    random.shuffle(forged)
    link = target.cluster.new_link_id()
    target.step(LinkAccepted(link, name.address.ip, target.ip))
    for message in forged[: random.randrange(1, 8)]:
        target.step(MessageReceived(link, message))
    target.step(LinkClosed(link))
    fault_run.unsent_messages.clear()
    fault_run.counts.forgeries += 1
    fault_run.register_fault([target], 1, lambda: None)


# Operator actions -----------------------------------------------------------------------------------------------------


def failover(fault_run: FaultRun, random: Random) -> None:
    """Run CLUSTER FAILOVER on a random replica."""
    replicas = [host for host in _list_running_hosts(fault_run) if host.cluster.myself.is_replica]
    if replicas:
        _fail_over(random.choice(replicas))


def _fail_over(host: FaultRunNode) -> None:
    """Run CLUSTER FAILOVER on `host` if it is running. It may refuse."""
    if host.running and host.paused_events is None:
        with suppress(ClusterError):
            host.apply_effects(host.cluster.operations.failover(FailoverMode.DEFAULT, host.now_ms))


def zone(fault_run: FaultRun, random: Random) -> None:
    """Kill a replica of each shard that has two, and then run CLUSTER FAILOVER in all shards at nearly the same time."""
    shards: dict[str, list[FaultRunNode]] = {}
    for host in _list_running_hosts(fault_run):
        if host.cluster.myself.is_replica:
            shards.setdefault(host.cluster.shard_name, []).append(host)
    for replicas in shards.values():
        successor, *others = random.sample(replicas, len(replicas))
        for host in others[:1]:
            host.kill()
            fault_run.on_crash(host)
        fault_run.register_fault([], random.choice((1, 1, 5, 200)), partial(_fail_over, successor))


KINDS: dict[str, Fault] = {
    first.__name__: first
    for first in (
        crash,
        durable,
        torn,
        blank,
        pause,
        clock,
        slow,
        cut,
        oneway,
        clog,
        noise,
        stranger,
        failover,
        reshard,
        lossy,
        busy,
        join,
        unread,
        zone,
        override,
        downgrade,
        resize,
    )
}
UNREALISTIC_KINDS = frozenset(("lossy",))
"""Faults beyond what the protocol is designed to tolerate. They run only on request, and with fewer checks."""
DEFAULT_KINDS = tuple(
    kind for kind in KINDS if kind not in UNREALISTIC_KINDS and kind not in ("zone", "override", "downgrade", "resize")
)
SYNC_KINDS = (*(kind for kind in DEFAULT_KINDS if kind != "blank"), "zone", "resize")
"""The faults of synchronous runs. The promise does not cover a lost nodes.conf."""
