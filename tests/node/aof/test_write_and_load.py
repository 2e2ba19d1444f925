"""Writing and loading the AOF. Truncated at any byte, it loads a prefix of the writes with all that were acknowledged."""

import random
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from hashslot.cli.aof import aof
from hashslot.node.protocol.resp import OK
from tests.support.fakes.aof_nodes import (
    Content,
    call_when_safe,
    close_all_nodes,
    dataset,
    list_aof_directory,
    must_wait,
    read_content,
    rewrite,
    start,
    tick,
    write,
)
from tests.support.fakes.disk_faults import FaultyDisk
from tests.support.simulated.world import StartupFailed, World, WorldNode

HISTORY = [
    "SET a 1", "INCR a", "APPEND text abcdef", "SETRANGE text 2 xyz", "EXPIRE text 1000", "SET short 1 PX 50",
    "RPUSH list a b c", "LPOP list", "LMOVE list other LEFT RIGHT", "HSET hash f 1 g 2", "HINCRBYFLOAT hash f 0.5",
    "HDEL hash g", "SADD set x y z", "SPOP set", "ZADD zset 1 a 2 b", "ZPOPMIN zset", "SELECT 3|SET elsewhere 1",
    "MOVE elsewhere 0", "SET stays 1", "SELECT 0|SET a 5", "XADD stream 5-1 f v", "XGROUP CREATE stream g 0",
    "PFADD hll a b", "SETBIT bits 9 1", "GETDEL a", "SWAPDB 0 1", "SWAPDB 0 1", "RENAME other list2",
    "COPY list2 list3", "SET a again", "PERSIST text", "MULTI|SET t 1|INCR t|RPUSH list3 d|EXEC",
]  # fmt: skip


def run_history(server: WorldNode, read: Callable[[Path], bytes]) -> list[tuple[int, Content]]:
    """Run HISTORY with `appendfsync always`. After each step, note the size of the last file as `read`, and the dataset."""
    path = server.node.aof.directory.file_path(server.node.aof.directory.manifest.increments[-1])
    server.node.debug.active_expire = False
    steps = [(len(read(path)), dataset(server))]
    for line in HISTORY:
        for request in line.split("|"):
            server.run(*request.split(" "))
        assert server.node.aof.writer.is_holding_replies()
        server.world.advance(3)
        assert server.node.aof.writer.safe_position == server.node.aof.writer.appended
        steps.append((len(read(path)), dataset(server)))
    return steps


@pytest.mark.parametrize("read", [lambda path: path.read_bytes().rstrip(b"\0"), read_content], ids=["checksums", "plain"])
def test_aof_truncated_at_any_byte_loads_the_last_complete_step(read: Callable[[Path], bytes], tmp_path: Path) -> None:
    """That state includes every acknowledged write."""
    server = start(tmp_path, appendfsync="always")
    for _ in range(3):
        server.run("SET", "before", "1")
    rewrite(server)
    steps = run_history(server, read)
    directory = server.node.aof.directory
    path = directory.file_path(directory.manifest.increments[-1])
    whole, manifest = read(path), directory.manifest_path.read_bytes()
    world = World()
    for size in range(len(whole) + 1):
        path.write_bytes(whole[:size])
        directory.manifest_path.write_bytes(manifest)  # A node continues a file without checksums in a new one.
        found = dataset(start(tmp_path, world))
        expected = [data for length, data in steps if length <= size] or [steps[0][1]]
        assert found == expected[-1], f"cut at {size} of {len(whole)}"
        close_all_nodes()


def test_expiry_times_are_stored_as_absolute_times(tmp_path: Path) -> None:
    world = World()
    server = start(tmp_path, world)
    server.run("SET", "k", "v", "EX", 10)
    server.run("SET", "gone", "v", "PX", 100)
    server.run("SET", "kept", "v", "PX", 100)
    server.run("PERSIST", "kept")
    world.advance(5000)
    restarted = start(tmp_path, world, 7001)
    assert restarted.run("PTTL", "k") == server.run("PTTL", "k") < 5000
    assert restarted.run("GET", "gone") is None and restarted.run("GET", "kept") == b"v"


def test_expired_key_in_the_base_is_kept_if_later_persisted(tmp_path: Path) -> None:
    """The key has expired by the time the base is loaded, but a later PERSIST removes its expiry time."""
    world = World()
    server = start(tmp_path, world)
    server.run("SET", "k", "v", "PX", 500)
    rewrite(server)
    server.run("PERSIST", "k")
    world.advance(1000)
    assert start(tmp_path, world).run("GET", "k") == b"v"


