"""Forward a request to the node that holds its cursor. A cursor's ID contains that node's tag. No I/O."""

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import EncodedReply, Reply
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.lanes import Lane
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.queries.peers import PeerCalls, decode_reply, is_reachable

TAG_LIMIT = 1 << 20


def get_node_tag(shard: LocalShard) -> int:
    """Return the number below `TAG_LIMIT` that names this node in its cluster, or 0 if it is standalone."""
    return 0 if shard.core.cluster is None else _compute_tag(shard.core.cluster.myself.id)


def _compute_tag(node_id: str) -> int:
    """Hash `node_id` to the small positive number that identifies that node in FT.CURSOR requests."""
    return int.from_bytes(node_id.encode(), "big") % (TAG_LIMIT - 3) + 1  # The divisor is a prime.


def forward_to_tagged_node(shard: LocalShard, tag: int, args: list[bytes], resp: int, not_found: str) -> Steps[Reply]:
    """Run the FT.CURSOR request `args` on the other node with `tag`, and return its reply in protocol version `resp`.

    The request runs as the user with which nodes log in to each other, so the caller must have authorized the client.

    Raises: CommandError with that node's error, or with `not_found` if there is no such node or it is unreachable.
    """
    cluster = shard.core.cluster
    error = not_found
    if cluster is None:
        raise CommandError(error)
    for node_id in [each for each in cluster.members if each != cluster.myself.id and _compute_tag(each) == tag]:
        if not is_reachable(cluster, node_id):
            continue
        with PeerCalls[None](shard, Lane.QUERY) as calls:
            reply = yield from calls.call(None, node_id, [b"FT._FORWARD", b"%d" % resp, *args])
        encoded: bytes | None = decode_reply(node_id, reply, bytes)
        if encoded is not None and not encoded.startswith(b"-"):
            return EncodedReply(encoded)
        error = error if encoded is None else encoded[1:-2].decode("utf-8", "surrogateescape")
    raise CommandError(error)
