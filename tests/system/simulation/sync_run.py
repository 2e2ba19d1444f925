"""A fault run in synchronous mode. Clients also read, and their history must pass the checker of `hashslot verify`.

Each slot is one list. A crash takes a node's data only if another member of its in-sync set still has it, because the
promise depends on that.
"""

from hashslot.cluster.startup.saved_state import SavedState
from hashslot.cluster.synchronous import in_sync_set
from hashslot.gossip.sync_status import SyncStage, VoterList
from hashslot.verify.checker import check_history, find_unverified_keys
from hashslot.verify.history import Action, Operation, Outcome
from tests.system.simulation.fault_nodes import SLOTS, FaultRunNode, slot_of
from tests.system.simulation.fault_run import AGREED_WITHIN_MS, FaultRun

READ_EVERY = 2
"""Clients read after one in this many writes."""
FINAL_READS = 4
"""A read is refused while its primary renews its lease, so the run ends with several."""


class SyncFaultRun(FaultRun):
    """One fault run of a cluster whose nodes all have `sync-eligible yes`."""

    def __init__(self, seed: int, *, lenient: bool = False) -> None:
        super().__init__(seed, lenient=lenient)
        self.settings["sync_eligible"] = True
        self.appends: dict[int, Operation] = {}
        self.reads: list[Operation] = []
        self._events = 0
        self._voter_lists: dict[tuple[int, int], tuple[str, ...]] = {}
        """(generation, number) -> the shards of that list of voters."""

    def _stamp(self) -> float:
        """Return a time for the history that is later than all earlier ones, even within a millisecond."""
        self._events += 1
        return self.age_ms / 1000 + self._events / 1e10

    def is_last_copy(self, node: FaultRunNode) -> bool:
        shard = node.cluster.shard_name
        members = [host for host in self.hosts if host.cluster.shard_name == shard]
        latest = max(host.cluster.sync.get_record(shard).accepted for host in self.hosts)
        return not any(host is not node and self._keeps_epoch(host, latest) for host in members)

    def _keeps_epoch(self, host: FaultRunNode, epoch: int) -> bool:
        """Return whether `host` holds the sync `epoch`, and still will once it runs and has loaded its data."""
        saved = host.synced
        is_saved = saved is not None and saved.sync is not None and saved.sync.held >= epoch
        is_held = host.cluster.sync.held >= epoch  # Otherwise the saved epoch is that of a shard that it has just left.
        return is_saved and is_held and not host.has_lost_data and (host.durable or host.running)

    def check_disk(self, node: FaultRunNode, before: SavedState | None, after: SavedState) -> None:
        """Also check that no two nodes have the standing to answer for a shard in the same sync epoch."""
        super().check_disk(node, before, after)
        if after.sync is not None:
            self._check_voters(node, after.sync.voters)
        if after.sync is not None and after.sync.is_established and after.sync.won and not node.cluster.sync.is_forced:
            for host in self.hosts:
                other = None if host is node or host.synced is None else host.synced.sync
                is_rival = other is not None and other.is_established and other.won == after.sync.won
                is_same_shard = host.cluster.shard_name == node.cluster.shard_name
                assert not (is_rival and is_same_shard), f"{node.name} and {host.name} answer for one shard, {self}"

    def _check_voters(self, node: FaultRunNode, voters: VoterList) -> None:
        """Check that each number has one list of voters, which differs from the previous one by one shard."""
        shards = self._voter_lists.setdefault((voters.generation, voters.number), voters.shards)
        assert shards == voters.shards, f"{node.name} has a second list of voters with the number {voters.number}, {self}"
        previous = self._voter_lists.get((voters.generation, voters.number - 1))
        assert previous is None or len(set(previous) ^ set(shards)) == 1, f"the voters have jumped on {node.name}, {self}"

    def has_listed_the_owners(self) -> bool:
        """Return whether every running node lists exactly the shards that own slots as the voters."""
        owners = sorted(host.cluster.shard_name for host in self.hosts if host.cluster.myself.owns_slots)
        return all(list(host.cluster.voters.current.shards) == owners for host in self.list_running_nodes())

    # The history ------------------------------------------------------------------------------------------------------

    def send_write(self, hosts: list[FaultRunNode], value: int) -> bool:
        key, start_s = str(slot_of(value)), self._stamp()
        self.appends[value] = Operation(Action.APPEND, key, Outcome.UNKNOWN, start_s, start_s, value)
        is_accepted = super().send_write(hosts, value)
        if not is_accepted:
            self.appends[value] = Operation(Action.APPEND, key, Outcome.REFUSED, start_s, start_s, value)
        if value // len(SLOTS) % READ_EVERY == 0:
            for host in hosts:
                self._read(host, slot_of(value))
        return is_accepted

    def _read(self, host: FaultRunNode, slot: int) -> None:
        """Read `slot` from `host` if it would serve that now. Every host is tried, so that a stale one is caught."""
        if not host.running or host.paused_events is not None or not host.cluster.served_slots[slot]:
            return
        if host.now_ms * 1_000_000 >= host.guard.lease_end_ns:
            return
        start_s, values = self._stamp(), host.values(slot)

        def on_reply(kept: bool) -> None:
            if kept:
                read = Operation(Action.READ_LIST, str(slot), Outcome.OK, start_s, self._stamp(), 0, values, host.name)
                self.reads.append(read)

        host.hold_reply(on_reply)

    def on_write_acknowledged(self, node: FaultRunNode, value: int) -> None:
        """Record the acknowledgement. The checker judges it, because a committed write may be answered late."""
        self.acks.append((self.now_ms, node.name, value))
        self.counts.acknowledged += 1
        sent = self.appends[value]
        self.appends[value] = Operation(sent.action, sent.key, Outcome.OK, sent.start_s, self._stamp(), value, (), node.name)

    # The end of the run -----------------------------------------------------------------------------------------------

    def are_all_replicas_in_sync(self) -> bool:
        owners = [host.cluster for host in self.hosts if host.cluster.myself.owns_slots]
        return self.has_converged(self.hosts) and all(
            owner.sync.stage is SyncStage.ACTIVE and len(in_sync_set.list_members(owner)) == len(owner.myself.replicas)
            for owner in owners
        )

    def check_end(self) -> None:
        """Check that every shard serves with all its replicas in sync, and that the history is linearizable."""
        self.run_until(self.has_listed_the_owners, AGREED_WITHIN_MS, "a list of voters that has followed the owners")
        self.run_until(self.are_all_replicas_in_sync, AGREED_WITHIN_MS, "complete in-sync sets")
        super().check_end()
        for _ in range(FINAL_READS):
            for slot in SLOTS:
                self._read(self.owner_of(slot), slot)
            self.run(500)
        history = [*self.appends.values(), *self.reads]
        assert not find_unverified_keys(history), f"slots {find_unverified_keys(history)} are not served, {self}"
        violations = check_history(history)
        assert not violations, (
            f"{violations[0].anomaly.value}: {violations[0].summary} {self._describe(violations[0].evidence)}"
        )
        assert not self.counts.lost, f"lost: {self.counts.lost} acknowledged writes, {self}"

    def _describe(self, operations: tuple[Operation, ...]) -> str:
        return f"{[(op.action.value, op.key, op.node, round(op.start_s, 3)) for op in operations]}, {self}"
