"""Judges a history of overlapping faults: it must be linearizable, except as docs/durability.md allows. No I/O.

A loss that is excused here is still a finding if the wrong copy has won (`copy_promises.py`).
"""

import itertools
import math
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from msgspec.structs import replace

from hashslot.verify.checker import Anomaly, Violation
from hashslot.verify.history import Operation, Outcome
from tests.system.generated.plan import Features

UNSYNCED_S = 2.0
"""How far the disk may be behind with `appendfsync everysec`."""
CONFIRMATION_S = 0.2
"""The timeout of the WAITAOF or WAIT that confirms a write."""
RESYNC_S = 6.0
"""How long after an outage a node may still lack its shard's data."""


@dataclass
class History:
    """The results that the clients received."""

    operations: list[Operation] = field(default_factory=list)
    values_on_all_nodes: set[int] = field(default_factory=set)
    """The appends that WAITAOF, or WAIT if there is no AOF, has confirmed for every node of their shard."""
    indexes: dict[str, tuple[bool, float, float]] = field(default_factory=dict)
    """For each index whose last change was acknowledged: whether it exists, and the start and end of that change."""
    numbers: Iterator[int] = field(default_factory=lambda: itertools.count(1))


@dataclass
class KeyMigration:
    """The key-by-key migration of one slot between two `shards`. If one of its commands failed, it ends with `fix`."""

    shards: Collection[int]
    start_s: float
    end_s: float = math.inf


@dataclass
class Outage:
    """A period in which a node is down, out of reach, or replacing its data."""

    is_crash: bool
    start_s: float
    end_s: float = math.inf


@dataclass
class SlowDisk:
    """A period in which each disk job of `host` takes `delay_s` longer."""

    host: str
    delay_s: float
    start_s: float
    end_s: float = math.inf


@dataclass
class Departure:
    """The move of `host` out of `shard`, into another."""

    host: str
    shard: int
    at_s: float


@dataclass
class FaultRecord:
    """The faults of the cluster. An event is a time and the name of a host."""

    shards: dict[str, int] = field(default_factory=dict)
    """The number of each host's present shard."""
    departures: list[Departure] = field(default_factory=list)
    empty_shards: list[tuple[float, Collection[int]]] = field(default_factory=list)
    """The shards without slots, from each time on at which they changed."""
    splitting_growths_s: list[float] = field(default_factory=list)
    """When a partitioned primary began to give slots to so many empty shards that its side could become a majority."""
    forced_failovers: list[tuple[float, str]] = field(default_factory=list)
    """When a replica was sent CLUSTER FAILOVER FORCE, and the primary that it was to replace."""
    closed_to_writers: list[str] = field(default_factory=list)
    """The hosts that the clients' writes do not reach at present."""
    began_s: float = 0.0
    """When the faults began. All earlier writes were on all disks by then."""
    halts: list[tuple[float, str]] = field(default_factory=list)
    """Kills, pauses and power losses, each of which keeps a process from making its next fsync."""
    power_losses: list[tuple[float, str]] = field(default_factory=list)
    promotions: list[tuple[float, str]] = field(default_factory=list)
    slow_disks: list[SlowDisk] = field(default_factory=list)
    outages: list[Outage] = field(default_factory=list)
    key_migrations: dict[str, list[KeyMigration]] = field(default_factory=dict)
    recoveries_s: list[float] = field(default_factory=list)
    """The times at which all faults had ended and the cluster was healthy. The replicas then caught up."""

    def find_next_recovery_s(self, after_s: float) -> float:
        return min((at_s for at_s in self.recoveries_s if at_s >= after_s), default=math.inf)

    @contextmanager
    def keep_writers_from(self, host: str) -> Iterator[None]:
        self.closed_to_writers.append(host)
        yield
        self.closed_to_writers.remove(host)

    def find_shard(self, host: str, at_s: float) -> int:
        """Return the shard that `host` was in at the time `at_s`."""
        return next((each.shard for each in self.departures if each.host == host and at_s < each.at_s), self.shards[host])

    def list_lasting_owners(self, since_s: float) -> set[int]:
        """Return the shards that owned slots all the time from `since_s` until the next recovery."""
        owners, until_s = {self.find_shard(host, since_s) for host in self.shards}, self.find_next_recovery_s(since_s)
        for (start_s, empty), (end_s, _) in itertools.pairwise([*self.empty_shards, (math.inf, ())]):
            if start_s <= until_s and since_s < end_s:
                owners.difference_update(empty)
        return owners