def test_rewrite_under_concurrent_writes_loses_nothing(tmp_path: Path) -> None:
    """The base is a point-in-time snapshot, and concurrent writes follow it."""
    rng = random.Random(5)
    server = start(tmp_path)
    for number in range(3000):
        server.run("SET", f"k{number}", number)
    for _ in range(3):
        server.run("BGREWRITEAOF")
        assert "already in progress" in server.error("BGREWRITEAOF")
        while server.node.aof.current_rewrite is not None:
            for _ in range(50):
                server.run("INCR", f"k{rng.randrange(4000)}")
                server.run("RPUSH", f"l{rng.randrange(50)}", rng.random())
            server.world.step()
        server.world.advance(2)
        assert len(list_aof_directory(tmp_path)) == 3, list_aof_directory(tmp_path)
    assert dataset(start(tmp_path)) == dataset(server)


def test_aof_is_rewritten_automatically_when_it_has_grown(tmp_path: Path) -> None:
    server = start(tmp_path, auto_aof_rewrite_min_size="30000")
    for number in range(300):
        server.run("SET", "k", number)
    tick(server)
    assert server.node.aof.current_rewrite is None
    for number in range(300):
        server.run("SET", "k", number)
    tick(server)
    assert server.node.aof.current_rewrite is not None
    server.world.until(lambda: server.node.aof.current_rewrite is None)
    assert server.node.aof.size < 500 and start(tmp_path).run("GET", "k") == b"299"


def test_appendonly_can_be_toggled_at_runtime(tmp_path: Path) -> None:
    server = start(tmp_path, appendonly="no")
    server.run("SET", "before", 1)
    assert server.run("CONFIG", "SET", "appendonly", "yes") == OK
    server.run("SET", "meanwhile", 1)
    server.world.until(lambda: server.node.aof.current_rewrite is None)
    server.run("SET", "behind", 1)
    assert len(dataset(start(tmp_path))) == 3
    assert server.run("CONFIG", "SET", "appendonly", "no") == OK
    server.run("SET", "off", 1)
    server.world.advance(5)
    assert len(dataset(start(tmp_path))) == 3
    assert server.run("CONFIG", "SET", "appendonly", "yes") == OK
    server.world.until(lambda: server.node.aof.current_rewrite is None)
    server.run("SET", "on", 1)
    assert dataset(start(tmp_path)) == dataset(server)


def test_replies_wait_for_fsync_only_with_appendfsync_always(tmp_path: Path) -> None:
    """With `always`, one fsync releases all earlier replies. Otherwise replies do not wait while fsyncs are quick."""
    server = start(tmp_path, appendfsync="always")
    left: list[int] = []
    server.world.advance(3)
    for number in range(3):
        assert not write(server, "SET", "k", number)
        call_when_safe(server, lambda number=number: left.append(number))
    assert left == []
    server.world.step()
    assert left == [0], "the first fsync covered only the first write"
    server.world.step()
    assert left == [0, 1, 2]
    server.run("CONFIG", "SET", "appendfsync", "everysec")
    assert write(server, "SET", "k", 4)


def test_waitaof_returns_once_the_write_is_fsynced(tmp_path: Path) -> None:
    server = start(tmp_path, appendfsync="no")
    server.run("SET", "k", 1)
    reply = server.run_deferred("WAITAOF", 1, 0, 1000)
    server.world.until(lambda: reply.ready, 100)
    assert reply.value == [1, 0]
    assert server.run("WAITAOF", 1, 0, 0) == [1, 0] and server.run("WAITAOF", 0, 0, 0) == [1, 0]
    late = server.run_deferred("WAITAOF", 1, 1, 50)
    server.world.advance(100)
    assert late.value == [1, 0]
    assert "value must between 0 and 1" in server.error("WAITAOF", 2, 0, 0)
    server.run("CONFIG", "SET", "appendonly", "no")
    assert "appendonly is disabled" in server.error("WAITAOF", 1, 0, 0)


