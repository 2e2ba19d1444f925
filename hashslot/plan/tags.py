"""Rules that put hash tags into key names, such as `user:{*}:*`, which renames user:7:cart to user:{7}:cart. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable

from hashslot.cluster.slots import key_slot
from hashslot.plan.records import PlanError

_RULE = re.compile(r"[^{}]*\{[^{}]+\}[^{}]*")


def compile_pattern(pattern: bytes) -> re.Pattern[bytes]:
    """Return a regular expression for `pattern`, in which `*` matches as little as it can.

    Each brace becomes an empty group that marks its position.
    """
    first, *others = (re.sub(rb"\\[{}]", b"()", re.escape(part)) for part in pattern.split(b"*"))
    # Atomic groups keep the time linear. The text after `{*}` decides where that tag ends.
    middle = [b"(?>.*?%b)" % part for part in others[:-1]]
    return re.compile(b"".join([first, *middle, *(b".*?" + part for part in others[-1:])]), re.DOTALL)


def remove_braces(key: bytes) -> bytes:
    """Return `key` without the braces of any hash tag."""
    return key.translate(None, b"{}")


class TagRules:
    """A set of rules. A key follows the longest rule that it matches, which replaces any hash tag that it has."""

    def __init__(self, rules: Iterable[str] = ()) -> None:
        """Compile `rules`.

        Raises: PlanError if one has no single pair of braces.
        """
        self.rules = list(dict.fromkeys(rules))
        for rule in self.rules:
            if not _RULE.fullmatch(rule):
                raise PlanError(f"Invalid tag {rule!r}. Write a key pattern with one part in braces: 'user:{{*}}:*'.")
        longest_first = sorted(self.rules, key=lambda rule: -len(rule.replace("*", "")))
        self._matchers = [compile_pattern(rule.encode("utf-8", "surrogateescape")).fullmatch for rule in longest_first]

    def rename(self, key: bytes) -> bytes:
        """Return `key` with the hash tag that the rules give it, or as it is if none matches."""
        bare = remove_braces(key) if 123 in key else key  # 123 is "{".
        for matches in self._matchers:
            if match := matches(bare):
                start, end = match.start(1), match.start(2)
                return b"%b{%b}%b" % (bare[:start], bare[start:end], bare[end:])
        return key

    def find_slot(self, key: bytes) -> int:
        """Return the slot of `key` after it has been renamed."""
        return key_slot(self.rename(key))
