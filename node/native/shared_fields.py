"""Base classes that store the attributes which the native engine uses on every wake-up.

A node that has slept has cold caches, so looking up an attribute or creating an int costs it as much as a command. On the
native engine, each class here is replaced by a C structure (`units/shared_fields.pxd`), whose members Python sees as
ordinary attributes. Both sides use the same memory, so there is no copy that could become stale. Integers must fit in 64
bits. The subclasses initialize and document the attributes.
"""

from hashslot.node.native.boundary import check_shared_fields
from hashslot.node.native.choice import prefer_native


def _prefer_structure[Class: type](declared: Class) -> Class:
    """Return the native engine's C struct version of the class `declared`, or `declared` itself on the Python engine."""
    chosen = prefer_native(declared.__name__, declared)
    check_shared_fields(declared, chosen)
    return chosen


@_prefer_structure
class DatabaseFields:
    """The shared attributes of `Database`."""

    __slots__ = ("data", "walkers")


@_prefer_structure
class ContextFields:
    """The shared attributes of `Context`."""

    __slots__ = (
        "atomic_time_us", "blocking", "client", "database", "dirty", "effects", "events", "hits", "is_dispatched",
        "is_on_fast_path", "is_propagating", "is_retry", "may_block", "misses", "now_ms", "slot",
    )  # fmt: skip


@_prefer_structure
class ClientFields:
    """The shared attributes of `Client`."""

    __slots__ = ("has_deleted_data", "has_removed_data", "last_seen_ms", "replay_error", "sent", "write_offset")


@_prefer_structure
class ExpiryFields:
    """The shared attributes of `ActiveExpiry`."""

    __slots__ = ("next_field_expiry_ms",)


@_prefer_structure
class NodeFlagsFields:
    """The shared attributes of `NodeFlags`."""

    __slots__ = ("is_exiting",)


@_prefer_structure
class LeaseGuardFields:
    """The shared attributes of `LeaseGuard`."""

    __slots__ = ("lease_end_ns", "reply_until_ns", "report_writes_at_ns")


@_prefer_structure
class ReplyTrackerFields:
    """The shared attributes of `ReplyTracker`."""

    __slots__ = ("offset",)


@_prefer_structure
class HeldRepliesFields:
    """The shared attributes of `HeldReplies`."""

    __slots__ = ("is_stream_behind", "is_synchronous", "unsent_since_ns")


@_prefer_structure
class BacklogFields:
    """The shared attributes of `Backlog`."""

    __slots__ = ("end_offset", "length", "ring", "size", "write_index")


@_prefer_structure
class SynchronousFields:
    """The shared attributes of `SynchronousReplication`."""

    __slots__ = ("is_settled", "link")


@_prefer_structure
class ConnectedReplicaFields:
    """The shared attributes of `ConnectedReplica`."""

    __slots__ = (
        "acked_ms", "acked_offset", "capabilities", "link", "notified_offset", "phase", "prompt_notices_until_ms",
        "streaming", "sync_link", "waits_for_ack",
    )  # fmt: skip


@_prefer_structure
class PrimarySideFields:
    """The shared attributes of `PrimarySide`."""

    __slots__ = ("accepts_module_commands", "direct_links")


@_prefer_structure
class ReplicaSideFields:
    """The shared attributes of `ReplicaSide`."""

    __slots__ = ("last_io_ms",)


@_prefer_structure
class ReplicationFields:
    """The shared attributes of `Replication`."""

    __slots__ = ("acks_requested", "backlog", "id", "is_feeding", "offset", "pending", "recorder", "selected_database")


@_prefer_structure
class IncrementFileFields:
    """The shared attributes of `IncrementFile`."""

    __slots__ = ("batch_count", "descriptor", "prepare_at", "prepared_size", "salt", "size", "synced_size")


@_prefer_structure
class DirectAppendFields:
    """The shared attributes of `DirectAppend`."""

    __slots__ = ("file", "replication_id", "report_ms", "sync", "until_ms")


@_prefer_structure
class AofWriterFields:
    """The shared attributes of `AofWriter`."""

    __slots__ = ("appended", "appended_offset", "direct", "synced", "synced_offset", "written", "written_offset")
