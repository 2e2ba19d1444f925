"""The states of a replica's link to its primary, and the events that each accepts. No I/O."""

from enum import Enum


class ReplicaLinkState(Enum):
    """The state of the link. The values are what ROLE reports."""

    WAITING = "connect"
    CONNECTING = "connecting"
    HANDSHAKE = "handshake"
    SYNCING = "sync"
    STREAMING = "connected"
    STOPPED = "none"


class LinkEvent(Enum):
    """An event that changes the state of the link."""

    ATTEMPT = "an attempt to connect begins"
    OPEN = "the connection opens"
    FULL_SYNC = "the primary begins a full sync"
    STREAM = "the primary's stream begins or continues"
    LOSS = "the connection fails or closes"
    STOP = "the node stops following this primary"


_ENDINGS = {LinkEvent.LOSS: ReplicaLinkState.WAITING, LinkEvent.STOP: ReplicaLinkState.STOPPED}

TRANSITIONS: dict[ReplicaLinkState, dict[LinkEvent, ReplicaLinkState]] = {
    ReplicaLinkState.WAITING: {LinkEvent.ATTEMPT: ReplicaLinkState.CONNECTING, **_ENDINGS},
    ReplicaLinkState.CONNECTING: {LinkEvent.OPEN: ReplicaLinkState.HANDSHAKE, **_ENDINGS},
    ReplicaLinkState.HANDSHAKE: {
        LinkEvent.FULL_SYNC: ReplicaLinkState.SYNCING,
        LinkEvent.STREAM: ReplicaLinkState.STREAMING,
        **_ENDINGS,
    },
    ReplicaLinkState.SYNCING: {LinkEvent.STREAM: ReplicaLinkState.STREAMING, **_ENDINGS},
    ReplicaLinkState.STREAMING: _ENDINGS,
    # The socket's events may already be queued when the link is stopped.
    ReplicaLinkState.STOPPED: dict.fromkeys((LinkEvent.ATTEMPT, LinkEvent.OPEN, *_ENDINGS), ReplicaLinkState.STOPPED),
}
"""For each state, the events that it accepts and the state to which they lead."""


def advance_link(state: ReplicaLinkState, event: LinkEvent) -> ReplicaLinkState:
    """Return the state that follows `state` after `event`.

    Raises: AssertionError if `state` does not accept `event`. No input from the primary can cause that.
    """
    following = TRANSITIONS[state].get(event)
    assert following is not None, f"{event.value}, while the link to the primary is in the state {state.name}"
    return following
