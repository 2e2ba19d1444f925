"""Command metadata, declared beside each handler: everything that COMMAND reports, the executor checks and routing needs.

    group = CommandGroup("string")

    @group.command("GET key", arity=2, flags=Flag.READONLY | Flag.FAST, keys=KEY_READ, since="1.0.0",
                   complexity="O(1)", summary="Returns the string value of a key.")
    def get(ctx: Context, args: Args) -> Reply: ...

The syntax line names the command, and COMMAND DOCS derives the argument descriptions from it. The fields are defined at
https://redis.io/docs/reference/command-tips/ and /key-specs/, and in Redis's `src/commands/README.md`.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from copy import copy
from dataclasses import dataclass, field
from enum import IntFlag
from operator import attrgetter
from typing import Any

from msgspec import Struct

from hashslot.cluster.slots import key_slot
from hashslot.node.base.version import Version, is_later
from hashslot.node.native.boundary import shared_slots
from hashslot.node.native.choice import prefer_native
from hashslot.node.protocol.changes import Change
from hashslot.node.protocol.errors import CommandError, arity_error
from hashslot.node.protocol.histogram import LatencyHistogram
from hashslot.node.protocol.output_labels import ANY_SLOT, Reveals
from hashslot.node.protocol.resp import Reply

_CALLS = attrgetter("calls")
_NSEC = attrgetter("nsec")
_MAX_COUNT_DIGITS = 20  # Enough for 64 bits. `int` raises on thousands of digits.

Args = list[bytes]
"""A request as sent. args[0] is the command name, and args[1] the subcommand name, if any."""

Handler = Callable[[Any, Args], Reply]
"""Takes the `Context` and the request. The context is Any because handlers differ in how much of the node they see."""
KeyFinder = Callable[[Args], list[int]]
"""Returns the positions of the keys in a request, for commands whose key specs cannot express them."""


class Flag(IntFlag):
    """Command flags, named as COMMAND INFO prints them (lower case)."""

    NONE = 0
    WRITE = 1 << 0
    READONLY = 1 << 1
    DENYOOM = 1 << 2
    ADMIN = 1 << 3
    PUBSUB = 1 << 4
    NOSCRIPT = 1 << 5
    BLOCKING = 1 << 6
    LOADING = 1 << 7
    STALE = 1 << 8
    SKIP_MONITOR = 1 << 9
    SKIP_SLOWLOG = 1 << 10
    ASKING = 1 << 11
    FAST = 1 << 12
    NO_AUTH = 1 << 13
    MAY_REPLICATE = 1 << 14
    NO_MULTI = 1 << 15
    MOVABLEKEYS = 1 << 16
    ALLOW_BUSY = 1 << 17
    NO_MANDATORY_KEYS = 1 << 18
    NO_ASYNC_LOADING = 1 << 19
    PROTECTED = 1 << 20


_IMPLIED_CATEGORIES = (
    (int(Flag.WRITE), "write"),
    (int(Flag.READONLY), "read"),
    (int(Flag.ADMIN), "admin"),
    (int(Flag.ADMIN), "dangerous"),
    (int(Flag.PUBSUB), "pubsub"),
    (int(Flag.FAST), "fast"),
    (int(Flag.BLOCKING), "blocking"),
)
"""The ACL categories that follow from a command's flags."""

_UNFLAGGED_READS = frozenset(
    ("function|list", "function|dump", "function|stats", "cluster|countkeysinslot", "cluster|getkeysinslot",
     "cluster|slot-stats", "memory|stats", "ft._gather")
)  # fmt: skip
"""The commands that read the data, but have neither keys nor the `readonly` flag."""


