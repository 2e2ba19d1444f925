"""Real Redis and Valkey servers, started once per run, as the reference for the RDB format."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.servers import ServerProcess, start


def start_real(kind: str, directory: Path, *options: str) -> ServerProcess:
    """Start a real server that loads and keeps its files in `directory`."""
    return start(kind, directory, "--enable-debug-command", "yes", *options, in_place=True)


@pytest.fixture(scope="session", params=["redis", "valkey"])
def real(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    """Yield each kind of server in turn. It is shared by all tests, so use FLUSHALL."""
    with start_real(request.param, tmp_path_factory.mktemp(request.param)) as server:
        yield server
