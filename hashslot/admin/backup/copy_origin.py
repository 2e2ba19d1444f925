"""The marker of an unfinished copy of a server, which decides whether that copy may be emptied. Performs I/O: INFO.

A source that has restarted may have lost data, of which the target then has the only copy. So a copy begins again only with
the same rules, and if each of its source's primaries still runs, or has been replaced by a replica.
"""

from __future__ import annotations

import msgspec
from msgspec import Struct

from hashslot.admin.connection import AdminConnection
from hashslot.admin.primaries import Primaries
from hashslot.client.replies import parse_info_fields


class _SourcePrimary(Struct, frozen=True):
    """A primary's process, and the replication IDs of its present and its previous stream."""

    address: str
    run_id: str
    replication_id: str
    previous_id: str

    def continues(self, earlier: _SourcePrimary) -> bool:
        """Return whether this is the process `earlier`, or its promoted replica."""
        if self.address == earlier.address:
            return self.run_id == earlier.run_id
        return self.run_id == earlier.run_id or earlier.replication_id in (self.replication_id, self.previous_id)


class CopyOrigin(Struct, frozen=True):
    """The `rules` that have chosen and renamed the keys of a copy, and the `primaries` of its source."""

    rules: str
    primaries: list[_SourcePrimary]

    def continues(self, earlier: CopyOrigin) -> bool:
        """Return whether a copy from here can replace that from `earlier`."""
        are_continued = all(any(each.continues(old) for each in self.primaries) for old in earlier.primaries)
        return are_continued and self.rules == earlier.rules

    def encode(self) -> str:
        """Return the marker's value."""
        return msgspec.json.encode(self).decode()


def read_origin(source: Primaries, rules: str) -> CopyOrigin:
    """Return the origin of a copy of `source`. Its first sync may change a replication ID. Raises: AdminError."""
    return CopyOrigin(rules, [_read_primary(server) for server in source.list_owners()])


def _read_primary(server: AdminConnection) -> _SourcePrimary:
    """Query the identity of `server`. Raises: AdminError."""
    fields = parse_info_fields(server.execute("INFO", "server")) | parse_info_fields(server.execute("INFO", "replication"))
    replication_id = fields.get("master_replid", str(server.host))
    return _SourcePrimary(str(server.host), fields.get("run_id", ""), replication_id, fields.get("master_replid2", ""))


def decode_origin(marker: str) -> CopyOrigin | None:
    """Return the origin in `marker`, or None if that is of another kind of restore."""
    try:
        return msgspec.json.decode(marker, type=CopyOrigin)
    except msgspec.DecodeError, UnicodeError:
        return None
