"""Events that a node's part of the cluster bus takes in, and effects that the bus's I/O must carry out.

Events go into `step`, effects come out, to be carried out in order. A Persist that fails must stop those behind it.
"""

from __future__ import annotations

from enum import Enum

from msgspec import Struct

from hashslot.gossip.messages import Message

LinkId = int
"""One bus connection, in or out. Numbers come from the machine's `new_link()` alone and are never used again."""


# --- events ---------------------------------------------------------------------------------------


class Tick(Struct, frozen=True):
    """Time has passed; due every 100 ms."""


class LinkOpened(Struct, frozen=True):
    """The connection asked for by Connect stands. local_ip: this node's end of it."""

    link: LinkId
    local_ip: str = ""


class LinkAccepted(Struct, frozen=True):
    """A peer has connected. remote_ip, local_ip: the two ends as text."""

    link: LinkId
    remote_ip: str
    local_ip: str = ""


class LinkClosed(Struct, frozen=True):
    """The connection ended or could not be made. Not needed for links that the machine closed, and harmless there."""

    link: LinkId


class MessageReceived(Struct, frozen=True):
    """One whole message came in over `link`."""

    link: LinkId
    message: Message


GossipEvent = Tick | LinkOpened | LinkAccepted | LinkClosed | MessageReceived


# --- effects --------------------------------------------------------------------------------------


class Level(Enum):
    """How loud a log line is, in the words of `loglevel`."""

    DEBUG = "debug"
    VERBOSE = "verbose"
    NOTICE = "notice"
    WARNING = "warning"


class Connect(Struct, frozen=True):
    """Open a connection to a bus port; answer with LinkOpened or LinkClosed."""

    link: LinkId
    ip: str
    bus_port: int


class SendMessage(Struct, frozen=True):
    """Send a message over a link. What is sent before LinkOpened waits for it. Unknown links are ignored."""

    link: LinkId
    message: Message


class CloseLink(Struct, frozen=True):
    """Close a link, without LinkClosed. What was sent before may be lost."""

    link: LinkId


class Persist(Struct, frozen=True):
    """nodes.conf must hold the machine's `saved_state()` before the effects behind this one.

    lasting: also if the host loses power the moment after. Otherwise it is enough that it is there when this process ends,
    however it ends; it becomes lasting soon after.
    """

    durable: bool = True


class Log(Struct, frozen=True):
    """A line for the server's log."""

    level: Level
    text: str


GossipEffect = Connect | SendMessage | CloseLink | Persist | Log
