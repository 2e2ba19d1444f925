"""Decide what would keep an operation from running on a cluster. No I/O."""

from collections.abc import Callable, Sequence
from functools import cache
from typing import NamedTuple

from hashslot.node.protocol.registry import Command, Flag
from hashslot.plan.operations import SCRIPT_COMMANDS, LoggedOperation

CROSS_SLOT = "cross-slot"
UNDECLARED_KEYS = "undeclared-keys"
WATCH = "watch"
DATABASE = "database"
SINGLE_NODE = "single-node"
NO_CLUSTER = "no-cluster"
CROSS_SHARD_QUERY = "cross-shard-query"
UNDECLARED_IN_SLOT = "undeclared-in-slot"
UNKNOWN_COMMAND = "unknown-command"
BROADCAST = "broadcast"
UNAVAILABLE = "unavailable"
UNAVAILABLE_IN_MULTI = "unavailable-in-multi"
TOO_MANY_ARGUMENTS = "too-many-arguments"
NO_SCRIPT_KEYS = "script-without-keys"


class ProblemKind(NamedTuple):
    """How the report explains a kind of problem. One that `is_warning` does not fail `--check`."""

    title: str
    remedy: str
    is_warning: bool = False


KINDS = {
    CROSS_SLOT: ProblemKind(
        "Keys in different slots, which a cluster rejects",
        "Give the keys of each request the same hash tag, or send one request per slot.",
    ),
    UNDECLARED_KEYS: ProblemKind(
        "Scripts that use undeclared keys, which fail if those are on another shard",
        "Pass a script's keys in KEYS, and give them the same hash tag.",
    ),
    WATCH: ProblemKind(
        "Transactions that watch a key in another slot, which may be on another shard",
        "Give watched keys the hash tag of their transaction.",
    ),
    DATABASE: ProblemKind(
        "Databases other than 0, which a cluster does not have",
        "Move those keys to database 0, under a prefix of their own.",
    ),
    SINGLE_NODE: ProblemKind(
        "Commands that would reach only one node",
        "Send {commands} to every primary, and combine the replies.",
    ),
    NO_CLUSTER: ProblemKind(
        "Scripts with the flag no-cluster, which a cluster refuses to run",
        "Make those scripts use the keys of only one slot, and remove their flag no-cluster.",
    ),
    CROSS_SHARD_QUERY: ProblemKind(
        "Search and time series commands in a transaction or script, which fail if they need other shards",
        "Send {commands} outside transactions and scripts.",
    ),
    UNAVAILABLE: ProblemKind("Commands that the target does not have", "Do without {commands} on this target."),
    UNAVAILABLE_IN_MULTI: ProblemKind(
        "Commands that the target refuses in a transaction", "Send {commands} outside transactions."
    ),
    TOO_MANY_ARGUMENTS: ProblemKind(
        "Requests with more arguments than the target accepts", "Split each large {commands} into several requests."
    ),
    NO_SCRIPT_KEYS: ProblemKind("Scripts without keys, which the target refuses", "Pass each script at least one key."),
    UNDECLARED_IN_SLOT: ProblemKind(
        "Scripts that use undeclared keys in their own slot. A key-by-key move can split such a key across two nodes, "
        "which atomic migration avoids",
        "",
        True,
    ),
    BROADCAST: ProblemKind(
        "Commands that the client must send to every primary, as RedisCluster does outside pipelines", "", True
    ),
    UNKNOWN_COMMAND: ProblemKind("Commands that hashslot does not know, whose keys were not checked", "", True),
}
SLOT_KINDS = (CROSS_SLOT, UNDECLARED_KEYS, WATCH)
"""The kinds that hash tags can fix."""
TARGET_KINDS = (UNAVAILABLE, UNAVAILABLE_IN_MULTI, TOO_MANY_ARGUMENTS, NO_SCRIPT_KEYS)
"""The kinds that only a target has, and no other cluster."""
CHECKED_WITH_ONE_KEY = frozenset(("move", "copy", "sort", "sort_ro", "multi", *SCRIPT_COMMANDS))
"""The only commands that can have a problem in database 0 although they name just one key."""
SPLIT_BY_CLIENTS = frozenset(("MGET", "MSET", "DEL", "UNLINK", "EXISTS", "TOUCH"))
"""The commands that cluster clients can split by slot."""
_BROADCAST_BY_CLIENTS = frozenset(
    ("flushall", "flushdb", "scan", "function|load", "function|delete", "function|flush", "function|restore")
)
"""The commands for all keys that redis-py and valkey-py send to every primary. That is not so for KEYS and DBSIZE."""
_LABEL_QUERIES = frozenset(("ts.mget", "ts.mrange", "ts.mrevrange", "ts.queryindex"))
_LOCAL_SEARCH_COMMANDS = ("ft.config", "ft.explain", "ft.sug", "ft.syndump")

Finding = tuple[str, LoggedOperation, Sequence[bytes]]
"""The kind of a problem, the operation or the part of it that has it, and the keys concerned."""


