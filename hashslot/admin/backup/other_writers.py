"""Notice that another client has written to the target of a copy. Performs I/O: INFO.

Every server counts the calls of each command. A write that the copy's own connections have not sent is another client's.
The counts are saved in the copy's marker, so that a repeated command also notices the writes that were made in between.
The copy's routine writes are all RESTORE, so the marker lacks only that count while the command runs.
"""

import os
import re
from collections import Counter
from collections.abc import Iterable
from contextlib import closing, suppress

from hashslot.admin.backup.copy_origin import GIVE_UP_ADVICE, CopyRefused, WriteCounts
from hashslot.admin.remote.connection import AdminConnection, AdminError
from hashslot.admin.remote.primaries import Primaries
from hashslot.formats.command_table import get_command_table
from hashslot.formats.host_port import HostPort
from hashslot.health.restore_marker import MARKER_KEY
from hashslot.node.protocol.registry import Flag

_CALLS = re.compile(r"cmdstat_(\S+):calls=(\d+)\S*failed_calls=(\d+)")
_UNCOUNTED = ("_", "ft._", "migrate", "restore-")
"""The nodes of a cluster send these to each other."""
_UNKNOWN_ON_REPLICAS = dict.fromkeys(("restore", "del", "unlink", "hdel", "hpexpireat", "flushall", "function"), -1)
"""A replica also runs these for the copy's own writes, and for expiry."""


class OtherWriters:
    """Watches `target` from now on, or since it had the counts `earlier`. All methods may raise AdminError."""

    def __init__(self, target: Primaries, hosts: Iterable[HostPort], earlier: WriteCounts | None) -> None:
        """Read the counts of the primaries, and of the other nodes among `hosts`, which may come to replace them."""
        self._target, self._run_ids = target, dict[AdminConnection, str]()
        self._expected: WriteCounts = {}
        for server in target.connections:
            run_id, counts = _read_writes(server)
            if earlier is not None and run_id not in earlier:
                raise CopyRefused(f"another client may have written to {server.host}, as before a restart. {GIVE_UP_ADVICE}")
            self._expected[run_id] = dict(counts if earlier is None else earlier[run_id])
            server.sent.clear()
        self.require_none()
        for host in set(hosts) - {server.host for server in target.connections}:
            with suppress(AdminError), closing(AdminConnection(host, target.connect_options)) as replica:
                run_id, counts = _read_writes(replica)
                self._expected[run_id] = counts | _UNKNOWN_ON_REPLICAS

    def require_none(self) -> None:
        """Raise CopyRefused if another client has written to a primary."""
        for server in self._target.connections:
            run_id, counts = _read_writes(server)
            if self._run_ids.setdefault(server, run_id) != run_id:
                raise AdminError(f"{server.host} has restarted")
            expected = self._add_own_writes(server)
            if others := [name for name, count in counts.items() if 0 <= expected.get(name, 0) < count]:
                raise CopyRefused(
                    f"another client has sent {', '.join(others).upper()} to {server.host}, or slots have moved there. "
                    f"To keep such writes and the target as it is, delete the key {MARKER_KEY.decode()}. {GIVE_UP_ADVICE}"
                )
            self._expected[run_id] = counts  # A redirected request was sent, but does not count.

    def _add_own_writes(self, server: AdminConnection) -> dict[str, int]:
        """Add the writes that the copy has sent to `server` since the last call to its expected counts, and return those."""
        expected = self._expected.setdefault(self._run_ids[server], {})
        for token, count in server.sent.items():
            if expected.get(name := os.fsdecode(token).lower(), 0) >= 0:
                expected[name] = expected.get(name, 0) + count
        server.sent.clear()
        return expected

    def list_counts(self, *, is_final: bool) -> WriteCounts:
        """Return the counts for the marker. With `is_final`, the marker is the command's last write."""
        if is_final:
            with suppress(AdminError):  # This makes the counts exact.
                self.require_none()
            self._target.find_owner(MARKER_KEY).sent["RESTORE"] += 1
        for server in self._run_ids:
            self._add_own_writes(server)
        unknown = {} if is_final else {"restore": -1}
        return {run_id: counts | unknown for run_id, counts in self._expected.items()}


def _read_writes(server: AdminConnection) -> tuple[str, dict[str, int]]:
    """Return the run ID of `server`, and how often each command has written there. Raises: AdminError."""
    counts: Counter[str] = Counter()
    for name, calls, failures in _CALLS.findall(os.fsdecode(server.execute("INFO", "commandstats"))):
        command = get_command_table().find_by_full_name(name.encode())
        is_write = "." in name if command is None else command.flags & Flag.WRITE  # A module's commands have a dot.
        if is_write and not name.startswith(_UNCOUNTED):
            counts[name.partition("|")[0]] += int(calls) - int(failures)
    return server.run_id or str(server.host), dict(counts)