@dataclass
class Promises:
    """The guarantees of a cluster with `features` that remain after the faults in `record`."""

    features: Features
    record: FaultRecord
    history: History

    def allows(self, violation: Violation) -> bool:
        """Return whether the manual allows this departure from linearizability."""
        operation = violation.evidence[0]
        if violation.anomaly in (Anomaly.DUPLICATED, Anomaly.UNEXPECTED):
            return False
        if self._was_key_migration_interrupted(operation) or self._may_lose_last_copy(operation.start_s):
            return True
        if violation.anomaly is Anomaly.STALE:
            return self._may_lack_writes_that_return(operation) or self._may_have_two_primaries(operation)
        if violation.anomaly is not Anomaly.LOST or operation.value in self.history.values_on_all_nodes:
            return False
        if self._may_have_two_primaries(operation) or self._was_replaced_by_force(operation):
            return True
        shown = operation if operation.outcome is Outcome.OK else violation.evidence[1]
        return self._may_lose_write(self._find_shard(operation), operation.start_s, shown.end_s)

    def list_wrong_indexes(self, listed: Collection[str]) -> list[str]:
        """Return the indexes that are wrongly `listed` or missing. A change is lost only if every shard loses it."""
        return [
            name
            for name, (exists, *period_s) in self.history.indexes.items()
            if exists != (name in listed)
            and not self._may_all_owners_lose_write(*period_s)
            and not self._may_lose_last_copy(period_s[0])
        ]

    def _may_all_owners_lose_write(self, start_s: float, end_s: float) -> bool:
        owners = self.record.list_lasting_owners(start_s) or self.record.shards.values()
        return all(self._may_lose_write(shard, start_s, end_s) for shard in owners)

    def _find_shard(self, operation: Operation) -> int:
        return self.record.find_shard(operation.node, operation.start_s)

    def _may_have_two_primaries(self, operation: Operation) -> bool:
        """Return whether an asynchronous cluster has grown a second majority, and then replaced `operation.node`."""
        return not self.features.sync and any(
            operation.start_s < self.record.find_next_recovery_s(growth_s)
            and self._has_failed_over(self._find_shard(operation), growth_s, operation.end_s)
            for growth_s in self.record.splitting_growths_s
        )

    def _was_replaced_by_force(self, write: Operation) -> bool:
        """Return whether an asynchronous primary acknowledged `write` before it had learned of a forced failover."""
        return not self.features.sync and any(
            primary == write.node
            and write.start_s < self.record.find_next_recovery_s(forced_s)
            and self._has_failed_over(self._find_shard(write), forced_s, write.end_s)
            for forced_s, primary in self.record.forced_failovers
        )

    def may_wait_for_operator(self, primary: str) -> bool:
        """Return whether `primary` may have lost its place in the in-sync set, so that its shard can be left without one."""
        since_s = max(self.record.recoveries_s, default=0)
        has_lost_power = any(host == primary and at_s >= since_s for at_s, host in self.record.power_losses)
        has_lost_files = has_lost_power and self.features.appendfsync != "always"
        return self.features.sync and (has_lost_files or self._has_crashed_without_spare_copy(since_s))

    def _may_lose_last_copy(self, at_s: float) -> bool:
        """Return whether a shard may have gone on without its data of the time `at_s`. A synchronous one waits instead."""
        return not self.features.sync and self._has_crashed_without_spare_copy(at_s)

    def _has_crashed_without_spare_copy(self, since_s: float) -> bool:
        """Return whether a node without an AOF has crashed, and had no replica or another outage came near that.

        A crash does not count if the cluster had recovered from it before `since_s`.
        """
        record = self.record

        def begins_before_resync(one: Outage, other: Outage) -> bool:
            return one.start_s < min(other.end_s + RESYNC_S, record.find_next_recovery_s(other.end_s))

        return not self.features.appendfsync and any(
            not self.features.replicas
            or any(
                other is not crash and begins_before_resync(other, crash) and begins_before_resync(crash, other)
                for other in record.outages
            )
            for crash in record.outages
            if crash.is_crash and since_s < record.find_next_recovery_s(crash.end_s)
        )

    def _may_lack_writes_that_return(self, read: Operation) -> bool:
        """Return whether earlier faults explain every write that `read` lacks, and a later failover can bring some back."""
        history = self.history
        if not self._has_failed_over(self._find_shard(read), read.start_s, math.inf):
            return False
        operations = [each for each in history.operations if each.key == read.key]
        shown_s: dict[int, float] = {}
        for each in operations:
            if each.outcome is Outcome.OK and each.end_s < read.start_s:
                for value in (each.value,) if each.is_write else each.elements:
                    shown_s[value] = min(each.end_s, shown_s.get(value, math.inf))
        missing = shown_s.keys() - read.elements
        return not missing & history.values_on_all_nodes and all(
            self._may_lose_write(self._find_shard(each), each.start_s, shown_s[each.value], before_s=read.end_s)
            for each in operations
            if each.value in missing
        )

    def _has_failed_over(self, shard: int, after_s: float, before_s: float) -> bool:
        record = self.record
        return any(after_s < at_s < before_s and record.find_shard(host, at_s) == shard for at_s, host in record.promotions)

    def _may_lose_write(self, shard: int, start_s: float, end_s: float, before_s: float = math.inf) -> bool:
        """Return whether a failover, or a power loss before the next fsync, can have taken a write of that period.

        Only faults earlier than `before_s` count.
        """
        record = self.record
        if self.features.sync or end_s < record.began_s:
            return False
        if self._has_failed_over(shard, start_s, min(before_s, record.find_next_recovery_s(end_s + UNSYNCED_S))):
            return True
        return self.features.appendfsync != "always" and any(
            self._may_be_unsynced(host, end_s, halt_s)
            for (halt_s, halted), (loss_s, host) in itertools.product(record.halts, record.power_losses)
            if halted == host and record.find_shard(host, halt_s) == shard and start_s <= halt_s <= loss_s < before_s
        )

    def _may_be_unsynced(self, host: str, written_s: float, at_s: float) -> bool:
        """Return whether a write may still await its fsync at `at_s`. If that is late, `host` must acknowledge no more."""
        due_s = written_s + UNSYNCED_S
        if at_s <= due_s:
            return True
        is_late = any(
            slow.host == host
            and slow.start_s < due_s
            and written_s < slow.end_s + slow.delay_s
            and at_s <= due_s + slow.delay_s
            for slow in self.record.slow_disks
        )
        return is_late and not any(
            each.node == host and each.is_write and each.outcome is Outcome.OK and due_s < each.end_s <= at_s
            for each in self.history.operations
        )

    def _was_key_migration_interrupted(self, operation: Operation) -> bool:
        """Return whether a key-by-key migration can have affected `operation`.

        It can if a failover interrupted it and the cluster had yet to recover, or if its commands may have been lost.
        """
        key, find_next_recovery_s = operation.key, self.record.find_next_recovery_s
        return any(
            (self._has_failed_over(shard, move.start_s, move.end_s) and operation.start_s < find_next_recovery_s(move.end_s))
            or self._may_lose_write(shard, move.start_s, move.end_s, before_s=self._find_safe_time_s(key, move))
            for move in self.record.key_migrations.get(key, ())
            for shard in move.shards
        )

    def _find_safe_time_s(self, key: str, move: KeyMigration) -> float:
        """Return when all nodes of a shard had confirmed a write to `key` that followed `move`, and so had the key."""
        confirmed = self.history.values_on_all_nodes
        later = (each for each in self.history.operations if each.key == key and each.start_s > move.end_s)
        return min((each.end_s + CONFIRMATION_S for each in later if each.value in confirmed), default=math.inf)


def end_at_last_reads(operations: list[Operation]) -> list[Operation]:
    """Return a history in which the last read of each list is its final one, for a cluster that serves no more reads."""
    reads = {each.key: each for each in operations if each.outcome is Outcome.OK and not each.is_write}

    def is_too_late(operation: Operation) -> bool:
        last = reads.get(operation.key, operation)
        return operation is not last and operation.outcome is Outcome.OK and operation.end_s >= last.start_s

    return [replace(each, outcome=Outcome.UNKNOWN) if is_too_late(each) else each for each in operations]
