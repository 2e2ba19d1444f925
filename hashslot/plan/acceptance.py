"""The problems that a project knows and accepts, so that its check can pass. No I/O."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hashslot.plan.options import PlanError
from hashslot.plan.problems import KINDS


@dataclass(slots=True)
class _AcceptanceRule:
    """The parts of `KIND[:COMMAND[:KEYS]]`, and the `count` of the problems that have matched.

    An empty `command` is any. `key_parts` is the text around the asterisks of KEYS.
    """

    kind: str
    command: str
    key_parts: list[bytes]
    count: int = 0

    def matches(self, kind: str, command: str, keys: Sequence[bytes]) -> bool:
        """Return whether the rule covers a problem of `kind` with `command`, and all of its `keys`."""
        if kind != self.kind or self.command not in ("", command, command.partition(" ")[0]):
            return False
        return not self.key_parts or (bool(keys) and all(_matches_pattern(key, self.key_parts) for key in keys))


class AcceptedProblems:
    """Rules such as `single-node:KEYS`, and what they have matched."""

    def __init__(self, rules: Iterable[str] = ()) -> None:
        """Parse the `rules` with which the user accepts known problems, such as "single-node:KEYS".

        Raises: PlanError if a rule does not start with a kind of problem.
        """
        self._rules = {text: _parse_rule(text) for text in rules}

    def __bool__(self) -> bool:
        """Return whether the user has given any rule for accepting problems."""
        return bool(self._rules)

    def accept(self, kind: str, command: str, keys: Sequence[bytes]) -> bool:
        """Count a problem of `kind` with `command` and `keys` for each rule that covers it. Return whether one does."""
        matching = [rule for rule in self._rules.values() if rule.matches(kind, command, keys)]
        for rule in matching:
            rule.count += 1
        return bool(matching)

    def get_counts(self) -> dict[str, int]:
        """Return the number of problems that each rule has matched."""
        return {text: rule.count for text, rule in self._rules.items()}


def _parse_rule(text: str) -> _AcceptanceRule:
    """Parse `KIND[:COMMAND[:KEYS]]`. Raises: PlanError if the kind is unknown."""
    kind, command, keys = [*text.strip().split(":", 2), "", ""][:3]
    if kind.lower() not in KINDS:
        raise PlanError(
            "A problem to accept does not start with its kind",
            text,
            f"Write KIND, KIND:COMMAND or KIND:COMMAND:KEYS, such as single-node:KEYS. The kinds are {', '.join(KINDS)}.",
        )
    command = "" if command == "*" else " ".join(command.upper().replace("|", " ").split())
    return _AcceptanceRule(kind.lower(), command, keys.encode(errors="surrogateescape").split(b"*") if keys else [])


def _matches_pattern(key: bytes, parts: Sequence[bytes]) -> bool:
    """Return whether `key` consists of `parts`, with any text between them. Unlike a regex, this never backtracks."""
    if len(parts) == 1:
        return key == parts[0]
    start, end = len(parts[0]), len(key) - len(parts[-1])
    for part in parts[1:-1]:
        if (found := key.find(part, start, end)) < 0:
            return False
        start = found + len(part)
    return start <= end and key.startswith(parts[0]) and key.endswith(parts[-1])
