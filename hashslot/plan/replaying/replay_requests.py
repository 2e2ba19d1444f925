"""Decide what a replay sends for each operation of a log, and what the replies mean. No I/O.

All clients of the log share one connection per node, which keeps the order of the requests to each slot. So nothing
that a replay sends may block a connection or change its state.
"""

from collections.abc import Iterable, Iterator, Sequence
from hashlib import sha1
from typing import Any

from hashslot.client.replies import NodeReplyError, Request
from hashslot.client.retrying import RequestUnit
from hashslot.cluster.slots import key_slot
from hashslot.formats.tag_rules import TagRules
from hashslot.node.protocol.registry import Flag
from hashslot.plan.operations import SCRIPT_COMMANDS, LoggedOperation
from hashslot.plan.problems import (
    CROSS_SHARD_QUERY,
    CROSS_SLOT,
    NO_CLUSTER,
    UNDECLARED_KEYS,
    is_for_whole_database,
    locate_sort_patterns,
    needs_other_shards,
)

REDIRECT, RETRY = "redirect", "retry"
_NEVER_SENT = frozenset(("migrate", "ssubscribe", "sunsubscribe"))
"""Commands with keys that would connect to another server, or leave the connection subscribed."""
_TEMPORARY_ERRORS = ("CLUSTERDOWN", "TRYAGAIN", "LOADING", "MASTERDOWN", "READONLY", "NOREPLICAS", "UNBLOCKED", "BUSY ")
_REJECTIONS = {
    "CROSSSLOT": CROSS_SLOT,
    "option of SORT denied in Cluster mode": CROSS_SLOT,
    "non local key": UNDECLARED_KEYS,
    "hash to the same slot": UNDECLARED_KEYS,
    "'no-cluster' flag": NO_CLUSTER,
    "needs other shards": CROSS_SHARD_QUERY,
}
"""Part of an error of Redis, Valkey or hashslot -> the kind of problem. The first match is used."""
_STAND_IN_SCRIPT = b"""
local at = 1
while at <= #ARGV do
    local last = at + tonumber(ARGV[at])
    redis.call(unpack(ARGV, at + 1, last))
    at = last + 1
end"""
"""Runs the commands in ARGV, each preceded by its length, in place of a script whose source the log does not have."""
_MAX_SCRIPTS = 10_000


class ReplayUnit(RequestUnit, kw_only=True, gc=False):
    """The requests that replay an `operation` of the log, where it has `count` requests."""

    operation: LoggedOperation | None = None
    count: int = 0


