"""Checks that a cluster serves while faults last, and that it comes to rest after them. These look inside the nodes."""

import itertools
from collections.abc import Collection
from contextlib import closing
from random import Random

from greenlet import greenlet

from hashslot.cluster.failover import elections, restarts
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.slots import key_slot
from hashslot.cluster.synchronous import sync_waits
from hashslot.gossip.detector import quorum
from hashslot.gossip.sync_status import SyncStage
from hashslot.verify.history import Action, Outcome
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.support.simulated.platform import SimulatedPlatform
from tests.system.generated.connection import ErrorReply
from tests.system.generated.interrupted_operations import SPARE_KEY
from tests.system.generated.overlapping_faults import OverlappingFaults
from tests.system.generated.promises import FaultRecord, History
from tests.system.generated.recorded_clients import KEYS, RecordedClient
from tests.system.generated.world import World

DETECTION_TIMEOUTS = 2.5
"""After this many node timeouts, a fault has ended every lease that it is going to end."""
PROGRESS_TIMEOUTS = 10
"""All slots are served within this many node timeouts, of at least a second each. See docs/internals/rules.md."""
_MAX_REDIRECTS = 3


class ProgressChecker:
    """Checks one cluster on the simulated platform."""

    def __init__(
        self, world: World, platform: SimulatedPlatform, faults: OverlappingFaults, history: History, record: FaultRecord
    ) -> None:
        self._world, self._platform, self._faults, self._history, self._record = world, platform, faults, history, record
        self._get_view = platform.get_cluster_view

    # While faults last ------------------------------------------------------------------------------------------------

    def check_progress(self) -> list[greenlet]:
        """Keep the current faults in place, and require that all keys can be written unless a listed wait applies.

        Return the actors that write, whose last requests may still be in flight.
        """
        world, self._faults.is_frozen = self._world, True
        world.note("the faults stay until the cluster serves")
        began_s, limit_s = world.now_s, PROGRESS_TIMEOUTS * max(world.node_timeout_s, 1)
        world.actors.sleep(DETECTION_TIMEOUTS * world.node_timeout_s)
        unserved, excuse, detected_s = list(KEYS), "", world.now_s
        writers = [world.actors.spawn(self._write_until_served, key, unserved) for key in KEYS]
        turns_s = 0.0
        while not world.actors.poll(lambda: not unserved, 0.5, 0.05):
            turns_s = max(turns_s, self._measure_lost_turns_s())
            excuse = self._find_excuse(unserved)
            if excuse and not self._faults.ending_count:
                break
            if not excuse and world.now_s > max(began_s, self._faults.last_change_s) + limit_s + turns_s:
                # A writer picks its first node at random, and may have spent all that time on a paused one.
                unserved[:] = [key for key in unserved if not self._has_been_written(key, detected_s)]
                if unserved:
                    details = [f"{unserved} are not served", *map(self._describe, world.hosts)]
                    raise Finding("no progress", "\n".join(details))
        outcome = f"waits for {excuse}" if unserved else "serves"
        world.note(f"the cluster {outcome}")
        world.counts[f"during a fault, the cluster {outcome}"] += 1
        self._faults.is_frozen = False
        unserved.clear()
        return writers

    def _measure_lost_turns_s(self) -> float:
        """Return the most time that an undecided primary has given to successors which did not win in their turn."""
        views = [view for view in map(self._get_view, self._world.list_members()) if restarts.is_undecided(view)]
        turns_ms = [len(view.recovery.passed_over) * restarts.max_wait_ms(view.settings.node_timeout_ms) for view in views]
        return max(turns_ms, default=0) / 1000

    def _has_been_written(self, key: str, since_s: float) -> bool:
        """Return whether any client's write to `key` that began after `since_s` has been acknowledged."""
        writes = (each for each in self._history.operations if each.key == key and each.is_write)
        return any(each.outcome is Outcome.OK and each.start_s >= since_s for each in writes)

    def _write_until_served(self, key: str, unserved: list[str]) -> None:
        """Append to `key` for as long as it is in `unserved`, and remove it from there when that succeeds."""
        client = RecordedClient(self._world, self._history, self._record, Random(f"{key} {self._world.now_s}"))
        while key in unserved:
            if not client.attempt(Action.APPEND, key):
                self._world.actors.sleep(0.3)
            elif key in unserved:
                unserved.remove(key)

    def _find_excuse(self, unserved: list[str]) -> str:
        """Return the wait that explains why the keys `unserved` are not served, or ""."""
        views = {host: self._get_view(host) for host in self._world.list_members() if host not in self._faults.paused}
        if not self._has_connected_core(views):
            return "a majority, or an eligible node of a shard"
        if any(
            (vote.is_extended or self._is_vote_lost(host, node, vote.candidate, views))
            and view.members[node].lease_blocked_until_ms
            for host, view in views.items()
            for node, vote in view.votes.items()
        ):
            return "the outcome of a vote"
        if any(self._waits_for_unreachable_nodes(host, views) for host in views):
            return "a majority of the synchronous shards"
        if all(self._is_slot_open(key_slot(key.encode())) for key in unserved):
            return "the end of a migration"
        return ""

    def _is_vote_lost(self, voter: Host, primary_id: str, candidate_id: str, views: dict[Host, ClusterMachine]) -> bool:
        """Return whether `voter` is partitioned from the successor of an undecided primary, which then keeps asking."""
        hosts = {host.node_id: host for host in views}
        if primary_id not in hosts or candidate_id not in hosts:
            return False
        return restarts.is_undecided(views[hosts[primary_id]]) and not self._are_connected([voter, hosts[candidate_id]])

    def _has_connected_core(self, views: dict[Host, ClusterMachine]) -> bool:
        """Return whether a majority of the primaries and an eligible node of every shard reach each other."""
        needed = {each.id for view in views.values() for each in view.members.values() if each.is_owner_or_voter}
        shards = {frozenset(self._faults.list_shard(host)) for host in self._world.hosts if host.node_id in needed}
        choices = [[host for host in shard if host in views and self._is_eligible(host, views)] for shard in shards]
        return bool(shards) and any(
            self._is_majority(core, views) and self._are_connected(core) for core in itertools.product(*choices)
        )

    def _is_majority(self, hosts: Collection[Host], views: dict[Host, ClusterMachine]) -> bool:
        """Return whether the voters among `hosts` are a majority in the view of each. Views differ as shards come and go."""
        voters = [host.node_id for host in hosts if views[host].myself.is_voter]
        return all(len(voters) >= quorum(views[host].voter_count) for host in hosts)

    def _are_connected(self, hosts: Collection[Host]) -> bool:
        return all(self._platform.network.can_connect(one.ip, other.ip) for one, other in itertools.permutations(hosts, 2))

    def _is_eligible(self, host: Host, views: dict[Host, ClusterMachine]) -> bool:
        """Return whether `host` has its shard's data, and is either its primary or may replace that."""
        view = views[host]
        if view.myself.is_owner_or_voter:
            shard = [self._get_view(other).myself for other in self._faults.list_shard(host)]
            is_replaced = any(other.is_owner_or_voter and other.config_epoch > view.myself.config_epoch for other in shard)
            return not (is_replaced or view.recovery.lacks_data or view.sync.stage is SyncStage.FENCED)
        is_known = all(host.node_id in other.members for other in views.values())
        return is_known and view.myself.primary is not None and not elections.find_data_obstacle(view, view.gossip.ticked_ms)

    def _waits_for_unreachable_nodes(self, host: Host, views: dict[Host, ClusterMachine]) -> bool:
        awaited = {member.id for member in sync_waits.list_awaited_nodes(views[host])}
        hosts = [other for other in self._world.hosts if other.node_id in awaited]
        has_new_voters = sum(view.myself.is_voter and not view.sync.is_established for view in views.values()) > 1
        return has_new_voters and any(other not in views or not self._are_connected((host, other)) for other in hosts)

    def _is_slot_open(self, slot: int) -> bool:
        """Return whether a node has `slot` marked as migrating, or its handover is pending."""
        views = [self._get_view(host) for host in self._world.hosts]
        return any(slot in view.slotmap.migrating or view.handovers.pending_bits >> slot & 1 for view in views)

    def _describe(self, host: Host) -> str:
        view = self._get_view(host)
        names = {other.node_id: other.name for other in self._world.hosts}
        members = [
            f"{names.get(each.id, '?')}:{each.slot_count}@{each.config_epoch}{'!' * each.is_failed}"
            for each in view.members.values()
            if each.slot_count
        ]
        state = "down" if not host.is_running else "paused" if host in self._faults.paused else "ok" if view.ok else "fail"
        role = "primary" if view.myself.is_primary else "replica"
        return f"{host.name} {host.node_id[:4]} {role} {state} {view.sync.stage.name} sees {' '.join(sorted(members))}"

    # At rest ----------------------------------------------------------------------------------------------------------

    def has_open_slots(self) -> bool:
        """Return whether a primary has a slot marked as migrating or importing."""
        views = map(self._get_view, self._world.hosts)
        return any(view.myself.is_primary and (view.slotmap.migrating or view.slotmap.importing) for view in views)

    def has_manual_failover(self) -> bool:
        """Return whether a node takes part in a manual failover."""
        return any(self._get_view(host).manual_failover.deadline_ms for host in self._world.hosts)

    def wait_for_manual_failovers(self) -> None:
        """Require that each manual failover ends within its timeout."""
        limit_s = self._get_view(self._world.hosts[0]).settings.manual_failover_timeout_ms / 1000
        if not self._world.actors.poll(lambda: not self.has_manual_failover(), limit_s):
            raise Finding("no rest", "A manual failover has not timed out.")

    def check_redirects(self) -> None:
        """Require that the redirects from every node end at one and the same node, for each key.

        Only a key that its source lacks gets ASK, so each migrating slot is also tried with a key that does not exist.
        """
        migrating = {slot for host in self._world.hosts for slot in self._get_view(host).slotmap.migrating}
        for key in (*KEYS, SPARE_KEY, *(f"{{{key}}}absent" for key in KEYS if key_slot(key.encode()) in migrating)):
            number = self._get_handover_number(key)
            ends = {self._follow_redirects(host, key) for host in self._world.hosts}
            if self._get_handover_number(key) != number:  # A migration has ended between two of those requests.
                ends = {self._follow_redirects(host, key) for host in self._world.hosts}
            if len(ends - {None}) > 1:
                raise Finding("two owners", f"{key} is served by {[host and host.name for host in ends]}")

    def _get_handover_number(self, key: str) -> int:
        """Return the highest handover number that any node has for the slot of `key`."""
        return max(self._get_view(host).handovers.table.get_number(key_slot(key.encode())) for host in self._world.hosts)

    def _follow_redirects(self, host: Host, key: str) -> Host | None:
        """Return the node that serves `key`, or None if the target of its open slot is a primary that is not importing."""
        world, path, is_asking = self._world, [], False
        while len(path) <= _MAX_REDIRECTS:
            with closing(world.connect(host)) as connection:
                reply = connection.call_many([("ASKING",)] * is_asking + [("EXISTS", key)])[-1]
            if not isinstance(reply, ErrorReply):
                return host
            if is_asking and self._get_view(host).myself.is_primary:
                return None
            path.append(f"{host.name}: {reply}")
            if reply.code not in ("MOVED", "ASK"):
                break
            name, _, port = str(reply).split()[-1].rpartition(":")
            host, is_asking = world.find_host(name, int(port)), reply.code == "ASK"
        raise Finding("endless redirects", f"{key}: {path}")

    def _list_strays(self) -> list[str]:
        """Describe the clients' keys that a primary has in slots which it neither owns nor imports key by key."""
        strays = []
        for host in self._world.hosts:
            view = self._get_view(host)
            for key in KEYS if view.myself.is_primary else ():
                slot = key_slot(key.encode())
                is_foreign = view.slot_owner(slot) is not view.myself and slot not in view.slotmap.importing
                if is_foreign and self._platform.has_keys_in_slot(host, slot):
                    strays.append(f"{host.name} has {key}, and does not own its slot")
        return strays

    def check_strays(self, limit_s: float = 0) -> None:
        """Require that no primary keeps a stray for more than `limit_s`. It would be served if its slot returned."""
        if limit_s and self._list_strays():
            self._world.actors.poll(lambda: not self._list_strays(), limit_s)
        if strays := self._list_strays():
            raise Finding("stray key", "\n".join(strays))

    def check_rest(self) -> None:
        """Require that no slot is open or has strays, and that for several node timeouts no epoch grows and no node logs."""
        world, log = self._world, self._platform.read_log()
        world.actors.sleep(max(2 * world.node_timeout_s, 1))
        self.wait_for_manual_failovers()
        if self.has_open_slots():
            raise Finding("open slot", "\n".join(repr(world.call(host, "CLUSTER", "NODES")) for host in world.hosts))
        self.check_strays()
        epochs, start = [self._get_view(host).current_epoch for host in world.hosts], len(log)
        world.actors.sleep(3 * world.node_timeout_s)
        if epochs != [self._get_view(host).current_epoch for host in world.hosts] or log[start:]:
            raise Finding("no rest", "\n".join([f"The epochs were {epochs}.", *log[start : start + 20]]))
