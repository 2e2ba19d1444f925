"""The calls from replication to the layers above it, which the node supplies."""

from collections.abc import Callable

from msgspec import Struct

from hashslot.node.dataset.contents import AuxFields, RecordLoader
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.client import Client


class ReplicationHooks(Struct, frozen=True, kw_only=True):
    """How a stream's commands are run, and how clients and slot migrations learn of syncs.

    Attributes:
        is_saving_keys: Returns whether keys are being saved that a sync could delete, so that none may begin.
        needs_full_sync: Returns whether the node has state that a partial resync would not bring in line with its primary.
        on_following: Called when the node starts to follow a new primary.
        on_keys_replaced: Called when a full sync has replaced or discarded all keys.
        on_copies_renewed: Called when a primary's stream has missed a write, so that all copies must start over.
        on_commits_resumed: Called when a primary can commit again, so that blocked clients may be served.
        on_partial_resync: Called on the primary after it has sent the backlog, and on the replica before it applies that.
        on_full_sync_started: Called on the primary.
        on_full_sync_loaded: Called on the replica with the other records, when it has installed the keys.
        describe_slots: Returns the aux fields that account for the keys of a full sync, if called with True, or of a file.
    """

    new_client: Callable[[], Client]
    remove_client: Callable[[Client], None]
    execute: Callable[[Client, Args], Reply]
    is_saving_keys: Callable[[], bool]
    needs_full_sync: Callable[[], bool]
    on_following: Callable[[], None]
    on_keys_replaced: Callable[[], None]
    on_copies_renewed: Callable[[], None]
    on_commits_resumed: Callable[[], None]
    on_partial_resync: Callable[[], None]
    on_full_sync_started: Callable[[], None]
    on_full_sync_loaded: Callable[[RecordLoader], None]
    describe_slots: Callable[[bool], AuxFields]
