"""What can go wrong in a storm: each kind begins something that ends by itself, or with the storm."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from hashslot.cluster.events import ClusterError, LinkAccepted, LinkClosed, MessageReceived
from hashslot.cluster.manual_failover import FailoverMode
from hashslot.cluster.operations import SetSlotRequest, SlotAction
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
from tests.simulation.fault_migrations import SLOTS, move
from tests.simulation.fault_nodes import FaultRunNode, ScheduledCrash, contents
from tests.simulation.fault_run import FORGED_EPOCH, FaultRun
from tests.simulation.socket_link import SocketReplicationLink

Fault = Callable[[FaultRun, Random], None]
DURATIONS_MS = (100, 400, 900, 1500, 2200, 3000, 5000, 9000, 15_000)


def _list_running_hosts(storm: FaultRun) -> list[FaultRunNode]:
    return [host for host in storm.hosts if host.running and host.paused_events is None]


def _pick_running_host(storm: FaultRun, random: Random) -> FaultRunNode | None:
    """A host that is up; more often than not a primary."""
    up = _list_running_hosts(storm)
    primaries = [host for host in up if host.cluster.myself.is_primary]
    among = primaries if primaries and random.random() < 0.6 else up
    return random.choice(among) if among else None


def _pick_two_hosts(storm: FaultRun, random: Random) -> tuple[FaultRunNode, FaultRunNode]:
    one, other = random.sample(storm.hosts, 2)
    return one, other


# Hosts ----------------------------------------------------------------------------------------------------------------


def _crash(storm: FaultRun, random: Random, *, durable: bool) -> None:
    host = _pick_running_host(storm, random)
    if host is not None:
        host.durable = durable
        host.scheduled_crash = ScheduledCrash(random.randrange(1, 40))


def crash(storm: FaultRun, random: Random) -> None:
    """A process dies between any two effects; its data is gone, its nodes.conf is not."""
    _crash(storm, random, durable=False)


def durable(storm: FaultRun, random: Random) -> None:
    """The same with data that is on disk (appendfsync always)."""
    _crash(storm, random, durable=True)


def torn(storm: FaultRun, random: Random) -> None:
    """Hosts die in the middle of their next write of nodes.conf; somebody else's death makes them write."""
    victim = _pick_running_host(storm, random)
    if victim is None:
        return
    for host in _list_running_hosts(storm):
        if host is not victim and random.random() < 0.4:
            host.scheduled_crash = ScheduledCrash(1, in_write=True)
    victim.kill(silent=random.random() < 0.5)
    storm.on_crash(victim)


def blank(storm: FaultRun, random: Random) -> None:
    """A host loses its disk with all that it knew: nobody of that name will ever come back."""
    if len(storm.replaced) >= 2:
        return
    host = _pick_running_host(storm, random)
    if host is None:
        return
    host.kill(silent=random.random() < 0.5)
    storm.counts.crashes += 1
    storm.replaced.append((host, host.id))
    host.lose_disk()
    storm.register_fault([host], random.choice(DURATIONS_MS), lambda: storm.restart(host))


def pause(storm: FaultRun, random: Random) -> None:
    """SIGSTOP, a suspended machine, a long pause of anything; clients' requests wait in the sockets."""
    host = _pick_running_host(storm, random)
    if host is None:
        return
    host.pause()
    life = host.incarnation

    def undo() -> None:
        if host.running and host.incarnation == life and host.paused_events is not None:
            host.resume()

    storm.register_fault([host], random.choice(DURATIONS_MS), undo)


def clock(storm: FaultRun, random: Random) -> None:
    """The clock on the wall is set, or a host's clocks go too fast or too slow by a little."""
    host = random.choice(storm.hosts)
    if random.random() < 0.3:
        before_ms = host.now_ms
        host.clock_ppm = random.choice([-300, -50, 0, 50, 300])
        gained_ms = before_ms - host.now_ms  # What it has gained so far stays.
        host.clock_offset_ms += gained_ms
        host.wall_offset_ms += gained_ms
    else:
        host.wall_offset_ms += random.choice([-1, 1]) * random.choice([20, 90, 300, 900, 1000, 2500, 10_000, 3_600_000])
    storm.register_fault([host], 1, lambda: None)


