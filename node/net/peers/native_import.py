"""Let the native engine apply the commands of an incoming slot migration."""

from collections.abc import Callable

from hashslot.node.native.core import ReplicationApplier, split_request
from hashslot.node.protocol.errors import CommandError
from hashslot.node.state.client import Client
from hashslot.node.state.core import NodeCore

_REQUEST_BYTES_MAX = 256 * 1024
"""The connection collects a longer request, and enforces the limits on it."""


class NativeImport:
    """The fast path of `_ImportLink` in migration_link.py."""

    def __init__(self, core: NodeCore, applier: ReplicationApplier, send_stream: Callable[[], None]) -> None:
        """Set up the native `applier` to run an incoming slot migration's commands. `send_stream` sends them to replicas."""
        self._core, self._applier, self._send_stream = core, applier, send_stream

    def apply(self, client: Client, data: bytes) -> int:
        """Run the leading requests in `data`, from a slot migration's source `client`, in the native engine.

        Stops at the first request that needs Python, and returns the number of bytes consumed. Runs none if `maxmemory` is
        set.
        """
        stats = self._core.stats
        client.last_seen_ms, errors = self._core.io.clock_ms(), stats.total_error_replies
        if self._core.config.maxmemory or not (size := self._applier.apply_import(client, data)):
            return 0  # Python checks the memory after each command.
        stats.net_input_bytes += size
        client.received += size
        self._send_stream()
        if stats.total_error_replies != errors:
            client.encode(CommandError("ERR see INFO errorstats"))  # This fails the import.
        return size

    @staticmethod
    def measure_requests(data: bytes, size_min: int) -> int | None:
        """Return the total size of the complete requests at the start of `data`, counting until it reaches `size_min`.

        Returns 0 if the first request is incomplete, or None if it is too long or the native parser cannot split it.
        """
        size = 0
        while size < size_min:
            args, end = split_request(data, size)
            if not 0 < end <= _REQUEST_BYTES_MAX:
                return size or None
            if args is None:
                break
            size = end
        return size
