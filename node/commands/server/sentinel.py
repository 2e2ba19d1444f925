"""The commands of a Sentinel endpoint for tests (`rehearse-sentinel yes`), answered from what REHEARSE MONITOR has set.

The node monitors nothing and holds no election. `hashslot.SentinelGroup` changes the roles, and updates each endpoint. To
clients it has only the commands of a Sentinel, so that an application cannot mistake it for a server.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.help import format_subcommand_help
from hashslot.node.commands.server.info_sections import format_info
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, Handler, unknown_command_error
from hashslot.node.protocol.resp import NULL_ARRAY, OK, Reply, Verbatim
from hashslot.node.rehearse.fault_injection import MonitoredInstance, MonitoredService
from hashslot.node.state.context import Context

group = CommandGroup("sentinel")

_COMMANDS = frozenset((
    "acl", "auth", "client", "command", "hello", "info", "ping", "psubscribe", "publish", "punsubscribe", "quit", "role",
    "sentinel", "shutdown", "subscribe", "unsubscribe",
))  # fmt: skip
"""The commands that a Sentinel has."""
_INFO_SECTIONS = ("server", "clients", "stats", "cpu")
_HELLO_CHANNEL = b"__sentinel__:hello"
_FIELDS_PER_INSTANCE = 6
_HELP = {
    "GET-MASTER-ADDR-BY-NAME name": "Returns the host and port of the primary.",
    "MASTERS": "Lists the state of all primaries.",
    "MASTER name": "Returns the state of the primary.",
    "REPLICAS name": "Lists the state of the replicas. SLAVES is an alias.",
    "SENTINELS name": "Lists the state of the other Sentinel endpoints.",
    "CKQUORUM name": "Checks that a majority of the endpoints is up.",
    "MYID": "Returns the ID of this endpoint.",
}


def rehearse_monitor(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE MONITOR name epoch (role host port run-id down offset) ...`: set what SENTINEL reports.

    The first instance is the primary. This endpoint itself is not listed.
    """
    rows = [args[start : start + _FIELDS_PER_INSTANCE] for start in range(4, len(args), _FIELDS_PER_INSTANCE)]
    if len(rows[-1]) != _FIELDS_PER_INSTANCE or rows[0][0] != b"master":
        raise CommandError(SYNTAX)
    instances = tuple(
        MonitoredInstance(role.decode("latin-1"), host, parse_integer(port), run_id, down == b"1", parse_integer(offset))
        for role, host, port, run_id, down, offset in rows
    )
    ctx.node.fault_injection.serve_as_sentinel(MonitoredService(args[2], parse_integer(args[3]), instances))
    return OK


def _get_service(ctx: Context) -> MonitoredService:
    """Return the monitored primary and the other instances that this Sentinel endpoint reports.

    Raises: CommandError if it has just started.
    """
    if (service := ctx.node.fault_injection.monitored) is None:
        raise CommandError("LOADING This Sentinel endpoint has not been configured yet")
    return service


@group.command(
    "SENTINEL subcommand [argument ...]",
    arity=-2,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="0.2.0",
    summary="Answers the discovery requests of Sentinel clients in tests.",
    complexity="O(N) for N instances.",
)
def sentinel(ctx: Context, args: Args) -> Reply:
    """Handle SENTINEL: answer a discovery subcommand, such as MASTERS, as a Redis Sentinel would.

    The command is unknown unless this node imitates a Sentinel for tests (`rehearse-sentinel yes`).
    """
    if not ctx.config.rehearse_sentinel:
        raise unknown_command_error(args)
    service = _get_service(ctx)
    primary = service.instances[0]
    match [args[1].upper(), *args[2:]]:
        case [b"HELP"]:
            return format_subcommand_help("SENTINEL", _HELP)
        case [b"MYID"]:
            return ctx.node.identity.run_id.encode()
        case [b"MASTERS"]:
            return [_describe(service, primary)]
        case [b"GET-MASTER-ADDR-BY-NAME" | b"GET-PRIMARY-ADDR-BY-NAME", name]:
            return [primary.host, b"%d" % primary.port] if name == service.name else NULL_ARRAY
        case [b"MASTER" | b"REPLICAS" | b"SLAVES" | b"SENTINELS" | b"CKQUORUM", name] if name != service.name:
            raise CommandError("ERR No such master with that name")
        case [b"MASTER", _]:
            return _describe(service, primary)
        case [b"REPLICAS" | b"SLAVES", _]:
            return [_describe(service, replica) for replica in _list_role(service, "slave")]
        case [b"SENTINELS", _]:
            return [_describe(service, other) for other in _list_role(service, "sentinel")]
        case [b"CKQUORUM", _]:
            usable = 1 + sum(not other.is_down for other in _list_role(service, "sentinel"))
            if usable < _get_quorum(service):
                raise CommandError(f"NOQUORUM {usable} usable Sentinels. A majority of the Sentinels is down.")
            return f"OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
        case [b"FAILOVER", *_]:
            raise CommandError("ERR This test endpoint holds no election. Call failover() on the fixture.")
    raise CommandError("ERR unknown subcommand or wrong number of arguments for this test endpoint. Try SENTINEL HELP.")


def _list_role(service: MonitoredService, role: str) -> list[MonitoredInstance]:
    """Return the instances of `service` that have `role`."""
    return [instance for instance in service.instances if instance.role == role]


def _get_quorum(service: MonitoredService) -> int:
    """Return how many Sentinels form a majority of those that monitor `service`, including this one."""
    return (len(_list_role(service, "sentinel")) + 1) // 2 + 1


