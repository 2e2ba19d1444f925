"""Run the rows of the command table on one server: create their keys, and encode and send their requests."""

import hashlib
from collections.abc import Sequence
from functools import lru_cache
from itertools import batched
from typing import Any, Protocol

from tests.support.generators.command_rows import LIBRARY, SCRIPT
from tests.support.generators.row_fixtures import list_fixture_requests
from tests.support.generators.row_format import RowRun
from tests.support.processes.client import BATCH_SIZE, RequestFailed, encode

_SHA = hashlib.sha1(SCRIPT.encode()).hexdigest()
_RESTORED_FROM_SIZE = 1000


class BatchClient(Protocol):
    def execute_batch(self, requests: Sequence[bytes], *, allow_errors: bool = False) -> list[Any]:
        """Send encoded requests as one pipeline, and return their replies."""


@lru_cache(maxsize=4096)
def _encode_fixture(key: str, size: int) -> list[bytes]:
    return [encode(*line.split()) for line in list_fixture_requests(key, size)]


@lru_cache(maxsize=4)
def _encode_steps(run: RowRun, payload: bytes) -> list[list[bytes]]:
    values: dict[str, str | bytes] = {"<sha>": _SHA, "<dump>": payload}
    return [
        [encode(*[values.get(arg, arg) for arg in args]) for args in run.list_requests(step)] for step in range(run.steps)
    ]


class RowSession:
    """The keys of one server. A large value is built once, and restored from its payload after a row has changed it."""

    def __init__(self, client: BatchClient) -> None:
        self._client = client
        self._payloads: dict[tuple[str, int], bytes | None] = {}
        self._intact: tuple[tuple[str, ...], int] | None = None
        """The keys that the server has, and their size, unless a row may have changed them."""
        self.execute("FUNCTION", "LOAD", "REPLACE", LIBRARY)
        self.execute("SCRIPT", "LOAD", SCRIPT)

    def execute(self, *args: str | bytes | int) -> Any:
        return self._client.execute_batch([encode(*args)])[0]

    def list_creating_requests(self, key: str, size: int) -> list[bytes]:
        """Return the quickest known requests that create `key`."""
        payload = self._payloads.get((key, size))
        return [encode("RESTORE", key, 0, payload)] if payload else _encode_fixture(key, size)

    def create_keys(self, keys: Sequence[str], size: int) -> None:
        """Replace the server's data with `keys`."""
        self._intact = None
        self.execute("FLUSHALL", "SYNC")
        requests = [request for key in keys for request in self.list_creating_requests(key, size)]
        for some in batched(requests, BATCH_SIZE, strict=False):
            for reply in self._client.execute_batch(some, allow_errors=True):
                if isinstance(reply, Exception):
                    raise RequestFailed(f"cannot create {keys[0]}: {reply}")
        for key in keys:
            if size >= _RESTORED_FROM_SIZE and (key, size) not in self._payloads:
                self._payloads[key, size] = self.execute("DUMP", key)

    def prepare(self, run: RowRun) -> None:
        """Give the server exactly the keys of `run`, which is sent next."""
        if self._intact != (run.keys, run.size):
            self.create_keys(run.keys, run.size)
        self._intact = None if run.row.writes else (run.keys, run.size)
        self.execute("CONFIG", "SET", "maxmemory-policy", run.row.eviction_policy)

    def encode_steps(self, run: RowRun) -> list[list[bytes]]:
        """Return the requests of each step. The keys of `run` must exist."""
        return _encode_steps(run, self.execute("DUMP", run.keys[0]) if "<dump>" in run.row.text else b"")

    def send(self, run: RowRun, requests: Sequence[bytes]) -> list[Any]:
        """Send requests of `run` as one pipeline, and return the replies, or the first word of each error.

        Raises: RequestFailed unless they are errors exactly if the row expects that.
        """
        replies = self._client.execute_batch(requests, allow_errors=True)
        for reply in replies:
            if isinstance(reply, Exception) != run.row.fails:
                raise RequestFailed(f"{run.row.text} got the reply {reply!r:.200} at size {run.size}")
        return [str(reply).split()[0] for reply in replies] if run.row.fails else replies
