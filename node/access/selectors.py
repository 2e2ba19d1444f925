"""A selector: which commands may be run, on which keys, channels and databases. Every user has one, and may have more, each
of which is enough for a request. Pure.

The rules are defined at https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl/, those for databases at
https://valkey.io/topics/acl/.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from hashslot.node.access.catalog import CommandCatalog
from hashslot.node.engine.registry import Command
from hashslot.node.text.numbers import INT_MAX

READ: Final = 1
WRITE: Final = 2
_ACCESS_BY_LETTER = {ord("R"): READ, ord("W"): WRITE}
_PREFIX_BY_ACCESS = {READ: b"%R~", WRITE: b"%W~", READ | WRITE: b"~"}
_SPACES = frozenset(b" \t\n\v\f\r\0")

SYNTAX = "Syntax error"
UNKNOWN = "Unknown command or category name in ACL"
_PATTERN_AFTER_WILDCARD = (
    "Adding a pattern after the * pattern (or the '{0}' flag) is not valid and does not have any effect. Try '{1}' to start "
    "with an empty list of {2}"
)
_ALL_KEYS = _PATTERN_AFTER_WILDCARD.format("allkeys", "resetkeys", "patterns")
_ALL_CHANNELS = _PATTERN_AFTER_WILDCARD.format("allchannels", "resetchannels", "channels")
_FIRST_ARG_OF_SUBCOMMAND = "Allowing first-arg of a subcommand is not supported"
_NO_DATABASE = "The provided database ID is out of range"


class AclRuleError(Exception):
    """A rule that can not be taken; the text is Redis's reason."""


def has_spaces(text: bytes) -> bool:
    """Whether a name or pattern could not be read back from a line of rules."""
    return not _SPACES.isdisjoint(text)


