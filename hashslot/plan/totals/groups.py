"""Group operations by their problem, command and key patterns, with a count, an example and a sample of keys. No I/O."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cache
from random import Random

from hashslot.formats.key_patterns import KeyPatterns
from hashslot.plan.operations import LoggedOperation
from hashslot.plan.records import MAX_REPORTED_BYTES, format_key

MIN_SAMPLES = 24
_MAX_KEPT_KEYS = 6000
"""The keys of all operations are kept until there are this many. After that, each group keeps a random sample."""
_MAX_SAMPLE_KEYS = 64
_MAX_GROUPS = 1000
_MAX_PATTERNS = 32
_MAX_EXAMPLE_KEYS = 4
_MAX_EXAMPLE_COMMANDS = 4

KeySet = tuple[bytes, ...]
"""The keys of one operation."""
_GroupName = tuple[str, str, frozenset[bytes], bool, int]


@dataclass(slots=True, eq=False)
class OperationGroup:
    """The operations that have the same `kind` of problem, `command` and key `patterns`.

    `example` is the first of them, on `line` of `source`. `samples` has the keys of each or, if it `is_sampled`, of some.
    Unless it `declares_keys`, a client cannot route it, whatever its keys are called. `database` is 0 unless that is
    the problem.
    """

    kind: str
    command: str
    patterns: frozenset[bytes]
    declares_keys: bool
    database: int
    source: str
    line: int
    example: str
    count: int = 0
    samples: list[KeySet] = field(default_factory=list)
    is_sampled: bool = False

    def format_patterns(self) -> list[str]:
        """Return the group's key patterns in order, as printable text that is shortened for the report."""
        return [format_key(pattern, MAX_REPORTED_BYTES) for pattern in sorted(self.patterns)]


class OperationGroups:
    """At most about `_MAX_GROUPS` groups. Operations that would start more are grouped without their patterns."""

    def __init__(self) -> None:
        """Create an empty collection that groups operations by their problem, command and key patterns."""
        self.patterns = KeyPatterns()
        self._groups: dict[_GroupName, OperationGroup] = {}
        self._overflow_count = self._kept_keys = 0
        self._random = Random(0)

    def add(
        self, kind: str, operation: LoggedOperation | None, keys: Sequence[bytes], source: str, database: int = 0
    ) -> None:
        """Count a problem of `kind` with `keys` in the group that has the same command, key patterns and `database`.

        `operation` is the operation that has the problem, or None if the problem is a stored key.
        """
        command = "" if operation is None else format_command(operation)
        patterns = frozenset(map(self.patterns.find, keys))
        if len(patterns) > _MAX_PATTERNS:
            patterns = frozenset()
        name = kind, command, patterns, bool(operation and operation.keys), database
        group = self._groups.get(name) or self._start_group(name, operation, keys, source)
        group.count += 1
        samples = group.samples
        if self._kept_keys < _MAX_KEPT_KEYS:
            samples.append(tuple(keys))
            self._kept_keys += len(keys) or 1
        elif len(samples) < MIN_SAMPLES:
            samples.append(tuple(keys[:_MAX_SAMPLE_KEYS]))
            group.is_sampled |= len(keys) > _MAX_SAMPLE_KEYS
        else:
            group.is_sampled = True
            if (index := int(self._random.random() * group.count)) < len(samples):
                samples[index] = tuple(keys[:_MAX_SAMPLE_KEYS])

    def _start_group(
        self, name: _GroupName, operation: LoggedOperation | None, keys: Sequence[bytes], source: str
    ) -> OperationGroup:
        """Create and return the group `name` for operations with the same problem, with `operation` as its example.

        If there are too many groups, a shared group without key patterns is used instead.
        """
        if len(self._groups) >= _MAX_GROUPS:
            if not self._overflow_count % (10 * _MAX_GROUPS):
                self._merge()
            self._overflow_count += 1
            if len(self._groups) >= _MAX_GROUPS:
                name = name[0], name[1] if keys else "", frozenset(), name[3], name[4]
        if name not in self._groups:
            line = operation.request.line if operation else 0
            example = describe_operation(operation) if operation else format_key(keys[0])
            self._groups[name] = OperationGroup(*name, source, line, example)
        return self._groups[name]

    def _merge(self) -> None:
        """Recompute each group's key patterns from the keys seen so far, and merge the groups that become identical."""
        groups, self._groups = self._groups, {}
        for group in groups.values():
            group.patterns = frozenset(map(self.patterns.find, group.patterns))
            name = group.kind, group.command, group.patterns, group.declares_keys, group.database
            first = self._groups.setdefault(name, group)
            if first is not group:
                rate = min(len(each.samples) / each.count for each in (first, group))
                first.count += group.count
                first.is_sampled |= group.is_sampled
                size = min(max(MIN_SAMPLES, round(rate * first.count)), len(first.samples) + len(group.samples))
                taken = min(len(group.samples), max(size - len(first.samples), round(size * group.count / first.count)))
                first.samples = first.samples[: size - taken] + group.samples[:taken]

    def finish(self) -> list[OperationGroup]:
        """Finalize the key patterns, merge the groups that then match, and return all groups, the largest first."""
        self._merge()
        self.patterns.generalize()
        self._merge()
        self.patterns.learn_shared_ids({group.patterns for group in self._groups.values()})
        self._merge()
        return sorted(self._groups.values(), key=lambda group: -group.count)


@cache
def _format_name(name: str) -> str:
    """Format an internal command `name` as users write it: "client|list" becomes "CLIENT LIST"."""
    return name.upper().replace("|", " ")


def format_command(operation: LoggedOperation) -> str:
    """Return the name of the command of `operation`, as users write it."""
    return _format_name(operation.name) or format_key(operation.request.args[0].upper(), 32)


def describe_operation(operation: LoggedOperation) -> str:
    """Return the commands and keys of `operation`. Its other arguments are left out, because they may be secrets."""
    database = next((each.request.database for each in operation.flatten() if each.request.database), 0)
    return _describe_commands(operation) + (f" (database {database})" if database else "")


def _describe_commands(operation: LoggedOperation) -> str:
    """Return the commands and keys of `operation` as one shortened line, such as "MULTI; INCR a; INCR b; EXEC"."""
    keys = [format_key(key) for key in operation.keys]
    text = " ".join([format_command(operation), *_shorten(keys, _MAX_EXAMPLE_KEYS)])
    if operation.name == "multi":
        commands = _shorten([_describe_commands(part) for part in operation.parts or ()], _MAX_EXAMPLE_COMMANDS)
        watched = [" ".join(["WATCH", *_shorten(list(map(format_key, operation.watched)), _MAX_EXAMPLE_KEYS)])]
        return "; ".join([*(watched if operation.watched else ()), "MULTI", *commands, "EXEC"])
    if undeclared := [call for call in operation.parts or () if not set(call.keys) <= set(operation.keys)]:
        return f"{text}, which runs {_describe_commands(undeclared[0])}"
    return text


def _shorten(items: list[str], limit: int) -> list[str]:
    """Return the first `limit` of `items`, followed by "..." if there are more."""
    return items if len(items) <= limit else [*items[:limit], "..."]
