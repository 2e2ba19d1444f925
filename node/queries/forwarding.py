"""Forward a request to the node that holds its cursor. A cursor's ID contains that node's tag. No I/O."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from msgspec import msgpack

from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.resp import EncodedReply, Reply
from hashslot.node.queries.peers import PeerCalls, decode_reply, is_reachable
from hashslot.node.queries.tasks import Steps

if TYPE_CHECKING:
    from hashslot.node.engine.context import Context
    from hashslot.node.runtime.node import Node

TAG_LIMIT = 1 << 20
CURSOR_NOT_FOUND = "Cursor not found"


def get_node_tag(node: Node) -> int:
    """Return the number below `TAG_LIMIT` that names `node` in its cluster, or 0 if it is standalone."""
    return 0 if node.cluster is None else _compute_tag(node.cluster.myself.id)


def _compute_tag(node_id: str) -> int:
    """Return the tag of the node `node_id`."""
    return int.from_bytes(node_id.encode(), "big") % (TAG_LIMIT - 3) + 1  # The divisor is a prime.


def forward_to_tagged_node(node: Node, tag: int, args: list[bytes], resp: int) -> Steps[Reply]:
    """Run the FT.CURSOR request `args` on the other node with `tag`, and return its reply in protocol version `resp`.

    The request runs as the user with which nodes log in to each other, so the caller must have authorized the client.

    Raises: CommandError with that node's error, or "Cursor not found" if there is no such node or it is unreachable.
    """
    cluster, error = node.cluster, CURSOR_NOT_FOUND
    if cluster is None:
        raise CommandError(error)
    for node_id in [each for each in cluster.members if each != cluster.myself.id and _compute_tag(each) == tag]:
        if not is_reachable(cluster, node_id):
            continue
        with PeerCalls[None](node.io, cluster) as calls:
            reply = yield from calls.call(None, node_id, [b"FT._FORWARD", b"%d" % resp, *args])
        encoded: bytes | None = decode_reply(node_id, reply, bytes)
        if encoded is not None and not encoded.startswith(b"-"):
            return EncodedReply(encoded)
        error = error if encoded is None else encoded[1:-2].decode("utf-8", "surrogateescape")
    raise CommandError(error)


def serve_request(ctx: Context, args: list[bytes], prepare: Callable[[Context, list[bytes]], Steps[Reply]]) -> Steps[bytes]:
    """Run the steps that `prepare` gives for `args`. Return the reply or error in RESP, wrapped in MessagePack."""
    client = ctx.client
    try:
        ctx.node.commands.resolve(args).check_arity(args)
        reply = yield from prepare(ctx, args)
    except CommandError as error:
        reply = error
    return msgpack.encode(bytes(client.encode_reply(reply)))
