"""Answer the requests that are no writes while the AOF cannot be written. No I/O.

Such a request may still add to the replication stream: a pub/sub message, the cached count of PFCOUNT, or the deletion of an
expired key. The AOF records that stream, and a client's replies wait until its own part is on disk. Nothing that the client
relies on would be lost with those side effects, so they are left out of its `write_offset`.
"""

from collections.abc import Callable

from hashslot.node.aof.append_only_file import AppendOnlyFile
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.client import Client


def call_without_waiting_for_aof(aof: AppendOnlyFile, client: Client, run: Callable[[], Reply]) -> Reply:
    """Call `run`, which executes a request of `client`, so that its reply does not wait for the failing AOF.

    This is for requests that are still allowed while an AOF error blocks all writes. Any change that the request makes to
    the client's write offset is undone, unless the AOF recovers meanwhile.
    """
    write_offset, safe_position = client.write_offset, aof.writer.safe_position

    def restore_offset(_: Deferred | None = None) -> None:
        """Restore the client's write offset from before the request, so that its reply need not wait for the AOF.

        Does nothing if the AOF has recovered meanwhile, because a long script may then have written data.
        """
        if aof.write_error and aof.writer.safe_position == safe_position:
            client.write_offset = write_offset

    try:
        reply = run()
    finally:
        restore_offset()
    if isinstance(reply, Deferred):
        reply.before_sending(restore_offset)
    return reply
