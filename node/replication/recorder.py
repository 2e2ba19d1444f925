"""The interface through which the AOF receives the replication stream."""

from typing import Protocol

from hashslot.node.protocol.registry import Args
from hashslot.node.replication.compatibility import CommandGroup


def is_script_call(args: Args) -> bool:
    """Return whether the command `args` runs a script. Redis before 7.0 may replicate that instead of its writes."""
    return args[0].lower() in (b"eval", b"evalsha")


class StreamRecorder(Protocol):
    """Stores the replication stream on disk. Implemented in `node/aof/append_only_file.py`."""

    lacks_synced_data: bool
    """Whether a full sync has replaced the dataset, and the files do not hold the new one yet."""

    @property
    def safe_offset(self) -> int | None:
        """The replication offset up to which the data is as durable as `appendfsync` requires. None if all of it is."""

    @property
    def has_unflushed_data(self) -> bool:
        """Whether the AOF has data that must reach the disk before any further reply may be sent."""

    @property
    def is_loadable(self) -> bool:
        """Whether the AOF will hold the whole dataset once its queued writes are on disk."""

    @property
    def is_full(self) -> bool:
        """Whether so much AOF data is queued for a slow disk that a replica should stop reading from its primary."""

    def record(self, data: bytes) -> None:
        """Append `data`, the newest encoded commands of the replication stream, to the AOF."""

    def record_instead(self, group: CommandGroup) -> None:
        """Append the commands of `group` to the AOF as a transaction, where the replicas were sent other commands.

        `group` replaces the stream's unrecorded bytes. The two differ when a script has used `redis.set_repl`.
        """

    def on_script_recorded(self) -> None:
        """Arrange to rewrite the AOF, because it gets the call of a script, which may do something else at each load."""

    def request_fsync(self) -> int:
        """Start an fsync of the AOF, and return the AOF's current end position, to be passed to `is_awaiting_fsync`."""

    def is_awaiting_fsync(self, position: int) -> bool:
        """Return whether the AOF is enabled, and a power loss could still lose data that was appended before `position`."""

    def on_data_discarded(self) -> None:
        """Stop appending to the AOF, because its files no longer lead to the dataset. They stay until a rewrite."""

    def on_promoted(self) -> None:
        """Handle this node's promotion to primary: if the AOF lacks the dataset, hold replies to writes until it has it."""

    def on_full_sync_loaded(self) -> None:
        """Start rewriting the AOF, because a full sync has replaced the dataset."""
