"""Find the slots that have uncommitted writes, so that a read waits only for writes to what it reads. No I/O. Hot path.

The answer comes from the uncommitted end of the replication stream. Every change that a failover could undo is in that
stream, on a primary and on a replica: the writes of clients and scripts, expiry, eviction and migrations. None of them has
to report itself here, and the stream is parsed only if a read meets an uncommitted write. Whatever is not understood counts
as a write to every slot, as do the commands without keys, such as FLUSHALL.
"""

from typing import TYPE_CHECKING

from hashslot.cluster.slots import key_slot
from hashslot.node.native.boundary import shared_constant
from hashslot.node.native.choice import prefer_native
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.output_labels import ANY_SLOT
from hashslot.node.protocol.registry import Args, CommandTable
from hashslot.node.replies.reply_tracker import ReplyPolicy

if TYPE_CHECKING:
    from hashslot.node.replication.backlog import Backlog
    from hashslot.node.replication.state import Replication

_ON_DISK, _COMMITTED = int(ReplyPolicy.ON_DISK), int(ReplyPolicy.COMMITTED)
_key_slot = prefer_native("key_slot", key_slot)
_NO_WRITES = frozenset((b"ping", b"select", b"replconf"))
"""With up to three arguments, these change no data. A longer REPLCONF GETACK may announce that slots have moved."""
_ARGUMENTS_MAX, _ARGUMENT_BYTES_MAX = 16, 4096
"""Later arguments are not copied. Neither is a longer one: it is taken as empty, which as a key stands for every slot."""
UNINDEXED_BYTES_MAX = shared_constant("UNINDEXED_BYTES_MAX", 1 << 20)
"""No more of the backlog is parsed at once, so that a read cannot pause the node."""


