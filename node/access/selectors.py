"""A selector: which commands may be run, on which keys, channels and databases. Every user has one, and may have more, each
of which is enough for a request. Pure.

The rules are defined at https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl/, those for databases at
https://valkey.io/topics/acl/.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from hashslot.node.access.catalog import Catalogue
from hashslot.node.engine.registry import Command
from hashslot.node.text.numbers import INT_MAX

READ: Final = 1
WRITE: Final = 2
_ACCESS = {ord("R"): READ, ord("W"): WRITE}
_WRITTEN = {READ: b"%R~", WRITE: b"%W~", READ | WRITE: b"~"}
_SPACES = frozenset(b" \t\n\v\f\r\0")

SYNTAX = "Syntax error"
UNKNOWN = "Unknown command or category name in ACL"
_AFTER_ALL = (
    "Adding a pattern after the * pattern (or the '{0}' flag) is not valid and does not have any effect. Try '{1}' to start "
    "with an empty list of {2}"
)
_ALL_KEYS = _AFTER_ALL.format("allkeys", "resetkeys", "patterns")
_ALL_CHANNELS = _AFTER_ALL.format("allchannels", "resetchannels", "channels")
_TOO_DEEP = "Allowing first-arg of a subcommand is not supported"
_NO_DATABASE = "The provided database ID is out of range"


class RuleError(Exception):
    """A rule that can not be taken; the text is Redis's reason."""


def has_spaces(text: bytes) -> bool:
    """Whether a name or pattern could not be read back from a line of rules."""
    return not _SPACES.isdisjoint(text)


