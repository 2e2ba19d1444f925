"""Records the commands that a suite sends to its servers, with their tests and lines. Performs I/O: reads traces.

As in an exploration, the nodes report what runs, whichever client or process has sent it, and `CallLog` adds the line.
"""

import zlib
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path

import msgspec

from hashslot.node.rehearse.trace import CommandRan
from hashslot.testing.cluster import Cluster
from hashslot.testing.exploration.attribution.call_sites import CallLog
from hashslot.testing.exploration.injection import ExplorationTarget
from hashslot.testing.servers import ManagedServers

_DECODER = msgspec.json.Decoder(CommandRan)
_BATCH_DECODER = msgspec.msgpack.Decoder(tuple[str, list[tuple[str, CommandRan]]])
_CLEANUP_COMMANDS = (b"FLUSHALL", b"FLUSHDB")

Recording = tuple[bool, list[bytes]]
"""Whether the servers of a fixture are a cluster, and their compressed batches, which `read_batches` takes."""


@dataclass(slots=True)
class _FollowedTrace:
    """The trace at `path`, whose commands before `offset` are in `batches`."""

    path: Path
    batches: list[bytes]
    offset: int = 0


class SuiteRecorder:
    """The recording of one pytest process.

    Attributes:
        recordings: One for each fixture. pytest-xdist can send them.
        is_incomplete: Whether a part of the recording has been lost.
        calls: The source of the lines. The caller has it observe the clients.
    """

    def __init__(self, *, records_clusters: bool) -> None:
        """Create an empty recorder of the commands that tests send.

        Commands sent to clusters are recorded only if `records_clusters` is true. That is needed only to check them against
        the restrictions of a managed service.
        """
        self.recordings: list[Recording] = []
        self._records_clusters = records_clusters
        self.is_incomplete = False
        self._traces: list[_FollowedTrace] = []
        self.calls = CallLog()
        self._test = ""
        self._is_body = False

    @contextmanager
    def record(self, servers: ManagedServers) -> Iterator[None]:
        """Record the commands that `servers` receive inside the context. A cluster is skipped unless `records_clusters`."""
        with nullcontext() if isinstance(servers, Cluster) and not self._records_clusters else self._follow(servers):
            yield

    @contextmanager
    def _follow(self, servers: ManagedServers) -> Iterator[None]:
        """Make `servers` log each command to a trace file, and collect the commands from it until the context ends."""
        target = ExplorationTarget.from_servers(servers)
        trace = _FollowedTrace(target.directory.commands_path, [])
        trace.path.write_bytes(b"")
        target.execute(target.list_nodes(), ["REHEARSE", "TRACE", "COMMANDS"])
        self.recordings.append((isinstance(servers, Cluster), trace.batches))
        self._traces.append(trace)
        try:
            yield
        finally:
            self._read(trace)
            self._traces.remove(trace)

    @contextmanager
    def attribute_to(self, test: str, *, is_body: bool) -> Iterator[None]:
        """Record the commands that run inside the context as belonging to `test`.

        `is_body` is false during setup and teardown, when cleanup commands such as FLUSHALL are not recorded.
        """
        self._test = test
        self._is_body = is_body
        yield
        self._read_all()
        self.calls.clear()

    def enter_body(self) -> ExitStack:
        """Attribute commands to the test's body, not its setup or teardown, until the returned `ExitStack` is closed."""
        self._read_all()
        self._is_body = True
        ending = ExitStack()
        ending.callback(setattr, self, "_is_body", False)
        ending.callback(self._read_all)
        return ending

    def _read_all(self) -> None:
        """Read the newly logged commands from the trace files of all servers that are being recorded."""
        for trace in self._traces:
            self._read(trace)

    def _read(self, trace: _FollowedTrace) -> None:
        """Read the commands added to the file of `trace` since the last call, and store them in `trace.batches`.

        They are stored with the current test and their source lines. An unreadable file marks the recording as incomplete.
        """
        try:
            with trace.path.open("rb") as file:
                file.seek(trace.offset)
                lines, ending, _ = file.read().rpartition(b"\n")
            trace.offset += len(lines) + len(ending)
            commands = _DECODER.decode_lines(lines)
        except OSError, msgspec.DecodeError:
            self.is_incomplete = True
            return
        located = [
            (call.site if command.client and (call := self.calls.find(command)) else "", command)
            for command in commands
            if self._is_body or command.args[0].upper() not in _CLEANUP_COMMANDS
        ]
        if located:
            trace.batches.append(zlib.compress(msgspec.msgpack.encode((self._test, located)), 1))


def read_batches(batches: Iterable[bytes]) -> Iterator[tuple[str, str, CommandRan]]:
    """Decompress the recorded `batches`, and yield (test name, source line or "", command) for each command."""
    for batch in batches:
        test, located = _BATCH_DECODER.decode(zlib.decompress(batch))
        yield from ((test, site, command) for site, command in located)
