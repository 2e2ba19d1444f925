"""REHEARSE TRACE, with which the fixtures observe requests and stop at one of them (`node/rehearse/tracer.py`)."""

from collections.abc import Iterator
from functools import partial

import msgspec

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.redaction import redact_passwords
from hashslot.node.commands.server.debug import compute_value_digest
from hashslot.node.keyspace.database import Database
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.rehearse.rehearse_dir import RehearseDirectory
from hashslot.node.rehearse.trace import Arrived, Breakpoint
from hashslot.node.rehearse.tracer import RequestTracer, trace_command
from hashslot.node.state.context import Context
from hashslot.node.types.streams.stream import Stream


def rehearse_trace(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE TRACE COMMANDS | EXPIRY | START | END | BREAK counter breakpoint | RESUME client-id | REFUSE count`.

    START and END begin and end a trace of an application's requests. END replies with whether one was running. BREAK sets a
    breakpoint, RESUME continues a client that has stopped at it, and REFUSE closes the connections of the next `count`
    requests. Those three do nothing without a trace, because the node may have been restarted or reset since START.

    `FAIL counter count request` likewise closes the connections of the next `count` repeats of a traced request.

    COMMANDS starts a separate log of what MONITOR would show, of administrative commands, and of requests that the imitated
    service refuses. It lasts until the node stops, regardless of resets.

    EXPIRY returns the milliseconds until time alone changes any data, or nil. It returns 0 if a client is blocked, because
    that client may give up at any time.
    """
    node, injector = ctx.node, ctx.node.fault_injection
    match args[2].upper(), args[3:]:
        case b"COMMANDS", []:
            node.monitors.set_observer(partial(trace_command, node.core, _require_directory(ctx)))
        case b"EXPIRY", []:
            waits_ms = (wait_ms for database in node.core.databases for wait_ms in _list_waits_ms(database, ctx.now_ms))
            return 0 if any(node.blocking.list_requests()) else min(waits_ms, default=None)
        case b"START", []:
            tracer = RequestTracer(
                node.core,
                _require_directory(ctx),
                redact_passwords,
                lambda sha: sha in node.scripts.by_name,
                lambda: node.rdb_saver.unsaved_changes + node.context.dirty,
                partial(compute_value_digest, expires=False),
            )
            injector.set_tracer(tracer)
            tracer.adopt(node.blocking.list_requests())
        case b"END", []:
            was_tracing = injector.tracer is not None
            injector.set_tracer(None)
            return int(was_tracing)
        case b"BREAK", [counter, encoded]:
            breakpoint = _decode(encoded, Breakpoint)
            if injector.tracer is not None:
                injector.tracer.set_breakpoint(breakpoint, counter)
        case b"RESUME", [client_id]:
            client = node.clients.get(parse_integer(client_id))
            if injector.tracer is not None and client is not None:
                injector.tracer.resume(client)
        case b"REFUSE", [count]:
            if injector.tracer is not None:
                injector.tracer.refuse(parse_integer(count))
        case b"FAIL", [counter, count, encoded]:
            if injector.tracer is not None:
                injector.tracer.fail_repeats(_decode(encoded, Arrived), counter, parse_integer(count))
        case _:
            raise CommandError(SYNTAX)
    return OK


def _decode[Decoded](encoded: bytes, kind: type[Decoded]) -> Decoded:
    """Return the `kind` of object in the JSON text `encoded`. Raises: CommandError if it is invalid."""
    try:
        return msgspec.json.decode(encoded, type=kind)
    except ValueError, RecursionError, msgspec.DecodeError:
        raise CommandError(SYNTAX) from None


def _list_waits_ms(database: Database, now_ms: int) -> Iterator[int]:
    """Yield the delays in ms after which the passing of time alone changes something in `database`.

    These are the TTL of each key, the shortest TTL of a hash field, and 0 for each stream with pending entries, because
    their idle time grows constantly.
    """
    yield from (expiry_ms - now_ms for expiry_ms in database.expires.values() if expiry_ms > now_ms)
    if (field_expiry_ms := database.next_field_expiry_ms) is not None:
        yield max(0, field_expiry_ms - now_ms)
    for key in database.keys():  # noqa: SIM118
        value = database.get_mapping(key).get(key)
        if isinstance(value, Stream) and any(len(group.pending) for group in (value.groups or {}).values()):
            yield 0


def _require_directory(ctx: Context) -> RehearseDirectory:
    """Return the directory for traces. Raises: CommandError if the node has none."""
    if (directory := ctx.node.fault_injection.directory) is None:
        raise CommandError("ERR A trace needs the setting rehearse-dir. Use `hashslot up --rehearse`.")
    return directory
