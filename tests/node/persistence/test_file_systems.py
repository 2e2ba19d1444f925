"""What other operating systems and file systems need of our file operations, with their answers simulated."""

import ast
import errno
import fcntl
import os
import stat
import sys
from pathlib import Path

import pytest

from hashslot.node.base.files import sync_file, write_atomically
from hashslot.node.persistence.snapshot_file import remove_stale_temp_files
from tests.support.fakes.aof_nodes import close_all_nodes, rewrite, start
from tests.support.sources import sources_in

F_FULLFSYNC = 51
O_BINARY = 1 << 30


def write_every_file(directory: Path) -> None:
    """Write an AOF, its base, an RDB file and a small file, and check that the data can be loaded."""
    try:
        server = start(directory, appendfsync="always")
        server.run("SET", "before", "a\r\nb\n")
        rewrite(server)
        server.run("SET", "after", "\n")
        assert server.run("SAVE") == "OK" and server.node.aof.last_rewrite_ok
        write_atomically(directory / "nodes.conf", b"text")
        assert start(directory).run("MGET", "before", "after") == [b"a\r\nb\n", b"\n"]
    finally:
        close_all_nodes()


def fail_directory_syncs(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    def fsync(descriptor: int) -> None:
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(number, os.strerror(number))

    monkeypatch.delattr(fcntl, "F_FULLFSYNC", raising=False)
    monkeypatch.setattr(os, "fsync", fsync)


@pytest.mark.parametrize("number", [errno.EINVAL, errno.EBADF, errno.ENOTSUP])
def test_files_are_written_where_directories_cannot_be_synced(
    number: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail_directory_syncs(monkeypatch, number)
    write_every_file(tmp_path)


def test_disk_failure_while_syncing_a_directory_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_directory_syncs(monkeypatch, errno.EIO)
    with pytest.raises(OSError, match="Input/output"):
        write_atomically(tmp_path / "nodes.conf", b"text")


def test_files_are_written_where_permissions_cannot_be_set(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def chmod(*_args: object) -> None:
        raise OSError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(os, "chmod", chmod)
    write_every_file(tmp_path)


def test_every_sync_flushes_the_drive_on_macos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    commands: list[int] = []
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", lambda descriptor, command: commands.append(command))
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, lambda descriptor: commands.append(0), raising=False)
    write_every_file(tmp_path)
    assert set(commands) == {F_FULLFSYNC}


def test_fsync_replaces_a_full_sync_only_if_that_is_unsupported(monkeypatch: pytest.MonkeyPatch) -> None:
    errors, synced = [errno.EIO, errno.ENOTSUP], []

    def fail(*_args: int) -> None:
        raise OSError(errors.pop(), "failed")

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", fail)
    monkeypatch.setattr(os, "fsync", synced.append)
    sync_file(7)
    with pytest.raises(OSError, match="failed"):
        sync_file(8)
    assert synced == [7]


def test_aof_survives_the_text_mode_of_windows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    is_text: dict[int, bool] = {}
    real_open, real_write = os.open, os.write

    def open_file(path: Path, flags: int, mode: int = 0o777) -> int:
        descriptor = real_open(path, flags & ~O_BINARY, mode)
        is_text[descriptor] = not flags & O_BINARY
        return descriptor

    def write(descriptor: int, data: bytes) -> int:
        real_write(descriptor, bytes(data).replace(b"\n", b"\r\n") if is_text.get(descriptor) else data)
        return len(data)

    with monkeypatch.context() as patch:
        patch.setattr(os, "O_BINARY", O_BINARY, raising=False)
        patch.setattr(os, "open", open_file)
        patch.setattr(os, "write", write)
        write_every_file(tmp_path)


def test_stale_files_are_removed_on_windows_without_sending_a_signal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    signals: list[tuple[int, int]] = []
    (tmp_path / f"temp-{os.getppid()}-0.rdb").touch()
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "win32")
        patch.setattr(os, "kill", lambda *args: signals.append(args))
        remove_stale_temp_files(tmp_path)
    assert signals == [] and not list(tmp_path.iterdir())


def test_source_opens_and_syncs_files_only_through_the_portable_functions() -> None:
    direct = [
        f"{source.path}:{call.lineno}"
        for source in (*sources_in("node"), *sources_in("hashslot"))
        if source.name != "hashslot.node.base.files"
        for call in ast.walk(source.tree)
        if isinstance(call, ast.Call) and isinstance(call.func, ast.Attribute)
        if call.func.attr in ("open", "fsync", "fdatasync") and ast.unparse(call.func.value) == "os"
        if ast.unparse(call.args[0]) != "os.devnull"
    ]
    assert direct == [], "use open_descriptor and sync_file of node/base/files.py"