def test_legacy_single_file_aof_is_upgraded(tmp_path: Path) -> None:
    """Servers before Redis 7 kept one file in `dir`, with or without an RDB preamble."""
    (tmp_path / "appendonly.aof").write_bytes(b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n")
    server = start(tmp_path)
    assert server.run("GET", "k") == b"v" and not (tmp_path / "appendonly.aof").exists()
    assert "appendonly.aof" in list_aof_directory(tmp_path)
    server.run("SET", "k", "w")
    assert start(tmp_path).run("GET", "k") == b"w"


def test_rdb_file_becomes_the_base_when_there_is_no_aof(tmp_path: Path) -> None:
    """Adding `appendonly yes` to a server with an RDB file keeps its data, whereas Redis starts empty."""
    server = start(tmp_path, appendonly="no")
    server.run("SET", "k", "v")
    server.run("SAVE")
    restarted = start(tmp_path)
    restarted.run("SET", "l", "w")
    assert dataset(start(tmp_path)) == dataset(restarted) != {}


@pytest.mark.parametrize(
    ("change", "says"),
    [
        (lambda data: data.replace(b"$3\r\nSET\r\n$1\r\nb", b"$3\r\nSET\r\n$x\r\nb"), "invalid length"),
        (lambda data: data.replace(b"$3\r\nSET\r\n$1\r\nb", b"$3\r\nSET\r\n$999\r\nb"), "more requests follow"),
        (lambda data: data.replace(b"$3\r\nSET\r\n$1\r\nb", b"$3\r\nSOT\r\n$1\r\nb"), "'SOT' is unknown"),
        (lambda data: data.replace(b"*3\r\n$3\r\nSET\r\n$1\r\nb", b"*2\r\n$3\r\nSET"), "wrong number of arguments"),
        (
            lambda data: data.replace(b"*3\r\n$3\r\nSET\r\n$1\r\nb", b"+3\r\n$3\r\nSET\r\n$1\r\nb"),
            "expected the start of a request",
        ),
    ],
)
def test_corrupt_aof_is_reported_and_left_unchanged(change: object, says: str, tmp_path: Path) -> None:
    server = start(tmp_path)
    for key in "abc":
        server.run("SET", key, "value")
    directory = server.node.aof.directory
    path = directory.file_path(directory.manifest.increments[-1])
    data = read_content(path)
    at = data.index(b"*3\r\n$3\r\nSET\r\n$1\r\nb")
    damaged = change(data)  # type: ignore[operator]
    assert damaged != data
    path.write_bytes(damaged)
    with pytest.raises(StartupFailed) as error:
        start(tmp_path)
    assert says in str(error.value) and str(path) in str(error.value) and f"offset {at}:" in str(error.value)
    assert path.read_bytes() == damaged


def test_aof_with_converted_line_endings_is_reported_with_a_remedy_that_works(tmp_path: Path) -> None:
    server = start(tmp_path)
    server.run("SET", "k", "a\r\nb\n")
    directory = server.node.aof.directory
    path = directory.file_path(directory.manifest.increments[-1])
    path.write_bytes(path.read_bytes().replace(b"\n", b"\r\n"))
    with pytest.raises(StartupFailed, match=r"text mode.*replace every CR LF in it with LF"):
        start(tmp_path, aof_load_corrupt_tail_max_size="4096")
    path.write_bytes(path.read_bytes().replace(b"\r\n", b"\n"))
    assert dataset(start(tmp_path)) == dataset(server)


@pytest.mark.parametrize("opening", [b"", b"#TS:1700000000\r\n"])
def test_aof_whose_line_ends_became_lf_is_refused_by_name_and_never_truncated(tmp_path: Path, opening: bytes) -> None:
    server = start(tmp_path)
    server.run("SET", "k", "v")
    directory = server.node.aof.directory
    path = directory.file_path(directory.manifest.increments[-1])
    converted = (opening + path.read_bytes()).replace(b"\r\n", b"\n")
    path.write_bytes(converted)
    with pytest.raises(StartupFailed, match="line ends have been converted from CR LF to LF"):
        start(tmp_path, aof_load_corrupt_tail_max_size="4096")
    checked = CliRunner().invoke(aof, ["check", "--fix", str(path)])
    assert checked.exit_code == 1 and "line ends have been converted" in checked.output
    assert path.read_bytes() == converted


def test_rewrite_keeps_the_nacked_entries_and_producers_of_a_stream(tmp_path: Path) -> None:
    server = start(tmp_path)
    first = server.run("XADD", "x", "IDMP", "producer", "1", "*", "f", "v")
    server.run("XGROUP", "CREATE", "x", "g", 0)
    server.run("XREADGROUP", "GROUP", "g", "ann", "STREAMS", "x", ">")
    server.run("XNACK", "x", "g", "FAIL", "IDS", 1, first)
    rewrite(server)
    restarted = start(tmp_path, server.world, 7001)
    assert restarted.run("XADD", "x", "IDMP", "producer", "1", "*", "f", "v") == first
    assert restarted.run("XACK", "x", "g", first) == 1


@pytest.mark.parametrize("claim", ["XCLAIM x g bob 0 1-1", "XAUTOCLAIM x g bob 0 0"])
def test_nacked_entry_that_a_claim_has_dropped_stays_dropped(claim: str, tmp_path: Path) -> None:
    server = start(tmp_path)
    lines = "XADD x 1-1 f v|XGROUP CREATE x g 0|XREADGROUP GROUP g ann STREAMS x >|XNACK x g FAIL IDS 1 1-1|XDEL x 1-1"
    for line in (*lines.split("|"), claim):
        server.run(*line.split())
    assert start(tmp_path).run("XPENDING", "x", "g")[0] == server.run("XPENDING", "x", "g")[0] == 0


def test_trailing_zeros_after_a_power_loss_are_ignored(tmp_path: Path) -> None:
    server = start(tmp_path)
    server.run("SET", "k", "v")
    directory = server.node.aof.directory
    with directory.file_path(directory.manifest.increments[-1]).open("ab") as file:
        file.write(bytes(100_000))
    assert dataset(start(tmp_path)) == dataset(server)


def test_full_disk_refuses_writes_but_serves_reads(tmp_path: Path) -> None:
    """An unwritten write is not acknowledged, and writes resume when there is space again."""
    answered: list[str] = []
    with FaultyDisk(tmp_path) as disk:
        server = start(tmp_path)
        tail = server.node.aof.writer
        assert write(server, "SET", "k", 1)
        disk.at, disk.kind, disk.persistent = len(disk.calls), "full", True
        assert not write(server, "SET", "k", 2), "a write that is not stored must not be acknowledged"
        call_when_safe(server, lambda: answered.append("OK"))
        other = server.node.new_client()
        for _ in range(30):
            assert server.error("SET", "k", 3) == "MISCONF Errors writing to the AOF file: No space left on device"
            assert server.run("GET", "k", client=other) == b"2" and not must_wait(server, other)
            assert tail.is_holding_replies() and must_wait(server, server.client)
            tick(server)
        assert answered == []
        disk.heal()
        for _ in range(11):
            tick(server)
        assert answered == ["OK"]
        assert write(server, "SET", "k", 5)
    assert dataset(start(tmp_path)) == dataset(server)


def test_loading_is_not_measured_as_load_on_a_slot(tmp_path: Path) -> None:
    measured = []
    meter = SimpleNamespace(record_request=lambda command, args, *cost: measured.append(args))

    class MeteredWorld(World):
        def create_node(self, port: int, settings: dict[str, str]) -> WorldNode:
            member = super().create_node(port, settings)
            member.node.meters.set_metering(meter, True)
            return member

    write(start(tmp_path), "SET", "a", 1)
    close_all_nodes()
    write(start(tmp_path, MeteredWorld()), "INCR", "a")
    assert measured == [[b"INCR", b"a"]]


@pytest.mark.parametrize("appendonly", ["yes", "no"], ids=["rewrite", "first base"])
def test_shutdown_during_a_rewrite_keeps_all_writes(appendonly: str, tmp_path: Path) -> None:
    server = start(tmp_path, appendonly=appendonly)
    server.run("RPUSH", "list", "before")
    server.run(*(("BGREWRITEAOF",) if appendonly == "yes" else ("CONFIG", "SET", "appendonly", "yes")))
    server.run("RPUSH", "list", "during")
    assert server.node.aof.current_rewrite is not None
    server.run("SHUTDOWN", "NOSAVE")
    assert start(tmp_path).run("LRANGE", "list", 0, -1) == [b"before", b"during"]


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        ([], "lists no files"),
        (["file a seq 1 type b", "file b seq 2 type b"], "line 2: more than one base file"),
        (["file a seq 2 type i", "file b seq 1 type i"], "line 2: incremental files are out of order"),
        (["file a seq 1 type x"], "line 1: expected `file NAME"),
        (["file ../a seq 1 type i"], "line 1: a file name must not contain a directory"),
    ],
)
def test_invalid_manifest_stops_the_startup_and_changes_no_file(lines: list[str], reason: str, tmp_path: Path) -> None:
    write(start(tmp_path), "SET", "a", 1)
    close_all_nodes()
    [manifest] = tmp_path.glob("*/*.manifest")
    manifest.write_text("".join(f"{line}\n" for line in lines))
    contents = {path: path.read_bytes() for path in manifest.parent.iterdir()}
    with pytest.raises(StartupFailed, match=reason):
        start(tmp_path)
    assert {path: path.read_bytes() for path in manifest.parent.iterdir()} == contents


def test_second_rdb_preamble_without_indexes_keeps_those_of_the_base(tmp_path: Path) -> None:
    server = start(tmp_path)
    directory = server.node.aof.directory
    assert directory.manifest.base is not None
    empty = directory.file_path(directory.manifest.base).read_bytes()
    server.run("FT.CREATE", "index", "SCHEMA", "title", "TEXT")
    rewrite(server)
    catalog = server.node.search.catalog
    directory.file_path(directory.manifest.increments[-1]).write_bytes(empty)
    assert catalog.data and start(tmp_path).node.search.catalog == catalog
