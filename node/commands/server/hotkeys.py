"""The HOTKEYS command: find the keys that use the most CPU time or network traffic."""

from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.help import add_help
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.stats.hotkeys import HotKeysOptions
from hashslot.node.text.numbers import INT_MAX

group = CommandGroup("server")

_METRICS = ("cpu", "net")
_COUNT_MAX = 64
_SECONDS_MAX = 1_000_000
_BAD_METRICS = "ERR METRICS count must be > 0 and <= 2"
_BAD_SLOTS = f"ERR SLOTS count must be between 1 and {SLOT_COUNT}"

group.container("HOTKEYS", since="8.6.0", summary="Finds the keys that use the most CPU time or network traffic.")


@group.command(
    "HOTKEYS START METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio] [SLOTS count slot [slot ...]]",
    arity=-2,
    flags=Flag.ADMIN | Flag.NOSCRIPT,
    since="8.6.0",
    summary="Starts tracking CPU time, network traffic or both for each key.",
    hints=("request_policy:special",),
    of="HOTKEYS",
)
def hotkeys_start(ctx: Context, args: Args) -> Reply:
    """Handle HOTKEYS START: start measuring CPU time, network traffic or both per key, to find the most expensive keys.

    Fails if a measurement is already running.
    """
    if ctx.node.hotkeys.is_active:
        raise CommandError("ERR hotkey tracking session already in progress")
    if len(args) < 4 or args[2].lower() != b"metrics":
        raise CommandError("ERR METRICS parameter is required")
    metric_count = parse_integer(args[3], _BAD_METRICS, 1, len(_METRICS))
    metrics, options = _parse_metrics(args[4 : 4 + metric_count], metric_count), OptionReader(args, 4 + metric_count)
    count, duration_s, sample, slots = 10, 0, 1, frozenset[int]()
    for option in options:
        if option == b"COUNT":
            count = parse_integer(options.next_value(), f"ERR COUNT must be between 1 and {_COUNT_MAX}", 1, _COUNT_MAX)
        elif option == b"DURATION":
            error_text = f"ERR DURATION must be between 1 and {_SECONDS_MAX}"
            duration_s = parse_integer(options.next_value(), error_text, 1, _SECONDS_MAX)
        elif option == b"SAMPLE":
            sample = parse_integer(options.next_value(), "ERR SAMPLE ratio must be positive", 1, INT_MAX)
        elif option == b"SLOTS":
            slots = _parse_slots(ctx, options)
        else:
            raise CommandError(errors.SYNTAX)
    ctx.node.hotkeys.start(HotKeysOptions(metrics, count, duration_s * 1000, sample, slots))
    return OK


def _parse_metrics(names: Args, expected_count: int) -> list[str]:
    """Return the valid metric names among `names`, in lower case.

    Raises: CommandError if a metric repeats, none is valid, or there are not `expected_count` names.
    """
    metrics: list[str] = []
    for name in (raw_name.lower().decode("latin-1") for raw_name in names):
        if name in metrics:
            raise CommandError(f"ERR METRICS {name.upper()} defined more than once!")
        if name in _METRICS:
            metrics.append(name)
    if names and not metrics:
        raise CommandError("ERR METRICS no valid metrics passed. Supported: CPU|NET")
    if len(names) != expected_count:
        raise CommandError("ERR METRICS count does not match number of metric types provided")
    return metrics


def _parse_slots(ctx: Context, options: OptionReader) -> frozenset[int]:
    """Consume the count and the slot numbers of HOTKEYS START's SLOTS option, and return the slots."""
    if not ctx.database.clustered:
        raise CommandError("ERR SLOTS parameter cannot be used in non-cluster mode")
    count = parse_integer(options.next_value(), _BAD_SLOTS, 1, SLOT_COUNT)
    if options.count_remaining() < count:
        raise CommandError("ERR not enough slot numbers provided")
    slots: set[int] = set()
    for _ in range(count):
        slot = parse_integer(options.next_value(), "ERR Invalid or out of range slot", 0, SLOT_COUNT - 1)
        if slot in slots:
            raise CommandError("ERR duplicate slot number")
        slots.add(slot)
    return frozenset(slots)


@group.command(
    "HOTKEYS GET",
    arity=2,
    flags=Flag.ADMIN | Flag.NOSCRIPT,
    since="8.6.0",
    summary="Returns the most expensive keys since HOTKEYS START, and the totals.",
    complexity="O(K) for K keys.",
    hints=("nondeterministic_output", "request_policy:special", "response_policy:special"),
    of="HOTKEYS",
)
def hotkeys_get(ctx: Context, args: Args) -> Reply:
    """Handle HOTKEYS GET: reply with the keys that used the most CPU time or traffic since HOTKEYS START, and the totals.

    The reply is nil if there are no results.
    """
    result = ctx.node.hotkeys.build_reply()
    return None if result is None else [result]


@group.command(
    "HOTKEYS STOP",
    arity=2,
    flags=Flag.ADMIN | Flag.NOSCRIPT,
    since="8.6.0",
    summary="Stops tracking. HOTKEYS GET still returns the results.",
    hints=("request_policy:special",),
    of="HOTKEYS",
)
def hotkeys_stop(ctx: Context, args: Args) -> Reply:
    """Handle HOTKEYS STOP: stop measuring per-key costs, but keep the results. Reply OK, or nil if nothing was running."""
    return OK if ctx.node.hotkeys.stop() else None


@group.command(
    "HOTKEYS RESET",
    arity=2,
    flags=Flag.ADMIN | Flag.NOSCRIPT,
    since="8.6.0",
    summary="Discards the tracking results.",
    hints=("request_policy:special",),
    of="HOTKEYS",
)
def hotkeys_reset(ctx: Context, args: Args) -> Reply:
    """Handle HOTKEYS RESET: discard the per-key measurements. Fails while a measurement is still running."""
    if ctx.node.hotkeys.is_active:
        raise CommandError("ERR hotkey tracking session in progress, stop tracking first")
    ctx.node.hotkeys.reset()
    return OK


add_help(group, "HOTKEYS", since="8.6.1")