class Selector:
    """commands, keys, channels, databases: None for all of them. keys: each pattern with the access that it gives. rules:
    how the commands are written down, behind `+@all` or `-@all`."""

    __slots__ = ("channels", "commands", "databases", "first_words", "grows", "keys", "rules")

    def __init__(self, *, all_channels: bool = False) -> None:
        self.commands: frozenset[Command] | None = frozenset()
        self.first_words: dict[Command, set[bytes]] = {}
        """Of commands that may not be run otherwise: with these words behind their name they may (`+select|0`)."""
        self.grows = False
        """The rules begin with `+@all`."""
        self.rules: list[bytes] = []
        self.keys: dict[bytes, int] | None = {}
        self.channels: dict[bytes, None] | None = None if all_channels else {}
        self.databases: set[int] | None = None

    def copy(self) -> Selector:
        """One that can be changed without this one."""
        other = Selector()
        other.commands = self.commands
        other.first_words = {command: set(words) for command, words in self.first_words.items()}
        other.grows, other.rules = self.grows, list(self.rules)
        other.keys = None if self.keys is None else dict(self.keys)
        other.channels = None if self.channels is None else dict(self.channels)
        other.databases = None if self.databases is None else set(self.databases)
        return other

    @property
    def allows_everything(self) -> bool:
        """Whether there is nothing to ask."""
        limits = (self.commands, self.keys, self.channels, self.databases)
        return all(limit is None for limit in limits)

    # Rules --------------------------------------------------------------------------------------------------------

    def apply(self, rule: bytes, catalogue: Catalogue) -> None:
        """Change what is allowed. RuleError for what is no rule."""
        word = rule.lower()
        if word in (b"allkeys", b"~*"):
            self.keys = None
        elif word == b"resetkeys":
            self.keys = {}
        elif word in (b"allchannels", b"&*"):
            self.channels = None
        elif word == b"resetchannels":
            self.channels = {}
        elif word == b"alldbs":
            self.databases = None
        elif word == b"resetdbs":
            self.databases = set()
        elif word in (b"allcommands", b"+@all", b"nocommands", b"-@all"):
            self._start_over(word in (b"allcommands", b"+@all"))
        elif word.startswith(b"db="):
            self.databases = _databases(rule[3:])
        else:
            self._apply_longer(rule, catalogue)

    def _apply_longer(self, rule: bytes, catalogue: Catalogue) -> None:
        sign = rule[:1]
        if sign in (b"~", b"%"):
            self._add_keys(rule)
        elif sign == b"&":
            self._add_channels(rule[1:])
        elif sign in (b"+", b"-"):
            self._change_commands(rule[1:], sign == b"+", catalogue)
        else:
            raise RuleError(SYNTAX)

    def _start_over(self, everything: bool) -> None:
        self.commands = None if everything else frozenset()
        self.grows = everything
        self.first_words.clear()
        self.rules.clear()

    def _add_keys(self, rule: bytes) -> None:
        if self.keys is None:
            raise RuleError(_ALL_KEYS)
        access, pattern = READ | WRITE, rule[1:]
        if rule[:1] == b"%":
            letters, _, pattern = pattern.partition(b"~")
            given = [_ACCESS.get(letter, 0) for letter in letters.upper()]
            access = sum(given)
            if not given or 0 in given or len(set(given)) < len(given):
                raise RuleError(SYNTAX)
        if has_spaces(pattern):
            raise RuleError(SYNTAX)
        self.keys[pattern] = self.keys.get(pattern, 0) | access

    def _add_channels(self, pattern: bytes) -> None:
        if self.channels is None:
            raise RuleError(_ALL_CHANNELS)
        if has_spaces(pattern):
            raise RuleError(SYNTAX)
        self.channels[pattern] = None

    # Commands -----------------------------------------------------------------------------------------------------

    def _change_commands(self, name: bytes, allow: bool, catalogue: Catalogue) -> None:
        written = name.lower()
        if name[:1] == b"@":
            if (found := catalogue.categories.get(written[1:])) is None:
                raise RuleError(UNKNOWN)
            self._permit(found, allow, catalogue)
        elif allow and b"|" in name:
            self._allow_part(written, catalogue)
        else:
            if (one := catalogue.named(name)) is None:
                raise RuleError(UNKNOWN)
            self._permit([one], allow, catalogue)
        self._note(written, allow)

    def _allow_part(self, name: bytes, catalogue: Catalogue) -> None:
        """`+config|get`: a subcommand; `+select|0`: a command with this word behind it."""
        parent, _, word = name.rpartition(b"|")
        command = catalogue.named(parent)
        if command is None:
            raise RuleError(UNKNOWN)
        if "|" in command.name:
            raise RuleError(_TOO_DEEP)
        if not word:
            raise RuleError(SYNTAX)
        if not command.subcommands:
            self.first_words.setdefault(command, set()).add(word)
        elif (subcommand := command.subcommands.get(word)) is not None:
            self._permit([subcommand], True, catalogue)
        else:
            raise RuleError(UNKNOWN)

    def _permit(self, named: Sequence[Command], allow: bool, catalogue: Catalogue) -> None:
        """Allow or forbid commands with all their subcommands."""
        for command in named:
            self.first_words.pop(command, None)
        if self.commands is None and allow:
            return
        changed = {one for command in named for one in (command, *command.subcommands.values())}
        known = catalogue.everything if self.commands is None else self.commands
        self.commands = catalogue.shared(known | changed if allow else known - changed)

    def _note(self, name: bytes, allow: bool) -> None:
        """Write a rule down behind the others, without those that it makes pointless: of the same, and of its parts."""
        self.rules = [rule for rule in self.rules if rule[1:] != name and not rule[1:].startswith(name + b"|")]
        self.rules.append((b"+" if allow else b"-") + name)

    # As text ------------------------------------------------------------------------------------------------------

    @property
    def written_commands(self) -> bytes:
        """The rules that lead to these commands."""
        return b" ".join([b"+@all" if self.grows else b"-@all", *self.rules])

    @property
    def written_keys(self) -> bytes:
        """The patterns of keys."""
        if self.keys is None:
            return b"~*"
        return b" ".join(_WRITTEN[access] + pattern for pattern, access in self.keys.items())

    @property
    def written_channels(self) -> bytes:
        """The patterns of channels."""
        return b"&*" if self.channels is None else b" ".join(b"&" + pattern for pattern in self.channels)

    @property
    def written_databases(self) -> bytes:
        """The databases."""
        if self.databases is None:
            return b"alldbs"
        return b"db=" + b",".join(b"%d" % one for one in sorted(self.databases)) if self.databases else b""

    def __bytes__(self) -> bytes:
        """All rules in one line. All databases go without saying, so that servers without such rules can read it."""
        parts = [self.written_keys] if self.keys is None or self.keys else []
        if self.channels is not None:
            parts.append(b"resetchannels")
        if self.channels is None or self.channels:
            parts.append(self.written_channels)
        if self.databases is not None:
            parts.append(self.written_databases or b"resetdbs")
        return b" ".join([*parts, self.written_commands])


def _databases(numbers: bytes) -> set[int]:
    """`db=0,1`. RuleError when one is no number, or none of a database."""
    found = numbers.split(b",")
    if not all(one.removeprefix(b"-").isdigit() for one in found):
        raise RuleError(SYNTAX)
    if not all(0 <= int(one) <= INT_MAX for one in found):
        raise RuleError(_NO_DATABASE)
    return set(map(int, found))
