"""The treatment of each kind of bus message on a link in each state. `verification.py` explains why."""

from enum import Enum

from hashslot.gossip.members import LinkState
from hashslot.gossip.messages import (
    Fail,
    FailoverAuthAck,
    FailoverAuthRequest,
    LightPublish,
    MfStart,
    ModuleMessage,
    Ping,
    Publish,
    Update,
)


class Treatment(Enum):
    """The way in which this node handles a message."""

    TRUST = "apply it, and its header"
    VERIFY = "answer it if it is a ping, and ask its sender to repeat any news on an outbound link"
    DELIVER = "apply it without its header"
    PROBE = "use it only to learn which node is at the link's address"
    REJECT = "log it as a possible forgery"
    IGNORE = "ignore it"


_KINDS: tuple[tuple[type, ...], ...] = (
    (Ping, Fail, Update, FailoverAuthRequest, FailoverAuthAck, ModuleMessage),  # A later PONG can confirm these.
    (MfStart, Publish),  # Nothing can confirm these.
    (LightPublish,),  # This names no sender.
)
_ROWS = {
    LinkState.UNIDENTIFIED: (Treatment.VERIFY, Treatment.REJECT, Treatment.IGNORE),
    LinkState.ESTABLISHED: (Treatment.VERIFY, Treatment.DELIVER, Treatment.DELIVER),
    LinkState.HANDSHAKE: (Treatment.TRUST, Treatment.TRUST, Treatment.IGNORE),
    LinkState.OUTBOUND: (Treatment.TRUST, Treatment.TRUST, Treatment.DELIVER),
    LinkState.PROBE: (Treatment.PROBE, Treatment.PROBE, Treatment.IGNORE),
}
"""For each state, the treatment of the three groups in `_KINDS`."""

TREATMENTS = {
    state: {kind: treatment for kinds, treatment in zip(_KINDS, row, strict=True) for kind in kinds}
    for state, row in _ROWS.items()
}
"""A link's state -> a message's class -> its treatment."""
