"""The limit on the replies of one transaction, which are built in full before any of them is sent.

A transaction can read one large value any number of times, so its reply is not bounded by the data. It must still
make all of its changes. Past the limit, its writes therefore run and keep their replies if those are short, and its
reads do not run.
"""

from collections.abc import Callable
from typing import Any

from hashslot.node.memory.limit import MemoryLimiter
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Command, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.client import Client
from hashslot.node.state.stats import Stats

FREE_REPLY_BYTES = 256 << 20
"""The replies may take this much plus twice `used_memory`. `net/transactions.c` has the same number."""
_SHORT_REPLY_BYTES = 1024
_TOO_LARGE = "ERR the replies of this transaction exceed 256 MB plus twice used_memory, so {}. Split the transaction"
_NOT_RUN = _TOO_LARGE.format("this read did not run")
_DROPPED = _TOO_LARGE.format("the reply of this command was dropped after it ran")


class ReplyBudget:
    """Enforces the limit for one transaction of `client`, whose replies so far have `spent_bytes`."""

    __slots__ = ("_client", "_is_exhausted", "_memory", "_spent_bytes", "_stats")

    def __init__(self, memory: MemoryLimiter, stats: Stats, client: Client, spent_bytes: int) -> None:
        """Create the size limit for the replies of one transaction of `client`, of which `spent_bytes` are already used."""
        self._memory, self._stats, self._client, self._spent_bytes = memory, stats, client, spent_bytes
        self._is_exhausted = False

    def run(self, command: Command, call: Callable[..., Reply], *arguments: Any) -> Reply:
        """Run one `command` of a transaction as `call(*arguments)`, count its reply's size, and return the reply.

        Once the transaction's replies exceed the budget, a read-only command is skipped, and a long reply of any other is
        dropped. An encoded error is returned in both cases.
        """
        if self._spent_bytes > FREE_REPLY_BYTES and not self._is_exhausted:
            self._is_exhausted = self._spent_bytes > FREE_REPLY_BYTES + 2 * self._memory.used
        if self._is_exhausted and command.flags & Flag.READONLY:
            return self._encode_error(_NOT_RUN)
        reply = call(*arguments)
        if isinstance(reply, (int, str, Deferred)):
            return reply
        size = len(reply if isinstance(reply, (bytes, bytearray)) else self._client.encode_reply(reply))
        if self._is_exhausted and size > _SHORT_REPLY_BYTES:
            return self._encode_error(_DROPPED)
        self._spent_bytes += size
        return reply

    def _encode_error(self, text: str) -> bytes:
        """Count the error `text` for INFO, and return it encoded."""
        self._stats.record_error("ERR")
        return self._client.encode_reply(CommandError(text))