def slow(storm: FaultRun, random: Random) -> None:
    """A replica takes its primary's stream in slowly."""
    host = random.choice(storm.hosts)
    host.rate = random.choice([0, 1, 2])

    def undo() -> None:
        host.rate = None

    storm.register_fault([], random.choice(DURATIONS_MS), undo)


def busy(storm: FaultRun, random: Random) -> None:
    """Machines with more to do than they can: processes run for a moment and then stand still for longer."""
    runs_ms, stands_ms = random.choice([(100, 400), (200, 900), (400, 1700)])
    hosts = random.sample(_list_running_hosts(storm), random.randrange(len(_list_running_hosts(storm)) + 1))
    standing: set[str] = set()
    over: list[bool] = []

    def stand(host: FaultRunNode) -> None:
        if over:
            return
        if host.running and host.paused_events is None:
            host.pause()
            standing.add(host.name)
        storm.clock.call_later(stands_ms, lambda: run(host))

    def run(host: FaultRunNode) -> None:
        if host.name in standing:
            standing.discard(host.name)
            if host.running and host.paused_events is not None:
                host.resume()
        if not over:
            storm.clock.call_later(runs_ms, lambda: stand(host))

    def undo() -> None:
        over.append(True)
        for host in hosts:
            run(host)

    for host in hosts:
        storm.clock.call_later(random.randrange(runs_ms + stands_ms), lambda host=host: stand(host))  # type: ignore[misc]
    storm.register_fault(hosts, random.choice(DURATIONS_MS), undo)


def _schedule_crash(storm: FaultRun, random: Random, host: FaultRunNode) -> None:
    def die() -> None:
        if host.running:
            host.kill(silent=random.random() < 0.5)
            storm.on_crash(host)

    storm.register_fault([], random.choice([50, 300, 1000]), die)


def join(storm: FaultRun, random: Random) -> None:
    """A replica goes to another shard, whose data takes its time to reach it. The primary there may die before."""
    replicas = [host for host in _list_running_hosts(storm) if host.cluster.myself.is_replica]
    if not replicas:
        return
    host = random.choice(replicas)
    heads = [one for one in _list_running_hosts(storm) if one.cluster.myself.slot_count and one.id != host.following[0]]
    heads = [one for one in heads if one.id in host.cluster.members and host.cluster.members[one.id].is_primary]
    if not heads:
        return
    head = random.choice(heads)
    host.full_sync_ms = random.choice([400, 3000, 9000])
    host.apply_effects(host.cluster.operations.replicate(head.id, True, host.now_ms))
    if random.random() < 0.7:
        _schedule_crash(storm, random, head)

    def undo() -> None:
        host.full_sync_ms = 0

    storm.register_fault([host], random.choice(DURATIONS_MS), undo)


def unread(storm: FaultRun, random: Random) -> None:
    """A replica has no time to read its socket, in which its primary's stream lies when that dies."""
    in_sync = {host.id: host for host in _list_running_hosts(storm) if host.cluster.myself.is_primary}
    replicas = [
        host
        for host in _list_running_hosts(storm)
        if host.stream is None and host.following[0] in in_sync and host.replicate() and host.cluster.myself.is_replica
    ]
    if not replicas:
        return
    host = random.choice(replicas)
    primary = in_sync[host.following[0]]  # type: ignore[index]
    if primary.writes[: len(host.writes)] != host.writes:
        return
    stream = host.stream = SocketReplicationLink(host, primary)
    if random.random() < 0.7:
        _schedule_crash(storm, random, primary)

    def undo() -> None:
        stream.reads = True

    storm.register_fault([host], random.choice(DURATIONS_MS), undo)


