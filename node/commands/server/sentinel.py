"""SENTINEL for tests of Sentinel clients: the discovery subcommands, answered from what REHEARSE MONITOR has set.

The node monitors nothing and holds no election. `hashslot.SentinelGroup` changes the roles, and updates each endpoint.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.clients.fault_injection import MonitoredInstance, MonitoredService
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.help import format_subcommand_help
from hashslot.node.engine.errors import SYNTAX, CommandError
from hashslot.node.engine.registry import Args, unknown_command_error
from hashslot.node.engine.resp import NULL_ARRAY, OK, Reply

if TYPE_CHECKING:
    from hashslot.node.engine.context import Context

_FIELDS_PER_INSTANCE = 5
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
    """Handle `REHEARSE MONITOR name epoch (role host port run-id down) ...`: set what SENTINEL reports.

    The first instance is the primary. This endpoint itself is not listed.
    """
    rows = [args[start : start + _FIELDS_PER_INSTANCE] for start in range(4, len(args), _FIELDS_PER_INSTANCE)]
    if len(rows[-1]) != _FIELDS_PER_INSTANCE or rows[0][0] != b"master":
        raise CommandError(SYNTAX)
    instances = tuple(
        MonitoredInstance(role.decode("latin-1"), host, parse_integer(port), run_id, down == b"1")
        for role, host, port, run_id, down in rows
    )
    ctx.node.fault_injection.serve_as_sentinel(MonitoredService(args[2], parse_integer(args[3]), instances))
    return OK


def sentinel(ctx: Context, args: Args) -> Reply:
    """Handle SENTINEL on a node that serves as a Sentinel endpoint. On any other node, the command is unknown."""
    service = ctx.node.fault_injection.monitored
    if service is None:
        raise unknown_command_error(args)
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
    """Return the size of a majority of the endpoints, counting this one."""
    return (len(_list_role(service, "sentinel")) + 1) // 2 + 1


def _describe(service: MonitoredService, instance: MonitoredInstance) -> dict[bytes, bytes]:
    """Return the fields that Redis Sentinel reports for `instance`, without its timers and counters."""
    primary = service.instances[0]
    down_flags = "s_down,o_down," if instance is primary else "s_down,"
    fields: dict[str, bytes | str | int] = {
        "name": b"%b:%d" % (instance.host, instance.port) if instance.role == "slave" else instance.run_id,
        "ip": instance.host,
        "port": instance.port,
        "runid": instance.run_id,
        "flags": f"{down_flags}{instance.role},disconnected" if instance.is_down else instance.role,
    }
    if instance is primary:
        fields |= {
            "name": service.name,
            "role-reported": "master",
            "config-epoch": service.epoch,
            "num-slaves": len(_list_role(service, "slave")),
            "num-other-sentinels": len(_list_role(service, "sentinel")),
            "quorum": _get_quorum(service),
        }
    elif instance.role == "slave":
        fields |= {
            "role-reported": "slave",
            "master-link-status": "err" if instance.is_down or primary.is_down else "ok",
            "master-host": primary.host,
            "master-port": primary.port,
            "slave-priority": 100,
        }
    return {name.encode(): value if isinstance(value, bytes) else str(value).encode() for name, value in fields.items()}
