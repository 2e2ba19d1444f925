"""Propose hash tags that bring the keys of each operation into one slot. No I/O.

Key patterns that operations use together, directly or through other patterns, form a family. Each family gets the first
of these that works for all its operations, and separates no other keys:

    user:{*}:*      an ID that the keys share, which keeps the load spread
    bull:{*}:*      the name of a queue or the like, which gives each its own slot
    {rq}:*          a name that they share, which puts the family into one slot
    +{cart}order:*  an added prefix, which does the same for keys that have nothing in common

That proposal fixes all that a renaming can fix. The alternatives spread the load better, and leave some operations.
If only some keys of an operation share an ID, one alternative tags those, and names the keys to take out of it.

If the user's own rules separate keys that share a tag today, the first proposal drops those rules. An alternative keeps
them, and names the keys to take out.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache, lru_cache
from itertools import chain, islice

from hashslot.cluster.slots import hash_tag
from hashslot.formats.tag_rules import TagRules, compile_pattern, remove_braces
from hashslot.plan.problems import SLOT_KINDS, SPLIT_BY_CLIENTS
from hashslot.plan.tagging import candidates
from hashslot.plan.totals.groups import MIN_SAMPLES, KeySet, OperationGroup
from hashslot.plan.totals.workload import WORKING

_MAX_FAMILIES = 40
_MAX_TRIED_GROUPS = 30
_MAX_SCORED_GROUPS = 150
_SAMPLES_OF_OTHER_FAMILIES = 3
_MAX_SEPARATE_PATTERNS = 5
"""An operation that would have to give up more key patterns needs a new design, and gets no advice to split it."""


@dataclass(slots=True)
class CheckedRules:
    """Tag `rules`, the number of operations that they fix, and the number that remains of each group.

    `separate` has the key patterns without which a remaining group would work, if the rules unite its other keys.
    """

    rules: list[str]
    fixes: int
    remaining: list[tuple[OperationGroup, int]]
    separate: dict[OperationGroup, list[str]] = field(default_factory=dict)


@dataclass(slots=True)
class _KeyFamily:
    """Key `patterns` that are used together, and the `groups` of operations that use them."""

    patterns: set[str]
    groups: list[OperationGroup]


class TagSearch:
    """The search for tags for the `groups` of a workload."""

    def __init__(
        self,
        groups: Sequence[OperationGroup],
        find_pattern: Callable[[bytes], bytes],
        given: TagRules,
        keys: Collection[bytes],
    ) -> None:
        """Prepare to search for hash tag rules that, added to the user's `given` rules, fix cross-slot operations.

        `groups` are the workload's operations, sorted by count. `keys` is a representative sample of its keys, and
        `find_pattern` maps a key to its pattern.
        """
        self._find_pattern = cache(lambda key: _decode_pattern(find_pattern(key)))
        self._compile = lru_cache(16)(_compile_check)
        self._matches_a_key = cache(lambda rule: any(map(compile_pattern(rule).fullmatch, keys)))
        self._given = given
        self._keys = keys
        self._failing = [group for group in groups if group.kind in SLOT_KINDS]
        self._fixable = [group for group in self._failing if group.declares_keys]
        self._key_sets = {group: Counter(group.samples) for group in self._failing}
        is_tagged = self._compile(*given.rules)  # Keys that share a slot only by chance may be separated.
        for group in groups if self._fixable else ():
            if group.kind == WORKING and (tagged := Counter(filter(is_tagged, group.samples))):
                self._key_sets[group] = tagged
        self._working = [group for group in self._key_sets if group.kind == WORKING]

    def propose(self) -> list[CheckedRules]:
        """Search for sets of hash tag rules that fix cross-slot operations without breaking the sampled working ones.

        The set that fixes the most comes first.
        """
        found = [self._tag_families(self._fixable)]
        if not all(self._spreads_load(rule) for rule in found[0] if rule not in self._given.rules):
            atomic = [group for group in self._fixable if group.command not in SPLIT_BY_CLIENTS]
            found.append(self._tag_related_keys(self._tag_ids(), atomic))
            if atomic != self._fixable:
                found.append(self._tag_families(atomic))
        if self._given.rules:
            found.append(self._given.rules)
        by_fixes: dict[int, CheckedRules] = {}
        for rules in found:
            if self._fixes_all(rules, self._working):
                checked = self._check(rules)
                by_fixes.setdefault(checked.fixes, checked)
        return [by_fixes[fixes] for fixes in sorted(by_fixes, reverse=True) if fixes or by_fixes[fixes].separate]

    def prefix_all_keys(self) -> CheckedRules:
        """Return the proposal that prefixes every key with the same hash tag. It need not be tested against the samples."""
        remaining = [(group, group.count) for group in self._failing if not group.declares_keys]
        return CheckedRules([candidates.PREFIX_ALL_KEYS], sum(group.count for group in self._fixable), remaining)

    def _spreads_load(self, rule: str) -> bool:
        """Return whether `rule` gives the workload's keys more than one hash tag."""
        return "{*}" in rule and len(_collect_tags(rule, self._keys)) > 1

    def _is_narrow(self, rule: str) -> bool:
        """Return whether `rule` gives the workload's keys only tags that it also gives those of failing operations."""
        failing_keys = chain.from_iterable(self._list_key_sets(self._fixable, MIN_SAMPLES))
        return _collect_tags(rule, self._keys) <= _collect_tags(rule, failing_keys)

    def _check(self, rules: list[str]) -> CheckedRules:
        """Try the hash tag `rules` on the sampled failing operations. Return how many they fix, and which still fail."""
        remaining = [(group, count) for group in self._failing if (count := self._count_remaining(rules, group))]
        fixes = sum(group.count for group in self._failing) - sum(count for _, count in remaining)
        separate = {group: patterns for group, _ in remaining if (patterns := self._find_separate_patterns(rules, group))}
        return CheckedRules(rules, fixes, sorted(remaining, key=lambda entry: -entry[1]), separate)

    def _find_separate_patterns(self, rules: list[str], group: OperationGroup) -> list[str]:
        """Return the key patterns without which the operations of `group` would work under `rules`, or none if unclear."""
        if not group.declares_keys or group.command in SPLIT_BY_CLIENTS:
            return []
        key_sets = self._list_key_sets([group], MIN_SAMPLES)
        if all(map(self._compile(), key_sets)):  # Only the user's rules separate these keys.
            related = [tuple(key for key in keys if self._given.apply(key)[0]) for keys in key_sets]
        else:
            related = candidates.select_related_keys(key_sets, self._find_pattern)
        kept = set(map(self._find_pattern, chain.from_iterable(related)))
        remainders = (tuple(key for key in keys if self._find_pattern(key) in kept) for keys in key_sets)
        if not related or not all(map(self._compile(*rules), remainders)):
            return []
        separate = set(map(self._find_pattern, chain.from_iterable(key_sets))) - kept
        return sorted(separate) if len(separate) <= _MAX_SEPARATE_PATTERNS else []

    def _count_remaining(self, rules: list[str], group: OperationGroup, limit: int | None = None) -> int:
        """Estimate how many operations of `group` would still fail after the hash tag `rules` have renamed their keys.

        The estimate tests up to `limit` of the sets of keys that were sampled from the group.
        """
        if not group.declares_keys:
            return group.count
        shares_tag, tested = self._compile(*rules), dict(islice(self._key_sets[group].items(), limit))
        return round(
            group.count * sum(count for keys, count in tested.items() if not shares_tag(keys)) / sum(tested.values())
        )

    def _fixes_all(self, rules: list[str], groups: Iterable[OperationGroup], limit: int | None = None) -> bool:
        """Return whether the tag `rules` give all keys of each sampled operation in `groups` the same hash tag.

        `limit` is the largest number of samples to check per group.
        """
        return all(map(self._compile(*rules), self._list_key_sets(groups, limit)))

    def _list_key_sets(self, groups: Iterable[OperationGroup], limit: int | None) -> list[KeySet]:
        """Return the distinct key sets that were sampled in each of `groups`, taking at most `limit` per group."""
        return [keys for group in groups for keys in islice(self._key_sets[group], limit)]

    def _tag_families(self, failing: list[OperationGroup]) -> list[str]:
        """Return hash tag rules that fix all `failing` groups of operations, choosing them per family of related keys.

        If some family cannot be fixed, the result is one rule that gives all keys the same tag.
        """
        rules, settled = self._given.rules, list(self._working)
        for family in self._find_families(failing):
            for candidate in self._list_candidates(family, rules):
                if self._fixes_all(candidate, family.groups) and self._fixes_all(
                    candidate, settled, _SAMPLES_OF_OTHER_FAMILIES
                ):
                    rules = candidate
                    break
            else:
                return [candidates.PREFIX_ALL_KEYS]
            settled += family.groups
        return rules

    def _find_families(self, failing: list[OperationGroup]) -> list[_KeyFamily]:
        """Combine groups of operations that share a key pattern into families, whose keys must be tagged together.

        Returns the families that contain a `failing` group, with the most failures first. All beyond the first
        `_MAX_FAMILIES` are merged into one.
        """
        families: list[_KeyFamily] = []
        for group in (*failing, *self._working):
            keys = chain.from_iterable(self._key_sets[group])
            patterns = set(map(_decode_pattern, group.patterns) if group.patterns else map(self._find_pattern, keys))
            related = [family for family in families if not patterns.isdisjoint(family.patterns)]
            families = [family for family in families if patterns.isdisjoint(family.patterns)]
            families.append(_join_families([*related, _KeyFamily(patterns, [group])]))
        families = sorted(filter(_count_failing, families), key=_count_failing, reverse=True)
        return families[:_MAX_FAMILIES] + ([_join_families(rest)] if (rest := families[_MAX_FAMILIES:]) else [])

    def _list_candidates(self, family: _KeyFamily, rules: list[str]) -> Iterator[list[str]]:
        """Yield the sets of hash tag rules to try on the related keys in `family`.

        The first set is `rules`. The others lack the user's own rules for these keys, and all but one add candidate rules.
        """
        yield rules
        key_sets, patterns = self._list_key_sets(family.groups, MIN_SAMPLES), sorted(family.patterns)
        keys = list(chain.from_iterable(key_sets))
        replaced = {self._given.apply(key)[0] for key in keys}
        for added in chain(
            [[]],
            self._list_id_candidates(key_sets),
            candidates.add_existing_tag(keys, self._find_pattern),
            candidates.tag_shared_name(patterns, self._is_narrow),
            candidates.add_prefix(patterns),
            [[candidates.PREFIX_ALL_KEYS]],
        ):
            yield list(dict.fromkeys([*(rule for rule in rules if rule not in replaced), *added]))

    def _list_id_candidates(self, key_sets: Sequence[KeySet]) -> Iterator[list[str]]:
        """Yield candidate lists of rules that put a hash tag around an ID shared by the keys in each of `key_sets`."""
        for rules in candidates.tag_shared_id(key_sets, self._find_pattern):
            yield list(candidates.end_tags_at_separator(rules, self._matches_a_key))
            yield rules

    def _tag_ids(self) -> list[str]:
        """Return the user's tag rules plus rules that put a hash tag around an ID in the key, such as `user:{*}:*`.

        Rules are added greedily, if they reduce the failing operations and break none of the sampled working ones.
        """
        rules, scored = self._given.rules, self._fixable[:_MAX_SCORED_GROUPS]
        remaining = sum(group.count for group in scored)
        for group in scored[:_MAX_TRIED_GROUPS]:
            if self._fixes_all(rules, [group], MIN_SAMPLES):
                continue
            for added in self._list_id_candidates(self._list_key_sets([group], MIN_SAMPLES)):
                candidate = list(dict.fromkeys([*rules, *added]))
                count = sum(self._count_remaining(candidate, each, MIN_SAMPLES) for each in scored)
                if count < remaining and self._fixes_all(candidate, self._working, MIN_SAMPLES):
                    rules, remaining = candidate, count
                    break
        return rules

    def _tag_related_keys(self, rules: list[str], groups: Sequence[OperationGroup]) -> list[str]:
        """Return `rules` plus rules for an ID that only some keys of the operations in `groups` share."""
        for group in groups[:_MAX_TRIED_GROUPS]:
            related = candidates.select_related_keys(self._list_key_sets([group], MIN_SAMPLES), self._find_pattern)
            if all(map(self._compile(*rules), related)):
                continue
            scored = self._fixable[:_MAX_SCORED_GROUPS]
            settled = [*self._working, *(each for each in scored if self._fixes_all(rules, [each], MIN_SAMPLES))]
            for added in self._list_id_candidates(related):
                candidate = list(dict.fromkeys([*rules, *added]))
                if self._fixes_all(candidate, settled, MIN_SAMPLES) and self._find_separate_patterns(candidate, group):
                    rules = candidate
                    break
        return rules


