"""The MAXCOUNT and MAXSIZE options of XREAD and XREADGROUP, which limit a reply over all its streams."""

from hashslot.node.types.streams.ids import ID_MAX
from hashslot.node.types.streams.stream import Stream

_MEASURED_AT_ONCE = 64
_STREAM_FRAMING_BYTES = 14
_DELETED_ENTRY_BYTES = 32


class ReplyLimit:
    """Counts the entries of one reply. Each is admitted before it is delivered, so a consumer gets none that it cannot see.

    The size is a soft limit: the entry that reaches it is the last one, and the first entry is always admitted.
    """

    __slots__ = ("_count", "_max_count", "_max_size", "_size")

    def __init__(self, max_count: int, max_size: int) -> None:
        """Limit a reply to `max_count` entries, and to about `max_size` bytes. 0 means no limit."""
        self._max_count, self._max_size = max_count, max_size
        self._count = self._size = 0

    @property
    def is_reached(self) -> bool:
        """Whether the reply has reached its MAXCOUNT or MAXSIZE limit, so that no more stream entries may be added."""
        return self._count > 0 and (0 < self._max_count <= self._count or 0 < self._max_size <= self._size)

    def admit_entry(self, stream: Stream, entry_id: int) -> bool:
        """Count the entry `entry_id` of `stream` against the reply's MAXCOUNT and MAXSIZE, and return True.

        Returns False, without counting the entry, if a limit has already been reached.
        """
        if self.is_reached:
            return False
        self._count += 1
        if self._max_size:
            self._size += len(stream.encode_entry(entry_id) or b"") or _DELETED_ENTRY_BYTES
        return True

    def admit_range(self, stream: Stream, low: int, count: int) -> int:
        """Return how many entries of `stream` from the ID `low` on fit in the reply, and count them against its limits.

        At most `count` entries are considered, or all if `count` is 0.
        """
        admitted = 0
        while entry_ids := stream.list_ids(low, _MEASURED_AT_ONCE):
            for entry_id in entry_ids:
                if 0 < count == admitted or not self.admit_entry(stream, entry_id):
                    return admitted
                admitted += 1
            if entry_ids[-1] == ID_MAX:
                break
            low = entry_ids[-1] + 1
        return admitted

    def add_stream(self, key: bytes) -> None:
        """Count the bytes that name the stream at `key` in the reply. Call this after admitting its entries."""
        self._size += _STREAM_FRAMING_BYTES + len(key)