def _describe(service: MonitoredService, instance: MonitoredInstance) -> dict[bytes, bytes]:
    """Return the fields that Redis Sentinel reports for `instance`. Its settings have their defaults, and its timers 0."""
    primary = service.instances[0]
    down_flags = "s_down,o_down," if instance is primary else "s_down,"
    fields: dict[str, bytes | str | int] = {
        "name": b"%b:%d" % (instance.host, instance.port) if instance.role == "slave" else instance.run_id,
        "ip": instance.host,
        "port": instance.port,
        "runid": instance.run_id,
        "flags": f"{down_flags}{instance.role},disconnected" if instance.is_down else instance.role,
        "link-pending-commands": 0,
        "link-refcount": 1,
        **dict.fromkeys(("last-ping-sent", "last-ok-ping-reply", "last-ping-reply"), 0),
        **({"s-down-time": 0} if instance.is_down else {}),
        **({"o-down-time": 0} if instance.is_down and instance is primary else {}),
        "down-after-milliseconds": 30_000,
    }
    if instance.role == "sentinel":
        fields |= {"last-hello-message": 0, "voted-leader": "?", "voted-leader-epoch": 0}
    else:
        fields |= {"info-refresh": 0, "role-reported": instance.role, "role-reported-time": 0}
    if instance is primary:
        fields |= {
            "name": service.name,
            "config-epoch": service.epoch,
            "num-slaves": len(_list_role(service, "slave")),
            "num-other-sentinels": len(_list_role(service, "sentinel")),
            "quorum": _get_quorum(service),
            "failover-timeout": 180_000,
            "parallel-syncs": 1,
        }
    elif instance.role == "slave":
        fields |= {
            "master-link-down-time": 0,
            "master-link-status": "err" if instance.is_down or primary.is_down else "ok",
            "master-host": primary.host,
            "master-port": primary.port,
            "slave-priority": 100,
            "slave-repl-offset": instance.offset,
            "replica-announced": 1,
        }
    return {name.encode(): value if isinstance(value, bytes) else str(value).encode() for name, value in fields.items()}


# The commands that a server has too -----------------------------------------------------------------------------------


def _role(handler: Handler, ctx: Context, args: Args) -> Reply:
    """Handle ROLE: reply with "sentinel" and the names of the monitored primaries."""
    return [b"sentinel", [_get_service(ctx).name]]


def _hello(handler: Handler, ctx: Context, args: Args) -> Reply:
    """Handle HELLO as a server's `handler` does, but reply with the mode "sentinel", no role and no modules."""
    reply: Any = handler(ctx, args)
    return {name: value for name, value in reply.items() if name != b"role"} | {b"mode": b"sentinel", b"modules": []}


def _publish(handler: Handler, ctx: Context, args: Args) -> Reply:
    """Handle PUBLISH: accept only the messages with which Sentinels greet each other, and ignore them."""
    if args[1] != _HELLO_CHANNEL:
        raise CommandError("ERR Only HELLO messages are accepted by Sentinel instances.")
    return 1


def _info(handler: Handler, ctx: Context, args: Args) -> Reply:
    """Handle INFO: reply with those of the requested sections that a Sentinel has."""
    named = {section.lower().decode("latin-1") for section in args[1:]}
    is_all = not named or bool(named & {"default", "all", "everything"})
    sections = [section for section in _INFO_SECTIONS if is_all or section in named]
    parts = [format_info(ctx.node, sections).encode("utf-8", "surrogateescape")] if sections else []
    if is_all or "sentinel" in named:
        parts.append(_format_sentinel_section(_get_service(ctx)))
    return Verbatim(b"\r\n".join(parts).replace(b"_mode:standalone", b"_mode:sentinel", 1))


def _format_sentinel_section(service: MonitoredService) -> bytes:
    """Return the Sentinel section of INFO."""
    primary, replicas, others = service.instances[0], _list_role(service, "slave"), _list_role(service, "sentinel")
    return (
        b"# Sentinel\r\nsentinel_masters:1\r\nsentinel_tilt:0\r\nsentinel_tilt_since_seconds:-1\r\n"
        b"sentinel_running_scripts:0\r\nsentinel_scripts_queue_length:0\r\nsentinel_simulate_failure_flags:0\r\n"
        b"master0:name=%b,status=%b,address=%b:%d,slaves=%d,sentinels=%d\r\n"
    ) % (service.name, b"odown" if primary.is_down else b"ok", primary.host, primary.port, len(replicas), len(others) + 1)


_Override = Callable[[Handler, "Context", Args], Reply]
_OVERRIDES: dict[str, _Override] = {"hello": _hello, "info": _info, "publish": _publish, "role": _role}
"""Each takes the server's handler before its own arguments."""


def _call_override(override: _Override, handler: Handler, ctx: Context, args: Args) -> Reply:
    """Run the request `args` with `override`, which imitates Sentinel's version of the command.

    Requests from the launcher that controls this node run with the normal `handler` instead.
    """
    return handler(ctx, args) if ctx.client.is_controller else override(handler, ctx, args)


def adapt_to_sentinel(groups: Sequence[CommandGroup]) -> tuple[list[CommandGroup], list[tuple[str, str]]]:
    """Adapt a server's command `groups` to a node that imitates a Sentinel.

    Returns the adapted groups, and the `rename-command` pairs that disable the commands that a Sentinel lacks.
    """
    adapted = CommandGroup("all")
    for command in (command for each in groups for command in each.commands):
        override = _OVERRIDES.get(command.name)
        adapted.commands.append(
            command if override is None else replace(command, handler=partial(_call_override, override, command.handler))
        )
    return [adapted], [(command.name, "") for command in adapted.commands if command.name not in _COMMANDS]
