"""A torn end of an AOF is cut, damage is reported, and neither ever yields a wrong byte."""

import os
import shutil
from contextlib import closing
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from hashslot.cli.aof import aof
from hashslot.node.aof import batches, length_record, prepared_space, repair
from hashslot.node.aof.brief_fsync import BriefFsync, FsyncUnfinished
from hashslot.node.aof.increment_file import IncrementFile
from hashslot.node.aof.verified_file import VerifiedFile, open_verified_files
from hashslot.node.protocol.resp import encode_request
from hashslot.node.settings.config import Config
from tests.support.fakes.aof_nodes import close_all_nodes, dataset, rewrite, start
from tests.support.fakes.disk_faults import FaultyDisk
from tests.support.fakes.disk_model import flip_bit, tear
from tests.support.seeds import FUZZ_SEED
from tests.support.simulated.disk import prepare_space_in_small_steps
from tests.support.simulated.world import StartupFailed, WorldNode

pytestmark = pytest.mark.skipif(os.name != "posix", reason="only Linux prepares space")


@pytest.fixture
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    prepare_space_in_small_steps(monkeypatch.setattr)
    monkeypatch.setattr(os, "fsync", bool)
    monkeypatch.setattr(os, "fdatasync", bool, raising=False)


def run_at_once(work, then) -> None:
    work()
    then()


def generate_payload(random: Random, earlier: bytes) -> bytes:
    """Return a request whose value may have sectors of zeros, or imitate the batches in `earlier`."""
    values = (b"v", random.randbytes(random.randrange(2000)), bytes(random.randrange(3000)), earlier[-1500:])
    value = random.choice(values) if random.random() < 0.98 else bytes(20_000) + random.randbytes(20_000)
    return encode_request([b"SET", b"k", value])


def write_log(path: Path, random: Random) -> SimpleNamespace:
    """Write random batches. Return the file at its last fsync and at the end, and its content after each batch."""
    path.unlink(missing_ok=True)
    with closing(IncrementFile(path)) as file:
        log = SimpleNamespace(synced=path.read_bytes(), contents=[b""], synced_count=0)
        sync_share, prepares = random.choice((0.2, 0.9)), random.random() < 0.6
        for _ in range(random.randint(1, 12)):
            if random.random() < sync_share:
                if prepares and file.size >= file.prepare_at:
                    file.prepare_space(run_at_once)
                log.synced, log.synced_count, file.synced_size = path.read_bytes(), len(log.contents) - 1, file.size
            payload = generate_payload(random, path.read_bytes()[: file.size])
            assert file.write(payload) == (len(payload), None)
            log.contents.append(log.contents[-1] + payload)
        log.latest = path.read_bytes()
    assert path.read_bytes() == log.latest.rstrip(b"\0")
    return log


def verify(path: Path, data: bytes | None = None) -> tuple[VerifiedFile, bytes]:
    """Return the verdict on the file at `path`, which gets `data` first, and its content."""
    if data is not None:
        path.write_bytes(data)
    with closing(VerifiedFile(path)) as file:
        return file, file.read(file.size)


@pytest.mark.parametrize("has_stale_sectors", [False, True])
def test_torn_file_gives_whole_batches_with_all_fsynced_ones(has_stale_sectors, small_steps, tmp_path):
    random, path, stale, torn_count = Random(FUZZ_SEED), tmp_path / "file", b"", 0
    for _ in range(150):
        log = write_log(path, random)
        for _ in range(8):
            file, content = verify(path, tear(log.synced, log.latest, random, stale[random.choice((0, 1, 86)) :]))
            assert content in log.contents[log.synced_count :]
            assert has_stale_sectors or not file.damage
            torn_count += file.is_torn
        stale = random.choice((log.latest, log.contents[-1], b"*" * 9999)) if has_stale_sectors else b""
    assert torn_count > 100


def test_flipped_bit_is_damage_even_in_the_last_batch(small_steps, tmp_path):
    random, path = Random(FUZZ_SEED), tmp_path / "file"
    for _ in range(100):
        log = write_log(path, random)
        last_start = len(log.latest.rstrip(b"\0")) - len(log.contents[-1]) + len(log.contents[-2]) - 49
        for first in (0, 0, *[last_start] * 6):
            file, content = verify(path, flip_bit(log.latest, random, first))
            assert file.damage and content in log.contents[:-1]


