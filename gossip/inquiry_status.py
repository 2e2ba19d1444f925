"""The ping extension with which a node that has no nodes.conf of its own asks for the cluster's, and gets its answer.

`cluster/startup/inquiry.py` has the rules.
"""

from msgspec import Struct

from hashslot.gossip.fields import unpack_extension


class InquiryStatus(Struct, frozen=True, array_like=True):
    """In a PING, the question. In a PONG, the answer, which is empty if its sender does not know the asking node."""

    token: int = 0
    """A random number that names the sender's own inquiry, or 0 if it has its configuration."""
    founders: tuple[int, ...] = ()
    """The tokens of the inquiries that found the cluster to be new, if the sender's process took part in them."""
    nodes_conf: bytes = b""
    survivor_conf: bytes = b""
    """From a sender that is inquiring itself: the nodes.conf of a member outside the plan whose shard has slots."""


def decode_inquiry_status(data: bytes) -> InquiryStatus:
    """Decode the data of the extension. Raises: CodecError if it is malformed."""
    return unpack_extension(data, InquiryStatus, "inquiry")
