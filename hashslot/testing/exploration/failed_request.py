"""The fault `failed-request`: one request fails however often it is sent, while all others work. Performs I/O: a file.

The nodes close the connection on each arrival of the same request, and count those arrivals in a shared file. The fault
must be over when the test sends that request itself, to check the result. So the test's thread ends it, by using up the
count before its own request leaves.
"""

from __future__ import annotations

import msgspec

from hashslot.node.net.clock import ticks_ns
from hashslot.node.rehearse.rehearse_dir import RehearseDirectory
from hashslot.testing.exploration.call_sites import Call, build_call_key
from hashslot.testing.exploration.recording import Request

_COUNTER = b"failed-request"
_ATTEMPTS_MAX = 200
_UNOBSERVED_ATTEMPTS_MAX = 25
"""The limit for a client whose calls are unknown. It exceeds the default retries of redis-py (10) and ioredis (20)."""
_APPLICATION_RETRY_S = 0.5
"""For this long, the application's own repeats of the call fail too. A worker that keeps trying then succeeds."""


class FailedRequest:
    """The fault in one block."""

    def __init__(self, directory: RehearseDirectory) -> None:
        """Prepare to fail a request on the nodes that share `directory`."""
        self._directory = directory
        self._request: Request | None = None
        self._began_ns = 0

    def begin(self, request: Request) -> list[object]:
        """Begin the fault for `request`, and return the command that all nodes must receive for it."""
        self._directory.remove_matches(_COUNTER)
        self._request = request
        self._began_ns = ticks_ns()
        attempts = _UNOBSERVED_ATTEMPTS_MAX if request.call is None else _ATTEMPTS_MAX
        return ["REHEARSE", "TRACE", "FAIL", _COUNTER, attempts, msgspec.json.encode(request.arrived)]

    def count_attempts(self) -> int:
        """Return a number that grows whenever the request arrives again."""
        return self._directory.count_matches(_COUNTER)

    def end(self) -> None:
        """Let the request succeed from now on. Any thread may call this, at any time."""
        if self._request is not None:
            self._request = None
            self._directory.add_match(_COUNTER, _ATTEMPTS_MAX)

    def on_call(self, key: tuple[bytes, ...], call: Call) -> None:
        """End the fault if `call`, whose arguments are `key`, is about to send the same request for another purpose."""
        request = self._request
        if request is None or key != build_call_key(request.arrived.args):
            return
        if request.call is None or call.operation != request.call.operation:
            self.end()
            return
        # A cluster's pipeline retries with calls of its own, which have another stack.
        is_repeated_by_application = call.stack_id == request.call.stack_id
        if is_repeated_by_application and call.time_ns - self._began_ns > _APPLICATION_RETRY_S * 1e9:
            self.end()
