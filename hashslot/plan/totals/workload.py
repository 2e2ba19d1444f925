"""Add up the records of sources: the load of each key and slot, and the problems. No I/O. Hot: runs once per request."""

import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property, lru_cache

from hashslot.cluster.slots import key_slot
from hashslot.formats.tag_rules import TagRules
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.checks import format_slots
from hashslot.node.settings.target import Target
from hashslot.placement.moves import SlotsByNode
from hashslot.placement.slot_loads import BYTES, DATA_METRICS, KEYS, MEMORY, REQUESTS, BlindSpot, SlotLoads
from hashslot.plan.acceptance import AcceptedProblems
from hashslot.plan.operations import SCRIPT_COMMANDS, LoggedOperation, group_operations
from hashslot.plan.problems import CHECKED_WITH_ONE_KEY, DATABASE, SLOT_KINDS, find_database, find_problems
from hashslot.plan.reading.sources import AOF, BACKUP, RDB_FILE, WorkloadSource
from hashslot.plan.records import SCRIPT_CLIENT, KeyCount, PlanError, SourceRecord, StoredKey, TracedRequest
from hashslot.plan.refusals import find_refusals
from hashslot.plan.totals.groups import OperationGroups, format_command
from hashslot.plan.totals.key_table import MAX_KEYS, KeyTable, SeenKeys, SlotTotals, create_slot_totals
from hashslot.plan.totals.missing_shards import find_missing_slots

WORKING = ""
"""The kind of the groups of operations whose keys share a slot now. New hash tags must not separate those."""
_SIZES_OF_HASHSLOT = BlindSpot((MEMORY,), "the memory of saved keys is what hashslot needs, which differs from Redis's")
_BLIND_SPOTS_BY_FORMAT = {
    AOF: BlindSpot(
        (REQUESTS, BYTES), "an AOF has only writes, and shows a script as a transaction. A MONITOR log has all requests"
    ),
    RDB_FILE: _SIZES_OF_HASHSLOT,
    BACKUP: _SIZES_OF_HASHSLOT,
}
_SAME_CLUSTER = "an earlier source has the keys of the same cluster, which would count twice. Give only one of them."
_MAX_REPEATED_SHARE = 0.01
_MEASURING_COMMAND = "memory|usage"
"""Tools send it for every key, as hashslot's own do. That is not the application's load."""
_WORKING_SAMPLED_FROM = 2000
_WORKING_SAMPLE_STEP = 17
_RECORDS_PER_TRIM = 128


@dataclass(slots=True)
class CheckCoverage:
    """What the checked requests include, as far as that limits the verdict.

    Attributes:
        formats: The formats of the sources that had requests.
        orphaned_commands: The commands of scripts whose call is not in the log.
        unix_transactions: The transactions over a Unix socket. `unix_problems` of them seem to span slots.
    """

    formats: set[str] = field(default_factory=set)
    has_keys: bool = False
    has_scripts: bool = False
    orphaned_commands: int = 0
    unix_transactions: int = 0
    unix_problems: int = 0


