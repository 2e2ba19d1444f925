"""On a real node, the rows of the command table stay on the fast path, and within the memory that the manual asks for."""

import os
import re
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import Any

import pytest

from hashslot.node.native.choice import NATIVE
from tests.support.generators.command_rows import DATA_ROWS
from tests.support.generators.row_format import SIZES, RowRun
from tests.support.processes.client import PipeliningClient
from tests.support.processes.row_session import RowSession
from tests.support.processes.servers import ServerProcess, start

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(not NATIVE or not Path("/proc/self/clear_refs").exists(), reason="needs the native engine on Linux"),
]

MEMORY_SIZE = int(os.environ.get("HASHSLOT_MEMORY_SIZE", SIZES[-1]))
MEMORY_FACTOR = 1.35
"""By docs/memory.md, a node needs this many times what counts toward `maxmemory`, plus 90 MB."""
SPARE_BYTES_PER_ELEMENT = 45
"""The program leaves 45 of those 90 MB, which must be enough for values of a million elements."""
BYTES_PER_ARGUMENT = 120
"""What docs/memory.md allows for each argument of a running request."""

KNOWN_SLOW = {"move"}
"""It writes to a second database, which needs the node."""


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ServerProcess]:
    with start("hashslot", tmp_path) as server:
        yield server


@pytest.fixture
def session(server: ServerProcess) -> Iterator[RowSession]:
    with PipeliningClient(server.port) as client:
        yield RowSession(client)


@pytest.mark.parametrize("size", SIZES)
def test_data_commands_and_their_errors_stay_on_the_fast_path(session: RowSession, size: int) -> None:
    slow = []
    session.execute("OBJECT", "IDLETIME", "none")  # The first call makes the node record accesses.
    for row in DATA_ROWS.values():
        if size == SIZES[0] or row.is_sized:
            run = RowRun(row, size)
            session.prepare(run)
            requests = list(chain(*session.encode_steps(run)))
            session.execute("CONFIG", "RESETSTAT")
            session.send(run, requests)
            names = re.findall(r"slowpath_(\S+):calls=[1-9]", session.execute("INFO", "slowpath").decode())
            if set(names) - {"config|resetstat", *KNOWN_SLOW}:
                slow.append(row.text)
    assert not slow, "\n".join(slow)


def read_status_bytes(server: ServerProcess, name: str) -> int:
    """Return a field of the process's status, such as VmRSS."""
    status = Path(f"/proc/{server.process.pid}/status").read_text()
    return int(status.partition(f"{name}:")[2].split()[0]) * 1024


def count_reply_bytes(reply: Any) -> int:
    """Return about the length of `reply` in RESP."""
    if isinstance(reply, list):
        return 4 + sum(map(count_reply_bytes, reply))
    return 6 + len(reply) if isinstance(reply, bytes) else 4


def find_memory_excess(server: ServerProcess, session: RowSession, run: RowRun) -> str:
    """Run a row, and describe its peak memory if that is more than a node with just enough `maxmemory` has left."""

    def read_used_bytes() -> int:
        return int(server.info("memory")["used_memory"])

    session.create_keys(run.keys, run.size)
    requests = list(chain(*session.encode_steps(run)))
    session.execute("MEMORY", "PURGE")  # Otherwise the row could use what earlier requests have freed, unnoticed.
    Path(f"/proc/{server.process.pid}/clear_refs").write_text("5")  # Reset the peak.
    resident, used = read_status_bytes(server, "VmRSS"), read_used_bytes()
    replies = session.send(run, requests)
    growth = read_status_bytes(server, "VmHWM") - resident
    # The request and the reply are in client buffers, which count toward `maxmemory`, as does a stored result.
    counted = max(used, read_used_bytes()) + sum(map(len, requests)) + count_reply_bytes(replies)
    limit = MEMORY_FACTOR * counted - used + SPARE_BYTES_PER_ELEMENT * run.size
    limit += BYTES_PER_ARGUMENT * max(map(len, run.list_requests()))
    text = f"{run.row.text}: {growth / 1e6:.1f} MB more, of {limit / 1e6:.1f} MB allowed"
    print(text)
    return text if growth > limit else ""


def test_peak_memory_of_each_command_is_within_the_sizing_rule(server: ServerProcess, session: RowSession) -> None:
    runs = [RowRun(row, MEMORY_SIZE) for row in DATA_ROWS.values() if row.growing]
    excess = [text for run in runs if (text := find_memory_excess(server, session, run))]
    assert not excess, "\n".join(excess)
