"""CLIENT TRACKING and related subcommands, which control invalidation messages for client-side caching.

The subcommands join the command group of `client.py`. `node/clients/tracking.py` sends the invalidations.
"""

from collections.abc import Collection
from typing import Final

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.connection.client import group as client_group
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, Flag
from hashslot.node.protocol.resp import OK, OrderedSet, Reply
from hashslot.node.state.client import TrackingOptions
from hashslot.node.state.context import Context

group = client_group

_OTHER_MODE: Final = "before disabling tracking for this client, and then re-enabling it with a different mode."


@group.command(
    "CLIENT GETREDIR",
    arity=2,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.ALLOW_BUSY,
    since="6.0.0",
    summary="Returns the ID of the client that receives this connection's invalidation messages.",
    of="CLIENT",
)
def client_getredir(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT GETREDIR: reply with the ID of the client that receives this connection's invalidation messages.

    The reply is 0 if they are not redirected, and -1 if tracking is off.
    """
    caching = ctx.client.tracking
    return -1 if caching is None else caching.redirect


@group.command(
    "CLIENT TRACKINGINFO",
    arity=2,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="6.2.0",
    summary="Returns this connection's client-side caching state.",
    of="CLIENT",
)
def client_trackinginfo(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT TRACKINGINFO: reply with this connection's tracking flags, REDIRECT client ID and prefixes."""
    caching = ctx.client.tracking
    if caching is None:
        return {b"flags": OrderedSet([b"off"]), b"redirect": -1, b"prefixes": []}
    flags = {
        b"on": True,
        b"bcast": caching.prefixes is not None,
        caching.opt_mode.encode(): bool(caching.opt_mode),
        b"caching-yes": caching.caching_requested and caching.opt_mode == "optin",
        b"caching-no": caching.caching_requested and caching.opt_mode == "optout",
        b"noloop": caching.noloop,
        b"broken_redirect": caching.redirect_broken,
    }
    return {
        b"flags": OrderedSet(flag for flag, is_set in flags.items() if is_set),
        b"redirect": caching.redirect,
        b"prefixes": sorted(caching.prefixes or ()),
    }


@group.command(
    "CLIENT CACHING <YES | NO>",
    arity=3,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="6.0.0",
    summary="Turns key tracking on or off for the next command or transaction.",
    of="CLIENT",
)
def client_caching(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT CACHING: choose whether the keys that the next command reads are tracked for client-side caching.

    YES tracks them and requires OPTIN mode. NO leaves them untracked and requires OPTOUT mode.
    """
    caching = ctx.client.tracking
    if caching is None:
        raise CommandError(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled"
        )
    answer = args[2].lower()
    if answer not in (b"yes", b"no"):
        raise CommandError(errors.SYNTAX)
    choice = "optin" if answer == b"yes" else "optout"
    if caching.opt_mode != choice:
        raise CommandError(
            f"ERR CLIENT CACHING {answer.decode().upper()} is only valid when tracking is enabled in {choice.upper()} mode."
        )
    ctx.node.tracking.request_caching(caching)
    return OK


@group.command(
    (
        "CLIENT TRACKING <ON | OFF> [REDIRECT client-id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] [OPTIN] [OPTOUT]"
        " [NOLOOP]"
    ),
    arity=-3,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="6.0.0",
    summary="Turns invalidation messages for client-side caching on or off.",
    complexity="O(N) for N prefixes.",
    of="CLIENT",
)
def client_tracking(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT TRACKING: turn this connection's invalidation messages for client-side caching on or off."""
    node, client = ctx.node, ctx.client
    redirect, prefixes, flags = _parse_tracking_options(ctx, args)
    switch = args[2].lower()
    if switch == b"off":
        node.tracking.disable(client)
        return OK
    if switch != b"on":
        raise CommandError(errors.SYNTAX)
    current = client.tracking
    if current is not None or len(args) > 3:
        _check_tracking_options(current, prefixes, flags)
    node.tracking.enable(
        client,
        TrackingOptions(
            redirect,
            frozenset(prefixes or (b"",)) if b"bcast" in flags else None,
            "optin" if b"optin" in flags else "optout" if b"optout" in flags else "",
            noloop=b"noloop" in flags,
            caching_requested=current is not None and current.caching_requested,
        ),
    )
    return OK


def _parse_tracking_options(ctx: Context, args: Args) -> tuple[int, list[bytes], set[bytes]]:
    """Parse CLIENT TRACKING's options into the REDIRECT client ID (0 for none), prefixes and lower-case flags."""
    redirect, prefixes, flags = 0, [], set()
    options = OptionReader(args, 3)
    for option in options:
        if option == b"REDIRECT":
            client_id = options.next_value()
            if redirect:
                raise CommandError("ERR A client can only redirect to a single other client")
            redirect = parse_integer(client_id)
            if redirect not in ctx.node.clients:
                raise CommandError("ERR The client ID you want redirect to does not exist")
        elif option == b"PREFIX":
            prefixes.append(options.next_value())
        elif option in (b"BCAST", b"OPTIN", b"OPTOUT", b"NOLOOP"):
            flags.add(option.lower())
        else:
            raise CommandError(errors.SYNTAX)
    return redirect, prefixes, flags


def _check_tracking_options(current: TrackingOptions | None, prefixes: list[bytes], flags: set[bytes]) -> None:
    """Raise CommandError if the `prefixes` and `flags` of a CLIENT TRACKING request conflict.

    They must agree with each other and with `current`, the client's existing tracking options (None if tracking is
    off). The error is Redis's message for the first conflict.
    """
    broadcast, choices = b"bcast" in flags, flags & {b"optin", b"optout"}
    if prefixes and not broadcast:
        raise CommandError("ERR PREFIX option requires BCAST mode to be enabled")
    if current is not None and (current.prefixes is not None) is not broadcast:
        raise CommandError(f"ERR You can't switch BCAST mode on/off {_OTHER_MODE}")
    if broadcast and choices:
        raise CommandError("ERR OPTIN and OPTOUT are not compatible with BCAST")
    if len(choices) > 1:
        raise CommandError("ERR You can't specify both OPTIN mode and OPTOUT mode")
    if current is not None and current.opt_mode and choices and current.opt_mode.encode() not in choices:
        raise CommandError(f"ERR You can't switch OPTIN/OPTOUT mode {_OTHER_MODE}")
    if prefixes:
        _check_prefixes(prefixes, () if current is None else current.prefixes or ())


def _check_prefixes(prefixes: list[bytes], existing: Collection[bytes]) -> None:
    """Raise CommandError for the first of `prefixes` that overlaps with one of the `existing` ones, or with a later one."""
    overlapping = _find_overlapping([*prefixes, *existing])
    for index, prefix in enumerate(prefixes):
        if prefix not in overlapping:
            continue
        for kind, others in (("an existing", sorted(existing)), ("another provided", prefixes[index + 1 :])):
            for other in others:
                if prefix.startswith(other) or other.startswith(prefix):
                    raise CommandError(
                        f"ERR Prefix '{_decode(prefix)}' overlaps with {kind} prefix '{_decode(other)}'. "
                        "Prefixes for a single client must not overlap."
                    )


def _find_overlapping(prefixes: list[bytes]) -> set[bytes]:
    """Return those `prefixes` that begin with another, or with which another begins. Sorting puts them side by side."""
    overlapping: set[bytes] = set()
    shortest = None
    for prefix in sorted(prefixes):
        if shortest is not None and prefix.startswith(shortest):
            overlapping.update((shortest, prefix))
        else:
            shortest = prefix
    return overlapping


def _decode(prefix: bytes) -> str:
    """Decode a key prefix for an error message."""
    return prefix.decode("utf-8", "surrogateescape")