def find_problems(operation: LoggedOperation, used: list[bytes], find_slot: Callable[[bytes], int]) -> list[Finding]:
    """Return each reason why `operation` would fail or behave differently on a cluster, as (kind, command, keys).

    `used` has all its keys, including those that its scripts have not declared. `find_slot` maps a key to its slot. A kind
    can occur more than once, for different commands of a transaction or script.
    """
    found: list[Finding] = []
    if kind := _find_slot_problem(operation, used, find_slot):
        found.append((kind, operation, [*used, *operation.watched]))
    has_other_database = False
    for command in operation.flatten():
        if not command.keys:
            if command.command is None:
                found.append((UNKNOWN_COMMAND, command, ()))
            elif command is operation and command.name in _BROADCAST_BY_CLIENTS:
                found.append((BROADCAST, command, ()))
            elif _needs_every_shard(command):
                found.append((SINGLE_NODE, command, ()))
            elif command is not operation and needs_other_shards(command):
                found.append((CROSS_SHARD_QUERY, command, ()))
        elif command.name in ("sort", "sort_ro") and _sorts_by_other_slots(command, find_slot):
            found.append((CROSS_SLOT, command, [*command.keys, *_find_sort_patterns(command)]))
        if command.is_no_cluster:
            found.append((NO_CLUSTER, command, command.keys))
        if (command.request.database or command.name in _DATABASE_COMMANDS) and uses_other_database(command):
            has_other_database = True
    return [*found, (DATABASE, operation, used)] if has_other_database else found


def find_database(operation: LoggedOperation) -> int:
    """Return the database that `operation` selects, or else the one in which it runs."""
    args = operation.request.args
    if operation.name == "select" and args[-1].isdigit() and len(args[-1]) < 10:
        return int(args[-1])
    return operation.request.database


def choose_remedy(command: str, declares_keys: bool) -> str:
    """Return advice for the user on a cross-slot `command` that the proposed hash tags do not fix."""
    if not declares_keys:
        return "Pass the script's keys in KEYS. Without any, a client cannot choose the node."
    if command in SPLIT_BY_CLIENTS:
        return f"Send {command} once per slot. Many cluster clients can do that for you."
    if command.lower() in SCRIPT_COMMANDS:
        return "No ID ties these keys together. Put one key's ID into the others, or split the script."
    if command == "MULTI":
        return "No ID ties these keys together. Put one key's ID into the others, or use a pipeline without MULTI."
    return "No ID ties these keys together. Put one key's ID into the others, or send one request per slot."


def needs_other_shards(operation: LoggedOperation) -> bool:
    """Return whether the node that runs the command `operation` may have to wait for the other shards."""
    name = operation.name
    return name in _LABEL_QUERIES or (name.startswith("ft.") and not name.startswith(_LOCAL_SEARCH_COMMANDS))


def _find_slot_problem(operation: LoggedOperation, used: Sequence[bytes], find_slot: Callable[[bytes], int]) -> str:
    """Return how the keys of `operation` break the cluster's slot rules, such as `CROSS_SLOT`, or "" if they do not.

    `used` has all keys that it accessed, including those that a script did not declare.
    """
    if len(used) == 1 and operation.keys and not operation.watched:
        return ""
    slots = set(map(find_slot, operation.keys))
    if len(slots) > 1:
        return CROSS_SLOT
    undeclared = set(used).difference(operation.keys) if operation.parts else ()
    if not slots.issuperset(map(find_slot, undeclared)):
        return UNDECLARED_KEYS
    if slots and not slots.issuperset(map(find_slot, operation.watched)):
        return WATCH
    return UNDECLARED_IN_SLOT if undeclared else ""


_DATABASE_COMMANDS = frozenset(("select", "move", "swapdb", "copy"))


def uses_other_database(operation: LoggedOperation) -> bool:
    """Return whether the command `operation` selects, reads or writes a database other than 0."""
    args = operation.request.args
    if operation.name == "select":
        return args[1:] != [b"0"]
    if operation.name == "copy" and any(
        args[at].lower() == b"db" and args[at + 1] != b"0" for at in range(3, len(args) - 1)
    ):
        return True
    if operation.name in ("move", "swapdb"):
        return True
    command = operation.command
    return bool(operation.request.database and command and (operation.keys or is_for_whole_database(command)))


@cache
def is_for_whole_database(command: Command) -> bool:
    """Return whether `command` reads or writes all keys, as KEYS, SCAN and FLUSHALL do."""
    is_for_all_nodes = any(hint.startswith("request_policy:") for hint in command.hints)
    return is_for_all_nodes and not command.key_index and bool(command.flags & (Flag.READONLY | Flag.WRITE))


def _needs_every_shard(operation: LoggedOperation) -> bool:
    """Return whether the command `operation` concerns all keys, as SCAN does, or subscribes to keyspace notifications.

    In a cluster, such a command covers only the node that receives it.
    """
    if operation.name in ("subscribe", "psubscribe"):
        return any(channel.startswith(b"__key") for channel in operation.request.args[1:])
    return operation.command is not None and is_for_whole_database(operation.command)


def locate_sort_patterns(args: Sequence[bytes]) -> list[int]:
    """Return the positions of the BY and GET patterns that name other keys, in the `args` of SORT."""
    return [at for at in range(3, len(args)) if args[at - 1].lower() in (b"by", b"get") and b"*" in args[at]]


def _find_sort_patterns(sort: LoggedOperation) -> list[bytes]:
    """Return the BY and GET patterns of the SORT command `sort` that refer to other keys."""
    return [sort.request.args[at] for at in locate_sort_patterns(sort.request.args)]


def _sorts_by_other_slots(sort: LoggedOperation, find_slot: Callable[[bytes], int]) -> bool:
    """Return whether a BY or GET pattern of the SORT command `sort` can refer to keys outside the sorted key's slot."""
    slot = find_slot(sort.keys[0])
    names = (pattern.replace(b"*", element) for pattern in _find_sort_patterns(sort) for element in (b"0", b"1"))
    return any(find_slot(name) != slot for name in names)