class Selector:
    """commands, keys, channels, databases: None for all of them. keys: each pattern with the access that it gives. rules:
    how the commands are written down, behind `+@all` or `-@all`."""

    __slots__ = ("allowed_first_args", "channels", "commands", "databases", "keys", "rules", "starts_with_all")

    def __init__(self, *, all_channels: bool = False) -> None:
        self.commands: frozenset[Command] | None = frozenset()
        self.allowed_first_args: dict[Command, set[bytes]] = {}
        """Of commands that may not be run otherwise: with these words behind their name they may (`+select|0`)."""
        self.starts_with_all = False
        """The rules begin with `+@all`."""
        self.rules: list[bytes] = []
        self.keys: dict[bytes, int] | None = {}
        self.channels: dict[bytes, None] | None = None if all_channels else {}
        self.databases: set[int] | None = None

    def copy(self) -> Selector:
        """One that can be changed without this one."""
        other = Selector()
        other.commands = self.commands
        other.allowed_first_args = {command: set(words) for command, words in self.allowed_first_args.items()}
        other.starts_with_all, other.rules = self.starts_with_all, list(self.rules)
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

    def apply(self, rule: bytes, catalogue: CommandCatalog) -> None:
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
            self._reset_commands(word in (b"allcommands", b"+@all"))
        elif word.startswith(b"db="):
            self.databases = _parse_database_list(rule[3:])
        else:
            self._apply_prefixed_rule(rule, catalogue)

    def _apply_prefixed_rule(self, rule: bytes, catalogue: CommandCatalog) -> None:
        sign = rule[:1]
        if sign in (b"~", b"%"):
            self._add_key_pattern(rule)
        elif sign == b"&":
            self._add_channel_pattern(rule[1:])
        elif sign in (b"+", b"-"):
            self._apply_command_rule(rule[1:], sign == b"+", catalogue)
        else:
            raise AclRuleError(SYNTAX)

    def _reset_commands(self, everything: bool) -> None:
        self.commands = None if everything else frozenset()
        self.starts_with_all = everything
        self.allowed_first_args.clear()
        self.rules.clear()

    def _add_key_pattern(self, rule: bytes) -> None:
        if self.keys is None:
            raise AclRuleError(_ALL_KEYS)
        access, pattern = READ | WRITE, rule[1:]
        if rule[:1] == b"%":
            letters, _, pattern = pattern.partition(b"~")
            given = [_ACCESS_BY_LETTER.get(letter, 0) for letter in letters.upper()]
            access = sum(given)
            if not given or 0 in given or len(set(given)) < len(given):
                raise AclRuleError(SYNTAX)
        if has_spaces(pattern):
            raise AclRuleError(SYNTAX)
        self.keys[pattern] = self.keys.get(pattern, 0) | access

    def _add_channel_pattern(self, pattern: bytes) -> None:
        if self.channels is None:
            raise AclRuleError(_ALL_CHANNELS)
        if has_spaces(pattern):
            raise AclRuleError(SYNTAX)
        self.channels[pattern] = None

    # Commands -----------------------------------------------------------------------------------------------------

    def _apply_command_rule(self, name: bytes, allow: bool, catalogue: CommandCatalog) -> None:
        written = name.lower()
        if name[:1] == b"@":
            if (found := catalogue.categories.get(written[1:])) is None:
                raise AclRuleError(UNKNOWN)
            self._set_allowed(found, allow, catalogue)
        elif allow and b"|" in name:
            self._allow_subcommand_or_first_arg(written, catalogue)
        else:
            if (one := catalogue.find_command(name)) is None:
                raise AclRuleError(UNKNOWN)
            self._set_allowed([one], allow, catalogue)
        self._record_command_rule(written, allow)

    def _allow_subcommand_or_first_arg(self, name: bytes, catalogue: CommandCatalog) -> None:
        """`+config|get`: a subcommand; `+select|0`: a command with this word behind it."""
        parent, _, word = name.rpartition(b"|")
        command = catalogue.find_command(parent)
        if command is None:
            raise AclRuleError(UNKNOWN)
        if "|" in command.name:
            raise AclRuleError(_FIRST_ARG_OF_SUBCOMMAND)
        if not word:
            raise AclRuleError(SYNTAX)
        if not command.subcommands:
            self.allowed_first_args.setdefault(command, set()).add(word)
        elif (subcommand := command.subcommands.get(word)) is not None:
            self._set_allowed([subcommand], True, catalogue)
        else:
            raise AclRuleError(UNKNOWN)

    def _set_allowed(self, named: Sequence[Command], allow: bool, catalogue: CommandCatalog) -> None:
        """Allow or forbid commands with all their subcommands."""
        for command in named:
            self.allowed_first_args.pop(command, None)
        if self.commands is None and allow:
            return
        changed = {one for command in named for one in (command, *command.subcommands.values())}
        known = catalogue.all_commands if self.commands is None else self.commands
        self.commands = catalogue.intern_commands(known | changed if allow else known - changed)

    def _record_command_rule(self, name: bytes, allow: bool) -> None:
        """Write a rule down behind the others, without those that it makes pointless: of the same, and of its parts."""
        self.rules = [rule for rule in self.rules if rule[1:] != name and not rule[1:].startswith(name + b"|")]
        self.rules.append((b"+" if allow else b"-") + name)

    # As text ------------------------------------------------------------------------------------------------------

    @property
    def command_rules(self) -> bytes:
        """The rules that lead to these commands."""
        return b" ".join([b"+@all" if self.starts_with_all else b"-@all", *self.rules])

    @property
    def key_rules(self) -> bytes:
        """The patterns of keys."""
        if self.keys is None:
            return b"~*"
        return b" ".join(_PREFIX_BY_ACCESS[access] + pattern for pattern, access in self.keys.items())

    @property
    def channel_rules(self) -> bytes:
        """The patterns of channels."""
        return b"&*" if self.channels is None else b" ".join(b"&" + pattern for pattern in self.channels)

    @property
    def database_rules(self) -> bytes:
        """The databases."""
        if self.databases is None:
            return b"alldbs"
        return b"db=" + b",".join(b"%d" % one for one in sorted(self.databases)) if self.databases else b""

    def __bytes__(self) -> bytes:
        """All rules in one line. All databases go without saying, so that servers without such rules can read it."""
        parts = [self.key_rules] if self.keys is None or self.keys else []
        if self.channels is not None:
            parts.append(b"resetchannels")
        if self.channels is None or self.channels:
            parts.append(self.channel_rules)
        if self.databases is not None:
            parts.append(self.database_rules or b"resetdbs")
        return b" ".join([*parts, self.command_rules])


def _parse_database_list(numbers: bytes) -> set[int]:
    """`db=0,1`. RuleError when one is no number, or none of a database."""
    found = numbers.split(b",")
    if not all(one.removeprefix(b"-").isdigit() for one in found):
        raise AclRuleError(SYNTAX)
    if not all(0 <= int(one) <= INT_MAX for one in found):
        raise AclRuleError(_NO_DATABASE)
    return set(map(int, found))
