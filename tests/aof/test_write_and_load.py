"""What is in the file is what was written: cut at every byte it is a prefix of that, with all that was acknowledged."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from hashslot.node.engine.resp import OK
from tests.aof.nodes import Content, StartupFailed, close_all_nodes, dataset, list_aof_directory, rewrite, start, tick, write
from tests.persistence.faults import FaultyDisk
from tests.replication.world import World, WorldNode

HISTORY = [
    "SET a 1", "INCR a", "APPEND text abcdef", "SETRANGE text 2 xyz", "EXPIRE text 1000", "SET short 1 PX 50",
    "RPUSH list a b c", "LPOP list", "LMOVE list other LEFT RIGHT", "HSET hash f 1 g 2", "HINCRBYFLOAT hash f 0.5",
    "HDEL hash g", "SADD set x y z", "SPOP set", "ZADD zset 1 a 2 b", "ZPOPMIN zset", "SELECT 3|SET elsewhere 1",
    "MOVE elsewhere 0", "SET stays 1", "SELECT 0|SET a 5", "XADD stream 5-1 f v", "XGROUP CREATE stream g 0",
    "PFADD hll a b", "SETBIT bits 9 1", "GETDEL a", "SWAPDB 0 1", "SWAPDB 0 1", "RENAME other list2",
    "COPY list2 list3", "SET a again", "PERSIST text", "MULTI|SET t 1|INCR t|RPUSH list3 d|EXEC",
]  # fmt: skip


def run_history(member: WorldNode) -> list[tuple[int, Content]]:
    """Run HISTORY with `appendfsync always`. Returns how long the last file was after each step, and what the data was."""
    path = member.node.aof.directory.file_path(member.node.aof.directory.manifest.increments[-1])
    steps = [(path.stat().st_size, dataset(member))]
    for line in HISTORY:
        for request in line.split("|"):
            member.run(*request.split(" "))
        assert member.node.aof.writer.is_holding_replies()
        member.world.advance(3)
        assert member.node.aof.writer.safe_position == member.node.aof.writer.appended
        steps.append((path.stat().st_size, dataset(member)))
    return steps


def test_cut_at_every_byte(tmp_path: Path) -> None:
    """The last increment ends anywhere: what loads is the state after the last whole step, so all that was acknowledged."""
    member = start(tmp_path, appendfsync="always")
    for _ in range(3):
        member.run("SET", "before", "1")
    rewrite(member)
    steps = run_history(member)
    folder = member.node.aof.directory
    path = folder.file_path(folder.manifest.increments[-1])
    whole = path.read_bytes()
    world = World()
    for size in range(len(whole) + 1):
        path.write_bytes(whole[:size])
        found = dataset(start(tmp_path, world))
        expected = [data for length, data in steps if length <= size] or [steps[0][1]]
        assert found == expected[-1], f"cut at {size} of {len(whole)}"
        world.members.clear()
        close_all_nodes()


def test_times_are_absolute(tmp_path: Path) -> None:
    world = World()
    member = start(tmp_path, world)
    member.run("SET", "k", "v", "EX", 10)
    member.run("SET", "gone", "v", "PX", 100)
    member.run("SET", "kept", "v", "PX", 100)
    member.run("PERSIST", "kept")
    world.advance(5000)
    again = start(tmp_path, world, 7001)
    assert again.run("PTTL", "k") == member.run("PTTL", "k") < 5000
    assert again.run("GET", "gone") is None and again.run("GET", "kept") == b"v"


def test_a_key_that_lives_on_is_not_dropped_from_the_base(tmp_path: Path) -> None:
    """Its time is over when the file is loaded, but what follows the base says that it has none."""
    world = World()
    member = start(tmp_path, world)
    member.run("SET", "k", "v", "PX", 500)
    rewrite(member)
    member.run("PERSIST", "k")
    world.advance(1000)
    assert start(tmp_path, world).run("GET", "k") == b"v"


def test_rewriting_while_everything_changes(tmp_path: Path) -> None:
    """The base is of one moment, and what comes meanwhile is behind it."""
    source = random.Random(5)
    member = start(tmp_path)
    for number in range(3000):
        member.run("SET", f"k{number}", number)
    for _ in range(3):
        member.run("BGREWRITEAOF")
        assert "already in progress" in member.error("BGREWRITEAOF")
        while member.node.aof.current_rewrite is not None:
            for _ in range(50):
                member.run("INCR", f"k{source.randrange(4000)}")
                member.run("RPUSH", f"l{source.randrange(50)}", source.random())
            member.world.step()
        member.world.advance(2)
        assert len(list_aof_directory(tmp_path)) == 3, list_aof_directory(tmp_path)
    assert dataset(start(tmp_path)) == dataset(member)


def test_it_is_rewritten_when_it_has_grown(tmp_path: Path) -> None:
    member = start(tmp_path, auto_aof_rewrite_min_size="10000")
    for number in range(300):
        member.run("SET", "k", number)
    tick(member)
    assert member.node.aof.current_rewrite is None
    for number in range(300):
        member.run("SET", "k", number)
    tick(member)
    assert member.node.aof.current_rewrite is not None
    member.world.wait_until(lambda: member.node.aof.current_rewrite is None)
    assert member.node.aof.total_size < 500 and start(tmp_path).run("GET", "k") == b"299"


def test_switched_on_and_off(tmp_path: Path) -> None:
    member = start(tmp_path, appendonly="no")
    member.run("SET", "before", 1)
    assert member.run("CONFIG", "SET", "appendonly", "yes") == OK
    member.run("SET", "meanwhile", 1)
    member.world.until(lambda: member.node.aof.current_rewrite is None)
    member.run("SET", "behind", 1)
    assert len(dataset(start(tmp_path))) == 3
    assert member.run("CONFIG", "SET", "appendonly", "no") == OK
    member.run("SET", "off", 1)
    member.world.advance(5)
    assert len(dataset(start(tmp_path))) == 3
    assert member.run("CONFIG", "SET", "appendonly", "yes") == OK
    member.world.until(lambda: member.node.aof.current_rewrite is None)
    member.run("SET", "on", 1)
    assert dataset(start(tmp_path)) == dataset(member)


def test_replies_wait_for_the_disk_or_the_file(tmp_path: Path) -> None:
    """With `always` for the sync that follows, one for all that came before it; else for nothing while syncs are quick."""
    member = start(tmp_path, appendfsync="always")
    left: list[int] = []
    tail = member.node.aof.writer
    member.world.advance(3)
    for number in range(3):
        assert not write(member, "SET", "k", number)
        tail.call_when_safe(lambda number=number: left.append(number))
    assert left == []
    member.world.step()
    assert left == [0], "the first sync began when there was nothing else"
    member.world.step()
    assert left == [0, 1, 2]
    member.run("CONFIG", "SET", "appendfsync", "everysec")
    assert write(member, "SET", "k", 4)


def test_who_has_waited_for_the_disk(tmp_path: Path) -> None:
    member = start(tmp_path, appendfsync="no")
    member.run("SET", "k", 1)
    waits = member.run_deferred("WAITAOF", 1, 0, 1000)
    member.world.until(lambda: waits.ready, 100)
    assert waits.value == [1, 0]
    assert member.run("WAITAOF", 1, 0, 0) == [1, 0] and member.run("WAITAOF", 0, 0, 0) == [1, 0]
    late = member.run_deferred("WAITAOF", 1, 1, 50)
    member.world.advance(100)
    assert late.value == [1, 0]
    assert "value must between 0 and 1" in member.error("WAITAOF", 2, 0, 0)
    member.run("CONFIG", "SET", "appendonly", "no")
    assert "appendonly is disabled" in member.error("WAITAOF", 1, 0, 0)


def test_an_old_file_is_taken_over(tmp_path: Path) -> None:
    """Servers before Redis 7 had one file in `dir`, with or without an RDB file at its beginning."""
    (tmp_path / "appendonly.aof").write_bytes(b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n")
    member = start(tmp_path)
    assert member.run("GET", "k") == b"v" and not (tmp_path / "appendonly.aof").exists()
    assert "appendonly.aof" in list_aof_directory(tmp_path)
    member.run("SET", "k", "w")
    assert start(tmp_path).run("GET", "k") == b"w"


def test_an_rdb_file_begins_it(tmp_path: Path) -> None:
    """Whoever adds `appendonly yes` to a server that had save points finds all data, where Redis starts without any."""
    member = start(tmp_path, appendonly="no")
    member.run("SET", "k", "v")
    member.run("SAVE")
    again = start(tmp_path)
    again.run("SET", "l", "w")
    assert dataset(start(tmp_path)) == dataset(again) != {}


@pytest.mark.parametrize(
    ("change", "says"),
    [
        (lambda data: data.replace(b"$3\r\nSET\r\n$1\r\nb", b"$3\r\nSET\r\n$x\r\nb"), "invalid length"),
        (lambda data: data.replace(b"$3\r\nSET\r\n$1\r\nb", b"$3\r\nSET\r\n$999\r\nb"), "others follow"),
        (lambda data: data.replace(b"$3\r\nSET\r\n$1\r\nb", b"$3\r\nSOT\r\n$1\r\nb"), "'SOT' is not known"),
        (lambda data: data.replace(b"*3\r\n$3\r\nSET\r\n$1\r\nb", b"+3\r\n$3\r\nSET\r\n$1\r\nb"), "no request begins here"),
    ],
)
def test_what_is_damaged_is_named_and_left(change: object, says: str, tmp_path: Path) -> None:
    member = start(tmp_path)
    for key in "abc":
        member.run("SET", key, "value")
    folder = member.node.aof.directory
    path = folder.file_path(folder.manifest.increments[-1])
    data = path.read_bytes()
    at = data.index(b"*3\r\n$3\r\nSET\r\n$1\r\nb")
    damaged = change(data)  # type: ignore[operator]
    assert damaged != data
    path.write_bytes(damaged)
    with pytest.raises(StartupFailed) as error:
        start(tmp_path)
    assert says in str(error.value) and str(path) in str(error.value) and f"offset {at}:" in str(error.value)
    assert path.read_bytes() == damaged


def test_a_machine_that_stopped_may_leave_zeros(tmp_path: Path) -> None:
    member = start(tmp_path)
    member.run("SET", "k", "v")
    folder = member.node.aof.directory
    with folder.file_path(folder.manifest.increments[-1]).open("ab") as file:
        file.write(bytes(100_000))
    assert dataset(start(tmp_path)) == dataset(member)


def test_while_the_disk_is_full_others_are_served(tmp_path: Path) -> None:
    """Writes are refused, and what was not kept is not acknowledged; reads go on, and writes do when there is room."""
    answered: list[str] = []
    with FaultyDisk(tmp_path) as disk:
        member = start(tmp_path)
        tail = member.node.aof.writer
        assert write(member, "SET", "k", 1)
        disk.at, disk.kind, disk.persistent = len(disk.calls), "full", True
        assert not write(member, "SET", "k", 2), "nobody is told that this is kept"
        tail.call_when_safe(lambda: answered.append("OK"))
        other = member.node.new_client()
        for _ in range(30):
            assert member.error("SET", "k", 3) == "MISCONF Errors writing to the AOF file: No space left on device"
            assert member.run("GET", "k", client=other) == b"2" and not tail.must_hold_client(other)
            assert tail.is_holding_replies() and tail.must_hold_client(member.client)
            tick(member)
        assert answered == []
        disk.heal()
        for _ in range(11):
            tick(member)
        assert answered == ["OK"]
        assert write(member, "SET", "k", 5)
    assert dataset(start(tmp_path)) == dataset(member)
