"""Rules that put hash tags into key names. No I/O.

user:{*}:*      puts braces around a part: user:7:cart becomes user:{7}:cart
+{shop}cart:*   adds a prefix: cart:7 becomes {shop}cart:7
"""

import re
from collections.abc import Iterable

from hashslot.cluster.slots import key_slot

_RULE = re.compile(r"[^{}]*\{[^{}]+\}[^{}]*")
_ADDED_PREFIX = re.compile(r"^\+(\{[^*]+\})")


def compile_pattern(pattern: str) -> re.Pattern[bytes]:
    """Return a regular expression for `pattern`, in which `*` matches as little as it can.

    Each brace becomes an empty group that marks its position.
    """
    parts = _encode(pattern).split(b"*")
    first, *others = (re.sub(rb"\\[{}]", b"()", re.escape(part)) for part in parts)
    # Atomic groups keep the time linear. The text after `{*}` decides where that tag ends.
    middle = [b"(?>.*?%b)" % part for part in others[:-1]]
    return re.compile(b"".join([first, *middle, *(b".*?" + part for part in others[-1:])]), re.DOTALL)


def _encode(text: str) -> bytes:
    """Encode the command-line argument `text` as UTF-8, restoring any bytes that were not valid UTF-8."""
    return text.encode("utf-8", "surrogateescape")


def remove_braces(key: bytes) -> bytes:
    """Return `key` without the braces of any hash tag."""
    return key.translate(None, b"{}")


def _advise_on(rule: str) -> str:
    """Return how to write the invalid `rule`. One with several pairs of braces gets the rules that it may mean."""
    if _ADDED_PREFIX.match(rule):
        kept_braces = [(1, rule.index("}"))]
    else:
        kept_braces = [(rule.find("{"), rule.rfind("}")), (rule.rfind("{"), rule.rfind("}"))]
    meant = ["".join(char for at, char in enumerate(rule) if char not in "{}" or at in kept) for kept in kept_braces]
    if rule.count("{") > 1 and (valid := list(filter(_RULE.fullmatch, dict.fromkeys(meant)))):
        return f"A rule ignores the braces that keys have, and marks the new tag. Write {' or '.join(map(repr, valid))}."
    return "Write a key pattern with one part in braces, such as 'user:{*}:*', or a prefix to add, such as '+{app}*'."


class TagRules:
    """A set of rules. A key follows the longest rule that it matches, which replaces any hash tag that it has."""

    def __init__(self, rules: Iterable[str] = ()) -> None:
        """Compile `rules`, the key patterns such as `user:{*}:*` that say where to put a hash tag in a key.

        Raises: ValueError if a rule does not have exactly one pair of braces.
        """
        self.rules = list(dict.fromkeys(rules))
        for rule in self.rules:
            if not _RULE.fullmatch(rule):
                raise ValueError(f"Invalid tag {rule!r}. {_advise_on(rule)}")
        patterns = {rule: _ADDED_PREFIX.sub("{}", rule) for rule in self.rules}
        longest_first = sorted(self.rules, key=lambda rule: -len(patterns[rule].replace("*", "")))
        self._expressions = {rule: compile_pattern(patterns[rule]) for rule in longest_first}
        self._match = re.compile(b"|".join(each.pattern for each in self._expressions.values()), re.DOTALL).fullmatch
        self._by_last_group = {
            2 * number: (rule, _encode(prefix[1]) if (prefix := _ADDED_PREFIX.match(rule)) else b"")
            for number, rule in enumerate(longest_first, 1)
        }
        """Each rule and the prefix that it adds, by the group of `_match` that marks its closing brace."""

    def apply(self, key: bytes) -> tuple[str, bytes]:
        """Rename `key` by the hash tag rule that matches it. Return (rule, new key), or ("", `key`) if none matches."""
        bare = remove_braces(key) if 123 in key or 125 in key else key  # These are "{" and "}".
        match = self._match(bare)
        if match is None or (group := match.lastindex) is None:
            return "", key
        rule, prefix = self._by_last_group[group]
        if prefix:
            return rule, prefix + key
        start, end = match.start(group - 1), match.start(group)
        return rule, b"%b{%b}%b" % (bare[:start], bare[start:end], bare[end:])

    def rename(self, key: bytes) -> bytes:
        """Return `key` with the hash tag that the rules give it, or as it is if none matches."""
        return self.apply(key)[1]

    def find_example(self, rule: str, keys: Iterable[bytes]) -> bytes | None:
        """Return the first of `keys` that follows `rule`, or None."""
        matches = self._expressions[rule].fullmatch
        return next((key for key in keys if matches(remove_braces(key)) and self.apply(key)[0] == rule), None)

    def find_slot(self, key: bytes) -> int:
        """Return the slot that `key` would have after the hash tag rules have renamed it."""
        return key_slot(self.apply(key)[1])
