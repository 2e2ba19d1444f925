"""Pass each write on to the replicas, the AOF and the targets of slot migrations. No I/O."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from hashslot.node.keyspace.database import Database
from hashslot.node.protocol.registry import Args
from hashslot.node.replication.propagation import REPL_ALL, REPL_AOF, REPL_REPLICA, select_for_target
from hashslot.node.replication.state import Replication
from hashslot.node.state.context import Context

_NOT_PROPAGATED = "A write could not be propagated"


class Propagator:
    """Decides where a write goes, and groups those of a transaction or script."""

    def __init__(self, replication: Replication, context: Context, on_group_end: Callable[[bool], None]) -> None:
        """Create the sender of write commands to replicas and the AOF. `context` gives the running command's slot.

        `on_group_end` is called before a transaction or script is propagated, with whether it has any writes.
        """
        self._replication, self._context, self._on_group_end = replication, context, on_group_end
        self.targets = REPL_ALL
        """Where the writes of the running script go (`redis.set_repl`). `REPL_ALL` outside scripts."""
        self._group: list[tuple[int, Args]] | None = None
        """Inside `group_writes`: the database number and the arguments of each write so far."""
        self._target_changes: list[tuple[int, int]] = []
        """For each change of `targets`: the index in `_group` from which it applies, and the new targets."""
        self._forward_write: Callable[[int, Args], None] | None = None

    @property
    def is_active(self) -> bool:
        """Whether writes go anywhere: this primary has a replication backlog, or is migrating slots away."""
        return self._replication.is_feeding or self._forward_write is not None

    @property
    def is_grouping(self) -> bool:
        """Whether `group_writes` is collecting writes."""
        return self._group is not None

    @property
    def group_size(self) -> int:
        """The number of writes that `group_writes` has collected."""
        return len(self._group or ())

    def set_forwarder(self, forward_write: Callable[[int, Args], None] | None) -> None:
        """Register `forward_write(slot, args)` to receive each write while slots are being exported. None removes it."""
        self._forward_write = forward_write

    def propagate(self, database: Database, args: Args) -> None:
        """Send the write command `args`, which ran on `database`, to the replicas and the AOF.

        If its slot is being migrated away, the target node gets it too. Inside `group_writes`, the replicas and
        the AOF get it when the block ends.
        """
        if self._forward_write is not None:
            try:
                self._forward_write(self._context.slot, args)
            except MemoryError as error:
                self._replication.divergence.on_write_lost(_NOT_PROPAGATED, error)
        self.propagate_within_shard(database, args)

    def propagate_within_shard(self, database: Database, args: Args) -> None:
        """Send the write command `args` to the replicas and the AOF, but not to the target of a slot migration."""
        try:
            if self._group is not None:
                self._group.append((database.index, args))
            elif self._replication.is_feeding:
                self._replication.feed(database.index, args)
        except MemoryError as error:
            self._replication.divergence.on_write_lost(_NOT_PROPAGATED, error)

    def propagate_expiry(self, database: Database, args: Args) -> None:
        """Send `args`, the deletion of an expired key, to both the replicas and the AOF, regardless of `redis.set_repl`."""
        targets = self.targets
        self.set_targets(REPL_ALL)
        self.propagate(database, args)
        self.set_targets(targets)

    def set_targets(self, targets: int) -> None:
        """Send the next writes of the running script only to `targets`, a combination of `REPL_AOF` and `REPL_REPLICA`."""
        if targets != self.targets:
            self.targets = targets
            if self._group is not None:
                self._target_changes.append((len(self._group), targets))

    @contextmanager
    def group_writes(self) -> Iterator[None]:
        """Propagate the writes of the `with` block together at its end, in MULTI/EXEC if there are several.

        Nested uses join the outermost one.
        """
        if self._group is not None or not self._replication.is_feeding:
            yield
            return
        group = self._group = []
        try:
            yield
        finally:
            self._group = None
            try:
                self._on_group_end(bool(group))
                self._feed_group(group)
            except MemoryError as error:
                self._replication.divergence.on_write_lost(_NOT_PROPAGATED, error)

    def _feed_group(self, group: list[tuple[int, Args]]) -> None:
        """Append the writes of `group` to the replication stream as one transaction."""
        if self._target_changes:
            changes, self._target_changes = self._target_changes, []
            self._replication.feed_separately(
                select_for_target(group, changes, REPL_REPLICA), select_for_target(group, changes, REPL_AOF)
            )
        else:
            self._replication.feed_atomic(group)

    def add_to_group(self, database_index: int, commands: Iterable[Args]) -> None:
        """Add the `commands` that the native engine has run to the writes that will be propagated as one transaction.

        Call this only inside a `group_writes` block.
        """
        assert self._group is not None
        self._group += [(database_index, args) for args in commands]
