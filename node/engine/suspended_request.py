"""Complete a request that the native engine has begun, and whose script has exceeded `busy-reply-threshold`. No I/O."""

from collections import deque
from collections.abc import Iterable
from contextlib import ExitStack

from hashslot.node.clients.blocking import BlockedClients
from hashslot.node.engine.executor import Executor
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.protocol.resp import EncodedReply
from hashslot.node.state.client import Client
from hashslot.node.state.context import Context


class SuspendedRequest:
    """A script, or an EXEC with a script, that waits for that script to end. `reply` is the reply to the whole request."""

    def __init__(
        self,
        context: Context,
        executor: Executor,
        blocking: BlockedClients,
        client: Client,
        atomic: ExitStack,
        reply_so_far: bytes,
        rest: Iterable[tuple[Command, Args]],
    ) -> None:
        """Store what is needed to finish a request of `client` later, because its Lua script has been suspended.

        Args:
            atomic: Closing it propagates all writes of the request as one transaction.
            reply_so_far: For EXEC, the encoded reply up to that of the script.
            rest: For EXEC, the commands after the script.
        """
        self._context, self._executor, self._blocking = context, executor, blocking
        self._client, self._atomic = client, atomic
        self._parts = [reply_so_far]
        self._rest = deque(rest)
        self.reply = Deferred(blocks_client=True)

    def wait_for(self, script_reply: Deferred) -> None:
        """Arrange for this request to continue once its suspended script has ended and resolved `script_reply`."""
        script_reply.when_ready(lambda: self._continue(self._client.encode_reply(script_reply.value)))

    def _continue(self, script_reply: bytes) -> None:
        """Run the remaining commands, up to the next script that is suspended. After the last one, end the request."""
        client = self._client
        self._parts.append(script_reply)
        self._context.client, self._context.may_block = client, False
        budget = self._executor.create_reply_budget(client, sum(map(len, self._parts)))
        while self._rest:
            command, args = self._rest.popleft()
            reply = budget.run(command, self._executor.run_for_native_exec, client, command, args)
            if isinstance(reply, Deferred):
                self.wait_for(reply)
                return
            self._parts.append(reply)
        self._context.may_block = True
        self._atomic.close()
        self._blocking.serve_ready_keys()
        self.reply.resolve(EncodedReply(b"".join(self._parts)))
