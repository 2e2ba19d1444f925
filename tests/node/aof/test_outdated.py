"""A node loads its snapshot instead of an AOF that it knows to lack the snapshot's writes, and only then."""

import os
import shutil

import pytest

from hashslot.node.aof.locking import lock_aof
from hashslot.node.runtime.configuration import read_config
from hashslot.node.runtime.process import StartError, _check_unused_aof
from tests.support.fakes.aof_nodes import list_aof_directory, rewrite, start


def save(server, command):
    server.run(command)
    server.world.until(lambda: not server.node.rdb_saver.in_progress)


def start_with_old_value(directory):
    server = start(directory, appendfsync="always")
    server.run("SET", "k", "old")
    server.world.advance(2)
    return server


@pytest.mark.parametrize("command", ["SAVE", "BGSAVE"])
@pytest.mark.parametrize("is_restarted", [False, True])
def test_snapshot_with_later_writes_is_loaded_also_from_a_copy(tmp_path, command, is_restarted):
    (original := tmp_path / "original").mkdir()
    server = start_with_old_value(original)
    if is_restarted:
        server = start(original, appendonly="no")
    else:
        server.run("CONFIG", "SET", "appendonly", "no")
    server.run("SET", "k", "new")
    save(server, command)
    copy = shutil.copytree(original, tmp_path / "copy", copy_function=shutil.copy)  # Without the files' times.
    old_files = {name for name in list_aof_directory(copy) if name.endswith((".rdb", "incr.aof"))}
    server = start(copy, appendfsync="always")
    assert server.run("GET", "k") == b"new"
    server.run("SET", "k", "newest")
    rewrite(server)
    assert start(copy).run("GET", "k") == b"newest"
    assert old_files <= set(list_aof_directory(copy))


def test_aof_stays_after_a_mistaken_start_without_it(tmp_path):
    start_with_old_value(tmp_path)
    save(start(tmp_path, appendonly="no"), "SAVE")
    assert start(tmp_path).run("GET", "k") == b"old"


def test_aof_that_is_turned_on_again_is_loaded(tmp_path):
    server = start_with_old_value(tmp_path)
    server.run("CONFIG", "SET", "appendonly", "no")
    save(server, "SAVE")
    server.run("CONFIG", "SET", "appendonly", "yes")
    server.world.until(lambda: server.node.aof.current_rewrite is None)
    server.run("SET", "k", "new")
    server.world.advance(2)
    assert start(tmp_path).run("GET", "k") == b"new"


def test_snapshot_that_began_while_the_aof_was_on_is_not_preferred(tmp_path):
    server = start_with_old_value(tmp_path)
    for number in range(20_000):
        server.run("SET", number, number)
    server.run("BGSAVE")
    server.world.advance(1)
    server.run("SET", "k", "new")
    server.run("CONFIG", "SET", "appendonly", "no")
    assert server.node.rdb_saver.in_progress
    server.world.until(lambda: not server.node.rdb_saver.in_progress)
    assert start(tmp_path).run("GET", "k") == b"new"


@pytest.mark.parametrize("has_other_name", [False, True])
def test_aof_is_loaded_if_the_later_snapshot_is_not_there(tmp_path, has_other_name):
    save(start_with_old_value(tmp_path), "SAVE")
    server = start(tmp_path, appendonly="no", dbfilename="other.rdb" if has_other_name else "dump.rdb")
    server.run("SET", "k", "new")
    save(server, "SAVE")
    if not has_other_name:
        (tmp_path / "dump.rdb").unlink()
    assert start(tmp_path).run("GET", "k") == b"old"
    assert "outdated.appendonly.aof.manifest" not in list_aof_directory(tmp_path)


@pytest.mark.parametrize("is_legacy", [False, True])
def test_start_that_forgets_appendonly_is_refused_beside_a_newer_aof(tmp_path, is_legacy):
    if is_legacy:
        (tmp_path / "appendonly.aof").write_bytes(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n")
    else:
        start_with_old_value(tmp_path)
    with pytest.raises(StartError, match="Pass --appendonly yes to load it, or --appendonly no"):
        _check_unused_aof(read_config(["--dir", str(tmp_path)]))
    for option in (["--appendonly", "yes"], ["--appendonly", "no"], ["--rehearse-dir", str(tmp_path)]):
        _check_unused_aof(read_config(["--dir", str(tmp_path), *option]))


def test_only_a_shutdown_and_no_file_time_shows_that_the_snapshot_has_all_of_the_aof(tmp_path):
    server = start_with_old_value(tmp_path)
    save(server, "SAVE")
    server.run("SET", "k", "new")
    os.utime(tmp_path / "dump.rdb", (2**32, 2**32))  # As a copy may.
    older = (tmp_path / "dump.rdb").read_bytes()
    with pytest.raises(StartError, match="Pass --appendonly yes"):
        _check_unused_aof(read_config(["--dir", str(tmp_path)]))
    server.run("SHUTDOWN", "SAVE")
    os.utime(tmp_path / "dump.rdb", (1, 1))
    _check_unused_aof(read_config(["--dir", str(tmp_path)]))
    (tmp_path / "dump.rdb").write_bytes(older)
    with pytest.raises(StartError, match="Pass --appendonly yes"):
        _check_unused_aof(read_config(["--dir", str(tmp_path)]))


def test_start_needs_no_option_beside_an_aof_that_is_outdated_or_in_use(tmp_path):
    server = start_with_old_value(tmp_path)
    with lock_aof(tmp_path / "appendonlydir", "appendonly.aof"):
        _check_unused_aof(read_config(["--dir", str(tmp_path)]))
    server.run("CONFIG", "SET", "appendonly", "no")
    server.run("SET", "k", "new")
    save(server, "SAVE")
    os.utime(tmp_path / "dump.rdb", (1, 1))  # As a copy may.
    _check_unused_aof(read_config(["--dir", str(tmp_path)]))
