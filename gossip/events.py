"""The events that the gossip state machine consumes, and the effects that its caller must apply.

Effects must be applied in order. If a `Persist` fails, the effects after it must not be applied.
"""

from enum import Enum

from msgspec import Struct

from hashslot.gossip.messages import Message

LinkId = int
"""Identifies one bus connection, inbound or outbound. IDs come only from `Gossip.new_link_id` and are never reused."""


# Events ---------------------------------------------------------------------------------------------------------------


class Tick(Struct, frozen=True):
    """Time has passed. Send one every 100 ms."""


class LinkOpened(Struct, frozen=True):
    """The connection requested by `Connect` is established. `local_ip` is this node's end of it."""

    link: LinkId
    local_ip: str = ""


class LinkAccepted(Struct, frozen=True):
    """A peer has connected. `remote_ip` and `local_ip` are the two ends of the connection."""

    link: LinkId
    remote_ip: str
    local_ip: str = ""


class LinkClosed(Struct, frozen=True):
    """A connection has ended or could not be established. Optional, but harmless, for links closed by `CloseLink`."""

    link: LinkId


class MessageReceived(Struct, frozen=True):
    """A complete message has arrived on `link`."""

    link: LinkId
    message: Message


GossipEvent = Tick | LinkOpened | LinkAccepted | LinkClosed | MessageReceived


# Effects --------------------------------------------------------------------------------------------------------------


class Level(Enum):
    """The severity of a log line. The values are those of the `loglevel` setting."""

    DEBUG = "debug"
    VERBOSE = "verbose"
    NOTICE = "notice"
    WARNING = "warning"


class Connect(Struct, frozen=True):
    """Open a connection to a bus port, and report the result with `LinkOpened` or `LinkClosed`."""

    link: LinkId
    ip: str
    bus_port: int


class SendMessage(Struct, frozen=True):
    """Send a message on a link. Queue it if the link is not open yet, and drop it if the link is unknown."""

    link: LinkId
    message: Message


class CloseLink(Struct, frozen=True):
    """Close a link without reporting `LinkClosed`. Unsent messages may be lost."""

    link: LinkId


class Persist(Struct, frozen=True):
    """Write the machine's `saved_state()` to nodes.conf before applying any later effect."""

    durable: bool = True
    """The write must survive a power loss (fsync). If false, it need only survive a crash of this process, and is made
    durable soon after. Until then, a power loss may bring back an earlier version."""


class Log(Struct, frozen=True):
    """Write a line to the server log."""

    level: Level
    text: str


GossipEffect = Connect | SendMessage | CloseLink | Persist | Log
