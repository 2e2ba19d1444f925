"""Applies the node's target to the application's connections. No I/O.

Each connection to a node with a target starts with `SlowPathFlags.TARGETED`, which keeps it off both fast paths. The
flag is cleared when the connection turns out to be another node's or a tool's. Any client can claim that: a target helps
with testing, and is no access control. Without a target, no connection has the flag, and nothing here runs.
"""

import re
from collections.abc import Iterable

from hashslot.cluster.slots import key_slot
from hashslot.node.base.tool_connections import ADMIN_NAME, SET_ADMIN_NAME
from hashslot.node.clients.monitors import Monitors
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandTable, unknown_subcommand_error
from hashslot.node.settings.config import Config
from hashslot.node.settings.target import Target, find_refusal
from hashslot.node.state.client import Client, SlowPathFlags

_SCRIPT_WITHOUT_KEYS = "ERR Lua scripts without any input keys are not supported."
_WHILE_WATCHING = "ERR command not supported during watch state"
_CLUSTER_RESTRICTION = re.compile(r"not allowed in cluster mode|denied in Cluster mode|hash to the same slot|non local key")
_HANDSHAKES = ((b"REPLCONF",), (b"CLUSTER", b"SYNCSLOTS"), (b"RESTORE-ASKING",), SET_ADMIN_NAME)
"""How a request begins that comes from a replica, the source of either kind of migration, or a tool."""
_HANDSHAKE_BY_COMMAND = {start[0]: [arg.upper() for arg in start] for start in _HANDSHAKES}


def get_client_target(config: Config, client: Client) -> Target | None:
    """Return the Redis service (target) whose restrictions this node imitates for `client`, or None."""
    return config.loaded_target if client.slow_path_flags & SlowPathFlags.TARGETED and client.is_application else None


def check_request(config: Config, table: CommandTable, monitors: Monitors, client: Client, args: Args) -> None:
    """Check the request `args` against the restrictions of the target, the Redis service that this node imitates.

    A client that turns out to be another node or a hashslot tool is exempted from then on.

    Raises: CommandError if the target would refuse the request. For a missing command, the message starts with Redis's own
    text, by which client libraries recognize it.
    """
    if client.name == ADMIN_NAME or _is_handshake(args):
        client.set_slow_path_flag(SlowPathFlags.TARGETED, False)
    if (target := get_client_target(config, client)) is None:
        return
    refusal = find_refusal(target, args, in_multi=bool(client.slow_path_flags & SlowPathFlags.QUEUEING))
    if refusal is None:
        _check_watch_state(target, client, args)
        return
    monitors.notify_observer(client, args)
    match refusal.kind:
        case "command":
            text = table.make_unknown_command_error(args).text.rstrip()
        case "subcommand":
            text = unknown_subcommand_error(args).text
        case "in-multi":
            text = "ERR Command not allowed inside a transaction"
        case "too-many-arguments":
            text = "ERR too many arguments"
        case "script-without-keys":
            raise CommandError(_SCRIPT_WITHOUT_KEYS)
    raise CommandError(f"{text} ({refusal.reason})")


def explain_refusal(target: Target, error: CommandError) -> str:
    """Return the restriction of `target` or of its cluster mode that `error` reports, or "" for any other error.

    The result has none of the request's values.
    """
    if isinstance(error, errors.InjectedError):
        return ""
    text = error.text.partition(" script: ")[0]
    name = re.escape(target.name)
    if found := re.search(rf"\(([A-Z][^()]* on {name}|{name} (?:accepts|allows) [^()]*)\)", text):
        return found[1]
    if text in (_SCRIPT_WITHOUT_KEYS, _WHILE_WATCHING) or _CLUSTER_RESTRICTION.search(text):
        return text.removeprefix("ERR ")
    return ""


def list_watched_keys(client: Client) -> list[bytes]:
    """Return the keys that `client` watches."""
    return [] if client.transaction is None else [key for _, key in client.transaction.watched]


def _check_watch_state(target: Target, client: Client, args: Args) -> None:
    """Raise CommandError if `target` refuses the request `args` because of the keys that `client` watches or adds."""
    name = args[0].lower()
    if client.transaction is not None and client.transaction.watched:
        names = (name, b"|".join(arg[:64] for arg in args[:2]).lower())
        if not target.unavailable_while_watching.keys().isdisjoint(names):
            raise CommandError(_WHILE_WATCHING)
    if name == b"watch" and not client.slow_path_flags & SlowPathFlags.QUEUEING:
        keys = {*list_watched_keys(client), *args[1:]}
        check_watched_slot(target, keys)
        if target.max_watched_keys is not None and len(keys) > target.max_watched_keys:
            raise CommandError(f"ERR too many watched keys ({target.name} allows {target.max_watched_keys} per connection)")


def check_watched_slot(target: Target, keys: Iterable[bytes]) -> None:
    """Raise CROSSSLOT if `target` confines WATCH and its transaction to one slot, and their `keys` are in several."""
    if target.watch_single_slot and len(set(map(key_slot, keys))) > 1:
        raise CommandError(errors.CROSS_SLOT)


def _is_handshake(args: Args) -> bool:
    """Return whether the request `args` shows that its sender is a replica, a migration's source or a hashslot tool."""
    start = _HANDSHAKE_BY_COMMAND.get(args[0].upper())
    return start is not None and [arg.upper() for arg in args[: len(start)]] == start


def close_if_replica_write(config: Config, client: Client, error: CommandError) -> bool:
    """Mark `client` for closing if its write to a replica got a READONLY `error`, and return whether it was marked.

    This applies only with `close-on-replica-write`, while a managed service is imitated for `client`, and not to errors
    that a test has injected.
    """
    is_replica_write = error.text == errors.READ_ONLY and not isinstance(error, errors.InjectedError)
    if is_replica_write and config.close_on_replica_write and get_client_target(config, client):
        client.closing = True
        return True
    return False
