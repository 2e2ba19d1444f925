"""Derive the tag rules that may bring related keys into one slot. `proposals.py` tests them. No I/O.

Each function yields lists of rules, the most natural first. Patterns are those of `patterns.py`, without braces.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from os.path import commonprefix

from hashslot.cluster.slots import hash_tag
from hashslot.formats.tag_rules import compile_pattern, remove_braces
from hashslot.plan.totals.groups import KeySet

PREFIX_ALL_KEYS = "+{app}*"
_MAX_RULES = 12
_NAME = re.compile(r"[^\W_]+")
_NAME_IN_NAMESPACE = re.compile(r"([^*]+:)([^:*]+):")
_NAMESPACE = re.compile(r"(.*?[^\W_][:/|#.]).+")


def tag_shared_id(key_sets: Sequence[KeySet], find_pattern: Callable[[bytes], str]) -> Iterator[list[str]]:
    """Yield candidate lists of rules, such as `user:{*}:*`, that make a shared ID the hash tag of related keys.

    Each of `key_sets` has the keys of one operation. `find_pattern` maps a key to its pattern.
    """
    values: dict[tuple[str, int], set[bytes]] = {}
    votes: Counter[tuple[str, int]] = Counter()
    for keys in key_sets:
        patterns = list(map(find_pattern, keys))
        ids = [_extract_ids(remove_braces(key), pattern) for key, pattern in zip(keys, patterns, strict=True)]
        shared = set.intersection(*map(set, ids)) - {b""}
        for pattern, found in zip(patterns, ids, strict=True):
            for index, value in enumerate(found):
                if value in shared:
                    values.setdefault((pattern, index), set()).add(value)
                    votes[pattern, index] += 1
    chosen: dict[str, int] = {}
    for pattern, index in sorted(votes, key=lambda place: (-votes[place], -len(values[place]), place)):
        chosen.setdefault(pattern, index)
    # A number that never changes although the keys do, such as a version, is a name and not an ID.
    min_values = 2 if len(set(map(frozenset, key_sets))) > 2 else 1
    if any(len(values[place]) >= min_values for place in chosen.items()):
        exact = [_put_braces(pattern, index) for pattern, index in sorted(chosen.items())]
        short = [re.sub(r"(\w.*\}[^*]).+", r"\1*", rule) for rule in exact]
        yield [rule for rule in short if f"{rule}*" not in short]
        yield exact


def select_related_keys(key_sets: Sequence[KeySet], find_pattern: Callable[[bytes], str]) -> list[KeySet]:
    """Return the largest part of each of `key_sets` that shares an ID, such as a user's keys without the stock's.

    Different IDs can be equal by chance. So the result is empty unless most of the parts have the same patterns.
    """
    parts = defaultdict[frozenset[str], list[KeySet]](list)
    for keys in key_sets:
        by_id = defaultdict[bytes, list[bytes]](list)
        for key in dict.fromkeys(keys):
            for value in dict.fromkeys(filter(None, _extract_ids(remove_braces(key), find_pattern(key)))):
                by_id[value].append(key)
        if len(part := max(by_id.values(), key=len, default=[])) > 1:
            parts[frozenset(map(find_pattern, part))].append(tuple(part))
    usual = max(parts.values(), key=len, default=[])
    return usual if 2 * len(usual) > len(key_sets) else []


def _put_braces(pattern: str, index: int) -> str:
    """Return the key `pattern` with braces around the `*` at `index`: `user:*:*` and 0 give `user:{*}:*`."""
    parts = pattern.split("*")
    return "*".join(parts[: index + 1]) + "{*}" + "*".join(parts[index + 1 :])


@lru_cache(1024)
def _compile_ids(pattern: str) -> re.Pattern[bytes]:
    """Return a regular expression for `pattern` that marks the start and the end of each `*`."""
    return compile_pattern(pattern.replace("*", "{*}"))


def _extract_ids(key: bytes, pattern: str) -> list[bytes]:
    """Return what each `*` of `pattern` stands for in `key`."""
    match = _compile_ids(pattern).fullmatch(key)
    if match is None:
        return []
    return [key[match.start(2 * index + 1) : match.start(2 * index + 2)] for index in range(pattern.count("*"))]


def end_tags_at_separator(rules: Iterable[str], matches_a_key: Callable[[str], bool]) -> Iterator[str]:
    """Yield each of `rules`. After a rule that ends in `{*}`, also yield a variant whose tag stops at the next separator.

    For example, `user:{*}` alone would rename user:7:orders to user:{7:orders}, so `user:{*}:*` is added. A variant is
    yielded only if `matches_a_key` is true for it.
    """
    for rule in rules:
        yield rule
        if match := re.fullmatch(r".*?([:/|#]?)\{\*\}", rule):
            longer = f"{rule}{match[1] or ':'}*"
            if matches_a_key(longer):
                yield longer


def tag_shared_name(patterns: Sequence[str], is_narrow: Callable[[str], bool]) -> Iterator[list[str]]:
    """Yield candidate lists of rules that make a word shared by all key `patterns` their hash tag.

    The last name of a common prefix with several is tried first, because libraries put a queue's name there. That gives
    `bull:{*}:*` if the rule `is_narrow`, or else `bull:{pdf}:*`. Then follow the whole prefix, as in `{rq}:*`, and words
    in any position.
    """
    start = commonprefix(patterns)  # noqa: RUF071 (these are not paths)
    if match := _NAME_IN_NAMESPACE.match(start):
        namespace, name = match.groups()
        if is_narrow(for_any_name := f"{namespace}{{*}}:*"):
            yield [for_any_name]
        yield [f"{namespace}{{{name}}}:*"]
    for end in range(len(start), 0, -1):
        following = {pattern[end : end + 1] for pattern in patterns}
        if start[end - 1].isalnum() and not any(map(str.isalnum, following)):
            yield [f"{{{start[:end]}}}{following.pop().strip('*') if len(following) == 1 else ''}*"]
    for name in _NAME.findall(patterns[0]) if len(patterns) <= _MAX_RULES else ():
        rules = [re.sub(rf"(?<![^\W_]){name}(?![^\W_])", rf"{{{name}}}", pattern, count=1) for pattern in patterns]
        if all("{" in rule for rule in rules):
            yield rules


def add_existing_tag(keys: Sequence[bytes], find_pattern: Callable[[bytes], str]) -> Iterator[list[str]]:
    """Yield rules that prefix the untagged `keys` with the hash tag of the others, if those all have the same tag."""
    tags = {tag for key in keys if (tag := hash_tag(key)) != key}
    if len(tags) == 1 and re.fullmatch(rb"[\w:.-]+", tag := tags.pop()):
        yield from add_prefix(sorted({find_pattern(key) for key in keys if hash_tag(key) == key}), tag.decode())


def add_prefix(patterns: Sequence[str], tag: str = "") -> Iterator[list[str]]:
    """Yield candidate lists of rules that prefix all key `patterns` with one hash tag, such as `+{cart}order:*`.

    `tag` defaults to the first word in the patterns.
    """
    tag = tag or next(iter(_NAME.findall(" ".join(patterns))), "app")
    for covering in (set(patterns), {_NAMESPACE.sub(r"\1*", pattern) for pattern in patterns}):
        starts = [pattern[:-1] for pattern in covering if pattern.endswith("*")]
        needed = [each for each in covering if not any(each.startswith(start) and each != f"{start}*" for start in starts)]
        if len(needed) <= _MAX_RULES:
            yield [f"+{{{tag}}}{pattern}" for pattern in sorted(needed)]