# The network ----------------------------------------------------------------------------------------------------------


def cut(storm: FaultRun, random: Random) -> None:
    """Hosts are split into two or three groups."""
    hosts = storm.hosts[:]
    random.shuffle(hosts)
    first = random.randrange(1, len(hosts))
    second = random.randrange(first, len(hosts))
    groups = [hosts[:first], hosts[first:second], hosts[second:]]
    before = set(storm.network.partitioned_pairs)
    storm.network.partition(*[[host.name for host in group] for group in groups])
    new = storm.network.partitioned_pairs - before
    storm.register_fault(hosts, random.choice(DURATIONS_MS), lambda: storm.network.partitioned_pairs.difference_update(new))


def oneway(storm: FaultRun, random: Random) -> None:
    """Nothing of what some hosts send arrives at some others."""
    speakers = random.sample(storm.hosts, random.randrange(1, len(storm.hosts)))
    listeners = [host for host in random.sample(storm.hosts, random.randrange(1, len(storm.hosts))) if host not in speakers]
    new = {(one.name, other.name) for one in speakers for other in listeners} - storm.network.one_way_blocks
    storm.network.one_way_blocks |= new
    storm.register_fault(
        [*speakers, *listeners], random.choice(DURATIONS_MS), lambda: storm.network.one_way_blocks.difference_update(new)
    )


def clog(storm: FaultRun, random: Random) -> None:
    """Some links, each way by itself, are slow: what is sent over them comes late, in order."""
    hosts = set()
    new: dict[tuple[str, str], int] = {}
    for _ in range(random.randrange(1, 2 * len(storm.hosts))):
        one, other = _pick_two_hosts(storm, random)
        hosts |= {one, other}
        new[one.name, other.name] = random.choice([50, 300, 900, 1900, 4000])
    storm.network.extra_delay_ms.update(new)

    def undo() -> None:
        for link in new:
            storm.network.extra_delay_ms.pop(link, None)

    storm.register_fault(sorted(hosts, key=lambda host: host.name), random.choice(DURATIONS_MS), undo)


def noise(storm: FaultRun, random: Random) -> None:
    """Every message takes its own time, so that links overtake each other; frames that may come twice do; links break."""
    faults = NetworkFaults(duplication=0.3, delay_ms=(0, random.choice([20, 100, 300])))
    storm.set_network_faults(faults)
    for host in _list_running_hosts(storm):
        for connection, end in list(host.ends.values()):
            if random.random() < 0.1:
                storm.close(connection, end)
                host.on_disconnected(end)

    def undo() -> None:
        if storm.network.faults is faults:
            storm.set_network_faults(NetworkFaults())

    storm.register_fault(storm.hosts, random.choice(DURATIONS_MS), undo)


def lossy(storm: FaultRun, random: Random) -> None:
    """What no TCP does: single messages are lost, come twice, overtake each other."""
    storm.network.tcp = False
    storm.set_network_faults(NetworkFaults(loss=random.random() * 0.1, duplication=0.1, reorder=0.2, delay_ms=(0, 50)))
    storm.register_fault(storm.hosts, random.choice(DURATIONS_MS), lambda: storm.set_network_faults(NetworkFaults()))


