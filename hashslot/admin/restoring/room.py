"""Keep a restore from evicting keys. Performs I/O.

A server with an eviction policy accepts every write, and deletes other keys for it without telling the writer. So its room
is measured before each batch. Memory use can only be estimated, so its count of evicted keys is watched too.
"""

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from itertools import accumulate

from msgspec import Struct

from hashslot.admin.remote.connection import AdminConnection, AdminError
from hashslot.admin.restoring.inspector import KeySurvey, PendingKey, PendingTable
from hashslot.client.replies import parse_info_fields
from hashslot.formats.quantities import format_bytes

RESERVE_BYTES = 256 << 10
"""Left free for the buffers of connections, and for tables that grow in steps."""


class MemoryState(Struct, frozen=True):
    """A server's `maxmemory`, which is 0 for none, the bytes that count toward it, and its evictions."""

    limit: int
    used: int
    policy: str
    evicted_keys: int

    @property
    def evicts(self) -> bool:
        """Whether the server has a limit, and a policy that deletes keys to stay below it."""
        return self.limit > 0 and self.policy != "noeviction"

    @property
    def room(self) -> int:
        """The number of bytes that the server can still use before it reaches its memory limit."""
        return max(self.limit - self.used, 0)


def read_memory_state(server: AdminConnection) -> MemoryState:
    """Query the memory of `server`. Raises: AdminError if it does not answer, or refuses INFO."""
    fields = parse_info_fields(server.execute("INFO", "memory")) | parse_info_fields(server.execute("INFO", "stats"))
    limit = int(fields.get("maxmemory", 0))
    used = int(fields.get("used_memory", 0)) - int(fields.get("mem_not_counted_for_evict", 0))
    return MemoryState(limit, used, fields.get("maxmemory_policy", ""), int(fields.get("evicted_keys", 0)))


def find_shortages(needed_bytes: Mapping[AdminConnection, int], *, may_overlap: bool = False) -> list[str]:
    """Return a message for each server whose `maxmemory` leaves less room than its entry in `needed_bytes`.

    `may_overlap` means that the server may already hold some of the keys, so all of `maxmemory` counts as room.

    Raises: AdminError if a server does not answer.
    """
    shortages = []
    for server, needed in needed_bytes.items():
        state = read_memory_state(server)
        room = state.limit if may_overlap else state.room
        if state.limit and needed > room:
            shortages.append(
                f"{server.host} needs at least {format_bytes(needed)} for its keys, "
                f"but maxmemory leaves it {format_bytes(room)}"
            )
    return shortages


def require_room_for_large_values(survey: KeySurvey, *, may_overlap: bool) -> None:
    """Raise AdminError if `EvictionGuard` would stop the restore at a large value.

    `may_overlap` is as in `find_shortages`.
    """
    for server, peak in survey.peak_bytes.items():
        state = read_memory_state(server)
        room = state.limit if may_overlap else state.room
        needed = peak + RESERVE_BYTES
        if needed > room and _can_evict(server, state, gets_ttls=server in survey.owners_with_ttls):
            raise AdminError(
                f"{server.host} may need {format_bytes(needed)} while it takes a large value, and would evict keys beyond "
                f"{format_bytes(room)}. Raise its maxmemory, or set maxmemory-policy to noeviction "
                "until the restore has ended"
            )


def _can_evict(server: AdminConnection, state: MemoryState, *, gets_ttls: bool) -> bool:
    """Return whether the policy of `server` finds keys to evict. `gets_ttls` says that it will get keys with a TTL."""
    if not state.evicts:
        return False
    return gets_ttls or not state.policy.startswith("volatile-") or has_ttls(server)


def has_ttls(server: AdminConnection) -> bool:
    """Return whether `server` has a key with a TTL. Raises: AdminError."""
    databases = parse_info_fields(server.execute("INFO", "keyspace")).values()
    return any("expires=0" not in database.split(",") for database in databases)


class EvictionGuard:
    """Stops a restore before a server would evict keys for it, or else as soon as one has."""

    def __init__(self) -> None:
        self._first_states: dict[AdminConnection, MemoryState] = {}

    def count_fitting(self, server: AdminConnection, keys: Sequence[PendingKey]) -> int:
        """Return how many of `keys`, from the first on, `server` can store without evicting any.

        Raises: AdminError if it may lack room even for the first, or has evicted keys.
        """
        state = self._read_state(server)
        if not state.evicts:
            return len(keys)
        totals = list(accumulate(map(PendingKey.estimate_most_bytes, keys)))
        count = bisect_right(totals, state.room - RESERVE_BYTES)
        if not count:
            if not _can_evict(server, state, gets_ttls=keys[0].record.expire_ms is not None):
                return 1  # If the key does not fit, the server refuses it.
            raise AdminError(
                f"{server.host} has only {format_bytes(state.room)} left under maxmemory, and would evict keys "
                "to take more. Raise its maxmemory, and run this command again"
            )
        return count

    def has_room_for(self, pending: PendingTable) -> bool:
        """Return whether its owner can store all of `pending` without evicting. Raises: AdminError if it has evicted."""
        state = self._read_state(pending.owner)
        return not state.evicts or pending.estimate_most_bytes() <= state.room - RESERVE_BYTES

    def _read_state(self, server: AdminConnection) -> MemoryState:
        """Return the memory state of `server`, which is current if the server evicts. Raises: AdminError if it has."""
        if server not in self._first_states:
            self._first_states[server] = read_memory_state(server)
        first = self._first_states[server]
        return self._require_no_evictions(server) if first.evicts else first

    def require_no_evictions(self) -> None:
        """Raise AdminError if a server has evicted keys since it was first written to."""
        for server in self._first_states:
            self._require_no_evictions(server)

    def _require_no_evictions(self, server: AdminConnection) -> MemoryState:
        """Check that `server` has evicted no keys since the restore first wrote to it, and return its memory state.

        Raises: AdminError if it has.
        """
        state = read_memory_state(server)
        if (evicted := state.evicted_keys - self._first_states[server].evicted_keys) > 0:
            raise AdminError(
                f"{server.host} has evicted {evicted:,} keys during the restore, which may include keys that it had before. "
                "Raise its maxmemory, and run this command again"
            )
        return state
