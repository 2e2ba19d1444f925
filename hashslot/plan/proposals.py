"""Propose hash tags that bring the keys of each operation into one slot. No I/O.

A tag around an ID that the keys share, as in `user:{*}:*`, keeps the load spread. A tag around a prefix, as in `{rq}:*`,
always works, but puts all those keys on one shard. So there are up to two proposals: tags around IDs alone, and with
prefixes. Every candidate is tried on the sampled operations, and must not separate keys that share a slot now.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import cache

from hashslot.plan.groups import OperationGroup
from hashslot.plan.patterns import list_prefixes
from hashslot.plan.problems import SLOT_KINDS
from hashslot.plan.tags import TagRules, compile_pattern, remove_braces
from hashslot.plan.workload import WORKING

SPLIT_BY_CLIENTS = frozenset(("MGET", "MSET", "DEL", "UNLINK", "EXISTS", "TOUCH"))
"""The commands that cluster clients can split by slot. That is better than putting unrelated keys on one shard."""
_MAX_TRIED_GROUPS = 30
_MAX_SCORED_GROUPS = 150


class TagSearch:
    """The search for tags, on top of the `given` ones, for the `groups` of a workload."""

    def __init__(self, groups: Sequence[OperationGroup], find_pattern: Callable[[bytes], bytes], given: list[str]) -> None:
        """Prepare the search. `groups` are sorted by size, and `find_pattern` returns the pattern of a key."""
        self._failing = [group for group in groups if group.kind in SLOT_KINDS][:_MAX_SCORED_GROUPS]
        self._working = [group for group in groups if group.kind == WORKING][:_MAX_SCORED_GROUPS]
        self._find_pattern = find_pattern
        self._given = given

    def propose(self) -> list[tuple[list[str], int]]:
        """Return the rules of each proposal, with about how many operations they fix."""
        proposals: list[tuple[list[str], int]] = []
        rules, fixed = self._given, 0
        for find_candidates in (self._tag_shared_id, self._tag_shared_prefix):
            for group in self._failing[:_MAX_TRIED_GROUPS]:
                for candidate in find_candidates(group, rules) if _fix_share(group, TagRules(rules).find_slot) < 1 else ():
                    if (count := self._count_fixed(candidate)) > fixed:
                        rules, fixed = candidate, count
                        break
            if fixed > (proposals[-1][1] if proposals else 0):
                proposals.append((rules, fixed))
        return proposals

    def _count_fixed(self, rules: list[str]) -> int:
        """Return about how many operations `rules` fix, or 0 if they break one."""
        find_slot = cache(TagRules(rules).find_slot)
        if any(_fix_share(group, find_slot) < 1 for group in self._working if self._is_tagged(group)):
            return 0
        return round(sum(group.count * _fix_share(group, find_slot) for group in self._failing))

    def _is_tagged(self, group: OperationGroup) -> bool:
        """Return whether the keys of `group` share a slot by design, and not by chance."""
        return bool(self._given) or all(b"{" in pattern for pattern in group.patterns)

    def _tag_shared_id(self, group: OperationGroup, rules: list[str]) -> Iterator[list[str]]:
        """Yield `rules` with tags around an ID that each operation of `group` has in all keys: short, then exact."""
        values: dict[tuple[bytes, int], set[bytes]] = {}
        votes: Counter[tuple[bytes, int]] = Counter()
        for keys in group.samples:
            patterns = [remove_braces(self._find_pattern(key)) for key in keys]
            ids = [_extract_ids(remove_braces(key), pattern) for key, pattern in zip(keys, patterns, strict=True)]
            shared = set.intersection(*map(set, ids)) - {b""}
            for pattern, found in zip(patterns, ids, strict=True):
                for index, value in enumerate(found):
                    if value in shared:
                        values.setdefault((pattern, index), set()).add(value)
                        votes[pattern, index] += 1
        # A number that never changes although the keys do, such as a version, is a prefix and not an ID.
        min_values = 2 if len(set(map(frozenset, group.samples))) > 2 else 1
        chosen: dict[bytes, int] = {}
        for pattern, index in sorted(votes, key=lambda place: (-votes[place], -len(values[place]), place)):
            if len(values[pattern, index]) >= min_values:
                chosen.setdefault(pattern, index)
        exact = [_put_braces(pattern, index) for pattern, index in sorted(chosen.items())]
        if exact:
            yield list(dict.fromkeys([*rules, *(re.sub(r"(\}[^*])(.+)", r"\1*", rule) for rule in exact)]))
            yield list(dict.fromkeys([*rules, *exact]))

    def _tag_shared_prefix(self, group: OperationGroup, rules: list[str]) -> Iterator[list[str]]:
        """Yield `rules` with a tag around each prefix that all keys of `group` share, the longest first."""
        patterns = sorted(map(remove_braces, group.patterns))
        if group.command in SPLIT_BY_CLIENTS or not patterns:
            return
        for prefix in list_prefixes(patterns[0]):
            if all(pattern.startswith(prefix) for pattern in patterns) and prefix.strip(b"*:"):
                text = prefix.decode("utf-8", "surrogateescape")
                others = [rule for rule in rules if not re.sub("[{}]", "", rule).startswith(text)]
                yield [*others, f"{{{text[:-1]}}}{text[-1]}*"]


def _fix_share(group: OperationGroup, find_slot: Callable[[bytes], int]) -> float:
    """Return the fraction of the sampled operations of `group` whose keys `find_slot` puts into one slot.

    An operation with one key is a script that does not declare it, which no tag fixes.
    """
    return sum(len(keys) > 1 and len(set(map(find_slot, keys))) == 1 for keys in group.samples) / len(group.samples)


def _put_braces(pattern: bytes, index: int) -> str:
    """Return `pattern` as a rule whose tag is its `*` number `index`."""
    parts = pattern.decode("utf-8", "surrogateescape").split("*")
    return "*".join(parts[: index + 1]) + "{*}" + "*".join(parts[index + 1 :])


def _extract_ids(key: bytes, pattern: bytes) -> list[bytes]:
    """Return what each `*` of `pattern` stands for in `key`."""
    match = compile_pattern(pattern.replace(b"*", b"{*}")).fullmatch(key)
    if match is None:
        return []
    return [key[match.start(2 * index + 1) : match.start(2 * index + 2)] for index in range(pattern.count(b"*"))]
