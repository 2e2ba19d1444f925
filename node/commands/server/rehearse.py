"""REHEARSE: fault injection, an adjustable clock and state reset for tests of applications.

The command is specific to hashslot and exists only with `enable-rehearse-command yes`. `hashslot.Cluster` sets that;
production nodes must not. Each subcommand here affects one node. The control port (`hashslot/testing/control_port.py`)
combines them into faults of a whole cluster.
"""

import math
from collections.abc import Callable

from hashslot.cluster.events import ClusterError, Tick
from hashslot.gossip.ids import NodeId
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.cluster.commands import require_cluster
from hashslot.node.commands.help import format_subcommand_help
from hashslot.node.commands.server import rehearse_state, sentinel
from hashslot.node.commands.server.rehearse_clock import build_control_port_error, rehearse_clock, rehearse_set_clock
from hashslot.node.commands.server.rehearse_trace import rehearse_trace
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.rehearse.fault_injection import InjectedFault
from hashslot.node.settings.setting_types import to_bytes, to_text
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.context import Context

group: CommandGroup = CommandGroup("server")

ANSWER_SYNTAX = "ANSWER pattern times fault [COMMAND name] [TO host:port] [ID name]"
ANSWER_SUMMARY = (
    "Injects a fault into the next requests for keys that match. The fault is MOVED, ASK, TRYAGAIN, CLUSTERDOWN, LOADING, "
    "READONLY, ERROR text, DELAY ms, TRICKLE ms (of the reply), CLOSED (before the request runs) or LOST (after it has run)."
)
UNKNOWN_FAULT = "ERR no fault has this ID. Name a fault with REHEARSE ANSWER ... ID name."
_ERROR_REPLIES = {
    b"TRYAGAIN": "TRYAGAIN Multiple keys request during rehashing of slot",
    b"CLUSTERDOWN": "CLUSTERDOWN The cluster is down",
    b"LOADING": "LOADING Redis is loading the dataset in memory",
    b"READONLY": "READONLY You can't write against a read only replica.",
}
_NAME_BYTES_MAX = 100
_DELAY_MS_MAX = 24 * 3600 * 1000
_CONTROL_PORT_ONLY = frozenset(
    b"EXPLORE NODES KILL PAUSE PARTITION FAILOVER RESTART HEAL MOVESLOT LOSEWRITES REPORT "
    b"STARTMOVE FINISHMOVE UNDOMOVE ADDSHARD REMOVESHARD DROPCONNECTIONS UNASSIGNSLOT CHANGEADDRESSES ENDPOINT".split()
)


def parse_fault(args: Args) -> InjectedFault:
    """Parse the request `REHEARSE ANSWER pattern times fault [option ...]`.

    Raises: CommandError if it is invalid.
    """
    fault = InjectedFault(args[2], parse_integer(args[3]))
    if fault.times < 1:
        raise CommandError("ERR times must be 1 or more")
    action, rest = args[4].upper(), iter(args[5:])

    def take_value() -> bytes:
        """Return the next argument, which must exist and must not be empty."""
        if not (value := next(rest, b"")):
            raise CommandError(SYNTAX)
        return value

    if action == b"ERROR":
        fault.error = to_text(take_value())
    elif action == b"DELAY":
        fault.delay_ms = parse_integer(take_value())
    elif action == b"TRICKLE":
        fault.trickle_ms = _check_delay(parse_integer(take_value()))
    elif action in _ERROR_REPLIES:
        fault.error = _ERROR_REPLIES[action]
    elif action in (b"MOVED", b"ASK"):
        fault.redirect = action.decode()
    elif action in (b"CLOSED", b"CLOSE"):
        fault.error, fault.closes = "ERR the connection is closed", True
    elif action in (b"LOST", b"LOSE"):
        fault.closes = True
    else:
        raise CommandError("ERR unknown fault. Try REHEARSE HELP.")
    for option in map(bytes.upper, rest):
        if option == b"COMMAND":
            fault.command = "|".join(to_text(take_value()).lower().split())
        elif option == b"TO" and fault.redirect:
            fault.target = to_text(take_value())
        elif option == b"ID":
            fault.name = take_value()
        elif option == b"SHARED" and fault.name:
            fault.is_shared = True
        else:
            raise CommandError(SYNTAX)
    if len(fault.name) > _NAME_BYTES_MAX:
        raise CommandError(f"ERR the ID must have at most {_NAME_BYTES_MAX} bytes")
    _check_delay(fault.delay_ms)
    return fault


def _check_delay(delay_ms: int) -> int:
    """Check that `delay_ms` is between 0 and one day, and return it.

    Raises: CommandError if it is out of range.
    """
    if not 0 <= delay_ms <= _DELAY_MS_MAX:
        raise CommandError("ERR the delay must be between 0 and one day")
    return delay_ms


