"""Keep each replication offset standing for the same data on all copies, after a write has failed on one of them. No I/O.

A node has *diverged* when its memory is not what its replication stream says: a write has failed halfway, has not reached
the stream, or has failed on a replica. Redis crashes in the first two cases. In the third it logs the error and acknowledges
the command, so that a failover loses it. Here a diverged node serves no data, saves none, and adds nothing to its stream, so
its files keep the state at its last offset.

- A replica is not elected and acknowledges nothing more, until it has completed a full sync.
- A synchronous primary gives way to its AOF or its in-sync set, which have all that any client has seen.
- Any other primary may have the only copy of acknowledged writes. Its memory counts, and its replicas and AOF start over.
"""

from functools import partial
from typing import TYPE_CHECKING

from hashslot.node.base.logs import log
from hashslot.node.state.core import NodeCore

if TYPE_CHECKING:
    from hashslot.node.replication.state import Replication


class Divergence:
    """Handles a node's divergence from its replication stream. `is_active` says whether its memory must not be used."""

    def __init__(self, core: NodeCore, replication: Replication) -> None:
        """Create the handler for the node of `replication`, which has not diverged."""
        self._core, self._replication = core, replication
        self.is_active = False

    def on_write_lost(self, cause: str, error: BaseException) -> None:
        """Handle a change of the data that the replicas or the AOF may not get, as `cause` says, because of `error`."""
        core, replication = self._core, self._replication
        if self.is_active:
            return
        problem = f"{cause} ({type(error).__name__}), so the AOF and the replicas may differ from this node"
        if replication.replica_side is not None:
            self.begin()
            core.io.call_soon(partial(replication.replica_side.on_replay_failed, problem))
        elif self._has_safe_copy():
            # A node that does not keep its changed logins would come back with revoked ones.
            restarts = core.config.keep_changes
            next_step = "It restarts." if restarts else "It exits. Start it again."
            log.critical("%s. They have all committed writes. %s", problem, next_step)
            self.begin()
            core.flags.set_exiting()
            core.io.shut_down(restart=restarts, exit_status=1)
        else:
            log.critical("%s. They get a new copy of its data.", problem)
            self._renew_copies()

    def _has_safe_copy(self) -> bool:
        """Return whether this primary is synchronous, and its AOF or a replica has everything that it has committed."""
        synchronous, recorder = self._replication.synchronous, self._replication.recorder
        if synchronous is None or not self._replication.held_replies.is_synchronous:
            return False
        return synchronous.is_settled or (recorder is not None and recorder.is_loadable)

    def begin(self) -> None:
        """Stop using the memory, which differs from the stream."""
        replication = self._replication
        replication.primary_side.abort_syncs()
        self._set_active(True)
        if replication.synchronous is not None and replication.is_replica:
            replication.synchronous.leave_in_sync_set()

    def end(self) -> None:
        """Use the memory again, because a full sync has replaced it."""
        if self.is_active:
            self._set_active(False)

    def on_promoted(self) -> None:
        """Make the memory of a diverged replica count, because an operator has made it a primary."""
        if self.is_active:
            self._set_active(False)
            self._renew_copies()

    def _set_active(self, is_active: bool) -> None:
        """Forbid elections, saves, replies and requests that would use the memory, or allow them again."""
        replication = self._replication
        self.is_active = is_active
        replication.set_offset_meaningful(not is_active)
        replication.rdb_saver.allow_saving(not is_active)
        replication.held_replies.set_diverged(is_active)
        replication.refresh()

    def _renew_copies(self) -> None:
        """Make the replicas sync fully and the AOF start over. Replies to writes wait for that AOF."""
        replication = self._replication
        replication.primary_side.abort_syncs()
        replication.primary_side.disconnect_all()
        replication.close_backlog()
        replication.open_backlog()
        if replication.recorder is not None:
            replication.recorder.on_data_discarded()
        replication.hooks.on_copies_renewed()