def stranger(storm: FaultRun, random: Random) -> None:
    """Somebody connects, calls itself a member and tells of epochs, slots, failures and votes that are none."""
    up = _list_running_hosts(storm)
    if not up:
        return
    target = random.choice(up)
    members = [one for one in target.cluster.members.values() if one is not target.cluster.myself]
    if not members:
        return
    name = random.choice(members)
    told = next((host for host in storm.hosts if host.id == name.id), target).cluster.build_header()
    header = type(told)(
        sender=name.id,
        port=told.port,
        bus_port=told.bus_port,
        flags=told.flags,
        current_epoch=FORGED_EPOCH,
        config_epoch=FORGED_EPOCH,
        offset=told.offset,
        slots=b"\xff" * 2048,
        ip="",
        primary=told.primary,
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
    storm.unsent_messages.clear()
    storm.counts.forgeries += 1
    storm.register_fault([target], 1, lambda: None)


# Administrators -------------------------------------------------------------------------------------------------------


def failover(storm: FaultRun, random: Random) -> None:
    """CLUSTER FAILOVER on a replica."""
    replicas = [host for host in _list_running_hosts(storm) if host.cluster.myself.is_replica]
    if replicas:
        host = random.choice(replicas)
        try:
            host.apply_effects(host.cluster.operations.failover(FailoverMode.DEFAULT, host.now_ms))
        except ClusterError:
            return


def reshard(storm: FaultRun, random: Random) -> None:
    """A slot moves as redis-cli moves it, with pauses between the orders in which anything may happen.

    redis-cli leaves slots alone that are open already. As a real node does, each that is given an order has its replicas
    note it first (`node/commands/cluster_slots.py`).
    """
    primaries = [
        host for host in _list_running_hosts(storm) if host.cluster.myself.is_primary and host.cluster.myself.slot_count
    ]
    if len(primaries) < 2:
        return
    source, target = random.sample(primaries, 2)
    opened = {
        slot
        for host in _list_running_hosts(storm)
        for slot in (*host.cluster.slotmap.migrating, *host.cluster.slotmap.importing)
    }
    slots = [slot for slot in SLOTS if source.cluster.served_slots[slot] and slot not in opened]
    if not slots:
        return
    slot = random.choice(slots)
    storm.moved.add(slot)

    def order(host: FaultRunNode, what: Callable[[], None]) -> bool:
        if not host.running or host.paused_events is not None or not host.cluster.myself.is_primary:
            return False
        if host.mover.is_migrating(slot):
            return False
        life = host.incarnation
        try:
            what()
        except (ClusterError, KeyError):
            return False
        return host.running and host.incarnation == life

    def set_slot(host: FaultRunNode, action: SlotAction, other: FaultRunNode) -> None:
        what = SetSlotRequest(slot, action, other.id)
        host.cluster.operations.validate_setslot(what, bool(contents(host.writes)[slot]))
        for replica in _list_running_hosts(storm):
            if replica.following[0] == host.id and replica.cluster.myself.is_replica and replica.replicate():
                replica.apply_effects(replica.cluster.operations.set_slot(what, True, replica.now_ms, from_primary=True))
        host.apply_effects(host.cluster.operations.set_slot(what, bool(contents(host.writes)[slot]), host.now_ms))

    def move() -> None:
        cluster = source.cluster
        if source.running and cluster.slot_owner(slot) is cluster.myself and slot in cluster.slotmap.migrating:
            storm.move_keys(slot, source, target)
            storm.counts.moves += 1
        else:
            raise ClusterError("ERR not the source any more")

    orders: list[tuple[FaultRunNode, Callable[[], None]]] = [
        (target, lambda: set_slot(target, SlotAction.IMPORTING, source)),
        (source, lambda: set_slot(source, SlotAction.MIGRATING, target)),
        (target, move),
        (target, lambda: set_slot(target, SlotAction.NODE, target)),
        (source, lambda: set_slot(source, SlotAction.NODE, target)),
    ]

    def go_on(step: int) -> None:
        if step < len(orders) and not storm.is_over and order(*orders[step]):
            storm.clock.call_later(random.choice([1, 20, 300, 1500]), lambda: go_on(step + 1))

    go_on(0)


KINDS: dict[str, Fault] = {
    one.__name__: one
    for one in (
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
        move,
        lossy,
        busy,
        join,
        unread,
    )
}
UNREALISTIC_KINDS = frozenset(("lossy",))
"""Beyond what the rules promise to stand: not among those that come unasked, and less is checked."""
DEFAULT_KINDS = tuple(kind for kind in KINDS if kind not in UNREALISTIC_KINDS)