def _compile_check(*rules: str) -> Callable[[KeySet], bool]:
    """Return a function that says whether some keys have the same hash tag after `rules` have renamed them."""
    apply = TagRules(rules).apply
    find_tag = cache(lambda key: hash_tag(apply(key)[1]))
    return lambda keys: len(set(map(find_tag, keys))) == 1


def _collect_tags(rule: str, keys: Iterable[bytes]) -> set[bytes]:
    """Return the hash tags that `rule` gives those `keys` that it matches."""
    return {hash_tag(name) for matched, name in map(TagRules([rule]).apply, keys) if matched}


def _decode_pattern(pattern: bytes) -> str:
    """Convert a key `pattern` to text for use in a hash tag rule, removing the braces that it already has."""
    return remove_braces(pattern).decode("utf-8", "surrogateescape")


def _join_families(families: Sequence[_KeyFamily]) -> _KeyFamily:
    """Merge `families` of related keys into one that has all their key patterns and groups of operations."""
    patterns = set(chain.from_iterable(family.patterns for family in families))
    return _KeyFamily(patterns, list(chain.from_iterable(family.groups for family in families)))


def _count_failing(family: _KeyFamily) -> int:
    """Return how many operations on the related keys in `family` would have a problem on a cluster."""
    return sum(group.count for group in family.groups if group.kind != WORKING)
