"""Measure what hash tags do to a workload, and choose the proposals that are worth showing. No I/O."""

from collections.abc import Mapping, Sequence
from itertools import chain
from operator import attrgetter

from hashslot.cluster.slots import key_slot
from hashslot.formats.tag_rules import TagRules
from hashslot.placement.moves import SlotsByNode
from hashslot.plan.problems import SLOT_KINDS, choose_remedy
from hashslot.plan.records import MAX_REPORTED_BYTES, format_key
from hashslot.plan.reports.report import RemainingGroup, TagMatches, TagProposal
from hashslot.plan.tagging.candidates import PREFIX_ALL_KEYS
from hashslot.plan.tagging.proposals import CheckedRules, TagSearch
from hashslot.plan.totals.groups import OperationGroup
from hashslot.plan.totals.key_table import KeyUsage
from hashslot.plan.totals.layouts import compute_busiest_to_mean
from hashslot.plan.totals.workload import WORKING, WorkloadTotals

_NEARLY_ALL = 0.9
"""If several tags put this share of the load into one slot, one prefix for all keys is simpler and hardly worse."""
_MOST = 0.5
"""Above this share, at most two shards are useful, so that prefix is the first alternative."""
_SPLIT_REMEDY = (
    "Its other keys then share a slot. The parts are no longer atomic together, so plan for a failure between them."
)


class TagEffects:
    """Applies tags to the keys of one workload."""

    def __init__(
        self,
        workload: WorkloadTotals,
        groups: Sequence[OperationGroup],
        representatives: Mapping[bytes, KeyUsage],
        layouts: Sequence[SlotsByNode],
        metric: str,
    ) -> None:
        """Prepare to estimate how hash tags would change the balance of `workload`, measured by `metric`.

        `groups` are its operations, and `representatives` a sample of its keys. Each of `layouts` assigns slots to shards.
        """
        self._workload, self._representatives, self._layouts, self._metric = workload, representatives, layouts, metric
        self._groups = [group for group in groups if group.kind in (*SLOT_KINDS, WORKING)]
        self._key_costs: list[float] = list(map(attrgetter(metric), representatives.values()))
        self._key_counts = [usage.keys for usage in representatives.values()]
        self._is_sampled = workload.has_skipped_working or any(group.is_sampled for group in self._groups)

    def list_proposals(self) -> list[TagProposal]:
        """Return alternative sets of hash tag rules for the workload, or an empty list if tags would fix nothing.

        The first proposal fixes every operation that renaming keys can fix.
        """
        given = self._workload.tags
        search = TagSearch(self._groups, self._workload.groups.patterns.find, given, self._representatives)
        prefix = search.prefix_all_keys()
        if not prefix.fixes:
            return []
        proposals = list(map(self._describe, search.propose()))
        if not proposals or proposals[0].fixes < prefix.fixes:
            return [self._describe(prefix), *proposals]
        first, *others = proposals
        if len(first.tags) == 1 or all("{*}" in tag or tag in given.rules for tag in first.tags):
            return proposals
        if first.busiest_slot_share >= _NEARLY_ALL:
            return [self._describe(prefix), *others]
        proposals.insert(1 if first.busiest_slot_share > _MOST else len(proposals), self._describe(prefix))
        return proposals

    def _describe(self, checked: CheckedRules) -> TagProposal:
        """Build the report's `TagProposal` for the `checked` tag rules: what they fix, what remains, and the new balance."""
        costs, matches = self.place_keys(checked.rules)
        matches = [each for each in matches if each.keys or each.is_estimate]  # A longer rule may take all keys of another.
        remaining = [
            _describe_remaining(group, count, checked.separate.get(group, [])) for group, count in checked.remaining
        ]
        return TagProposal(
            tags=[each.tag for each in matches],
            fixes=checked.fixes,
            busiest_to_mean=self.compute_balance(costs),
            busiest_slot_share=round(max(costs) / (sum(costs) or 1), 6),
            matches=matches,
            remaining=remaining,
            is_estimate=self._is_sampled and checked.rules != [PREFIX_ALL_KEYS],
        )

    def compute_balance(self, costs: Sequence[float]) -> list[float]:
        """Return the busiest shard's load divided by the mean, for each cluster layout. `costs` has each slot's load."""
        return [compute_busiest_to_mean(slots, costs) for slots in self._layouts]

    def place_keys(self, rules: Sequence[str]) -> tuple[list[float], list[TagMatches]]:
        """Estimate the effect of renaming the workload's keys with the hash tag `rules`.

        Returns the load of each slot and, for each rule, the number of keys that it matches with an example.
        """
        tags, table, metric = TagRules(rules), self._workload.keys, self._metric
        costs, counts = list(self._workload.unnamed[metric]), dict.fromkeys(["", *rules], 0.0)
        if tags.rules == [PREFIX_ALL_KEYS]:
            costs[tags.find_slot(b"")] += sum(self._key_costs)
            counts[PREFIX_ALL_KEYS] = sum(self._key_counts)
        else:
            renamed = map(tags.apply, self._representatives)
            for (rule, name), cost, count in zip(renamed, self._key_costs, self._key_counts, strict=True):
                costs[key_slot(name)] += cost
                counts[rule] += count
        related = [key for group in self._groups for key in group.samples[0] if key]
        matches = []
        for rule in rules:
            example = tags.find_example(rule, chain(related, table.usage))
            if example is None:
                matches.append(TagMatches(rule, 0, "", "", not table.is_exact))
            else:
                before, after = (format_key(key, MAX_REPORTED_BYTES) for key in (example, tags.rename(example)))
                is_estimate = self._representatives is not table.usage
                matches.append(TagMatches(rule, max(1, round(counts[rule])), before, after, is_estimate))
        return costs, matches


def _describe_remaining(group: OperationGroup, count: int, separate: Sequence[str]) -> RemainingGroup:
    """Return the report's entry for `count` operations of `group`, which would work without the patterns `separate`."""
    remedy = _SPLIT_REMEDY if separate else choose_remedy(group.command, group.declares_keys)
    patterns = [format_key(each.encode("utf-8", "surrogateescape"), MAX_REPORTED_BYTES) for each in separate]
    return RemainingGroup(group.kind, count, group.command, group.format_patterns(), remedy, patterns)