class RequestBuilder:
    """Turns operations into `ReplayUnit`s, and remembers the scripts and functions that the log has loaded."""

    def __init__(self, tags: TagRules) -> None:
        """Create a builder that turns logged operations into requests to replay, renaming their keys by `tags`."""
        self._tags = tags
        self._scripts: dict[bytes, bytes] = {}
        self._libraries: dict[bytes, bytes] = {}
        self._stand_in_sha = self._add_script(_STAND_IN_SCRIPT)

    def add_library(self, code: bytes) -> None:
        """Remember the function library `code`, in place of an earlier one with the same first line, which names it."""
        self._libraries[code.partition(b"\n")[0]] = code

    def _add_script(self, source: bytes) -> bytes:
        """Remember the script `source`, and return its SHA-1."""
        sha = sha1(source, usedforsecurity=False).hexdigest().encode()
        if len(self._scripts) < _MAX_SCRIPTS:
            self._scripts[sha] = source
        return sha

    def build(self, operation: LoggedOperation) -> ReplayUnit | None:
        """Return the requests that replay the logged `operation`, or None if a replay skips it."""
        is_transaction = operation.name == "multi"
        setup: list[tuple[bytes, ...]] = []
        requests: list[Request] = []
        for command in (operation.parts or ()) if is_transaction else (operation,):
            self._learn_scripts(command)
            if _is_replayed(command, is_part=is_transaction):
                is_script = command.name in SCRIPT_COMMANDS
                requests.append(self._build_script_call(command, setup) if is_script else self._rename_keys(command))
        if not requests:
            return None
        assert operation.command is not None
        if is_transaction or operation.command.flags & Flag.BLOCKING:  # In a transaction, BLPOP returns at once.
            requests = [(b"MULTI",), *requests, (b"EXEC",)]
        elif operation.name == "watch":
            requests.append((b"UNWATCH",))
        slot = key_slot(self._tags.rename(operation.keys[0])) if operation.keys else None
        is_read = bool(operation.command.flags & Flag.READONLY) and not setup
        return ReplayUnit(slot, requests, setup, is_read=is_read, operation=operation, count=operation.request_count)

    def _learn_scripts(self, command: LoggedOperation) -> None:
        """Remember the script or library that `command` loads, if it does."""
        args = command.request.args
        if command.name in ("eval", "eval_ro"):
            self._add_script(args[1])
        elif command.name == "script|load":
            self._add_script(args[-1])
        elif command.name == "function|load":
            self.add_library(args[-1])

    def _rename_keys(self, command: LoggedOperation) -> list[bytes]:
        """Return the arguments of `command`, with hash tags in its keys."""
        args = command.request.args
        if self._tags.rules and command.command is not None:
            args = list(args)
            patterns = locate_sort_patterns(args) if command.name in ("sort", "sort_ro") else ()
            for position in {*command.command.find_key_positions(args), *patterns}:
                args[position] = self._tags.rename(args[position])
        return args

    def _build_script_call(self, script: LoggedOperation, setup: list[tuple[bytes, ...]]) -> Request:
        """Return the request that runs `script`, and add the commands that load its code to `setup`.

        In three cases, a stand-in script runs the logged commands instead: the code is unknown, the script runs a command
        such as FLUSHALL, or the tags rename one of its keys. In the last case, the real script could still take the old
        name from its arguments or from stored data.
        """
        args, calls = self._rename_keys(script), script.parts or ()
        keeps_its_keys = script.is_no_cluster or all(self._tags.rename(key) == key for call in calls for key in call.keys)
        if keeps_its_keys and not any(map(_is_administrative, calls)):
            if script.name in ("eval", "eval_ro"):
                return args
            if script.name.startswith("evalsha") and (source := self._scripts.get(args[1].lower())):
                setup.append((b"SCRIPT", b"LOAD", source))
                return args
            if script.name.startswith("fcall") and (codes := [code for code in self._libraries.values() if args[1] in code]):
                setup += [(b"FUNCTION", b"LOAD", b"REPLACE", code) for code in codes]
                return args
        setup.append((b"SCRIPT", b"LOAD", _STAND_IN_SCRIPT))
        commands = [self._rename_keys(call) for call in calls if _is_replayed(call, is_part=True)]
        packed = [item for command in commands for item in (len(command), *command)]
        return [b"EVALSHA", self._stand_in_sha, len(script.keys), *map(self._tags.rename, script.keys), *packed]


def _is_administrative(operation: LoggedOperation) -> bool:
    """Return whether `operation` is a command that a replay must not send, such as an admin command or FLUSHALL."""
    if (command := operation.command) is None:
        return False
    writes_all_keys = is_for_whole_database(command) and command.flags & Flag.WRITE
    return bool(writes_all_keys or command.flags & Flag.ADMIN or operation.name in _NEVER_SENT)


def _is_replayed(operation: LoggedOperation, *, is_part: bool) -> bool:
    """Return whether a replay sends the command `operation`: it uses data, and is not administrative.

    A query of all shards would block the connection, so it is sent only if it `is_part` of a transaction or script.
    """
    if operation.command is None or _is_administrative(operation):
        return False
    if operation.keys or operation.name == "publish" or operation.name in SCRIPT_COMMANDS:
        return True
    if needs_other_shards(operation):
        return is_part and not operation.command.flags & Flag.WRITE
    return is_for_whole_database(operation.command)


def classify_replies(unit: ReplayUnit, replies: Sequence[Any]) -> tuple[str, NodeReplyError | None]:
    """Classify the `replies` to the replayed requests in `unit`, and return (outcome, the deciding error or None).

    The outcome is `REDIRECT`, `RETRY`, the kind of problem for which the cluster has rejected the requests, or "" if they
    have run.
    """
    errors = list(_find_errors(replies))
    redirects = [error for error in errors if str(error).startswith(("MOVED ", "ASK "))]
    for error in redirects:
        if int(str(error).split()[1]) == unit.slot:
            return REDIRECT, error
    if redirects:  # The node serves the transaction's first key, but not a later one.
        return CROSS_SLOT, redirects[0]
    for error in errors:
        if str(error).startswith(_TEMPORARY_ERRORS):
            return RETRY, error
        if kind := next((kind for text, kind in _REJECTIONS.items() if text in str(error)), ""):
            return kind, error
    return "", errors[0] if errors else None


def _find_errors(replies: Iterable[Any]) -> Iterator[NodeReplyError]:
    """Yield the errors among `replies`, and among the elements of those that are arrays, as that of EXEC is."""
    for reply in replies:
        for item in reply if isinstance(reply, list) else (reply,):
            if isinstance(item, NodeReplyError):
                yield item
