"""Learn from replication streams which keys have changed. Performs I/O: a thread reads each stream.

Only the names are taken from a stream. The key's present value is then copied, which is right for any command or script,
wherever its keys now lie, and can be repeated.
"""

import threading
import time
from pathlib import Path

from hashslot.admin.backup.download import SnapshotDownload, SnapshotPosition, read_offset
from hashslot.admin.backup.selection import KeyName, KeySelection
from hashslot.admin.remote.connection import AdminConnection, AdminError
from hashslot.formats.command_table import get_command_table
from hashslot.formats.host_port import HostPort
from hashslot.node.aof.file_format import read_file_fields
from hashslot.node.protocol.errors import CommandError, ProtocolError
from hashslot.node.protocol.registry import Args, Flag
from hashslot.node.replication.recorder import is_script_call
from hashslot.node.replication.stream_parser import StreamParser

_WHOLE_DATABASES = frozenset((b"flushall", b"swapdb", b"sflush"))
_DEFINITIONS = (b"function", b"ft._", b"ft.create", b"ft.drop", b"ft.al", b"ft.syn")
_DELETIONS = frozenset((b"del", b"unlink", b"hdel"))
"""The commands that a server itself sends when keys or fields expire."""
_SMALL_READ_BYTES, _PAUSE_S = 8192, 0.01
"""After a small read, the thread pauses, so that it handles more writes at once."""


def list_written_keys(database: int, args: Args) -> list[KeyName]:
    """Return the keys that the replicated command `args` may have changed. An unknown one usually names its key first."""
    command = get_command_table().find(args[0])
    if command is None:
        return [(database, key) for key in args[1:2]]
    if command.subcommands and len(args) > 1:
        command = command.subcommands.get(args[1].lower(), command)
    if not (command.flags & Flag.WRITE or is_script_call(args)):
        return []
    names = [(database, key) for key in command.get_keys(args)]
    if command.name == "move":
        names.append((int(args[2]), args[1]))
    elif command.name == "copy":
        names += [(int(number), args[2]) for number in args[3:] if number.isdigit()]
    return names


class ChangedKeys:
    """The keys of `selection` that have changed on any followed server. The caller must `close` it.

    Attributes:
        last_write: The latest write other than a deletion, as its monotonic time and a key.
        databases: Those that have had selected keys. The caller adds the snapshot's.
    """

    def __init__(self, selection: KeySelection, database_count: float) -> None:
        self.selection, self._database_count = selection, database_count
        self._condition = threading.Condition()
        self._keys: set[KeyName] = set()
        self._offsets: dict[HostPort, int] = {}
        self._threads: dict[SnapshotDownload, threading.Thread] = {}
        self._error: AdminError | None = None
        self._flushed: set[int] = set()
        self.last_write: tuple[float, KeyName] = 0, (0, b"")
        self.databases: set[int] = set()

    def follow(self, download: SnapshotDownload, position: SnapshotPosition, snapshot: Path) -> None:
        """Start to read the stream of `download`, which has just written the file `snapshot` at `position`."""
        database = max(0, int(read_file_fields(snapshot).get(b"repl-stream-db", 0)))
        self._offsets[download.host] = position.offset
        self._threads[download] = threading.Thread(target=self._run, args=(download, position, database), daemon=True)
        self._threads[download].start()

    def _run(self, download: SnapshotDownload, position: SnapshotPosition, database: int) -> None:
        """Collect the keys in the stream of `download`, which has selected `database`, until it fails or is cancelled."""
        parser = StreamParser()
        try:
            for data in download.read_stream(position):
                parser.feed(data)
                with self._condition:
                    while request := parser.next_request():
                        database = self._add_request(database, request[0]) if request[0] else database
                    self._offsets[download.host] += len(data)
                    self._condition.notify()
                if len(data) < _SMALL_READ_BYTES:
                    time.sleep(_PAUSE_S)
        except AdminError as error:
            self._error = error
        except CommandError, ProtocolError, ValueError, IndexError:
            self._error = AdminError(f"{download.host} has sent a command that hashslot cannot read")
        finally:
            download.close()

    def _add_request(self, database: int, args: Args) -> int:
        """Note the keys of the command `args` in `database`, and return the database of the next command."""
        name = args[0].lower()
        if name == b"select":
            return int(args[1])
        if name in _WHOLE_DATABASES or (name == b"cluster" and args[1].lower() in (b"flushslot", b"setslot")):
            raise AdminError(f"the source has run {name.decode().upper()}")
        if name == b"flushdb" and self._is_copied(database):
            self._flushed.add(database)
        if name.startswith(_DEFINITIONS) and not self.selection.patterns:
            self.last_write = time.monotonic(), (0, args[0])
        for key_name in list_written_keys(database, args):
            if self.selection.selects(*key_name) and self._is_copied(key_name[0]):
                self._keys.add(key_name)
                self.databases.add(key_name[0])
                if name not in _DELETIONS:
                    self.last_write = time.monotonic(), key_name
        return database

    def _is_copied(self, database: int) -> bool:
        """Return whether the new database of the keys in `database` is below `database_count`."""
        return self.selection.rename(database, b"")[0] < self._database_count

    def take(self, servers: list[AdminConnection], timeout_s: float) -> set[KeyName]:
        """Return the keys that have changed since the last call, up to the present offsets of the followed `servers`.

        Raises: AdminError if selected keys have been flushed, or a stream has failed or makes no progress for `timeout_s`.
        """
        offsets = {server.host: read_offset(server) for server in servers}
        with self._condition:
            for host, offset in offsets.items():
                reached, deadline_s = self._offsets[host], time.monotonic() + timeout_s
                while self._error is None and self._offsets[host] < offset:
                    self._condition.wait(_PAUSE_S)
                    if self._offsets[host] > reached:
                        reached, deadline_s = self._offsets[host], time.monotonic() + timeout_s
                    elif time.monotonic() > deadline_s:
                        raise AdminError(f"the replication stream of {host} has stalled")
            if self._error is not None:
                raise self._error
            if self._flushed & self.databases:
                raise AdminError("the source has run FLUSHDB")
            keys, self._keys, self._flushed = self._keys, set(), set()
        return keys

    def close(self) -> None:
        """Stop reading, and wait until the connections are closed."""
        for download in self._threads:
            download.cancelled.set()
        for thread in self._threads.values():
            thread.join()
