"""`hashslot aof check`: what it says, what it cuts off, and what it leaves."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from hashslot.cli.aof import aof
from tests.aof.nodes import dataset, rewrite, start


def run_check(*words: str) -> Result:
    return CliRunner().invoke(aof, ["check", *words])


def write_valid_aof(folder: Path) -> Path:
    """Three keys and a transaction. Returns the last file."""
    member = start(folder)
    member.run("SET", "a", 1)
    rewrite(member)
    for request in ("SET b 1", "SET c 1", "MULTI", "SET d 1", "SET e 1", "EXEC"):
        member.run(*request.split())
    return member.node.aof.directory.file_path(member.node.aof.directory.manifest.increments[-1])


def test_what_is_whole(tmp_path: Path) -> None:
    path = write_valid_aof(tmp_path)
    for asked in (tmp_path, path.parent, path.parent / "appendonly.aof.manifest", path):
        said = run_check(str(asked))
        assert said.exit_code == 0 and f"{path}: whole, 7 requests" in said.output, said.output


@pytest.mark.parametrize(("lost", "keys", "reason"), [(1, 3, "transaction"), (150, 1, "request")])
def test_fix_keeps_what_is_before(lost: int, keys: int, reason: str, tmp_path: Path) -> None:
    path = write_valid_aof(tmp_path)
    data = path.read_bytes()[:-lost]
    path.write_bytes(data)
    said = run_check(str(tmp_path))
    assert said.exit_code == 1 and reason in said.output and path.read_bytes() == data
    assert run_check("--fix", str(tmp_path)).exit_code == 0
    left = path.read_bytes()
    assert data == left + path.with_name(f"{path.name}.from-{len(left)}").read_bytes()
    assert run_check(str(tmp_path)).exit_code == 0 and len(dataset(start(tmp_path))) == keys


def test_what_can_not_be_fixed(tmp_path: Path) -> None:
    path = write_valid_aof(tmp_path)
    base = next(path.parent.glob("*.base.rdb"))
    data = base.read_bytes()
    base.write_bytes(data[:-9] + b"x" + data[-8:])
    said = run_check("--fix", str(tmp_path))
    assert said.exit_code == 1 and str(base) in said.output and "Others follow it" in said.output
    assert base.read_bytes() == data[:-9] + b"x" + data[-8:]
    (tmp_path / "empty").mkdir()
    assert "there is no manifest in it" in run_check(str(tmp_path / "empty")).output