class KeySpec(Struct, frozen=True):
    """A Redis key specification: where a request's keys are, and how they are accessed.

    Attributes:
        flags: The access flags as COMMAND INFO prints them, such as "RW access update".
        begin: The start position. With `keyword`, the position from which to search for it; the start is just after it.
        last, step, limit: The range of keys. `last` is relative to the start, or to the end of the request if negative.
        count_at: If set, the number of keys is given by the argument at this offset from the start, instead of a range.
        first_at: With `count_at`, the offset of the first key from the start.
    """

    flags: str
    begin: int = 1
    last: int = 0
    step: int = 1
    limit: int = 0
    keyword: str = ""
    count_at: int | None = None
    first_at: int = 1
    notes: str = ""
    incomplete: bool = False
    unknown: bool = False
    """The key positions cannot be described by a spec. The command's `find_keys` may be able to find them."""

    def find_positions(self, args: Args) -> list[int]:
        """Return the positions of the keys in `args`; empty if this spec finds none or the key count is invalid."""
        begin = self._find_start(args)
        if self.unknown or begin is None or begin >= len(args):
            return []
        if self.count_at is not None:
            return self._find_counted_positions(args, begin)
        if self.last >= 0:
            last = begin + self.last
        elif self.limit > 1:
            last = begin + (len(args) - begin) // self.limit + self.last
        else:
            last = len(args) + self.last
        return [index for index in range(begin, last + 1, self.step) if index < len(args)]

    def _find_start(self, args: Args) -> int | None:
        """Return the index in `args` at which this key spec's keys (or their count) begin.

        That is a fixed index, or the one after the spec's keyword, such as STREAMS. Return None if the keyword is
        absent.
        """
        if not self.keyword:
            return self.begin
        keyword = self.keyword.encode()
        positions = range(self.begin, len(args)) if self.begin > 0 else range(len(args) + self.begin, 0, -1)
        return next((index + 1 for index in positions if args[index].upper() == keyword), None)

    def _find_counted_positions(self, args: Args, begin: int) -> list[int]:
        """Return the indexes of the keys in `args`, for a command that gives their number in a `numkeys` argument.

        `begin` is the index at which this key spec starts. The list is empty if `numkeys` is invalid or too large.
        """
        assert self.count_at is not None
        count_index = begin + self.count_at
        if count_index >= len(args) or not args[count_index].isdigit() or len(args[count_index]) > _MAX_COUNT_DIGITS:
            return []
        first = begin + self.first_at
        last = first + (int(args[count_index]) - 1) * self.step
        return list(range(first, last + 1, self.step)) if last < len(args) else []


KEY_READ = (KeySpec("RO access"),)
"""One key, the first argument, whose value is read."""
KEY_METADATA = (KeySpec("RO"),)
"""One key, the first argument, of which only metadata is read."""
KEY_UPDATE = (KeySpec("RW update"),)
KEY_ACCESS_UPDATE = (KeySpec("RW access update"),)
KEY_ACCESS_DELETE = (KeySpec("RW access delete"),)
KEY_INSERT = (KeySpec("RW insert"),)
KEY_DELETE = (KeySpec("RW delete"),)
KEY_OVERWRITE = (KeySpec("OW update"),)