class UncommittedWrites:
    """An index of the uncommitted end of a synchronous node's replication stream, by slot."""

    def __init__(self, replication: Replication, commands: CommandTable) -> None:
        """Create the index for the stream of `replication`, whose commands are declared in `commands`."""
        self._replication, self._commands = replication, commands
        self._limits = replication.held_replies.tracker.limits
        self._reset()

    def _reset(self) -> None:
        """Forget everything, because offsets mean nothing under another replication ID."""
        self._id = self._replication.id
        self._once_committed = 0
        self._indexed_until = 0
        self._everything_written = 0
        """The offset up to which any slot may have been written, whatever `_written` says."""
        self._written: dict[int, int] = {}
        """By slot, and under `ANY_SLOT` for all of them: the offset after the last write."""
        self._transaction: list[int] | None = None
        """If the index ends after a MULTI: the slots written since. They are committed only with the EXEC."""

    def before_commit(self, offset: int) -> None:
        """Prepare for `offset` to become the limit of `ReplyPolicy.COMMITTED`.

        It falls to 0 on a primary that has lost its lease, and on a replica that changes its primary. What was committed
        until then may still be read.
        """
        replication = self._replication
        if replication.id != self._id:
            self._reset()
        elif not offset and replication.held_replies.is_synchronous:
            self._once_committed = max(self._once_committed, min(self._limits[_COMMITTED], replication.offset))

    def affect(self, slot: int) -> bool:
        """Return whether an uncommitted write may have changed `slot`, or with `ANY_SLOT`, anything.

        The writes of the requests that have run must be in the stream.
        """
        committed = self.update()
        if slot == ANY_SLOT and self._once_committed > self._limits[_COMMITTED] and not self._replication.is_replica:
            return True  # A successor may have later writes, and no redirect or CLUSTERDOWN stops a request without keys.
        return self._everything_written > committed or self._written.get(slot, 0) > committed

    def update(self) -> int:
        """Index the rest of the stream, and return the offset up to which it is committed and stored.

        Call this before the uncommitted writes outgrow the backlog or `UNINDEXED_BYTES_MAX`. They would then count for every
        slot.
        """
        replication = self._replication
        if replication.id != self._id or replication.offset < self._indexed_until:
            self._reset()
        backlog = replication.backlog
        if backlog is None:
            self._skip_to(replication.offset)
            return 0
        flushed = backlog.end_offset  # The disk's limit knows nothing of the rest.
        committed = min(max(self._limits[_COMMITTED], self._once_committed), self._limits[_ON_DISK], flushed)
        if committed > self._indexed_until:
            self._skip_to(committed)
        if self._indexed_until < replication.offset:
            self._index_rest(backlog, flushed)
        return committed

    def _index_rest(self, backlog: Backlog, flushed: int) -> None:
        """Index the end of the `backlog`, which is at the offset `flushed`, and the commands that it has yet to get."""
        if flushed - self._indexed_until > min(backlog.length, UNINDEXED_BYTES_MAX):
            self._skip_to(flushed)
        elif self._indexed_until < flushed:
            self._index(backlog.read_from(self._indexed_until + 1))
        end = flushed
        for data in self._replication.pending:
            end += len(data)
            if end > self._indexed_until:
                self._index(data)

    def _skip_to(self, offset: int) -> None:
        """Count the stream up to `offset` as a write to every slot."""
        self._everything_written = self._indexed_until = offset
        self._transaction = None
        self._written.clear()

    def _index(self, data: bytes) -> None:
        """Index `data`, the next whole commands of the stream."""
        start, position = self._indexed_until, 0
        try:
            while position < len(data):
                args: Args = []
                position = _parse_command(data, position, args)
                self._add_command(args, start + position)
            self._indexed_until = start + len(data)
        except (IndexError, ValueError, CommandError):  # fmt: skip
            self._skip_to(start + len(data))

    def _add_command(self, args: Args, end: int) -> None:
        """Record the command `args`, which ends at the offset `end`."""
        name = args[0].lower()
        if name == b"multi":
            self._transaction = []
        elif name == b"exec" and self._transaction is not None:
            for slot in self._transaction:
                self._add_write(slot, end)
            self._transaction = None
        elif name not in _NO_WRITES or len(args) > 3:
            slot = self._find_slot(args)
            self._add_write(slot, end)
            if self._transaction is not None:
                self._transaction.append(slot)

    def _find_slot(self, args: Args) -> int:
        """Return the slot of the keys of the write `args`, or `ANY_SLOT` if it has none."""
        command = self._commands.spellings.get(args[0]) or self._commands.resolve(args)
        if command.key_index > 0:  # The two usual cases of `get_keys`, which is not compiled.
            key = args[command.key_index]
        elif command.key_slice is not None:
            key = args[command.key_slice.start]
        else:
            key = next(iter(command.get_keys(args)), b"")
        return _key_slot(key) if key else ANY_SLOT

    def _add_write(self, slot: int, end: int) -> None:
        """Record a write to `slot`, or to all of them, that ends at the offset `end`."""
        if slot == ANY_SLOT:
            self._everything_written = end
        else:
            self._written[slot] = self._written[ANY_SLOT] = end


def _parse_command(data: bytes, position: int, args: Args) -> int:
    """Append the arguments of the command at `position` of `data` to `args`, and return the position after it.

    Raises: IndexError or ValueError if there is no whole command in RESP.
    """
    count, position = _parse_length(data, position, ord("*"))
    for _ in range(count):
        size, position = _parse_length(data, position, ord("$"))
        if len(args) < _ARGUMENTS_MAX:
            args.append(data[position : position + size] if size <= _ARGUMENT_BYTES_MAX else b"")
        position += size + 2
    if position > len(data):
        raise ValueError("the command is incomplete")
    return position


def _parse_length(data: bytes, position: int, prefix: int) -> tuple[int, int]:
    """Return the number in the line at `position` of `data`, which begins with `prefix`, and the position after the line."""
    if data[position] != prefix:
        raise ValueError("the stream is not in RESP")
    length, position = 0, position + 1
    while ord("0") <= data[position] <= ord("9") and length < 1 << 40:
        length = 10 * length + data[position] - ord("0")
        position += 1
    return length, position + 2
