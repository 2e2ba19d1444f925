"""Links break anywhere, any number of times: nothing is lost or applied twice, and no full sync happens needlessly.

The expected outcome does not come from the code under test. A model keeps every byte of each node's stream, and expects
a partial resync exactly when the replica's stream is a prefix of its primary's, the backlog still has the rest, and the
replica has missed at most one change of the replication ID. (The protocol keeps two IDs: the current one, and the
previous one, which is valid up to the primary's offset when it learned of the change.)
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from hypothesis import HealthCheck, given, note, settings
from hypothesis import strategies as st

from hashslot.node.replication.connected_replica import ConnectedReplica
from hashslot.node.replication.primary_side import PrimarySide
from hashslot.node.replication.state import Replication
from hashslot.node.state.client import SlowPathFlags
from tests.support.simulated.world import World, WorldNode, follow


@dataclass
class SavedStream:
    """The model's view of a node's RDB file: the stream, its start offset, and the offset and ID of the last ID change."""

    stream: list[tuple[int, int]]
    base: int
    turned: int
    history: str


class StreamModel:
    """An independent, byte-by-byte record of each node's replication stream."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.streams: dict[int, list[tuple[int, int]]] = {}
        """By port: each byte, and which primary's write it came from. (Two primaries may both have sent PING.)"""
        self.written: dict[tuple[str, int], tuple[int, int]] = {}
        """The bytes that primaries have written, by replication ID and offset."""
        self.parents: dict[str, str] = {}
        """The replication ID from which each ID was derived by a promotion."""
        self.writes = 0
        self.bases: dict[int, int] = {}
        """The offset at which each node's recorded stream begins."""
        self.turned: dict[int, int] = {}
        """Each node's offset when its replication ID last changed."""
        self.wrong: list[str] = []
        self.partial = self.full = 0

    def member(self, replication: Replication) -> WorldNode:
        return next(candidate for candidate in self.world.members.values() if candidate.node.replication is replication)

    def byte_at(self, history: str, position: int) -> tuple[int, int]:
        """Return the byte at `position` of `history`.

        A history that began with a promotion shares its parent's earlier bytes.
        """
        while (history, position) not in self.written:
            history = self.parents[history]
        return self.written[history, position]

    def watch(self, member: WorldNode) -> None:
        """Start recording the stream of `member`, and checking its answers to PSYNC."""
        self.streams[member.port], self.bases[member.port] = [], 0
        self.instrument(member)

    def restarted(self, member: WorldNode, saved: SavedStream) -> None:
        """Reset the model of `member`, which has restarted from the file that `saved` describes."""
        port, replication = member.port, member.node.replication
        self.streams[port], self.bases[port] = list(saved.stream), saved.base
        self.turned[port] = saved.turned
        if replication.replica_side is None:
            self.parents[replication.id] = saved.history
            self.turned[port] = saved.base + len(saved.stream)
        early, replication.pending = replication.pending, []
        replication._pending_bytes = 0
        replication.offset -= sum(map(len, early))
        self.instrument(member)
        for data in early:  # Deletions of keys in the file that had expired.
            replication._append(data)

    def save(self, member: WorldNode, file: Path) -> SavedStream:
        """Write a node's RDB file, and return the model's view of it."""
        member.save(file)
        port = member.port
        position = member.node.replication.position()
        return SavedStream(
            list(self.streams[port]), self.bases[port], self.turned.get(port, 0), position[1] if position else ""
        )

    def instrument(self, member: WorldNode) -> None:
        """Patch the replication methods of `member`, so that they update the model."""
        replication, port = member.node.replication, member.port
        append, adopt = replication._append, replication.adopt_history

        def noted_append(data: bytes) -> None:
            position, own = self.bases[port] + len(self.streams[port]), self.streams[port]
            if replication.replica_side is None:
                self.writes += 1
                for at, byte in enumerate(data, position):
                    self.written[replication.id, at] = byte, self.writes
            own += [self.byte_at(replication.id, at) for at in range(position, position + len(data))]
            append(data)

        def noted_adopt(replid: str, offset: int, history: int) -> None:
            following = replication.replica_side
            assert following is not None
            base = self.bases[following.port]
            self.streams[port], self.bases[port] = self.streams[following.port][: offset - base], base
            adopt(replid, offset, history)

        def noted_turn(turn: Callable[..., None]) -> Callable[..., None]:
            def turned(*args: str) -> None:
                before = replication.id
                turn(*args)
                if replication.id != before:
                    if replication.replica_side is None:
                        self.parents[replication.id] = before
                    self.turned[port] = self.bases[port] + len(self.streams[port])

            return turned

        replication.switch_replid = noted_turn(replication.switch_replid)  # type: ignore[method-assign]
        replication.stop_following = noted_turn(replication.stop_following)  # type: ignore[method-assign]
        replication._append = noted_append  # type: ignore[method-assign]
        replication.adopt_history = noted_adopt  # type: ignore[method-assign]
        primary = replication.primary_side
        primary._try_partial_resync = self.wrap_psync_check(primary, member, primary._try_partial_resync)  # type: ignore[method-assign,assignment]

    def wrap_psync_check(
        self, side: PrimarySide, member: WorldNode, decide: Callable[[ConnectedReplica], bool]
    ) -> Callable[[ConnectedReplica], bool]:
        """Wrap `decide`, the primary's partial resync decision, to compare each result with the model's."""

        def decided(connected: ConnectedReplica) -> bool:
            request = connected.psync_request
            replica = next((int(link.up.loop.name) for link in self.world.links if link.client is connected.client), None)
            requested_id = request[0].decode() if request is not None else ""
            is_last = requested_id == side._replication.second_id
            known = is_last or requested_id == side._replication.id
            going_on = decide(connected)
            if replica is None or request is None or request[0] == b"?":
                return going_on
            own, theirs = self.streams[member.port], self.streams[replica]
            backlog = side._replication.backlog
            missing = len(own) - len(theirs)
            due = (
                backlog is not None
                and known
                and (not is_last or self.bases[replica] + len(theirs) <= self.turned[member.port])
                and self.bases[member.port] == self.bases[replica]
                and own[: len(theirs)] == theirs
                and missing <= backlog.length + side._replication._pending_bytes
            )
            self.partial += going_on
            self.full += not going_on
            if due != going_on:
                ids = f"{side._replication.id[:4]} {side._replication.second_id[:4]}<={side._replication.second_offset}"
                wanted = f"{request[0][:4].decode()} from {request[1]}"
                self.wrong.append(f"{replica} of {member.port}: due {due}, missing {missing}, wanted {wanted} of {ids}")
            return going_on

        return decided