class WorkloadTotals:
    """The sum of any number of sources, with keys placed as if they had the hash `tags`.

    Attributes:
        checked: The part of the `requests` whose commands are known, unlike those of a key list.
        duration_s: The time that the longest log covers.
    """

    def __init__(
        self,
        tags: TagRules,
        max_keys: int = MAX_KEYS,
        on_problem: Callable[[str, LoggedOperation, LoggedOperation], None] | None = None,
        accept: Iterable[str] = (),
        target: Target | None = None,
    ) -> None:
        """Create empty totals of a workload's requests, keys and problems. Counts are exact for up to `max_keys` keys.

        The problems that match the rules `accept` are only counted. For any other, `on_problem` receives its kind, the
        operation, and the part of it that has the problem. Each request that `target` refuses is a problem too.

        Raises: PlanError if a rule is invalid.
        """
        self.tags, self._on_problem, self.accepted = tags, on_problem, AcceptedProblems(accept)
        self.target = target
        self.coverage = CheckCoverage()
        self.find_slot = lru_cache(4096)(tags.find_slot) if tags.rules else key_slot
        self.keys = KeyTable(self.find_slot, max_keys)
        self.groups = OperationGroups()
        self.checked = self._listed = 0
        self.duration_s = 0.0
        self.unnamed = create_slot_totals()
        """The totals of keys whose names are unknown."""
        self._owners: SlotsByNode = {}
        self._saved = SlotLoads()
        """The last totals of unnamed keys. Their counters, period and blind spots apply unless a log replaces them."""
        self._blind_spots: list[BlindSpot] = []
        self._stored_keys = [0] * SLOT_COUNT
        """The named keys of each slot that are known to exist, unlike those of a request."""
        self._untagged_slots = bytearray(SLOT_COUNT)
        """1 for each slot that has a stored key under its present name."""
        self._repeated_keys = 0
        """The stored keys that already had a size."""
        self._has_keys_twice = self._has_requests_from_file = False
        self._working_count = 0

    @property
    def requests(self) -> int:
        """The requests that clients sent. MULTI and EXEC count, and the commands that a script runs do not."""
        return self.checked + self._listed

    @property
    def has_skipped_working(self) -> bool:
        """Whether operations without a problem have become so many that only a sample of them is still recorded."""
        return self._working_count >= _WORKING_SAMPLED_FROM

    @cached_property
    def _sized_keys(self) -> SeenKeys:
        """The keys whose size a trace has given. The table of keys is not enough: it drops most of a large trace."""
        return SeenKeys()

    def add_source(self, source: WorkloadSource) -> None:
        """Read the whole file or server `source`, and add its requests and keys to these totals.

        Raises: PlanError if it cannot be read or understood.
        """
        checked, requests = self.checked, self.requests
        stored, repeated = sum(self._stored_keys), self._repeated_keys
        try:
            self.add_records(source.read(), source.name)
        except PlanError as error:
            raise source.locate_error(error) from None
        if self.checked > checked:
            self.coverage.formats.add(source.format)
        if not source.is_server and self.requests > requests:
            self._has_requests_from_file = True
        fewer_keys = min(stored, sum(self._stored_keys) - stored)
        self._has_keys_twice |= self._repeated_keys - repeated > _MAX_REPEATED_SHARE * fewer_keys > 0
        if self._has_keys_twice and self._owners:
            raise source.locate_error(PlanError(_SAME_CLUSTER))
        if source.format in _BLIND_SPOTS_BY_FORMAT:
            self._blind_spots.append(_BLIND_SPOTS_BY_FORMAT[source.format])

    def add_records(self, records: Iterable[SourceRecord], source: str, *, ran_on_cluster: bool = False) -> None:
        """Add the requests, keys and statistics in `records`, read from `source`, to the workload's totals.

        Requests that already `ran_on_cluster` are checked only against the restrictions of the target service.

        Raises: PlanError if a request lacks the arguments that hold its keys.
        """
        first_s = last_s = None
        for number, item in enumerate(group_operations(records)):
            if not number % _RECORDS_PER_TRIM:
                self.keys.trim()
            if isinstance(item, LoggedOperation):
                last_s = item.request.time_s
                first_s = first_s or last_s
                self._add_operation(item, source, ran_on_cluster)
            elif isinstance(item, KeyCount):
                usage = self.keys.usage[item.key]
                usage.uses += item.requests
                usage.requests += item.requests
                self._listed += item.requests
                if isinstance(item, TracedRequest) and item.size and self._sized_keys.add(item.key):
                    usage.memory += item.size
            elif isinstance(item, StoredKey):
                usage = self.keys.usage[item.key]
                self._repeated_keys += bool(usage.memory)
                usage.memory += item.memory
                self._stored_keys[self.find_slot(item.key)] += 1
                self._untagged_slots[key_slot(item.key)] = 1
                if item.database and not self.accepted.accept(DATABASE, "", [item.key]):
                    self.groups.add(DATABASE, None, [item.key], source, item.database)
            elif isinstance(item, SlotLoads):
                self._add_loads(item)
        self.keys.trim()
        if first_s and last_s and math.isfinite(last_s - first_s):
            self.duration_s = max(self.duration_s, last_s - first_s)

    def _add_operation(self, operation: LoggedOperation, source: str, ran_on_cluster: bool) -> None:
        """Add `operation` to the usage of its keys, and record any problems that it would have on a cluster.

        Its load is attributed to the slot of its first key.
        """
        request, keys = operation.request, operation.keys
        if request.client == SCRIPT_CLIENT:
            self.coverage.orphaned_commands += 1
            return
        if operation.name == _MEASURING_COMMAND:
            return
        if self.target is not None:
            self._check_target(self.target, operation, source)
        count, size = 1, len(b"".join(request.args))
        if len(keys) != 1 or request.database or operation.name in CHECKED_WITH_ONE_KEY:
            if operation.name == "multi":
                count = operation.request_count
                size += len(b"EXEC")
                for part in operation.parts or ():
                    size += len(b"".join(part.request.args))
                    if part.parts is not None:
                        self.coverage.has_scripts = True
            keys = operation.list_used_keys()
            if not ran_on_cluster:
                self._check(operation, keys, source)
            for key in keys[1:]:
                self.keys.usage[key].uses += count
        self.checked += count
        if keys:
            usage = self.keys.usage[keys[0]]
            self.coverage.has_keys = True
            usage.uses += count
            usage.requests += count
            usage.bytes += size

    def _check_target(self, target: Target, operation: LoggedOperation, source: str) -> None:
        """Record a problem for each command in `operation` that the managed service `target` would refuse."""
        for kind, culprit, keys in find_refusals(target, operation):
            if not self.accepted.accept(kind, format_command(culprit), keys):
                self.groups.add(kind, culprit, keys, source)
                if self._on_problem is not None:
                    self._on_problem(kind, culprit if culprit.request.client != SCRIPT_CLIENT else operation, culprit)

    def _check(self, operation: LoggedOperation, keys: list[bytes], source: str) -> None:
        """Find and record the problems that `operation`, which uses `keys`, would have on a cluster, once per kind.

        Multi-key operations that would work are sampled too, so that proposed hash tags do not break them.
        """
        is_working = len(keys) > 1 or (bool(operation.watched) and set(operation.watched) != set(keys))
        is_unix = operation.name == "multi" and operation.request.client[:5] == b"unix:"
        if is_unix:
            self.coverage.unix_transactions += 1
        elif operation.name in SCRIPT_COMMANDS:
            self.coverage.has_scripts = True
        added = set()
        for kind, culprit, concerned in find_problems(operation, keys, self.find_slot):
            is_working = is_working and kind not in SLOT_KINDS
            if (self.accepted and self.accepted.accept(kind, format_command(culprit), concerned)) or kind in added:
                continue
            added.add(kind)
            self.groups.add(kind, culprit, concerned, source, find_database(operation) if kind == DATABASE else 0)
            self.coverage.unix_problems += is_unix and kind in SLOT_KINDS
            if self._on_problem is not None:
                self._on_problem(kind, operation, culprit)
        if is_working:
            self._working_count += 1
            if self._working_count < _WORKING_SAMPLED_FROM or not self._working_count % _WORKING_SAMPLE_STEP:
                self.groups.add(WORKING, operation, [*keys, *operation.watched], source)

    def _add_loads(self, loads: SlotLoads) -> None:
        """Add `loads` as load whose key names are unknown, and take over their owners, period and blind spots."""
        for metric, costs in loads.costs.items():
            self.unnamed[metric] = _add_lists(self.unnamed[metric], costs) if metric in self.unnamed else list(costs)
        if self._owners and loads.slots:
            raise PlanError("an earlier source describes a cluster too. Give only one of them.")
        self._owners = loads.slots or self._owners
        self._blind_spots += loads.blind_spots
        if loads.costs:
            self._saved = loads
        else:
            self.duration_s = max(self.duration_s, loads.period_s)

    def build_loads(self, named: SlotTotals) -> SlotLoads:
        """Return the load of each slot in all sources. `named` has the totals of the table of keys."""
        if self._owners:  # All stored keys are known then, and a request may name one that does not exist.
            named = named | {KEYS: list(map(float, self._stored_keys))}
        if any(named[REQUESTS]):  # A log replaces saved counters, which are estimates and cover another period.
            self.unnamed = create_slot_totals() | {metric: self.unnamed[metric] for metric in DATA_METRICS}
            outdated = [spot for spot in self._saved.blind_spots if set(spot.metrics) - set(DATA_METRICS)]
            self._blind_spots = [spot for spot in self._blind_spots if spot not in outdated]
        else:
            self.duration_s = max(self.duration_s, self._saved.period_s)
        totals = self.unnamed | {metric: _add_lists(costs, self.unnamed[metric]) for metric, costs in named.items()}
        costs = {metric: costs for metric, costs in totals.items() if any(costs)}
        return SlotLoads(costs, self._owners, self.duration_s, (*self._blind_spots, *self._list_blind_spots(named)))

    def _list_blind_spots(self, named: SlotTotals) -> Iterator[BlindSpot]:
        """Yield what the sources miss when they are taken together. `named` has the totals of the table of keys."""
        if self.tags.rules and any(self.unnamed[KEYS]):
            text = "the tags apply only to the keys that were measured. A backup, in place of this source, has all keys"
            yield BlindSpot(DATA_METRICS, text, is_partial=True)
        requests = self._sum_untagged_requests() if self.tags.rules else named[REQUESTS]
        if not self._owners and (missing := find_missing_slots(self._untagged_slots, requests)):
            text = f"no stored key is in {format_slots(missing)}, so the files hold only some shards of a cluster"
            yield BlindSpot(DATA_METRICS, f"{text}. Save all with `hashslot cluster backup`", is_partial=True)
        if self._has_requests_from_file and (missing := find_missing_slots(requests, self._untagged_slots)):
            text = f"no request is for {format_slots(missing)}, so the logs cover only some shards of a cluster"
            yield BlindSpot((REQUESTS, BYTES), f"{text}. Record all with `hashslot cli monitor`", is_partial=True)

    def _sum_untagged_requests(self) -> list[float]:
        """Return the requests of the keys in the table, for the slots that they have under their present names."""
        requests = [0.0] * SLOT_COUNT
        for key, usage in self.keys.usage.items():
            requests[key_slot(key)] += usage.requests
        return requests


def _add_lists(first: Iterable[float], second: Iterable[float]) -> list[float]:
    """Add `first` and `second` element by element."""
    return [one + other for one, other in zip(first, second, strict=True)]
