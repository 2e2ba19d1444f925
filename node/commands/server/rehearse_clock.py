"""The subcommands of REHEARSE that move a node's wall clock (`node/state/adjustable_clock.py`)."""

from typing import TYPE_CHECKING

from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.adjustable_clock import LATEST_MS, ClockState, apply_clock_command

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node
    from hashslot.node.state.context import Context


def rehearse_clock(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE CLOCK [ADVANCE seconds | SET unix-time | FREEZE | UNFREEZE]`. Reply with the Unix time in ms."""
    node = ctx.node
    if len(args) > 2:
        if node.fault_injection.directory is not None:  # The other nodes' clocks would stay behind.
            raise build_control_port_error(node, "CLOCK")
        try:
            state = apply_clock_command(node.fault_injection.clock.state, _read_system_ms(node), args[2:])
        except ValueError as error:
            raise CommandError(f"ERR {error}") from None
        set_clock(ctx, state)
    return ctx.now_ms


def rehearse_set_clock(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE SETCLOCK state [MOCKED]`, with which all nodes are given one encoded `ClockState`.

    With MOCKED, the test has changed its own time, which expires no key and ends no timeout by itself.
    """
    if len(args) > 3 and args[3].upper() != b"MOCKED":
        raise CommandError(SYNTAX)
    try:
        state = ClockState.decode(args[2])
    except ValueError as error:
        raise CommandError(f"ERR {error}") from None
    if abs(state.offset_ms) > LATEST_MS or not 0 <= state.read(_read_system_ms(ctx.node) + 60_000) <= 2 * LATEST_MS:
        raise CommandError("ERR the time is out of range")
    set_clock(ctx, state, is_mocked=len(args) > 3)
    return OK


def build_control_port_error(node: Node, subcommand: str) -> CommandError:
    """Return the error that directs a cluster-wide REHEARSE `subcommand` to the control port of `hashslot up --rehearse`."""
    directory = node.fault_injection.directory
    address = "" if directory is None else directory.read_control_address()
    place = f"the control port, {address}" if address else "the control port of `hashslot up --rehearse`"
    return CommandError(f"ERR REHEARSE {subcommand} concerns all nodes. Send it to {place}.")


def set_clock(ctx: Context, state: ClockState, *, is_mocked: bool = False) -> None:
    """Set the node's test-controlled clock to `state`.

    If the clock has moved forward, keys that are now due expire and blocked requests time out, unless `is_mocked` is set.
    """
    node, injector = ctx.node, ctx.node.fault_injection
    if state != injector.clock.state:
        before_ms = ctx.now_ms
        if node.config.timeout:
            node.io.enforce_client_limits()  # The clients' latest activity must be noticed before the time passes.
        injector.set_clock_state(state)
        node.baselines.clean_marker = ()  # Expiry does not count as a change.
        with ctx.save_selection():
            node.io.clock_ms()
            has_time_passed = node.now_ms > before_ms and not is_mocked
            _adjust_stored_times(node, node.now_ms - before_ms, has_time_passed)
            node.key_access.tick()
            if has_time_passed:
                node.expiry.expire_everything()
                node.blocking.check_timeouts()


def _read_system_ms(node: Node) -> int:
    """Return the system's Unix time in ms, as of the running request unless the clock is frozen."""
    state = node.fault_injection.clock.state
    return node.io.system_us() // 1000 if state.is_frozen else node.now_ms - state.offset_ms


def _adjust_stored_times(node: Node, delta_ms: int, has_time_passed: bool) -> None:
    """Shift the node's start time after the clock has jumped by `delta_ms`, so that the uptime stays the same.

    If `has_time_passed`, timeouts advance. Otherwise the clients' timestamps are shifted too.
    """
    node.shift_start_time(delta_ms)
    if has_time_passed:
        node.timeout_clock.advance(delta_ms)
    node.blocking.on_clock_changed()
    for client in node.clients.values():
        if not has_time_passed or client.is_controller:
            client.created_ms += delta_ms
            client.last_seen_ms += delta_ms