@shared_slots("COMMAND", "handler calls nsec rejected failed native_calls declined_for_request declined_for_memory")
@dataclass(slots=True, eq=False)
class Command:
    """One command or subcommand: its handler, metadata and call statistics. Created by `CommandGroup.command`.

    Attributes:
        name: Lower case; "client|kill" for a subcommand.
        arity: As in Redis: includes the command name, and a negative value is a minimum.
        history: (version, change) pairs.
        hints: Command tips, as COMMAND INFO prints them.
        redis_since: The first Redis version that has the command, or `NOT_IN_REDIS`, if `since` is another server's.
        valkey_since: The first Valkey version that has the command, unless Valkey lacks it or has it from Redis 7.2.
        changes: What an emulated version may lack, oldest first (`changes.py`).
        is_always_accepted: It also works under an emulated version that does not list it, as when nodes send it.
        is_forwarded: In a cluster, its handler has primaries make the write, so a replica accepts it too.
        as_of: The emulated version, if this is only the command's description in that version.
    """

    name: str
    handler: Handler
    arity: int
    flags: Flag
    group: str
    since: str
    summary: str
    complexity: str
    syntax: str
    keys: tuple[KeySpec, ...] = ()
    acl: tuple[str, ...] = ()
    hints: tuple[str, ...] = ()
    history: tuple[tuple[str, str], ...] = ()
    deprecated_since: str = ""
    replaced_by: str = ""
    find_keys: KeyFinder | None = None
    subcommands: dict[bytes, Command] = field(default_factory=dict)
    redis_since: str = ""
    valkey_since: str = ""
    changes: tuple[Change, ...] = ()
    is_always_accepted: bool = False
    is_forwarded: bool = False
    as_of: Version | None = None

    check: Callable[[Any, Args], None] | None = None
    """Raises CommandError for a request that must not reach the handler (`commands/repeat_checks.py`). A request from this
    node's primary has been accepted there, and one with fewer than `checked_args_min` arguments needs no check."""
    checked_args_min: int = 1 << 30

    min_args: int = 0
    max_args: int = 0
    key_index: int = 0
    """The position of the only key; 0 if the command has no keys; -1 if `get_keys` must be called."""
    key_slice: slice | None = None
    """The keys as a slice of the request, if they form one simple range."""

    is_constant_time: bool = False
    """The command is fast for any data size, so consecutive calls may be timed together."""
    reveals: Reveals = Reveals.WRITE
    """The most that its reply reveals about the data. Those of PING, PUBLISH, INFO and CLUSTER NODES reveal nothing."""
    reads_one_slot: bool = False
    """It is a read that sees only the slot of its keys. Scripts and CLUSTERSCAN can see others."""

    calls: int = 0
    native_calls: int = 0
    """The part of `calls` that the native engine has completed."""
    declined_for_request: int = 0
    """How often the request has left the fast path, because its reply is an error or its handler has used the node."""
    declined_for_memory: int = 0
    """The same because Python must evict, or an allocation has failed."""
    nsec: int = 0
    rejected: int = 0
    failed: int = 0
    histogram: LatencyHistogram | None = None
    """The latency histogram, created on the first call."""

    def __post_init__(self) -> None:
        """Precompute what the executor needs for each request: the allowed argument counts, and where the keys are."""
        self.is_constant_time = Flag.FAST in self.flags or self.name == "set"
        self.reveals = self._choose_label()
        self.min_args = abs(self.arity)
        self.max_args = self.arity if self.arity > 0 else 1 << 62
        if not self.keys and self.find_keys is None:
            return
        self.key_index = -1
        self.reads_one_slot = self.reveals is Reveals.READ and self.group not in ("scripting", "cluster")
        if self.find_keys is None and len(self.keys) == 1:
            spec = self.keys[0]
            if spec.keyword or spec.count_at is not None or spec.incomplete or spec.limit > 1:
                return
            if spec.last == 0:
                self.key_index = spec.begin
            else:
                end = spec.begin + spec.last + 1 if spec.last > 0 else spec.last + 1
                self.key_slice = slice(spec.begin, end or None, spec.step)

    def _choose_label(self) -> Reveals:
        """Return whether this command's reply exposes a write, a read or no data, judging by its flags and keys."""
        if Flag.PUBSUB in self.flags:
            return Reveals.NOTHING
        if Flag.READONLY in self.flags or self.name in _UNFLAGGED_READS:
            return Reveals.READ
        if Flag.WRITE in self.flags or Flag.MAY_REPLICATE in self.flags or self.name == "exec":
            return Reveals.WRITE
        return Reveals.READ if self.keys or self.find_keys is not None else Reveals.NOTHING

    @property
    def name_length(self) -> int:
        """The number of arguments that name the command: 2 for a subcommand, and otherwise 1."""
        return 1 + self.name.count("|")

    def get_or_create_histogram(self) -> LatencyHistogram:
        """Return this command's latency histogram, creating it on first use."""
        if self.histogram is None:
            self.histogram = LatencyHistogram()
        return self.histogram

    def allows(self, args: Args) -> bool:
        """Return whether the request has a valid number of arguments."""
        return self.min_args <= len(args) <= self.max_args

    def check_arity(self, args: Args) -> None:
        """Raise CommandError if the request has too few or too many arguments."""
        if not self.min_args <= len(args) <= self.max_args:
            raise arity_error(self.name)

    def find_key_positions(self, args: Args) -> list[int]:
        """Return the positions of all keys in a request, in key spec order."""
        if self.find_keys is not None:
            return self.find_keys(list(args))  # Compiled functions take no subclass of list.
        return [index for spec in self.keys for index in spec.find_positions(args)]

    def get_keys(self, args: Args) -> list[bytes]:
        """Return all keys of a request."""
        if self.key_index > 0:
            return [args[self.key_index]]
        if self.key_slice is not None:
            return args[self.key_slice]
        return [args[index] for index in self.find_key_positions(args)]

    def find_read_slot(self, args: Args) -> int:
        """Return the only slot that the request `args` reads, or `ANY_SLOT`."""
        keys = self.get_keys(args) if self.reads_one_slot and self.allows(args) else ()
        return key_slot(keys[0]) if keys else ANY_SLOT

    def get_categories(self) -> list[str]:
        """Return the declared ACL categories and those implied by the flags, each with "@" as in COMMAND INFO."""
        names = list(self.acl)
        flags = int(self.flags)  # IntFlag arithmetic is slow.
        names += [name for flag, name in _IMPLIED_CATEGORIES if flags & flag and name not in names]
        if "scripting" in names and "read" in names:
            names.remove("read")  # As in Redis, @read does not permit running scripts.
        if not flags & int(Flag.FAST):
            names.append("slow")
        return ["@" + name for name in names]


