"""The state of a node that asks the other members for its configuration. `inquiry.py` has the rules."""

from msgspec import Struct, field

from hashslot.cluster.startup.rebuilding import MemberReport
from hashslot.cluster.startup.saved_state import SavedState
from hashslot.gossip.ids import NodeId


class InquiryAnswer(Struct, frozen=True):
    """One member's latest answer."""

    report: MemberReport
    is_serving: bool
    """It serves slots as their primary, so a majority has answered it. A replica reports ok without that."""
    token: int = 0
    """See `InquiryStatus.token`."""
    state: SavedState | None = None
    """Its nodes.conf, if that lists this node. Other servers send none."""
    may_found: bool = False
    """It is inquiring too and knows of no survivor, so it may still found the cluster."""


class Inquiry(Struct):
    """The answers to this node's inquiry, which is open while `Gossip.inquiry_token` is set."""

    answers: dict[NodeId, InquiryAnswer] = field(default_factory=dict)
    callers: set[NodeId] = field(default_factory=set)
    """The nodes that are asked only because they have pinged this node. No other member has named them."""
    founders: tuple[int, ...] = ()
    """See `InquiryStatus.founders`."""
    survivor_conf: bytes = b""
    """See `InquiryStatus.survivor_conf`."""
    data_shard: str = ""
    """If nodes.conf is outdated: the shard of the data that goes with it."""
