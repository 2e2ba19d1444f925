"""Join the replies to one read from a client's socket, keeping the labels that synchronous mode needs. No I/O."""

from itertools import groupby
from operator import itemgetter

from hashslot.node.assembly.node import Node
from hashslot.node.protocol.output_labels import ANY_SLOT, Reveals, add_label, get_label
from hashslot.node.protocol.registry import Args


def join_replies(node: Node, requests: list[Args], replies: list[bytes]) -> list[bytes]:
    """Concatenate the encoded `replies` to `requests` into as few byte strings as possible.

    In synchronous mode, each string is labelled with what it reveals (a write, a read or nothing), so only consecutive
    replies with the same label are joined. A reply has its command's label, unless the executor has given it a lower
    one, or it has read only committed data.
    """
    if not node.replication.held_replies.is_synchronous:
        return [b"".join(replies)] if replies else []
    labels = list(map(node.commands.get_label, requests[: len(replies)]))
    if Reveals.WRITE in labels and node.replication.is_replica:  # A script has only read; EXEC may have published.
        labels = [
            label if request[0].lower() == b"exec" else min(label, Reveals.READ)
            for request, label in zip(requests, labels, strict=False)
        ]
    if Reveals.READ in labels:
        labels = _mark_committed_reads(node, requests, labels)
    if len(set(labels)) == 1 and set(map(type, replies)) == {bytes}:
        return [add_label(b"".join(replies), labels[0])]
    labelled = zip(map(min, labels, map(get_label, replies)), replies, strict=True)
    return [add_label(b"".join(map(itemgetter(1), run)), label) for label, run in groupby(labelled, itemgetter(0))]


def _mark_committed_reads(node: Node, requests: list[Args], labels: list[Reveals]) -> list[Reveals]:
    """Return the `labels` of `requests`, with COMMITTED for each read that no uncommitted write can have affected."""
    uncommitted, find_slot = node.replication.uncommitted, node.commands.find_read_slot
    if not uncommitted.affect(ANY_SLOT):
        return [Reveals.COMMITTED if label is Reveals.READ else label for label in labels]
    return [
        Reveals.COMMITTED if label is Reveals.READ and not uncommitted.affect(find_slot(request)) else label
        for request, label in zip(requests, labels, strict=False)
    ]