_GROUP_CATEGORIES = (
    {"generic": ("keyspace",)}
    | {name: (name,) for name in ("string", "hash", "list", "set", "bitmap", "hyperloglog", "stream", "geo", "connection")}
    | {"sorted-set": ("sortedset",)}
)


class CommandGroup:
    """The commands declared in one module. `name` is the Redis command group: string, hash, generic, server and so on."""

    def __init__(self, name: str) -> None:
        """Create an empty collection of command declarations. `name` is the Redis command group, such as "string" or
        "hash".
        """
        self.name = name
        self.commands: list[Command] = []

    def command(
        self,
        syntax: str,
        *,
        arity: int,
        flags: Flag = Flag.NONE,
        since: str,
        summary: str,
        complexity: str = "O(1)",
        keys: tuple[KeySpec, ...] = (),
        acl: tuple[str, ...] | None = None,
        hints: tuple[str, ...] = (),
        history: tuple[tuple[str, str], ...] = (),
        deprecated_since: str = "",
        replaced_by: str = "",
        find_keys: KeyFinder | None = None,
        redis_since: str = "",
        valkey_since: str = "",
        changes: tuple[Change, ...] = (),
        is_always_accepted: bool = False,
        is_forwarded: bool = False,
        of: str = "",
    ) -> Callable[[Handler], Handler]:
        """Return a decorator that registers a handler as a command of this group.

        The command's name is taken from `syntax`, and most other arguments are what COMMAND INFO and COMMAND DOCS
        report. For a subcommand, `of` names the container: of="CLIENT" with the syntax "CLIENT KILL ...". `acl` lists
        the categories beyond those implied by `flags`; None uses the group's defaults. `find_keys` locates keys that
        the specs in `keys` cannot describe.
        """
        tokens = syntax.split()
        name = f"{tokens[0]}|{tokens[1]}".lower() if of else tokens[0].lower()

        has_movable_keys = find_keys is not None or any(item.count_at is not None for item in keys)

        def declare(handler: Handler) -> Handler:
            """Register `handler` in the group, or a subcommand in its container, and return it unchanged."""
            declared = Command(
                name=name,
                handler=handler,
                arity=arity,
                flags=flags | Flag.MOVABLEKEYS if has_movable_keys else flags,
                group=self.name,
                since=since,
                summary=summary,
                complexity=complexity,
                syntax=syntax,
                keys=keys,
                acl=_GROUP_CATEGORIES.get(self.name, ()) if acl is None else acl,
                hints=hints,
                history=history,
                deprecated_since=deprecated_since,
                replaced_by=replaced_by,
                find_keys=find_keys,
                redis_since=redis_since,
                valkey_since=valkey_since,
                changes=changes,
                is_always_accepted=is_always_accepted,
                is_forwarded=is_forwarded,
            )
            if of:
                parent = next(item for item in self.commands if item.name == of.lower())
                parent.subcommands[tokens[1].lower().encode()] = declared
            else:
                self.commands.append(declared)
            return handler

        return declare

    def container(
        self,
        name: str,
        *,
        since: str,
        summary: str,
        acl: tuple[str, ...] | None = None,
        redis_since: str = "",
        valkey_since: str = "",
    ) -> None:
        """Declare a command that has only subcommands, such as CLIENT or CONFIG.

        Calling it without one is an arity error.
        """

        def unreachable(ctx: object, args: Args) -> Reply:
            """Raise the arity error. This is the placeholder handler of a command, such as CLIENT, that
            needs a subcommand.
            """
            raise arity_error(name.lower())

        declare = self.command(
            name,
            arity=-2,
            since=since,
            summary=summary,
            complexity="Depends on the subcommand.",
            acl=acl,
            redis_since=redis_since,
            valkey_since=valkey_since,
        )
        declare(unreachable)


def _sum_call_stats(commands: tuple[Command, ...]) -> tuple[int, int]:
    """Return the calls and the nanoseconds of `commands` in total."""
    return sum(map(_CALLS, commands)), sum(map(_NSEC, commands))


