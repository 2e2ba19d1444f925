"""The marker of an unfinished copy of a server, which decides whether that copy may be emptied. Performs I/O: INFO.

A source that has restarted, or has synced from one that has, may have lost data, of which the target then has the only copy.
So a copy goes on only with the same rules, and while the replication stream of each of its source's primaries goes on.
"""

import msgspec
from msgspec import Struct

from hashslot.admin.remote.connection import AdminConnection, AdminError
from hashslot.admin.remote.primaries import Primaries
from hashslot.client.replies import parse_info_fields

GIVE_UP_ADVICE = "To give up that copy, save what you need from the target, run FLUSHALL on its primaries, and repeat this"
WriteCounts = dict[str, dict[str, int]]
"""The calls of each command that writes, by a server's run ID. A negative number is unknown."""


class CopyRefused(AdminError):
    """Going on would destroy or omit data, so the user must act first."""


class _SourcePrimary(Struct, frozen=True):
    """A primary's process, and the replication IDs of its present and its previous stream."""

    address: str
    run_id: str
    replication_id: str
    previous_id: str

    def continues(self, earlier: _SourcePrimary) -> bool:
        """Return whether this continues the stream of `earlier`. A restart from an older file keeps the ID too."""
        has_restarted = self.address == earlier.address and self.run_id != earlier.run_id
        return not has_restarted and earlier.replication_id in (self.replication_id, self.previous_id)


class CopyOrigin(Struct):
    """The `rules` that have chosen and renamed the keys of a copy, its source's `primaries`, and the target's `writes`."""

    rules: str
    primaries: list[_SourcePrimary]
    writes: WriteCounts = {}

    def require_to_continue(self, earlier: CopyOrigin) -> None:
        """Raise CopyRefused unless a copy from here can replace that from `earlier`."""
        are_continued = all(any(each.continues(old) for each in self.primaries) for old in earlier.primaries)
        if not are_continued or self.rules != earlier.rules:
            raise CopyRefused(
                "the target has an unfinished copy with other rules or of another server, or the source or its primary has "
                f"restarted and may have lost data. {GIVE_UP_ADVICE}"
            )

    def encode(self) -> str:
        """Return the marker's value."""
        return msgspec.json.encode(self).decode()


def read_origin(source: Primaries, rules: str) -> CopyOrigin:
    """Return the origin of a copy of `source`. Its first sync may change a replication ID. Raises: AdminError."""
    return CopyOrigin(rules, [_read_primary(server) for server in source.list_owners()])


def _read_primary(server: AdminConnection) -> _SourcePrimary:
    """Query the identity of `server`. Raises: AdminError."""
    fields = parse_info_fields(server.execute("INFO", "server")) | parse_info_fields(server.execute("INFO", "replication"))
    if "master_host" in fields:
        raise AdminError(f"{server.host} has become a replica")
    replication_id = fields.get("master_replid", str(server.host))
    return _SourcePrimary(str(server.host), fields.get("run_id", ""), replication_id, fields.get("master_replid2", ""))


def decode_origin(marker: str) -> CopyOrigin | None:
    """Return the origin in `marker`, or None if that is of another kind of restore."""
    try:
        return msgspec.json.decode(marker, type=CopyOrigin)
    except msgspec.DecodeError, UnicodeError:
        return None
