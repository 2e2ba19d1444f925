"""The subcommands of REHEARSE that move a node's wall clock (`node/engine/adjustable_clock.py`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.engine.adjustable_clock import LATEST_MS, ClockState, apply_clock_command
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args
from hashslot.node.engine.rehearse_dir import CONTROL_CLIENT_NAME
from hashslot.node.engine.resp import OK, Reply

if TYPE_CHECKING:
    from hashslot.node.engine.context import Context
    from hashslot.node.runtime.node import Node


def rehearse_clock(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE CLOCK [ADVANCE seconds | SET unix-time | FREEZE | UNFREEZE]`. Reply with the Unix time in ms."""
    node = ctx.node
    if len(args) > 2:
        if node.fault_injection.directory is not None:  # The other nodes' clocks would stay behind.
            raise build_control_port_error(node, "CLOCK")
        try:
            state = apply_clock_command(node.fault_injection.clock.state, _estimate_system_ms(node), args[2:])
        except ValueError as error:
            raise CommandError(f"ERR {error}") from None
        set_clock(ctx, state)
    return ctx.now_ms


def rehearse_set_clock(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE SETCLOCK offset-ms frozen-ms real-timeouts`, with which all nodes are given one `ClockState`."""
    offset_ms, frozen_ms, real_timeouts = map(parse_integer, args[2:])
    state = ClockState(offset_ms, frozen_ms, bool(real_timeouts))
    if abs(offset_ms) > LATEST_MS or not 0 <= state.read(_estimate_system_ms(ctx.node) + 60_000) <= 2 * LATEST_MS:
        raise CommandError("ERR the time is out of range")
    set_clock(ctx, state)
    return OK


def build_control_port_error(node: Node, subcommand: str) -> CommandError:
    """Return the error for a `subcommand` that concerns all nodes, and must be sent to the control port."""
    directory = node.fault_injection.directory
    address = "" if directory is None else directory.read_control_address()
    place = f"the control port, {address}" if address else "the control port of `hashslot up --rehearse`"
    return CommandError(f"ERR REHEARSE {subcommand} concerns all nodes. Send it to {place}.")


def set_clock(ctx: Context, state: ClockState) -> None:
    """Put the node's clock into `state`, then expire the keys and time out the requests that are due."""
    node, injector = ctx.node, ctx.node.fault_injection
    if state != injector.clock.state:
        before_ms = ctx.now_ms
        injector.clock.set_state(state)
        node.baselines.clean_marker = ()  # Expiry does not count as a change.
        with ctx.save_selection():
            node.io.clock_ms()
            _adjust_stored_times(node, node.now_ms - before_ms)
            node.key_access.tick()
            if node.now_ms > before_ms:
                _expire_all_due(node)
                node.blocking.check_timeouts()
    if state.real_timeouts:
        injector.count_down_timeouts()


def _estimate_system_ms(node: Node) -> int:
    """Return the system's Unix time in ms. Under a frozen clock, the monotonic clock stands in for it."""
    state = node.fault_injection.clock.state
    return node.io.monotonic_ms() if state.frozen_ms else node.now_ms - state.offset_ms


def _adjust_stored_times(node: Node, delta_ms: int) -> None:
    """Keep the uptime after the clock has jumped by `delta_ms`, and after a jump back also timeouts and idle times."""
    node.shift_start_time(delta_ms)
    if delta_ms < 0:
        node.fault_injection.shift_timeouts(delta_ms)
    for client in node.clients.values():
        if delta_ms < 0 or client.name == CONTROL_CLIENT_NAME:  # The `timeout` setting must not close that client.
            client.created_ms += delta_ms
            client.last_seen_ms += delta_ms


def _expire_all_due(node: Node) -> None:
    """Delete all expired keys and hash fields now, so that DBSIZE and notifications do not depend on the next cycle."""
    for _ in range(2):  # The first pass starts wherever the last cycle stopped.
        node.expiry.expire_keys(max(map(len, node.databases)) + 1)
    while node.expiry.can_delete_keys() and node.expiry.next_field_expiry_ms <= node.now_ms:
        node.expiry.expire_fields()