@pytest.mark.parametrize("zeros", [0, 600])
def test_every_bit_of_a_file_is_checked(zeros, tmp_path):
    with closing(IncrementFile(path := tmp_path / "file")) as file:
        file.write(encode_request([b"DEL", b"k"]))
    data = path.read_bytes()
    for bit in range(8 * len(data)):
        flipped = (int.from_bytes(data) ^ 1 << bit).to_bytes(len(data))
        file, content = verify(path, flipped + bytes(zeros))
        assert file.damage and not content, bit


def test_lost_sector_is_damage_if_a_later_batch_shows_that_it_was_fsynced(tmp_path):
    with closing(IncrementFile(path := tmp_path / "file")) as file:
        for _ in range(3):
            file.write(encode_request([b"SET", b"k", b"v" * 2000]))
            file.synced_size = file.size
    data = path.read_bytes()
    assert verify(path, data[:1024] + bytes(512) + data[1536:])[0].damage
    assert verify(path, data[:5120] + bytes(512) + data[5632:])[0].is_torn
    with closing(VerifiedFile(path, is_last=False)) as earlier:
        assert earlier.damage


def test_both_forms_of_the_kernels_agree():
    random = Random(FUZZ_SEED)
    for _ in range(100):
        salt, first, data = random.getrandbits(64), random.randrange(1 << 34), b""
        for _ in range(5):
            payload, start = generate_payload(random, data), first + len(data)
            payload = payload[: random.choice((len(payload), -(start + 48) % 512 + 1, -(start + 48) % 512))]
            arguments = payload, salt, start, random.randrange(1 << 33)
            header = batches.format_batch_header(*arguments)
            assert header == batches._format_batch_header(*arguments)
            data += header + payload
            assert (first + len(data)) % batches.SECTOR_BYTES
        assert batches.join_payloads(data, first) == batches._join_payloads(data, first)
        for each in (data, flip_bit(data, random), data[: random.randrange(len(data))]):
            assert batches.verify_batches(each, salt, first) == batches._verify_batches(each, salt, first)


def test_content_can_be_read_and_truncated_anywhere(small_steps, tmp_path):
    random, path = Random(FUZZ_SEED), tmp_path / "file"
    for _ in range(100):
        log = write_log(path, random)
        content = log.contents[-1]
        size = random.choice((random.randrange(len(content)), len(random.choice(log.contents))))
        with closing(VerifiedFile(path)) as file:
            file.seek(size)
            assert file.read(5000) == content[size : size + 5000]
            repair.truncate_content(file, size)
        file, found = verify(path)
        assert found == content[:size] and file.is_all_batches and not file.trailing_bytes


def test_failed_write_is_repeated_with_the_same_bytes(tmp_path):
    """A power loss could otherwise mix the sectors of both attempts."""
    first, second = encode_request([b"SET", b"a", b"1"]), encode_request([b"SET", b"b", b"2"])
    with FaultyDisk(tmp_path) as disk, closing(IncrementFile(path := tmp_path / "file")) as file:
        disk.at, disk.kind, disk.spreads_to = len(disk.calls), "full", ("ftruncate",)
        assert file.write(first)[0] == 0
        attempt = path.read_bytes()
        disk.heal()
        file.synced_size = 0
        assert file.write(first + second) == (len(first + second), None)
    assert path.read_bytes().startswith(attempt) and verify(path)[1] == first + second


def test_damage_takes_the_later_files_with_it(tmp_path):
    paths = [tmp_path / "1", tmp_path / "2"]
    for path in paths:
        with closing(IncrementFile(path)) as file:
            file.write(encode_request([b"DEL", b"a"]))
            file.write(encode_request([b"DEL", b"b"]))
    paths[0].write_bytes(paths[0].read_bytes().replace(b"\r\nb\r\n", b"\r\nc\r\n"))
    with open_verified_files(paths) as files:
        repair.repair_for_loading(files, Config(), has_other_copy=True)
    assert [verify(path)[1] for path in paths] == [encode_request([b"DEL", b"a"]), b""]
    assert all(map(length_record.is_shortened, paths)) and len(list(tmp_path.glob("*.from-*"))) == 2


@pytest.mark.parametrize("was_synced", [False, True])
def test_batch_that_an_operator_has_cut_keeps_its_earlier_requests(was_synced, tmp_path):
    for size in range(400, 420):  # Some of these need a longer header.
        kept, undone = encode_request([b"SET", b"k", b"v" * (size - 10)]), encode_request([b"FLUSHALL"])
        with closing(IncrementFile(path := tmp_path / str(size))) as file:
            file.write(kept + undone)
        length_record.record_length(path, file.size if was_synced else 0)
        os.truncate(path, file.size - len(undone))
        with open_verified_files([path]) as files:
            repair.repair_for_loading(files, Config(), has_other_copy=True)
            assert files[0].read(1000) == verify(path)[1] == (kept if was_synced else b"")
        assert length_record.is_shortened(path) == was_synced