def write(rng: random.Random, member: WorldNode, number: int) -> None:
    """Run a random write that changes the data visibly if it is lost or applied twice."""
    run = member.run
    kind = rng.randrange(7)
    key = f"k{rng.randrange(5)}"
    if kind == 0:
        run("INCR", "n:" + key)
    elif kind == 1:
        run("APPEND", "s:" + key, f"<{number}>")
    elif kind == 2:
        run("RPUSH", "l:" + key, number)
    elif kind == 3:
        run("SELECT", rng.randrange(3))
    elif kind == 4:
        run("MULTI")
        for _ in range(rng.randint(1, 4)):
            run("RPUSH", "m:" + key, number, "x" * rng.randrange(40))
            run("INCR", "n:m")
        run("EXEC")
    elif kind == 5:
        run("SET", "e:" + key, number, "PX", rng.randint(5, 2000))
    else:
        run("APPEND", "b:" + key, b"\r\n*3\r\n$3\r\n" * rng.randrange(20))


def content(member: WorldNode) -> dict[Any, Any]:
    """Return all data in a comparable form."""
    found: dict[Any, Any] = {}
    for database in member.node.databases:
        for keys in database.slots:
            for key, value in keys.items():
                shown = list(value) if type(value).__name__ == "List" else b"%d" % value if type(value) is int else value
                found[database.index, key] = bytes(shown) if not isinstance(shown, list) else shown
    return found


OPS = (
    "write", "write", "write", "wait", "cut", "cut later", "promote", "chain", "wait long",
    "save", "restart", "stop and start", "failover",
)  # fmt: skip


@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.too_slow], print_blob=True)
@given(
    seed=st.integers(0, 1 << 32),
    chunk=st.sampled_from((1, 7, 64, 1 << 12)),
    mode=st.sampled_from(("swapdb", "disabled")),
    diskless=st.sampled_from(("yes", "no")),
    backlog=st.sampled_from(("16kb", "1mb")),
    plan=st.lists(st.tuples(st.sampled_from(OPS), st.integers(0, 1 << 16)), min_size=12, max_size=40),
)
def test_replicas_converge_after_links_break_at_random_points(
    seed: int, chunk: int, mode: str, diskless: str, backlog: str, plan: list[tuple[str, int]]
) -> None:
    note(f"seed {seed}")
    rng = random.Random(seed)
    world = World(seed, chunk)
    options = {
        "repl_diskless_load": mode, "repl_diskless_sync": diskless, "repl_backlog_size": backlog, "save": "",
        "repl_timeout": "600", "repl_ping_replica_period": "1",
    }  # fmt: skip
    members = [world.node(port, **options) for port in (7000, 7001, 7002, 7003)]
    shadow = StreamModel(world)
    for member in members:
        shadow.watch(member)
    primary = members[0]
    for number in range(30):
        write(rng, primary, number)
    for member in members[1:]:
        follow(member, 7000)
    files = RdbFiles(shadow)
    with TemporaryDirectory() as directory:
        files.directory = Path(directory)
        for number, (what, value) in enumerate(plan):
            primary = step(world, members, files, primary, rng, what, value, 1000 + number)
    world.settle()
    for number in range(5):
        write(rng, primary, 9000 + number)
    world.settle()
    expected = content(primary)
    for member in members:
        assert content(member) == expected, f"seed {seed}: {member.port}"
    assert not shadow.wrong, f"seed {seed}: {shadow.wrong}"