def _rehearse_answer(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE ANSWER`: inject a fault into the next requests that match a key pattern and a command."""
    fault = parse_fault(args)
    if fault.command and (fault.command == "rehearse" or not ctx.node.commands.find_by_full_name(to_bytes(fault.command))):
        raise CommandError(f"ERR cannot inject a fault into '{fault.command[:128]}'. Name a Redis command, such as GET.")
    ctx.node.fault_injection.add_fault(fault)
    return OK


def _rehearse_fired(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE FIRED name`: reply with the number of requests that the named fault has affected on this node."""
    fault = ctx.node.fault_injection.named_faults.get(args[2])
    if fault is None:
        raise CommandError(UNKNOWN_FAULT)
    return fault.fired


def _rehearse_cancel(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE CANCEL name`: let the named fault affect no further request."""
    ctx.node.fault_injection.cancel_fault(args[2])
    return OK


def _rehearse_record(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE RECORD`: record the last requests of clients from now on. REHEARSE RESET forgets them."""
    ctx.node.recent_requests.restart()
    return OK


def _rehearse_recent(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE RECENT`: reply with [monotonic time in ns, request, reply] for each recorded request."""
    return [list(entry) for entry in ctx.node.recent_requests.describe()]


def _rehearse_cut(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE CUT BUS | CLIENTS | HOST [node-id ...]`: simulate a partition between this and the listed nodes.

    With BUS, clients are still served. With CLIENTS, this node also stops serving all clients except the caller. With
    HOST, attempts to connect time out as well. Each call replaces the previous partition.
    """
    scope = args[2].upper()
    if scope not in (b"BUS", b"CLIENTS", b"HOST"):
        raise CommandError(SYNTAX)
    members = frozenset(NodeId(node_id.decode("latin-1")) for node_id in args[3:])
    ctx.node.fault_injection.set_partition(members, None if scope == b"BUS" else ctx.client, vanishes=scope == b"HOST")
    return OK


def _rehearse_slow(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE SLOW ms [PEERS]`: delay all that this node receives, or with PEERS only what other nodes send."""
    if len(args) > 3 and args[3].upper() != b"PEERS":
        raise CommandError(SYNTAX)
    ctx.node.fault_injection.set_latency(_check_delay(parse_integer(args[2])), delays_clients=len(args) == 3)
    return OK


def _rehearse_lag(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE LAG 1 [ms] | 0`: hold back all that this node's primary sends, or deliver it. The link stays up."""
    match args[2:]:
        case [b"0"]:
            lag_ms = 0.0
        case [b"1"]:
            lag_ms = math.inf
        case [b"1", delay]:
            lag_ms = _check_delay(parse_integer(delay))
        case _:
            raise CommandError(SYNTAX)
    ctx.node.fault_injection.set_lag(lag_ms)
    return OK


def _rehearse_drop(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE DROP count`: silently drop the applications' connections, or with 0 close the dropped ones.

    Repeating a count does nothing, so that the request is idempotent.
    """
    if (count := parse_integer(args[2])) and ctx.client.is_application:  # It would drop its own connection.
        raise build_control_port_error(ctx.node, "DROPCONNECTIONS")
    ctx.node.fault_injection.set_drop_count(count)
    return OK


def _rehearse_faults(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE FAULTS`: reply with what CUT, LAG, SLOW and DROP have set. An endless lag is null."""
    injector = ctx.node.fault_injection
    scope = b"CLIENTS" if ctx.node.pause.admitted_client_id else b"BUS"
    return {
        b"scope": b"HOST" if injector.has_vanished else scope,
        b"unreachable": [node_id.encode("latin-1") for node_id in sorted(injector.unreachable)],
        b"lag_ms": None if injector.lag_ms == math.inf else int(injector.lag_ms),
        b"delay_ms": injector.latency_ms,
        b"delays_clients": int(injector.delays_clients),
        b"drop_count": injector.drop_count,
    }


def _rehearse_listen(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE LISTEN port`: also accept clients on this port, without announcing it. 0 ends that."""
    if not 0 <= (port := parse_integer(args[2])) <= 65535:
        raise CommandError("ERR the port must be between 0 and 65535")
    if problem := ctx.node.io.set_endpoint_port(port):
        raise CommandError(f"ERR {problem}")
    return OK


def _rehearse_failed(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE FAILED [node-id ...]`: flag the listed nodes as FAIL now, without waiting for the node timeout.

    The FAIL flag is cleared on all nodes that are not listed, and this node reconnects to them at once.
    """
    node, cluster, failed = ctx.node, require_cluster(ctx), {node_id.decode("latin-1") for node_id in args[2:]}
    has_returned = any(member.is_failed and member.id not in failed for member in cluster.members.values())
    try:
        node.io.run_cluster(lambda now_ms: cluster.operations.inject_failures(failed, now_ms))
    except ClusterError as error:
        raise CommandError(str(error)) from None
    if has_returned:
        node.io.run_cluster(lambda now_ms: cluster.step(Tick(), now_ms))
    return OK


def _rehearse_agreed(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE AGREED`: skip the delay before this node serves again after a restart or partition.

    The delay normally lets the node learn whether it has been replaced.
    """
    node = ctx.node
    node.io.run_cluster(require_cluster(ctx).operations.skip_rejoin_delay)
    return OK


def _rehearse_tell(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE TELL`: broadcast this node's state over the cluster bus now, instead of with the next pings."""
    ctx.node.io.run_cluster(require_cluster(ctx).announce_state)
    return OK


def _rehearse_help(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE HELP`: describe the subcommands that are meant for users."""
    return [
        *format_subcommand_help("REHEARSE", _HELP),
        "These affect only this node. The control port of `hashslot up --rehearse` applies them to all nodes,",
        "and adds KILL, PAUSE, PARTITION, FAILOVER, RESTART, HEAL, MOVESLOT, LOSEWRITES and more.",
    ]


_HELP = {
    ANSWER_SYNTAX: ANSWER_SUMMARY,
    "FIRED name": "Returns how many requests the fault with this ID has affected.",
    "CLOCK [ADVANCE seconds | SET unix-time | FREEZE | UNFREEZE]": "Moves the clock, and returns its Unix time in ms.",
    "KEEP": "Makes the current keys and functions the data that RESET restores.",
    "RESET": "Restores the data, scripts, settings, users and clock, clears faults, and closes clients that hold state.",
    "CUT BUS | CLIENTS [node-id ...]": "Partitions this node from these nodes, and with CLIENTS from all other clients.",
    "CUT HOST [node-id ...]": "Like CUT CLIENTS, and attempts to connect time out.",
    "SLOW ms [PEERS]": "Delays all that this node receives, or with PEERS only what other nodes send. 0 ends it.",
    "LAG 1 [ms] | 0": "Holds back all that this replica's primary sends, for ms or until LAG 0.",
    "FAULTS": "Returns what CUT, SLOW and LAG have set.",
}
_ANY = 1 << 30
_SUBCOMMANDS: dict[bytes, tuple[int, int, Callable[[Context, Args], Reply]]] = {
    b"AGREED": (2, 2, _rehearse_agreed),
    b"ANSWER": (5, _ANY, _rehearse_answer),
    b"BASELINE": (2, 2, rehearse_state.rehearse_baseline),
    b"CANCEL": (3, 3, _rehearse_cancel),
    b"CHANGES": (2, 3, rehearse_state.rehearse_changes),
    b"CHECKPOINT": (2, 2, rehearse_state.rehearse_checkpoint),
    b"CLOCK": (2, 4, rehearse_clock),
    b"CUT": (3, _ANY, _rehearse_cut),
    b"DOCUMENTS": (3, _ANY, rehearse_state.rehearse_documents),
    b"DROP": (3, 3, _rehearse_drop),
    b"FAILED": (2, _ANY, _rehearse_failed),
    b"FAULTS": (2, 2, _rehearse_faults),
    b"FIRED": (3, 3, _rehearse_fired),
    b"HELP": (2, 2, _rehearse_help),
    b"KEEP": (2, 3, rehearse_state.rehearse_keep),
    b"LAG": (3, 4, _rehearse_lag),
    b"LISTEN": (3, 3, _rehearse_listen),
    b"MONITOR": (10, _ANY, sentinel.rehearse_monitor),
    b"PIN": (2, 2, rehearse_state.rehearse_pin),
    b"RECENT": (2, 2, _rehearse_recent),
    b"RECORD": (2, 2, _rehearse_record),
    b"RESET": (2, _ANY, rehearse_state.rehearse_reset),
    b"ROLLBACK": (2, 2, rehearse_state.rehearse_rollback),
    b"SETCLOCK": (3, 4, rehearse_set_clock),
    b"SLOW": (3, 4, _rehearse_slow),
    b"TELL": (2, 2, _rehearse_tell),
    b"TRACE": (3, 6, rehearse_trace),
    b"UNPIN": (2, 2, rehearse_state.rehearse_unpin),
}
"""Subcommand name -> minimum and maximum of `len(args)`, and handler."""


@group.command(
    "REHEARSE subcommand [argument ...]",
    arity=-2,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.NO_MULTI | Flag.ALLOW_BUSY,
    since="0.1.0",
    summary="Injects faults and resets state for tests of applications.",
    complexity="Depends on the subcommand.",
)
def rehearse(ctx: Context, args: Args) -> Reply:
    """Handle REHEARSE, hashslot's command for injecting faults and resetting state in tests: run the given subcommand."""
    node, name = ctx.node, args[1].upper()
    if node.flags.mask & SlowPathFlags.BUSY and name != b"RECENT":  # The others could change state under the script.
        raise CommandError(node.script_runner.busy_error)
    if name in _CONTROL_PORT_ONLY:
        raise build_control_port_error(node, name.decode())
    entry = _SUBCOMMANDS.get(name)
    if entry is None or not entry[0] <= len(args) <= entry[1]:
        raise CommandError("ERR unknown subcommand or wrong number of arguments for REHEARSE. Try REHEARSE HELP.")
    return entry[2](ctx, args)
