"""The faults in which each retry of one request fails, such as `failed-request`. Performs I/O: a file.

The nodes close the connection on each arrival of the same request, and count those arrivals in a shared file. They stop
once the count has reached a limit.

After the client has given up, the test often sends the same request itself to check the result, and that must succeed.
To the nodes it looks like a retry, but this process knows which call sends it. Before such a call sends anything,
`end` adds the whole limit to the count in the file, which ends the fault on all nodes at once.
"""

import msgspec

from hashslot.node.net.clock import ticks_ns
from hashslot.node.rehearse.rehearse_dir import RehearseDirectory
from hashslot.testing.exploration.attribution.call_sites import Call, build_call_key
from hashslot.testing.exploration.clients.client_errors import ClientError
from hashslot.testing.exploration.recording import Request

_COUNTER = b"failed-request"
_ATTEMPTS_MAX = 200
_UNOBSERVED_ATTEMPTS_MAX = 25
"""The limit for a client whose calls are unknown. It exceeds the default retries of redis-py (10) and ioredis (20)."""
_APPLICATION_RETRY_S = 0.5
"""The application's own repeats fail too, until it has paused for this long. A worker that keeps trying then succeeds."""


class FailedRequest:
    """The fault in one block."""

    def __init__(self, directory: RehearseDirectory) -> None:
        """Prepare to fail a request on the nodes that share `directory`."""
        self._directory = directory
        self._request: Request | None = None
        self._began_ns = 0
        self._errors: list[ClientError] = []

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
            self._directory.add_match(_COUNTER, _ATTEMPTS_MAX)  # No limit is higher.

    def is_failing_again(self) -> bool:
        """Return whether the fault still lasts, although the client has already given up once."""
        return self._request is not None and bool(self._errors)

    def on_error(self, error: ClientError) -> None:
        """Note that a client has given up. That ends `failed-reply`, so that the application's own retry takes effect."""
        self._errors.append(error)
        request = self._request
        if request is not None and request.has_effect:
            self.end()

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
        if is_repeated_by_application and self._measure_wait_s(call) > _APPLICATION_RETRY_S:
            self.end()

    def _measure_wait_s(self, call: Call) -> float:
        """Return how long the application has waited before `call`, without the time of the attempts if that is known."""
        if self._errors:
            return sum(error.measure_pause_s() for error in self._errors)
        return (call.time_ns - self._began_ns) / 1e9