# Prepared space -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("batch_bytes", "free_bytes", "is_prepared"), [(600, 1, True), (99_999, 1, False), (600, 0, False)])
def test_space_is_prepared_except_for_a_bulk_load_or_a_full_disk(
    batch_bytes, free_bytes, is_prepared, small_steps, monkeypatch, tmp_path
):
    monkeypatch.setattr(prepared_space, "_FREE_BYTES_MIN", 1)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(free=free_bytes))
    with closing(IncrementFile(path := tmp_path / "file")) as file:
        file.write(encode_request([b"SET", b"k", b"v" * batch_bytes]))
        file.prepare_space(run_at_once)
        assert (path.stat().st_size > file.size) == (file.prepared_size > 0) == is_prepared
        assert file.size < file.prepare_at < 2 * file.size + 20_000


def test_writes_that_overtake_the_preparation_are_kept(small_steps, tmp_path):
    jobs, payload = [], encode_request([b"SET", b"k", b"v" * 5000])
    with closing(IncrementFile(path := tmp_path / "file")) as file:
        for _ in range(10):
            file.prepare_space(lambda *job: jobs.append(job))
            for _ in range(4):
                file.write(payload)
            run_at_once(*jobs.pop())
    assert verify(path)[1] == payload * 40


def test_no_write_is_direct_if_a_page_has_several_blocks(monkeypatch, tmp_path):
    (path := tmp_path / "file").write_bytes(bytes(1 << 16))
    monkeypatch.setattr(prepared_space.mmap, "PAGESIZE", 1 << 16)
    assert prepared_space.open_for_direct_writes(path) == -1


def test_space_that_a_failed_write_has_truncated_is_not_used(small_steps, monkeypatch, tmp_path):
    payload = encode_request([b"SET", b"k", b"v"])
    with FaultyDisk(tmp_path) as disk, closing(IncrementFile(path := tmp_path / "file")) as file:
        file.prepare_space(run_at_once)
        disk.at, disk.kind = len(disk.calls), "full"
        assert file.write(payload)[0] == 0
        disk.heal()
        assert file.write(payload) == (len(payload), None)
        monkeypatch.setattr(prepared_space, "_FREE_BYTES_MIN", 1 << 60)
        file.prepare_space(run_at_once)
        assert file.prepared_size <= path.stat().st_size


def test_direct_and_buffered_writes_can_take_turns(tmp_path):
    random, fsync, content, direct_count = Random(FUZZ_SEED), BriefFsync(), b"", 0
    with closing(IncrementFile(path := tmp_path / "file")) as file:
        file.prepare_space(run_at_once)
        for _ in range(40):
            content += (payload := generate_payload(random, content))
            if random.random() < 0.7 and file.start_durable_write(payload, fsync):
                direct_count += 1
                try:
                    fsync.wait_for_write()
                except FsyncUnfinished:
                    fsync.finish()
            else:
                file.write(payload)
                file.sync()
            assert verify(path)[1] == content and not fsync.is_running
    if not direct_count:
        pytest.skip("this engine or file system has no direct writes")


# Nodes ----------------------------------------------------------------------------------------------------------------


def get_last_path(server: WorldNode) -> Path:
    directory = server.node.aof.directory
    return directory.file_path(directory.manifest.increments[-1])


def start_with_prepared_space(directory: Path) -> WorldNode:
    server = start(directory, appendfsync="always")
    for number in range(20):
        server.run("SET", f"k{number}", f"value-{number}")
        server.world.advance(3)
    assert get_last_path(server).read_bytes().endswith(b"\0")
    return server


def test_size_does_not_count_prepared_space(small_steps, tmp_path):
    aof_state = start_with_prepared_space(tmp_path).node.aof
    files = map(aof_state.directory.file_path, aof_state.directory.manifest.data_files)
    assert aof_state.size == sum(len(path.read_bytes().rstrip(b"\0" * (path.suffix == ".aof"))) for path in files)


@pytest.mark.parametrize("command", ["SHUTDOWN NOSAVE", "CONFIG SET appendonly no", "BGREWRITEAOF"])
def test_closed_file_has_no_prepared_space(command, small_steps, tmp_path):
    server = start_with_prepared_space(tmp_path)
    os.link(get_last_path(server), link := tmp_path / "link")
    server.run(*command.split())
    if command != "SHUTDOWN NOSAVE":
        server.world.advance(20)
    assert link.read_bytes().endswith(b"value-19\r\n")


