"""CLIENT MAINT_NOTIFICATIONS: subscribe a client to push messages about upcoming slot migrations and failovers.

The subcommand joins the command group of `client.py`. `node/clients/maint_notifications.py` sends the notifications.
"""

from hashslot.node.base.version import NOT_IN_REDIS
from hashslot.node.clients.maint_notifications import ENDPOINT_TYPES, NO_ADDRESS
from hashslot.node.commands.connection.client_tracking import group as client_group
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context

group = client_group


@group.command(
    "CLIENT MAINT_NOTIFICATIONS <ON | OFF> [MOVING-ENDPOINT-TYPE type]",
    arity=-3,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.ALLOW_BUSY | Flag.NO_AUTH,  # Client libraries send it by default.
    since="0.1.0",
    redis_since=NOT_IN_REDIS,
    summary="Turns push notifications about slot migrations and failovers on or off.",
    of="CLIENT",
)
def client_maint_notifications(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT MAINT_NOTIFICATIONS: turn push messages about slot migrations and failovers on or
    off. ON needs RESP3, and is accepted without effect unless `maint-notifications` is on.
    """
    if not ctx.client.authenticated:
        raise CommandError(errors.NO_AUTH)
    switch, endpoint_type = args[2].lower(), NO_ADDRESS
    if switch not in (b"on", b"off") or len(args) not in (3, 5):
        raise CommandError(errors.SYNTAX)
    if len(args) == 5:
        endpoint_type = args[4].lower().decode("utf-8", "surrogateescape")
        if args[3].lower() != b"moving-endpoint-type":
            raise CommandError(errors.SYNTAX)
        if endpoint_type not in ENDPOINT_TYPES:
            raise CommandError(f"ERR moving-endpoint-type must be one of {', '.join(ENDPOINT_TYPES)}")
    if switch == b"off":
        ctx.node.maint_notifications.disable(ctx.client)
        return OK
    if ctx.client.protocol != 3:
        raise CommandError("ERR Maintenance notifications are push messages, which need RESP3: send HELLO 3 first")
    ctx.node.maint_notifications.enable(ctx.client, endpoint_type)
    return OK
