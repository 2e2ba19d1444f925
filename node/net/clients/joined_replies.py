"""Join the replies to one read from a client's socket, keeping the labels that synchronous mode needs. No I/O."""

from __future__ import annotations

from itertools import groupby
from operator import itemgetter

from hashslot.node.assembly.node import Node
from hashslot.node.protocol.output_labels import Reveals, add_label, get_label
from hashslot.node.protocol.registry import Args


def join_replies(node: Node, requests: list[Args], replies: list[bytes]) -> list[bytes]:
    """Concatenate the encoded `replies` to `requests` into as few byte strings as possible.

    In synchronous mode, each string is labelled with what it reveals (a write, a read or nothing), so only consecutive
    replies with the same label are joined. A reply has its command's label, unless the executor has given it a lower
    one.
    """
    if not node.replication.held_replies.is_synchronous:
        return [b"".join(replies)] if replies else []
    labels = list(map(node.commands.get_label, requests[: len(replies)]))
    if Reveals.WRITE in labels and node.replication.is_replica:  # A script has only read; EXEC may have published.
        labels = [
            label if request[0].lower() == b"exec" else min(label, Reveals.READ)
            for request, label in zip(requests, labels, strict=False)
        ]
    if len(set(labels)) == 1 and set(map(type, replies)) == {bytes}:
        return [add_label(b"".join(replies), labels[0])]
    labelled = zip(map(min, labels, map(get_label, replies)), replies, strict=True)
    return [add_label(b"".join(map(itemgetter(1), run)), label) for label, run in groupby(labelled, itemgetter(0))]
