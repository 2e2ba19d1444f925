"""The admission rules: whether a command may run now, wherever it comes from. No I/O.

`_find_forbidding_states` says which states of the node forbid a command with given flags. Every way of calling a command
asks it, and differs only in which states it waives and, as in Redis, in the order and wording of the errors:

    a client's request, or one being queued    `check_client`, then `find_rejection`
    EXEC                                       the same, with the combined flags of the queued commands
    a script or function                       the same, with the flags that it declares; then `check_script_start`
    a command in a script                      `check_script_call`
    the retry of a blocked command             `check_retry`

The native engine has no rules of its own: in any of these states it leaves the affected commands to this module.
`tests/system/oracle/test_admission.py` compares all combinations with real servers.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from hashslot.cluster.routing import DOWN
from hashslot.node.engine.emulation import check_allowed_in_multi
from hashslot.node.protocol import errors
from hashslot.node.protocol.database_args import DATABASE_COMMANDS, find_database_args
from hashslot.node.protocol.errors import CommandError, MissingDatabaseError
from hashslot.node.protocol.output_labels import Reveals
from hashslot.node.protocol.registry import Args, Command, Flag
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.text.numbers import parse_int

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node

# Plain ints, because IntFlag arithmetic is slow.
_UNAUTHENTICATED = int(SlowPathFlags.UNAUTHENTICATED)
_RESTRICTED = int(SlowPathFlags.RESTRICTED)
_SAVE_FAILED = int(SlowPathFlags.SAVE_FAILED)
_AOF_FAILED = int(SlowPathFlags.AOF_FAILED)
_REPLICA = int(SlowPathFlags.REPLICA)
_TOO_FEW_REPLICAS = int(SlowPathFlags.TOO_FEW_REPLICAS)
_QUEUEING = int(SlowPathFlags.QUEUEING)
_SUBSCRIBED = int(SlowPathFlags.SUBSCRIBED)
_STALE = int(SlowPathFlags.STALE)
_LOADING = int(SlowPathFlags.LOADING)
_BUSY = int(SlowPathFlags.BUSY)
_OUT_OF_MEMORY = int(SlowPathFlags.OUT_OF_MEMORY)
_REDIRECTED = int(SlowPathFlags.REDIRECTED)
_READONLY = int(SlowPathFlags.READONLY)
_MAY_LACK_DATA = int(SlowPathFlags.MAY_LACK_DATA)
_OFFSET_FROZEN = int(SlowPathFlags.OFFSET_FROZEN)
_SELECT_REFUSED = int(SlowPathFlags.SELECT_REFUSED)

_DISK_FAILED = _SAVE_FAILED | _AOF_FAILED
_UNWRITABLE = _DISK_FAILED | _TOO_FEW_REPLICAS | _REPLICA | _OFFSET_FROZEN
_RESTRICTING = _UNWRITABLE | _OUT_OF_MEMORY | _STALE | _LOADING | _BUSY | _SUBSCRIBED | _REDIRECTED | _MAY_LACK_DATA

_WRITE = int(Flag.WRITE)
_DENYOOM = int(Flag.DENYOOM)
_NOSCRIPT = int(Flag.NOSCRIPT)
_ALLOWS_STALE = int(Flag.STALE)
_ALLOWS_LOADING = int(Flag.LOADING)
_ALLOWS_BUSY = int(Flag.ALLOW_BUSY)
_READS = int(Flag.READONLY)
_REPLICATES = int(Flag.WRITE | Flag.MAY_REPLICATE)

SCRIPT_COMMANDS = frozenset(("eval", "evalsha", "fcall", "eval_ro", "evalsha_ro", "fcall_ro"))
"""The commands that run a script or function."""

_ALLOWED_WHILE_SUBSCRIBED = frozenset(
    ("subscribe", "unsubscribe", "psubscribe", "punsubscribe", "ssubscribe", "sunsubscribe", "ping", "quit", "reset")
)
"""The commands allowed to a subscribed RESP2 client, for which messages look like replies."""

_CLIENT_REPORTS = frozenset(f"client|{name}" for name in ("id", "getname", "getredir", "info", "list", "trackinginfo"))
_REPORTS = _CLIENT_REPORTS | {"acl|whoami", "config|get", "role"}
_DEBUG_REPORTS = frozenset((b"digest", b"digest-value", b"error", b"object", b"protocol", b"sleep"))

_REQUEST_ORDER = (
    _REDIRECTED, _OUT_OF_MEMORY, _SAVE_FAILED, _AOF_FAILED, _TOO_FEW_REPLICAS, _REPLICA, _SUBSCRIBED, _STALE, _LOADING,
    _BUSY, _MAY_LACK_DATA, _OFFSET_FROZEN,
)  # fmt: skip
_SCRIPT_ORDER = (_STALE, _REPLICA, _SAVE_FAILED, _AOF_FAILED, _TOO_FEW_REPLICAS, _OUT_OF_MEMORY, _OFFSET_FROZEN)
"""If several states forbid a command, the first of them gives the error."""

_ERRORS = {
    _OUT_OF_MEMORY: errors.OUT_OF_MEMORY,
    _SAVE_FAILED: errors.SAVE_FAILED,
    _REPLICA: errors.READ_ONLY,
    _STALE: errors.MASTER_DOWN,
    _LOADING: errors.LOADING,
    _MAY_LACK_DATA: DOWN.text,
    _OFFSET_FROZEN: DOWN.text,
}
_SCRIPT_START_ERRORS = {
    _STALE: "MASTERDOWN Link with MASTER is down, replica-serve-stale-data is set to 'no' and 'allow-stale' flag is not set "
    "on the script.",
    _REPLICA: "READONLY Can not run script with write flag on readonly replica",
    _SAVE_FAILED: "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. "
    "Writable scripts are blocked. Use 'no-writes' flag for read only scripts.",
    _OUT_OF_MEMORY: "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'",
}
_CONFIG_UNSAVED = "MISCONF Errors writing to the cluster config file. Check the logs, and make room on the disk."
_RESTORE_AFTER_REFUSED_SELECT = "ERR RESTORE is refused, because the SELECT before it has failed"
_NOT_ALLOWED_IN_SCRIPT = "ERR This Redis command is not allowed from script"
_STALE_IN_SCRIPT = "ERR Can not execute the command on a stale replica"
_WRITE_IN_READ_ONLY_SCRIPT = "ERR Write commands are not allowed from read-only scripts."


class Admission:
    """The executor's checks of a command against the state of the node."""

    def __init__(self, node: Node) -> None:
        """Create the object that decides whether a request may run on `node`, given its ACLs and states such as loading."""
        self._node = node

    def _find_forbidding_states(self, command: Command | None, flags: int, states: int) -> int:
        """Return the bits of `states` (loading, out of memory and so on) that forbid running a command with `flags`.

        `states` and the result are masks of `SlowPathFlags`.
        """
        forbidding = 0
        if flags & _WRITE:
            forbidding = _UNWRITABLE | _REDIRECTED
        elif flags & _READS and not states & _READONLY:
            forbidding = _REDIRECTED
        if flags & _READS and flags & _REPLICATES:
            forbidding |= _OFFSET_FROZEN  # PFCOUNT propagates its cached count.
        if flags & _DENYOOM:
            forbidding |= _OUT_OF_MEMORY
        if not flags & _ALLOWS_STALE:
            forbidding |= _STALE
        if not flags & _ALLOWS_LOADING:
            forbidding |= _LOADING
        if not flags & _ALLOWS_BUSY:
            forbidding |= _BUSY
        if command is not None and command.name == "ping":
            forbidding |= _DISK_FAILED  # So that health checks notice.
        if command is not None and command.name not in _ALLOWED_WHILE_SUBSCRIBED:
            forbidding |= _SUBSCRIBED
        if command is not None and command.reveals is not Reveals.NOTHING:
            forbidding |= _MAY_LACK_DATA
        if not self._node.config.replica_read_only:
            forbidding &= ~_REPLICA
        return forbidding & states

    def _get_error(self, state: int) -> str:
        """Return the error text for a command that the node's `state` forbids."""
        if state == _AOF_FAILED:
            return self._node.aof.write_error
        if state == _TOO_FEW_REPLICAS:
            return self._node.replication.too_few_replicas_error
        if state == _OFFSET_FROZEN and self._node.cluster is not None and self._node.cluster.is_abstaining:
            return _CONFIG_UNSAVED
        if state == _BUSY:
            return self._node.script_runner.busy_error
        if state == _REDIRECTED:
            primary = self._node.replication.replica_side
            return errors.READ_ONLY if primary is None else f"REDIRECT {primary.host}:{primary.port}"
        return _ERRORS[state]

    # Requests ---------------------------------------------------------------------------------------------------------

    def get_request_flags(self, client: Client, command: Command, args: Args) -> int:
        """Return the effective command flags of a request, which decide whether it is refused, paused or redirected.

        For a script, they follow from the flags that it declares, if any. EXEC counts as a write if any queued command
        does, and may run on a stale or loading node only if all of them may.
        """
        if command.name in SCRIPT_COMMANDS:
            return self._node.scripts.get_request_flags(command, args)
        if command.name != "exec" or client.transaction is None or client.transaction.queued is None:
            return int(command.flags)
        some, every = 0, _ALLOWS_STALE | _ALLOWS_LOADING
        for queued in client.transaction.queued:
            flags = self.get_request_flags(client, *queued)
            some, every = some | flags, every & flags
        return some & (_REPLICATES | _DENYOOM | _READS) | every

    def check_writable(self) -> None:
        """Check that the node accepts writes now, before it deletes keys on a client's behalf.

        Raises: CommandError if it would refuse DEL.
        """
        if forbidding := self._find_forbidding_states(None, _WRITE, self._node.flags.mask & _UNWRITABLE):
            raise CommandError(self._get_error(_get_first_state(forbidding, _REQUEST_ORDER)))

    def check_client(self, client: Client, command: Command, args: Args, slow_path_flags: int) -> None:
        """Check that `client` may send `command`: authentication, ACLs, the rules of MULTI, and database numbers.

        `slow_path_flags` combines the client's flags and the node's.

        Raises: CommandError if the client is unauthenticated, the command is forbidden in MULTI, the ACL denies it, or it
            would write to another database than its sender intends.
        """
        if slow_path_flags & _UNAUTHENTICATED and not command.flags & Flag.NO_AUTH:
            raise CommandError(errors.NO_AUTH)
        if slow_path_flags & _QUEUEING and not client.is_primary:
            check_allowed_in_multi(command, self._node.commands.version)
        if slow_path_flags & _RESTRICTED and not client.is_primary:
            self._node.users.check_permissions(client, command, args)
        if client.is_primary and command.name in DATABASE_COMMANDS:
            self._require_databases(command, args)
        if slow_path_flags & _SELECT_REFUSED:
            # MIGRATE sends SELECT and its RESTOREs in one pipeline. Redis stores those keys in the previous database.
            if command.name in ("restore", "restore-asking"):
                raise CommandError(_RESTORE_AFTER_REFUSED_SELECT)
            client.set_slow_path_flag(SlowPathFlags.SELECT_REFUSED, False)

    def _require_databases(self, command: Command, args: Args) -> None:
        """Check that every database number in the replicated command `args` exists on this node.

        This is done before the command is queued, because a failure inside EXEC would not stop the later commands.

        Raises: MissingDatabaseError if it names a database that this node lacks.
        """
        count = len(self._node.databases)
        for index in find_database_args(command.name, args):
            if (number := parse_int(args[index])) is not None and number >= count:
                limit = "cluster mode has only database 0" if self._node.clustered else f"`databases` is {count}"
                raise MissingDatabaseError(f"{errors.INVALID_DB}: it uses database {number}, but {limit}")

    def find_rejection(self, client: Client, command: Command, flags: int, slow_path_flags: int) -> str:
        """Return the error text (OOM, LOADING, READONLY ...) if the node's or client's state forbids a request, else "".

        `flags` come from `get_request_flags`. May evict keys to free memory.
        """
        if not slow_path_flags & _RESTRICTING or client.is_primary:
            return ""
        if slow_path_flags & _OUT_OF_MEMORY and self._node.memory.evict_if_needed():
            slow_path_flags &= ~_OUT_OF_MEMORY
        if client.resp != 2:
            slow_path_flags &= ~_SUBSCRIBED
        if command.is_forwarded and self._node.clustered and not slow_path_flags & _QUEUEING:
            slow_path_flags &= ~_REPLICA
        if slow_path_flags & _LOADING and client.is_controller and self._is_loading_aside():
            slow_path_flags &= ~_LOADING  # The fixtures set up a restarted replica while its first sync may begin.
        if slow_path_flags & _MAY_LACK_DATA and _is_repair_request(client, command):
            slow_path_flags &= ~_MAY_LACK_DATA
        states = self._find_forbidding_states(command, flags, slow_path_flags)
        if not states:
            return ""
        state = _get_first_state(states, _REQUEST_ORDER)
        return errors.ONLY_SUBSCRIBING.format(command.name) if state == _SUBSCRIBED else self._get_error(state)

    def _is_loading_aside(self) -> bool:
        """Return whether a full sync is being loaded into temporary databases, which no command can disturb."""
        side = self._node.replication.replica_side
        return side is not None and side.load_progress is not None and not side.is_loading

    def check_retry(self, client: Client, command: Command, args: Args) -> None:
        """Check that a blocked request may run again. It only moves or removes data, so it needs no free memory.

        Raises: CommandError if the ACL or the node's state now forbids it.
        """
        if client.slow_path_flags & _RESTRICTED:
            self._node.users.check_permissions(client, command, args)
        if rejection := self.find_rejection(client, command, command.flags, self._node.flags.mask & (_UNWRITABLE | _STALE)):
            raise CommandError(rejection)

    # Scripts ----------------------------------------------------------------------------------------------------------

    def _get_script_states(self, client: Client) -> int:
        """Return the node's current states that can refuse a script of `client` or its commands, as `SlowPathFlags`.

        Examples are being read-only, stale or out of memory. No keys are evicted to make room.
        """
        if client.is_primary:
            return 0
        return self._node.flags.mask & (_UNWRITABLE | _STALE) | (_OUT_OF_MEMORY if self._node.memory.is_full else 0)

    def check_script_start(self, client: Client, flags: int | None, *, read_only: bool) -> None:
        """Check that a script may start. Its request has been admitted, but a transaction may have changed the state since.

        Args:
            flags: The command flags that the script's own flags imply, or None if it declares none.
            read_only: It was sent with EVAL_RO, EVALSHA_RO or FCALL_RO.

        Raises: CommandError if it may not start.
        """
        states = self._get_script_states(client)
        if flags is None:
            if states & _STALE:
                raise CommandError(errors.MASTER_DOWN)
            return
        states = self._find_forbidding_states(None, flags, states)
        if read_only and flags & _WRITE and not states & (_STALE | _REPLICA | _DISK_FAILED):
            raise CommandError("ERR Can not execute a script with write flag using *_ro command.")
        if states:
            state = _get_first_state(states, _SCRIPT_ORDER)
            raise CommandError(_SCRIPT_START_ERRORS.get(state) or self._get_error(state))

    def check_script_call(
        self, client: Client, command: Command, args: Args, *, read_only: bool, allow_oom: bool, has_written: bool
    ) -> None:
        """Check that the running script of `client` may call `command`.

        Args:
            read_only: The script declares `no-writes`, or was sent with EVAL_RO, EVALSHA_RO or FCALL_RO.
            allow_oom: The script declares flags, so that memory was checked when it started, or need not be.
            has_written: The script has written. No state may refuse its other writes then, which would leave it half done.

        Raises: CommandError if it may not.
        """
        flags = int(command.flags)
        if flags & _NOSCRIPT and not (self._node.debug.disable_deny_scripts and _is_report(command, args)):
            raise CommandError(_NOT_ALLOWED_IN_SCRIPT)
        states = self._get_script_states(client)
        if states:
            waived = _UNWRITABLE | _OUT_OF_MEMORY if has_written else _OUT_OF_MEMORY if allow_oom else 0
            states = self._find_forbidding_states(None, flags, states) & ~waived
        if states & _STALE:
            raise CommandError(_STALE_IN_SCRIPT)
        if client.slow_path_flags & _RESTRICTED:
            self._node.users.check_script_permissions(client, command, args, self._node.script_runner.command_name)
        if read_only and flags & _REPLICATES:
            raise CommandError(_WRITE_IN_READ_ONLY_SCRIPT)
        if states:
            raise CommandError(self._get_error(_get_first_state(states, _SCRIPT_ORDER)))


def _get_first_state(states: int, order: Sequence[int]) -> int:
    """Return the first flag in `order` that is set in the bitmask `states`."""
    return next(state for state in order if state & states)


def _is_report(command: Command, args: Args) -> bool:
    """Return whether a `noscript` command changes nothing, so that DEBUG SET-DISABLE-DENY-SCRIPTS may allow it.

    The others could start a second script, reload the data or take over the connection in the middle of a script.
    """
    return command.name in _REPORTS or (command.name == "debug" and args[1].lower() in _DEBUG_REPORTS)


def is_slot_assignment(queued: Sequence[tuple[Command, Args]]) -> bool:
    """Return whether the `queued` commands only change the cluster's state, as in `redis-cli --cluster fix`."""
    commands = [command for command, _ in queued]
    return bool(commands) and all(each.name.startswith("cluster|") and each.reveals is Reveals.NOTHING for each in commands)


def _is_repair_request(client: Client, command: Command) -> bool:
    """Return whether a primary that may lack data admits `command`, because tools need it to replace lost shards."""
    if command.name == "exec":
        return client.transaction is not None and is_slot_assignment(client.transaction.queued or ())
    return command.name in ("cluster|countkeysinslot", "cluster|getkeysinslot")  # They refuse its own slots themselves.
