"""Group logged requests into the units that a cluster routes: commands, transactions and scripts. No I/O. Hot.

MONITOR shows MULTI when it arrives, and the queued commands only when EXEC runs them, so other clients' lines come in
between. A script's commands directly follow the request that runs it.
"""

from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct

from hashslot.formats.command_table import get_command_table
from hashslot.node.persistence.records import FunctionRecord
from hashslot.node.protocol.registry import Command
from hashslot.placement.slot_loads import SlotLoads
from hashslot.plan.records import (
    SCRIPT_CLIENT,
    KeyCount,
    LoggedRequest,
    PlanError,
    SourceRecord,
    StoredKey,
)
from hashslot.plan.script_flags import NoClusterScripts

SCRIPT_COMMANDS = frozenset(("eval", "evalsha", "eval_ro", "evalsha_ro", "fcall", "fcall_ro"))
_TRANSACTION_COMMANDS = frozenset(("multi", "exec", "discard", "reset", "watch", "unwatch"))
_MAX_TRACKED = 50_000
"""The most clients with an open transaction or watched keys, and watched keys of a client. A log shows no disconnects."""


class LoggedOperation(Struct, gc=False):
    """A command, a transaction or a script.

    Attributes:
        request: The command; for a transaction, its MULTI.
        command: Its entry in the command table, or None if there is none.
        name: The name of that entry, or "".
        keys: The keys that the client has named, by which a cluster routes it.
        parts: The commands of a transaction, or those that a script ran.
        watched: The keys that the client watched for a transaction.
        is_no_cluster: Whether it runs a script that has the flag `no-cluster`.
    """

    request: LoggedRequest
    command: Command | None
    name: str
    keys: list[bytes]
    parts: list[LoggedOperation] | None = None
    watched: Sequence[bytes] = ()
    is_no_cluster: bool = False

    @property
    def request_count(self) -> int:
        """The number of requests that the client sent. A transaction has MULTI and EXEC besides its commands."""
        return len(self.parts or ()) + 2 if self.name == "multi" else 1

    def list_used_keys(self) -> list[bytes]:
        """Return each key once: those that the client has named, and then any others that a script has used."""
        if not self.parts:
            return list(dict.fromkeys(self.keys))
        used = list(self.keys)
        for part in self.parts:
            used += part.list_used_keys() if part.parts else part.keys
        return list(dict.fromkeys(used))

    def flatten(self) -> list[LoggedOperation]:
        """Return this operation, followed by all commands that ran as part of it."""
        found = [self]
        for part in self.parts or ():
            found += part.flatten() if part.parts else (part,)
        return found


def find_command(args: list[bytes]) -> Command | None:
    """Return the command or subcommand that the request `args` names, or None if the command table lacks it."""
    command = get_command_table().find(args[0])
    if command is not None and command.subcommands and len(args) > 1:
        return command.subcommands.get(args[1].lower())
    return command


def group_operations(
    records: Iterable[SourceRecord],
) -> Iterator[LoggedOperation | KeyCount | StoredKey | SlotLoads | FunctionRecord]:
    """Group the logged requests in `records` into operations: single commands, whole transactions and script calls.

    The operations are yielded in the order in which they ran. Other records are yielded unchanged.

    Raises: PlanError if a request lacks the arguments that hold its keys.
    """
    commands: dict[bytes, Command] | None = None
    transactions, no_cluster = _Transactions(), NoClusterScripts()
    script: LoggedOperation | None = None  # The last request, if it ran a script.
    is_script_pending = False
    for record in records:
        if not isinstance(record, LoggedRequest):
            if isinstance(record, FunctionRecord):
                no_cluster.add_library(record.code)
            yield record
            continue
        commands = commands or get_command_table().spellings
        args = record.args
        command = commands.get(args[0]) or find_command(args)
        if command is not None and 0 < (index := command.key_index) < len(args):
            operation = LoggedOperation(record, command, command.name, [args[index]])
            if script is None:  # The most common case.
                if not (transactions.open and transactions.queue(operation)):
                    yield operation
                continue
        else:
            operation = _create_operation(record, command, no_cluster)
        if script is not None:
            if record.client == SCRIPT_CLIENT:
                assert script.parts is not None
                script.parts.append(operation)
                continue
            if is_script_pending:
                yield script
            script = None
        if operation.name in SCRIPT_COMMANDS:
            script, operation.parts = operation, []
            is_script_pending = not transactions.queue(operation)
        elif operation.name in _TRANSACTION_COMMANDS:
            yield from transactions.apply(operation)
        elif not (transactions.open and transactions.queue(operation)):
            yield operation
    if script is not None and is_script_pending:
        yield script
    yield from transactions.open.values()


def _create_operation(request: LoggedRequest, command: Command | None, no_cluster: NoClusterScripts) -> LoggedOperation:
    """Build a `LoggedOperation` from a logged `request`, using the metadata in `command` to find its keys.

    If the request loads a script or function with the flag `no-cluster`, that is recorded in `no_cluster`.

    Raises: PlanError if a command that takes keys has too few arguments.
    """
    if command is None:
        return LoggedOperation(request, None, "", [])
    name, args = command.name, request.args
    if not command.key_index:
        if name == "script|load":
            no_cluster.add_script(args[-1])
        elif name == "function|load":
            no_cluster.add_library(args[-1])
        return LoggedOperation(request, command, name, [])
    if len(args) < command.min_args:
        raise PlanError(f"line {request.line:,} has too few arguments for {name.upper()}, so no server ran it.")
    is_no_cluster = name in SCRIPT_COMMANDS and no_cluster.is_run_by(name, args[1])
    return LoggedOperation(request, command, name, command.get_keys(args), is_no_cluster=is_no_cluster)


class _Transactions:
    """The open transaction and the watched keys of each client."""

    def __init__(self) -> None:
        """Create an empty tracker of each client's open MULTI transaction and watched keys."""
        self.open: dict[bytes, LoggedOperation] = {}
        self._watched: dict[bytes, list[bytes]] = {}

    def queue(self, operation: LoggedOperation) -> bool:
        """Append `operation` to its client's open MULTI transaction. Return False if the client has none open."""
        transaction = self.open.get(operation.request.client)
        if transaction is not None:
            assert transaction.parts is not None
            transaction.parts.append(operation)
            transaction.keys += operation.keys
        return transaction is not None

    def apply(self, operation: LoggedOperation) -> list[LoggedOperation]:
        """Update a client's transaction state for `operation`, such as MULTI, EXEC or WATCH.

        Returns the operations that are now complete. A finished transaction is returned as one operation.
        """
        client = operation.request.client
        if operation.name == "watch":
            if len(self._watched) >= _MAX_TRACKED:
                self._watched.clear()
            watched = self._watched.setdefault(client, [])
            watched += operation.keys[: _MAX_TRACKED - len(watched)]
            return [operation]
        if operation.name == "unwatch" and self.queue(operation):
            return []
        operation.watched = self._watched.pop(client, ())
        ended = self.open.pop(client, None)
        if operation.name != "multi":
            return [ended or operation]
        operation.parts = []
        self.open[client] = operation
        if ended is None and len(self.open) > _MAX_TRACKED:
            ended = self.open.pop(next(iter(self.open)))
        return [ended] if ended else []
