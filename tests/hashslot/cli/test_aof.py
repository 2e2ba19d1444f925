"""`hashslot aof check`: its reports, what --fix truncates, and what it leaves alone."""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from hashslot.cli.aof import aof
from tests.support.fakes.aof_nodes import dataset, read_content, rewrite, start


def run_check(*args: str) -> Result:
    return CliRunner().invoke(aof, ["check", *args])


def write_valid_aof(directory: Path) -> Path:
    """Write an AOF with three keys and a transaction, and return its last file."""
    server = start(directory)
    server.run("SET", "a", 1)
    rewrite(server)
    for request in ("SET b 1", "SET c 1", "MULTI", "SET d 1", "SET e 1", "EXEC"):
        server.run(*request.split())
    return server.node.aof.directory.file_path(server.node.aof.directory.manifest.increments[-1])


def test_valid_aof_passes_by_directory_manifest_or_file(tmp_path: Path) -> None:
    path = write_valid_aof(tmp_path)
    for target in (tmp_path, path.parent, path.parent / "appendonly.aof.manifest", path):
        result = run_check(str(target))
        assert result.exit_code == 0 and f"{path}: valid, 7 requests" in result.output, result.output


@pytest.mark.parametrize(
    ("read", "lost", "keys", "reason"),
    [
        (read_content, 1, 3, "transaction"),
        (read_content, 150, 1, "request"),
        (Path.read_bytes, 1, 3, "write"),
        (Path.read_bytes, 150, 2, "write"),
    ],
)
def test_fix_keeps_the_requests_before_the_damage(read, lost: int, keys: int, reason: str, tmp_path: Path) -> None:
    path = write_valid_aof(tmp_path)
    data = read(path)[:-lost]
    path.write_bytes(data)
    result = run_check(str(tmp_path))
    assert result.exit_code == 1 and reason in result.output and path.read_bytes() == data
    assert run_check("--fix", str(tmp_path)).exit_code == 0
    left = path.read_bytes()
    assert data == left + path.with_name(f"{path.name}.from-{len(left)}").read_bytes()
    assert run_check(str(tmp_path)).exit_code == 0 and len(dataset(start(tmp_path))) == keys


def test_fix_refuses_damage_that_truncation_cannot_repair(tmp_path: Path) -> None:
    path = write_valid_aof(tmp_path)
    base = next(path.parent.glob("*.base.rdb"))
    data = base.read_bytes()
    base.write_bytes(data[:-9] + b"x" + data[-8:])
    result = run_check("--fix", str(tmp_path))
    assert result.exit_code == 1 and str(base) in result.output and "Later files depend on this one" in result.output
    assert base.read_bytes() == data[:-9] + b"x" + data[-8:]
    (tmp_path / "empty").mkdir()
    assert "the directory contains no manifest" in run_check(str(tmp_path / "empty")).output


@pytest.mark.parametrize(
    ("seconds", "kept", "text"),
    [((5, 10, 11), 2, "was truncated"), ((5, 10), 2, "no later writes"), ((5, 11, 10), 3, "clock was set back")],
)
def test_writes_after_a_timestamp_are_removed(tmp_path: Path, seconds: tuple[int, ...], kept: int, text: str) -> None:
    writes = [b"#TS:%d\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$10\r\n\r\n#TS:99\r\n\r\n" % second for second in seconds]
    (path := tmp_path / "appendonly.aof").write_bytes(b"".join(writes))
    assert text in run_check("--truncate-to-timestamp", "10", str(path)).output
    assert path.read_bytes() == b"".join(writes[:kept])
