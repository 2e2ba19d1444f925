"""Keep a node running while it cannot save nodes.conf, without letting any other node rely on what it might forget.

Redis exits in that case. But nodes often share a disk, so all of them would exit together, and making room would not bring
them back. Here the node *abstains* until a save succeeds. The invariant: **it reveals only saved state.**

- Its pings describe it as of its last save. It sends no vote, and asks for none.
- It changes no data and commits nothing, but committed data stays readable.
- If it claims other slots or another epoch than it has saved, it is silent and serves nobody.

A synchronous primary that abstains, or cannot write its AOF, is replaced by a replica that can (`isolated_primary.py`).
"""

from msgspec.structs import replace

from hashslot.cluster.core import ClusterCore, SavedView
from hashslot.cluster.events import Level
from hashslot.cluster.synchronous import sync_epochs
from hashslot.gossip.handover_status import HandoverStatus
from hashslot.gossip.messages import FailoverAuthAck, FailoverAuthRequest, Message, MfStart, Ping


def _get_claim(core: ClusterCore) -> tuple[int, int] | None:
    """Return the config epoch and the slots of this primary, or None if this node is a replica."""
    myself = core.myself
    return (myself.config_epoch, core.slotmap.bits(myself.id)) if myself.is_primary else None


def on_saved(core: ClusterCore) -> None:
    """Record that nodes.conf has the present state, and end any abstention."""
    if core.is_abstaining:
        core.is_abstaining = False
        core.sync.must_announce = core.sync.is_in_use
        core.outbox.needs_state_update = True
        core.outbox.log(Level.WARNING, "The cluster config file can be saved again.")
    status = sync_epochs.build_status(core, with_records=False) if core.sync.is_in_use else None
    core.saved_view = SavedView(_get_claim(core), status, core.handovers.digest)


def on_save_failed(core: ClusterCore) -> None:
    """Begin to abstain."""
    core.is_abstaining = True
    core.sync.must_announce = core.sync.is_in_use
    core.outbox.needs_state_update = True


def must_be_silent(core: ClusterCore) -> bool:
    """Return whether this primary's claim is not the saved one, so that it must neither announce nor serve it."""
    return core.is_abstaining and core.myself.is_primary and _get_claim(core) != core.saved_view.claim


def restrict_message(core: ClusterCore, message: Message) -> Message | None:
    """Return what this abstaining node may send in place of `message`, or None if it may send nothing."""
    if must_be_silent(core) or isinstance(message, FailoverAuthAck | FailoverAuthRequest | MfStart):
        return None
    if not isinstance(message, Ping):
        return message
    saved = core.saved_view
    status = None
    if message.extensions.sync is not None and saved.sync is not None:
        status = replace(saved.sync, asked=0, wants_records=False, committed=0, cannot_store=True, is_abstaining=True)
    extensions = replace(message.extensions, sync=status, handovers=HandoverStatus(saved.handover_digest))
    return replace(message, extensions=extensions)