def test_check_accepts_prepared_space_and_fix_removes_it(small_steps, tmp_path):
    server = start_with_prepared_space(tmp_path / ".")
    shutil.copytree(tmp_path / "appendonlydir", copy := tmp_path / "copy" / "appendonlydir")
    checked = CliRunner().invoke(aof, ["check", str(copy)])
    assert checked.exit_code == 0 and "ends with unused space" in checked.output
    assert CliRunner().invoke(aof, ["check", "--fix", str(copy)]).exit_code == 0
    assert (copy / get_last_path(server).name).read_bytes().endswith(b"value-19\r\n")
    assert dataset(start(copy.parent)) == dataset(server)


def test_changed_digit_stops_a_node_without_another_copy_unless_its_checksums_are_disowned(tmp_path):
    server = start(tmp_path)
    server.run("SET", "k", "1234")
    path = get_last_path(server)
    path.write_bytes(edited := path.read_bytes().replace(b"\n1234\r", b"\n1284\r"))
    with pytest.raises(StartupFailed, match="do not match their checksum"):
        start(tmp_path)
    assert path.read_bytes() == edited
    path.write_bytes(edited.partition(b"\n")[2])
    assert start(tmp_path).run("GET", "k") == b"1284"


def test_requests_that_another_server_has_appended_are_loaded(tmp_path):
    server = start(tmp_path)
    server.run("SET", "a", 1)
    rewrite(server)
    path = get_last_path(server)
    close_all_nodes()
    path.write_bytes(path.read_bytes() + encode_request([b"SELECT", b"0"]) + encode_request([b"SET", b"b", b"2"]))
    start(tmp_path).run("SET", "c", 3)
    assert start(tmp_path).run("MGET", "a", "b", "c") == [b"1", b"2", b"3"]


def stop_after_flushall(directory: Path, appendfsync: str) -> Path:
    """Stop a standalone server whose last batch has 20 keys and a FLUSHALL, and return its last file."""
    server = start(directory, appendfsync=appendfsync)
    for number in range(30):
        server.run("SET", f"early-{number}", "v" * 100)
    writes = [encode_request([b"SET", b"late-%d" % number, b"v" * 100]) for number in range(20)]
    server.node.aof.writer.append(b"".join([*writes, encode_request([b"FLUSHALL"])]), server.node.replication.offset)
    server.node.aof.flush_on_shutdown()
    return get_last_path(server)


@pytest.mark.parametrize("fixes", [False, True])
@pytest.mark.parametrize("cut_bytes", [len(encode_request([b"FLUSHALL"])), 5])
def test_standalone_server_keeps_the_writes_before_a_truncated_flushall(cut_bytes, fixes, tmp_path):
    path = stop_after_flushall(tmp_path, "everysec")
    os.truncate(path, path.stat().st_size - cut_bytes)
    if fixes:
        assert CliRunner().invoke(aof, ["check", "--fix", str(tmp_path)]).exit_code == 0
    start(tmp_path).run("SET", "next", 1)
    assert start(tmp_path).run("DBSIZE") == 51


@pytest.mark.parametrize("appendfsync", ["no", "everysec"])
def test_lost_sector_is_damage_anywhere_after_an_orderly_stop(appendfsync, tmp_path):
    path = stop_after_flushall(tmp_path, appendfsync)
    data = path.read_bytes()
    for offset in range(512, len(data), 512):
        path.write_bytes(damaged := (data[:offset] + bytes(512) + data[offset + 512 :])[: len(data)])
        with pytest.raises(StartupFailed, match="do not match their checksum"):
            start(tmp_path)
        assert path.read_bytes() == damaged


@pytest.mark.parametrize("damage", [b"?", bytes(512), bytes(20_000)], ids=["byte", "sector", "file"])
def test_fix_that_the_node_advises_repairs_a_damaged_first_line(damage, tmp_path):
    server = start(tmp_path)
    server.run("SET", "in-base", 1)
    rewrite(server)
    close_all_nodes()
    path = stop_after_flushall(tmp_path, "everysec")
    path.write_bytes(damage + path.read_bytes()[len(damage) :])
    with pytest.raises(StartupFailed, match=r"first line is damaged.*--fix"):
        start(tmp_path)
    assert CliRunner().invoke(aof, ["check", "--fix", str(tmp_path)]).exit_code == 0
    assert start(tmp_path).run("KEYS", "*") == [b"in-base"]
