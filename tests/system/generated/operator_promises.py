"""Judges the history of one round of an operator plan. No I/O.

A value is *settled* if all nodes of its shard had it when the round began. In both modes, it must stay readable until its
last copy is destroyed. In synchronous mode, so must the round's own values, unless the operator has given them up.

A node on a restored directory may serve it in place of a stopped node with more. In synchronous mode, it may do so only if
no other shard can know better: no heartbeat has followed the later writes, or a node that got one has since crashed.
"""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from hashslot.verify.checker import Violation, check_history
from hashslot.verify.history import Action, Operation, Outcome


class RoundPromises:
    """The values that the cluster must keep during one round."""

    def __init__(self, settled_reads: Iterable[Operation], *, is_synchronous: bool) -> None:
        self.is_synchronous = is_synchronous
        """Whether the mode has been on since the round began."""
        self._settled = [
            Operation(Action.APPEND, read.key, Outcome.OK, read.start_s, read.end_s, value, node=read.node)
            for read in settled_reads
            for value in read.elements
        ]
        self._destroyed: set[int] = set()
        self._given_up_s: dict[str, float] = {}
        self._witnesses: dict[str, frozenset[str]] = {}
        """By host, the hosts of the other shards, if all of them know that it has more than the copy of its directory."""

    def on_copy_outdated(self, host: str, witnesses: Iterable[str]) -> None:
        """Record that heartbeats have shown the `witnesses` a write that the copy of the directory of `host` lacks."""
        self._witnesses[host] = frozenset(witnesses)

    def on_memory_lost(self, host: str) -> None:
        """Record that `host` has crashed or lost its files, and so may have forgotten the heartbeats."""
        self._witnesses = {other: witnesses for other, witnesses in self._witnesses.items() if host not in witnesses}

    def may_serve_older_files(self, host: str) -> bool:
        """Return whether the cluster may take the restored directory of `host` for its latest."""
        return not (self.is_synchronous and self._witnesses.get(host))

    def on_last_copy_destroyed(self, values: Collection[int]) -> None:
        self._destroyed.update(values)

    def on_data_given_up(self, keys: Iterable[str], now_s: float) -> None:
        """Allow the loss of the values that this round has appended to `keys` so far."""
        self._given_up_s |= dict.fromkeys(keys, now_s)

    def find_violations(self, operations: Collection[Operation]) -> list[Violation]:
        """Return the violations among the round's `operations`, of which only the promised values count."""
        appends = [*self._settled, *filter(self._is_promised, operations)]
        promised = {append.value: append for append in appends if append.value not in self._destroyed}
        reads = [
            replace(read, elements=[value for value in read.elements if value in promised])
            for read in operations
            if not read.is_write
        ]
        return check_history([*promised.values(), *reads])

    def _is_promised(self, operation: Operation) -> bool:
        return self.is_synchronous and operation.is_write and operation.start_s > self._given_up_s.get(operation.key, 0)
