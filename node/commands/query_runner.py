"""Run a query in slices of a millisecond, so that other clients are served meanwhile. No I/O."""

from hashslot.node.base.logs import log
from hashslot.node.keyspace.memory_accounts import MemoryAccount
from hashslot.node.memory.working import SMALL_QUERY_BYTES, WorkingMemory
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError, make_internal_error
from hashslot.node.protocol.resp import Reply
from hashslot.node.protocol.steps import Steps
from hashslot.node.state.context import Context
from hashslot.node.state.scheduler import STEP_NS

TIMED_OUT = "Timeout limit was reached"
CANNOT_WAIT = "ERR This command needs other shards, so it cannot run in a transaction or script"
_SLICES_PER_ESTIMATE = 16


def run_query(ctx: Context, steps: Steps[Reply], timeout_ms: int = 0) -> Reply:
    """Run the query generator `steps`, and return its reply, or a `Deferred` if it has to continue in the background.

    The query fails after `timeout_ms` (0 for no limit), or when queries use more than `maxmemory-queries`. In a transaction
    or script, it is never suspended.

    Raises: CommandError from the first slice, or if the steps must wait where that is not allowed.
    """
    read_clock_ns, may_block = ctx.node.io.ticks_ns, ctx.may_block and not ctx.client.is_primary
    began_ns, memory, slices = read_clock_ns(), ctx.node.memory.working, 0
    deadline_ns = began_ns + timeout_ms * 1_000_000 if timeout_ms else None
    if ctx.client.output_bytes > SMALL_QUERY_BYTES:
        memory.check_limit()
    account = MemoryAccount(memory)
    outer = memory.activate(account)
    try:
        while (awaited := next(steps)) is None:
            now_ns = read_clock_ns()
            if now_ns - began_ns >= STEP_NS:
                began_ns, slices = now_ns, slices + 1
                _check_memory(memory, account, steps, slices)
                if may_block:
                    break
            if deadline_ns is not None and now_ns >= deadline_ns:
                raise CommandError(TIMED_OUT)
        if not may_block:
            raise CommandError(CANNOT_WAIT)
        reply = _SuspendedQuery(ctx, steps, deadline_ns, account).start(awaited)
    except StopIteration as end:
        memory.activate(outer)
        memory.close_when_sent(account, ctx.client, is_written=False)
        return end.value
    except BaseException:
        steps.close()
        memory.activate(outer)
        account.close()
        raise
    memory.activate(outer)
    memory.on_change()
    return reply


def _check_memory(memory: WorkingMemory, account: MemoryAccount, steps: Steps[Reply], slices: int) -> None:
    """Update the memory `account` of a query that has run for `slices` time slices, and enforce `maxmemory-queries`.

    Raises: CommandError if it must end to free memory.
    """
    memory.activate(account)
    if not slices % _SLICES_PER_ESTIMATE:
        account.estimate(steps)
    if account.is_limited and account.size > SMALL_QUERY_BYTES:
        memory.check_limit()


class _SuspendedQuery:
    """A query that continues between other requests. Its client is blocked until it ends."""

    def __init__(self, ctx: Context, steps: Steps[Reply], deadline_ns: int | None, account: MemoryAccount) -> None:
        """Create the object that continues the query generator `steps` in the background, for the client of `ctx`.

        The query times out at `deadline_ns` on the clock `NodeIO.ticks_ns`. Its memory is charged to `account`.
        """
        node = ctx.node
        self._io, self._stats, self._clients, self._client = node.io, node.stats, node.clients, ctx.client
        self._memory, self._account, self._slices = node.memory.working, account, 0
        self._steps, self._deadline_ns = steps, deadline_ns
        self._reply = Deferred(blocks_client=True)

    def start(self, awaited: Deferred | None) -> Deferred:
        """Schedule the query to continue once `awaited` is ready, or soon if it is None. Return the deferred reply."""
        if awaited is None:
            self._schedule_slice()
        else:
            awaited.when_ready(self._schedule_slice)
        return self._reply

    def _schedule_slice(self) -> None:
        """Schedule the next time slice of this suspended query on the event loop."""
        self._io.scheduler.start(self._run_slice)

    def _run_slice(self) -> None:
        """Run the query's next time slice, or abandon the query if it has been answered or its client has disconnected."""
        if self._reply.ready or self._client.id not in self._clients:
            self._steps.close()
            self._account.close()
            return
        with self._account:
            self._advance()
            if not self._reply.ready:
                return
            del self._reply  # The account keeps only what the connection has yet to send.
        self._memory.close_when_sent(self._account, self._client, is_written=True)

    def _advance(self) -> None:
        """Run the query's generator for a millisecond, or until it waits or ends.

        Then schedule the next time slice, or resolve the reply if the query has ended.
        """
        read_clock_ns = self._io.ticks_ns
        began_ns = read_clock_ns()
        self._io.clock_ms()
        try:
            if self._deadline_ns is not None and began_ns >= self._deadline_ns:
                raise CommandError(TIMED_OUT)
            while (awaited := next(self._steps)) is None and read_clock_ns() - began_ns < STEP_NS:
                continue
            self._slices += 1
            _check_memory(self._memory, self._account, self._steps, self._slices)
        except StopIteration as end:
            self._reply.resolve(end.value)
        except CommandError as error:
            self._fail(error)
        except Exception as error:
            log.exception("Internal error in a query")
            self._fail(make_internal_error(error))
        else:
            self.start(awaited)

    def _fail(self, error: CommandError) -> None:
        """End the query with `error`."""
        self._steps.close()
        self._stats.record_error(error.code)
        self._reply.resolve(CommandError(error.text))
