"""Runs the client in this process, and the real redis-cli for comparison."""

import io
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from hashslot.cli.console.program import run_console
from tests.support.processes.servers import program


class Outcome(NamedTuple):
    status: int
    output: bytes
    errors: bytes


@pytest.fixture(autouse=True)
def isolated_environment(tmp_path, monkeypatch):
    for name in ("HASHSLOT_AUTH", "REDISCLI_AUTH", "HASHSLOT_PORT", "REDISCLI_CLUSTER_YES"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    monkeypatch.setenv("HASHSLOT_HISTFILE", str(tmp_path / "history"))
    monkeypatch.setenv("TERM", "vt100")  # redis-cli has colours only for xterm.


@pytest.fixture
def cli(capfdbinary, monkeypatch):
    """Return a function that runs `hashslot cli`, or our `redis-cli`."""

    def run(*arguments, stdin=b"", is_redis_cli=False):
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BufferedReader(io.BytesIO(stdin))))
        capfdbinary.readouterr()
        return Outcome(run_console(list(map(str, arguments)), is_redis_cli=is_redis_cli), *capfdbinary.readouterr())

    return run


@pytest.fixture
def real_cli():
    """Return a function that runs the redis-cli of Redis 8."""
    path = Path(program("redis8")[0]).with_name("redis-cli")

    def run(*arguments, stdin=b""):
        done = subprocess.run([path, *map(str, arguments)], input=stdin, capture_output=True, timeout=30, check=False)
        return Outcome(done.returncode, done.stdout, done.stderr)

    return run