def replicate_when_loaded(world: World, member: WorldNode, port: int) -> None:
    """Run REPLICAOF for `port`, first waiting for any load to end, because REPLICAOF is refused while loading."""
    world.until(lambda: not member.node.flags.mask & SlowPathFlags.LOADING)
    member.run("REPLICAOF", "127.0.0.1", port)


@dataclass
class RdbFiles:
    """The nodes' RDB files, by port."""

    shadow: StreamModel
    directory: Path = Path()
    saved: dict[int, SavedStream] = field(default_factory=dict)

    def save(self, member: WorldNode) -> None:
        """Save `member`, unless it is loading or has no replication position."""
        if not member.node.flags.mask & SlowPathFlags.LOADING and member.node.replication.position() is not None:
            self.saved[member.port] = self.shadow.save(member, self.directory / f"{member.port}.rdb")

    def restart(self, world: World, members: list[WorldNode], member: WorldNode) -> WorldNode:
        """Restart `member` from its last file, and return the new node."""
        saved = self.saved[member.port]
        file = self.directory / f"{member.port}.rdb"
        restarted = world.restart(member, file, lambda candidate: self.shadow.restarted(candidate, saved))
        members[members.index(member)] = restarted
        return restarted


def step(
    world: World, members: list[WorldNode], files: RdbFiles, primary: WorldNode, rng: random.Random, what: str, value: int,
    number: int,
) -> WorldNode:  # fmt: skip
    """Perform one action of the plan, and return the current primary."""
    others = [member for member in members if member is not primary]
    chosen = others[value % len(others)]
    if what == "write":
        for _ in range(1 + value % 5):
            write(rng, primary, number)
    elif what == "wait":
        world.advance(value % 20)
    elif what == "wait long":
        world.advance(value % 600)
    elif what in ("cut", "cut later"):
        for link in list(world.links):
            if link.up.loop is chosen.loop and what == "cut":
                link.cut()
                world.advance(0)  # A FAILOVER to a replica whose loss is not yet noticed would never end.
            elif link.up.loop is chosen.loop:
                link.down.cut_after = len(link.down.delivered) + 1 + value % 400
    elif what == "promote":
        following = chosen.node.replication.replica_side
        if following is None or not following.is_connected:
            return primary
        assert chosen.run("REPLICAOF", "NO", "ONE")
        for member in members:
            if member is not chosen:
                replicate_when_loaded(world, member, chosen.port)
        return chosen
    elif what == "failover":
        following = chosen.node.replication.replica_side
        if following is None or not following.is_connected or following.port != primary.port:
            return primary
        world.settle()
        primary.run("FAILOVER", "TO", "127.0.0.1", chosen.port)
        world.until(lambda: chosen.node.replication.replica_side is None)
        world.until(lambda: primary.node.replication.failover.state == "no-failover")
        return chosen
    elif what == "save":
        files.save(chosen)
    elif what == "restart":  # From an older file, a primary would have the shorter of two histories.
        if chosen.port in files.saved and not chosen.node.flags.mask & SlowPathFlags.LOADING:
            files.restart(world, members, chosen)
    elif what == "stop and start":
        ends = primary if value % 2 else chosen
        files.save(ends)
        if (
            ends.port in files.saved
            and not ends.node.flags.mask & SlowPathFlags.LOADING
            and ends.node.replication.position()
        ):
            restarted = files.restart(world, members, ends)
            return restarted if ends is primary else primary
    elif what == "chain":
        head = others[(value + 1) % len(others)]
        behind = head.node.replication.replica_side
        if head is not chosen and behind is not None and behind.port == primary.port:
            for member in others:  # Avoid a replication cycle.
                candidate = member.node.replication.replica_side
                if candidate is not None and candidate.port == chosen.port:
                    return primary
            replicate_when_loaded(world, chosen, head.port)
    return primary


@pytest.mark.parametrize("chunk", [1, 1 << 12])
def test_transaction_split_by_a_broken_link_is_applied_once_and_atomically(chunk: int) -> None:
    """Breaks the link at every offset of MULTI ... EXEC. A replica counts those bytes only once it has the EXEC."""
    lengths = 0
    cut_at = 0
    while True:
        world = World(1)
        primary, replica = world.node(7000, save=""), world.node(7001, save="")
        shadow = StreamModel(world)
        for member in (primary, replica):
            shadow.watch(member)
        primary.run("SET", "k", 1)
        follow(replica, 7000)
        world.settle()
        world.advance(3000)
        link, world.network.chunk = world.links[0], chunk
        before = len(link.down.delivered)
        primary.run("MULTI")
        primary.run("INCR", "n")
        primary.run("RPUSH", "l", "a", "b")
        primary.run("EXEC")
        lengths = link.down.undelivered_bytes
        link.down.cut_after = before + 1 + cut_at
        world.until(lambda link=link: not link.open or not link.down.undelivered_bytes)  # type: ignore[misc]
        seen = replica.run("GET", "n"), replica.run("LLEN", "l")
        assert seen in ((None, 0), (1, 2), (b"1", 2)), (cut_at, seen)
        world.settle()
        assert content(replica) == content(primary), cut_at
        assert not shadow.wrong and shadow.full == 0
        cut_at += 1
        if cut_at >= lengths:
            break
    assert cut_at > 80