def _list_used_commands(commands: tuple[Command, ...]) -> list[Command]:
    """Return those of `commands` that have been called or rejected."""
    return [command for command in commands if command.calls or command.rejected or command.failed]


list_used_commands = prefer_native("list_used_commands", _list_used_commands)
sum_call_stats = prefer_native("sum_call_stats", _sum_call_stats)


class CommandTable:
    """All commands by name. Lookup uses the name as sent; mixed-case spellings are cached on first use, up to a limit."""

    _SPELLINGS_MAX = 4096

    version: Version | None = None
    """The version that clients see. Only an `EmulatedCommandTable` has one."""

    def __init__(self, groups: Iterable[CommandGroup]) -> None:
        """Index the commands of all `groups` by name.

        Raises: ValueError if a command is declared twice.
        """
        self.by_name: dict[bytes, Command] = {}
        for group in groups:
            for command in group.commands:
                name = command.name.encode()
                if name in self.by_name:
                    raise ValueError(f"command {command.name} is declared twice")
                self.by_name[name] = command
        self.declared = self.by_name
        """The commands by their original names, ignoring `rename-command`."""
        self.original_names: dict[bytes, bytes] = {}
        """For each name introduced by `rename-command`, the command's original name."""
        self._all = tuple(self.iter_with_subcommands())
        self.spellings = self._build_spellings()
        """The executor's first lookup table. It omits container commands, whose subcommand must be resolved."""

    def _build_spellings(self) -> dict[bytes, Command]:
        """Return the executor's fast lookup table: each command by its lower-case and its upper-case name.

        Commands that need resolving, or were renamed by `rename-command`, are left out.
        """
        return {
            name: command
            for key, command in self.by_name.items()
            if not self._needs_resolving(command) and key not in self.original_names
            for name in (key, key.upper())
        }

    def _needs_resolving(self, command: Command) -> bool:
        """Return whether a request for `command` needs more than a lookup by name, which is so if it has subcommands."""
        return bool(command.subcommands)

    def with_renames(self, names: Sequence[tuple[str, str]]) -> CommandTable:
        """Return a table with the `rename-command` pairs (old, new) in `names` applied in order. This table is unchanged.

        An empty new name disables a command.
        """
        if not names:
            return self
        table = copy(self)
        table.by_name = dict(self.by_name)
        for old, new in names:
            command = table.by_name.pop(old.lower().encode("utf-8", "surrogateescape"))
            if new:
                table.by_name[new.lower().encode("utf-8", "surrogateescape")] = command
        table.original_names = {
            name: entry.name.encode() for name, entry in table.by_name.items() if name != entry.name.encode()
        }
        table._all = tuple(table.iter_with_subcommands())
        table.spellings = table._build_spellings()
        return table

    @property
    def has_renames(self) -> bool:
        """Whether `rename-command` is in effect, so that requests must go through `restore_original_name` first."""
        return self.by_name is not self.declared

    def restore_original_name(self, args: Args) -> Args:
        """Return the request `args` with the command's original name, if the client used one from `rename-command`.

        Replicas know only the original name.

        Raises: CommandError if clients cannot use the name in `args`: it is unknown, or was renamed away.
        """
        name = args[0].lower()
        if name not in self.by_name:
            raise self.make_unknown_command_error(args)
        return [self.original_names[name], *args[1:]] if name in self.original_names else args

    def __iter__(self) -> Iterator[Command]:
        """Iterate over the top-level commands, without their subcommands."""
        return iter(self.by_name.values())

    def iter_with_subcommands(self) -> Iterator[Command]:
        """Iterate over all commands, each followed by its subcommands."""
        for command in self:
            yield command
            yield from command.subcommands.values()

    def count_calls(self) -> int:
        """Return the total number of command calls since startup or CONFIG RESETSTAT."""
        return sum_call_stats(self._all)[0]

    def sum_stats(self) -> tuple[int, int]:
        """Return `count_calls()`, and the nanoseconds that those calls took."""
        return sum_call_stats(self._all)

    def list_used(self) -> list[Command]:
        """Return the commands and subcommands that have been called or rejected since startup or CONFIG RESETSTAT."""
        return list_used_commands(self._all)

    def reset_stats(self) -> None:
        """Reset the call statistics of all commands."""
        for command in self.iter_with_subcommands():
            command.calls = command.native_calls = command.nsec = command.rejected = command.failed = 0
            command.declined_for_request = command.declined_for_memory = 0
            if command.histogram is not None:
                command.histogram.clear()

    def get_label(self, args: Args) -> Reveals:
        """Return whether the reply to `args` may expose a write, a read or no data. An unknown command counts as a write."""
        command = self._find_as_sent(args)
        return Reveals.WRITE if command is None else command.reveals

    def find_read_slot(self, args: Args) -> int:
        """Return the only slot that the request `args` reads, or `ANY_SLOT`."""
        command = self._find_as_sent(args)
        return ANY_SLOT if command is None else command.find_read_slot(args)

    def _find_as_sent(self, args: Args) -> Command | None:
        """Return the command or subcommand that a client's request names, after `rename-command`, or None."""
        command = self.spellings.get(args[0]) or self.by_name.get(args[0].lower())
        if command is not None and command.subcommands and len(args) > 1:
            return command.subcommands.get(args[1].lower())
        return command

    def find(self, name: bytes) -> Command | None:
        """Return the top-level command called `name` (case-insensitive, ignoring `rename-command`), or None.

        Also caches this exact spelling for the executor's fast lookup.
        """
        key = name.lower()
        command = self.declared.get(key)
        is_cacheable = command is not None and not self._needs_resolving(command) and self.by_name.get(key) is command
        if command is not None and is_cacheable and len(self.spellings) < self._SPELLINGS_MAX:
            self.spellings[name] = command
        return command

    def resolve(self, args: Args) -> Command:
        """Return the command or subcommand that a request names.

        Raises: CommandError, with Redis's text, if there is none.
        """
        command = self.find(args[0])
        if command is None:
            raise unknown_command_error(args)
        if not command.subcommands or len(args) < 2:
            return command
        subcommand = command.subcommands.get(args[1].lower())
        if subcommand is None:
            raise unknown_subcommand_error(args)
        return subcommand

    def find_by_full_name(self, name: bytes) -> Command | None:
        """Return the command with a full name as COMMAND INFO takes it, such as "config|get", or None."""
        parent, _, child = name.lower().partition(b"|")
        command = self.by_name.get(parent)
        return command.subcommands.get(child) if command is not None and child else command

    # What clients see. `EmulatedCommandTable` overrides the first four methods. ---------------------------------------

    def describe(self, command: Command) -> Command | None:
        """Return `command` with the metadata that clients see, or None if it is hidden from them."""
        return command

    def resolve_in_version(self, args: Args) -> Command:
        """Return the command or subcommand that the request `args` names. The caller must check the arity.

        `EmulatedCommandTable` overrides this to hide the commands that its version lacks.
        """
        return self.resolve(args)

    def make_unknown_command_error(self, args: Args) -> CommandError:
        """Return the error for the request `args`, whose command is unknown."""
        return unknown_command_error(args)

    def list_described(self) -> list[Command]:
        """Return the top-level commands that are visible to clients, with the metadata that clients see."""
        return list(filter(None, map(self.describe, self)))

    def find_described(self, name: bytes) -> Command | None:
        """Return the command called `name`, such as "config|get", with the metadata that clients see, or None.

        If a version before Redis 7 is emulated, subcommands cannot be found by name.
        """
        parent, _, child = name.lower().partition(b"|")
        command = self.describe(self.by_name[parent]) if parent in self.by_name else None
        if command is None or not child:
            return command
        return None if is_later("7.0.0", self.version) else command.subcommands.get(child)


def format_c_string(text: bytes, limit: int) -> str:
    """Decode at most `limit` bytes of `text`, stopping at the first NUL byte as C's printf does."""
    return text[:limit].partition(b"\0")[0].decode("utf-8", "surrogateescape")


def unknown_command_error(args: Args) -> CommandError:
    """Return Redis's "unknown command" error, with up to 128 bytes of the name and 128 bytes of arguments."""
    quoted_args = ""
    for arg in args[1:]:
        if len(quoted_args) >= 128:
            break
        quoted_args += f"'{format_c_string(arg, 128 - len(quoted_args))}' "
    return CommandError(f"ERR unknown command '{format_c_string(args[0], 128)}', with args beginning with: {quoted_args}")


def unknown_subcommand_error(args: Args) -> CommandError:
    """Return Redis's "unknown subcommand" error."""
    name = args[0].upper().decode("utf-8", "surrogateescape")
    return CommandError(f"ERR unknown subcommand '{format_c_string(args[1], 128)}'. Try {name} HELP.")
