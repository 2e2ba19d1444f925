"""ACL selectors: which commands may run on which keys, channels and databases. No I/O.

Every user has a root selector and may have more. A request is allowed if any one selector allows all of it.

The rules are defined at https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl/, and the database
rules at https://valkey.io/topics/acl/.
"""

from collections.abc import Sequence
from typing import Final

from hashslot.node.access.catalog import CommandCatalog
from hashslot.node.protocol.registry import Command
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
    """An invalid ACL rule. The message is the reason that Redis gives."""


def has_spaces(text: bytes) -> bool:
    """Return whether `text` contains whitespace or a NUL byte, which would make it unreadable in a line of rules."""
    return not _SPACES.isdisjoint(text)


class Selector:
    """One set of permissions.

    Attributes:
        commands, channels, databases: What is allowed. None allows everything.
        keys: The allowed key patterns, each with its READ and WRITE bits. None allows everything.
        rules: The command rules as ACL LIST prints them after `+@all` or `-@all`.
    """

    __slots__ = ("allowed_first_args", "channels", "commands", "databases", "keys", "rules", "starts_with_all")

    def __init__(self, *, all_channels: bool = False) -> None:
        """Create an ACL selector that allows no commands and no keys, in any database.

        It allows all pub/sub channels if `all_channels`, and otherwise none.
        """
        self.commands: frozenset[Command] | None = frozenset()
        self.allowed_first_args: dict[Command, set[bytes]] = {}
        """First arguments with which an otherwise forbidden command may run (`+select|0`)."""
        self.starts_with_all = False
        """Whether the command rules begin with `+@all`."""
        self.rules: list[bytes] = []
        self.keys: dict[bytes, int] | None = {}
        self.channels: dict[bytes, None] | None = None if all_channels else {}
        self.databases: set[int] | None = None

    def copy(self) -> Selector:
        """Return a copy that can be modified independently."""
        other = Selector()
        other.commands = self.commands
        other.allowed_first_args = {command: set(first_args) for command, first_args in self.allowed_first_args.items()}
        other.starts_with_all, other.rules = self.starts_with_all, list(self.rules)
        other.keys = None if self.keys is None else dict(self.keys)
        other.channels = None if self.channels is None else dict(self.channels)
        other.databases = None if self.databases is None else set(self.databases)
        return other

    @property
    def allows_everything(self) -> bool:
        """Whether the selector has no restrictions, so that requests need no checks."""
        limits = (self.commands, self.keys, self.channels, self.databases)
        return all(limit is None for limit in limits)

    # Rules --------------------------------------------------------------------------------------------------------

    def apply(self, rule: bytes, catalog: CommandCatalog) -> None:
        """Apply one ACL rule, such as `+get` or `~cache:*`.

        Raises: AclRuleError if the rule is invalid.
        """
        lowered = rule.lower()
        if lowered in (b"allkeys", b"~*"):
            self.keys = None
        elif lowered == b"resetkeys":
            self.keys = {}
        elif lowered in (b"allchannels", b"&*"):
            self.channels = None
        elif lowered == b"resetchannels":
            self.channels = {}
        elif lowered == b"alldbs":
            self.databases = None
        elif lowered == b"resetdbs":
            self.databases = set()
        elif lowered in (b"allcommands", b"+@all", b"nocommands", b"-@all"):
            self._reset_commands(lowered in (b"allcommands", b"+@all"))
        elif lowered.startswith(b"db="):
            self.databases = _parse_database_list(rule[3:])
        else:
            self._apply_prefixed_rule(rule, catalog)

    def _apply_prefixed_rule(self, rule: bytes, catalog: CommandCatalog) -> None:
        """Apply a rule whose first character gives its kind: key (`~`, `%`), channel (`&`) or command (`+`, `-`)."""
        sign = rule[:1]
        if sign in (b"~", b"%"):
            self._add_key_pattern(rule)
        elif sign == b"&":
            self._add_channel_pattern(rule[1:])
        elif sign in (b"+", b"-"):
            self._apply_command_rule(rule[1:], sign == b"+", catalog)
        else:
            raise AclRuleError(SYNTAX)

    def _reset_commands(self, allow_all: bool) -> None:
        """Discard all command rules, and allow either all commands or none."""
        self.commands = None if allow_all else frozenset()
        self.starts_with_all = allow_all
        self.allowed_first_args.clear()
        self.rules.clear()

    def _add_key_pattern(self, rule: bytes) -> None:
        """Apply a key rule: `~pattern`, or `%R~pattern` and its variants for read or write access only."""
        if self.keys is None:
            raise AclRuleError(_ALL_KEYS)
        access, pattern = READ | WRITE, rule[1:]
        if rule[:1] == b"%":
            letters, _, pattern = pattern.partition(b"~")
            access_bits = [_ACCESS_BY_LETTER.get(letter, 0) for letter in letters.upper()]
            access = sum(access_bits)
            if not access_bits or 0 in access_bits or len(set(access_bits)) < len(access_bits):
                raise AclRuleError(SYNTAX)
        if has_spaces(pattern):
            raise AclRuleError(SYNTAX)
        self.keys[pattern] = self.keys.get(pattern, 0) | access

    def _add_channel_pattern(self, pattern: bytes) -> None:
        """Allow the pub/sub channels that match `pattern` (the ACL rule `&pattern`).

        Raises: AclRuleError if all channels are already allowed, or `pattern` contains whitespace.
        """
        if self.channels is None:
            raise AclRuleError(_ALL_CHANNELS)
        if has_spaces(pattern):
            raise AclRuleError(SYNTAX)
        self.channels[pattern] = None

    # Commands -----------------------------------------------------------------------------------------------------

    def _apply_command_rule(self, name: bytes, allow: bool, catalog: CommandCatalog) -> None:
        """Apply the ACL rule `+name` (if `allow`) or `-name`, where `name` is a command, a subcommand or an `@category`.

        Raises: AclRuleError if `name` is unknown or malformed.
        """
        lowered = name.lower()
        if name[:1] == b"@":
            if (members := catalog.categories.get(lowered[1:])) is None:
                raise AclRuleError(UNKNOWN)
            self._set_allowed(members, allow, catalog)
        elif allow and b"|" in name:
            self._allow_subcommand_or_first_arg(lowered, catalog)
        else:
            if (command := catalog.find_command(name)) is None:
                raise AclRuleError(UNKNOWN)
            self._set_allowed([command], allow, catalog)
        self._record_command_rule(lowered, allow)

    def _allow_subcommand_or_first_arg(self, name: bytes, catalog: CommandCatalog) -> None:
        """Allow a subcommand (`+config|get`), or a command only with a given first argument (`+select|0`)."""
        parent, _, child = name.rpartition(b"|")
        command = catalog.find_command(parent)
        if command is None:
            raise AclRuleError(UNKNOWN)
        if "|" in command.name:
            raise AclRuleError(_FIRST_ARG_OF_SUBCOMMAND)
        if not child:
            raise AclRuleError(SYNTAX)
        if not command.subcommands:
            self.allowed_first_args.setdefault(command, set()).add(child)
        elif (subcommand := command.subcommands.get(child)) is not None:
            self._set_allowed([subcommand], True, catalog)
        else:
            raise AclRuleError(UNKNOWN)

    def _set_allowed(self, commands: Sequence[Command], allow: bool, catalog: CommandCatalog) -> None:
        """Add `commands` and their subcommands to this ACL selector's allowed set if `allow`, and otherwise remove them."""
        for command in commands:
            self.allowed_first_args.pop(command, None)
        if self.commands is None and allow:
            return
        changed = {member for command in commands for member in (command, *command.subcommands.values())}
        current = catalog.all_commands if self.commands is None else self.commands
        self.commands = catalog.intern_commands(current | changed if allow else current - changed)

    def _record_command_rule(self, name: bytes, allow: bool) -> None:
        """Append `+name` (if `allow`) or `-name` to `rules`, the command rules that ACL LIST prints.

        Drops earlier rules for the same name or its subcommands, which the new one overrides.
        """
        self.rules = [rule for rule in self.rules if rule[1:] != name and not rule[1:].startswith(name + b"|")]
        self.rules.append((b"+" if allow else b"-") + name)

    # Formatting -------------------------------------------------------------------------------------------------------

    @property
    def command_rules(self) -> bytes:
        """The command rules that reproduce this selector, such as `-@all +get`."""
        return b" ".join([b"+@all" if self.starts_with_all else b"-@all", *self.rules])

    @property
    def key_rules(self) -> bytes:
        """The allowed key patterns as space-separated ACL rules, such as `~cache:* %R~log:*`; `~*` for all keys."""
        if self.keys is None:
            return b"~*"
        return b" ".join(_PREFIX_BY_ACCESS[access] + pattern for pattern, access in self.keys.items())

    @property
    def channel_rules(self) -> bytes:
        """The allowed channel patterns as space-separated ACL rules, such as `&news.* &chat`; `&*` for all channels."""
        return b"&*" if self.channels is None else b" ".join(b"&" + pattern for pattern in self.channels)

    @property
    def database_rules(self) -> bytes:
        """The allowed databases as an ACL rule: `alldbs`, a list such as `db=0,1`, or empty if none is allowed."""
        if self.databases is None:
            return b"alldbs"
        return b"db=" + b",".join(b"%d" % number for number in sorted(self.databases)) if self.databases else b""

    def __bytes__(self) -> bytes:
        """Return all rules as one line. `alldbs` is omitted, so that servers without database rules can read the line."""
        parts = [self.key_rules] if self.keys is None or self.keys else []
        if self.channels is not None:
            parts.append(b"resetchannels")
        if self.channels is None or self.channels:
            parts.append(self.channel_rules)
        if self.databases is not None:
            parts.append(self.database_rules or b"resetdbs")
        return b" ".join([*parts, self.command_rules])


def _parse_database_list(numbers: bytes) -> set[int]:
    """Parse the comma-separated list of a `db=0,1` rule.

    Raises: AclRuleError if an item is not an integer or is out of range.
    """
    items = numbers.split(b",")
    if not all(item.removeprefix(b"-").isdigit() for item in items):
        raise AclRuleError(SYNTAX)
    if not all(0 <= int(item) <= INT_MAX for item in items):
        raise AclRuleError(_NO_DATABASE)
    return set(map(int, items))
