"""Decide whether a request is served here, redirected or refused. Called for slots that are not in `served_slots`.

The checks run in the order of Redis 7.2's `getNodeByQuery`, and the texts are its error replies.
"""

from collections.abc import Callable
from enum import Enum
from functools import lru_cache
from typing import NamedTuple

from msgspec import Struct

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.views import ClientProfile, ClusterView, NodeView, client_endpoint, client_port
from hashslot.gossip.ids import Address, ClientAddress, NodeId
from hashslot.gossip.members import Member
from hashslot.gossip.messages import NodeFlag


class RedirectKind(Enum):
    """Why a request is not served here. The value is the prefix of the error reply."""

    MOVED = "MOVED"
    ASK = "ASK"
    TRYAGAIN = "TRYAGAIN"
    CLUSTERDOWN = "CLUSTERDOWN"


class Redirect(Struct, frozen=True):
    """The error reply for a request that is not served here. `text` is the whole reply without the leading `-`."""

    kind: RedirectKind
    text: str


class KeyPresence(NamedTuple):
    """How many of a request's keys exist on this node. `multiple_keys` is true if it names at least two distinct keys."""

    existing: int
    missing: int
    multiple_keys: bool


UNBOUND = Redirect(RedirectKind.CLUSTERDOWN, "CLUSTERDOWN Hash slot not served")
DOWN = Redirect(RedirectKind.CLUSTERDOWN, "CLUSTERDOWN The cluster is down")
DOWN_FOR_WRITES = Redirect(RedirectKind.CLUSTERDOWN, "CLUSTERDOWN The cluster is down and only accepts read commands")
UNSTABLE = Redirect(RedirectKind.TRYAGAIN, "TRYAGAIN Multiple keys request during rehashing of slot")
CROSS_SLOT = "CROSSSLOT Keys in request don't hash to the same slot"


def route(
    cluster: ClusterMachine,
    slot: int,
    presence: Callable[[], KeyPresence],
    viewer: ClientProfile,
    *,
    writes: bool,
    readonly: bool = False,
    asking: bool = False,
    sharded_pubsub: bool = False,
    moves_keys: bool = False,
    has_begun: bool = False,
) -> Redirect | None:
    """Return the error reply for a request to `slot`, or None if this node should serve it.

    Args:
        presence: Looks up the request's keys. Called at most once, and only if the slot is migrating or importing.
        viewer: Determines which address and port a redirect names.
        writes: The command or transaction may write.
        readonly: The client has sent READONLY.
        asking: The client has sent ASKING, or the command implies it.
        sharded_pubsub: The command is SSUBSCRIBE, SPUBLISH or a related one.
        moves_keys: The command is MIGRATE, which is always allowed on open slots.
        has_begun: The command is part of a script or transaction that began before the cluster went down.
    """
    owner = cluster.slot_owner(slot)
    if owner is None:
        return UNBOUND
    myself = cluster.myself
    reads_here = (readonly and not writes) or sharded_pubsub
    serves = owner is myself or (reads_here and _may_read_as_replica(cluster, owner, sharded_pubsub))
    migrating = serves and slot in cluster.slotmap.migrating
    importing = not migrating and (myself.is_primary or reads_here) and slot in cluster.slotmap.importing
    down = None if cluster.ok or has_begun else _error_while_down(cluster, writes, sharded_pubsub)
    if down is not None:
        return down
    if migrating or importing:
        if moves_keys:
            return None
        if not sharded_pubsub:  # Channels have no keys that could have moved.
            keys = presence()
            if migrating:
                return _route_migrating_keys(cluster, slot, keys, viewer)
            if asking:
                return _route_importing_keys(keys)
    if serves:
        return None
    return _build_redirect(cluster, RedirectKind.MOVED, slot, owner, viewer)


def _may_read_as_replica(cluster: ClusterMachine, owner: Member, sharded_pubsub: bool) -> bool:
    """Return whether this node replicates `owner`, and may serve reads of its slots."""
    myself = cluster.myself
    if not myself.is_replica or myself.primary is not owner:
        return False
    # A replica with partial data would report the keys that it has lost as missing.
    return sharded_pubsub or not cluster.history.is_partial


def _route_migrating_keys(cluster: ClusterMachine, slot: int, keys: KeyPresence, viewer: ClientProfile) -> Redirect | None:
    """Return None if all `keys` are still here, ASK if none is, and TRYAGAIN if only some are."""
    if not keys.missing:
        return None
    if keys.existing:
        return UNSTABLE
    return _build_redirect(cluster, RedirectKind.ASK, slot, _migration_target(cluster, slot), viewer)


def _route_importing_keys(keys: KeyPresence) -> Redirect | None:
    """Return TRYAGAIN if one of several `keys` may still be on the source, or None to serve a request after ASKING."""
    return UNSTABLE if keys.multiple_keys and keys.missing else None


def _error_while_down(cluster: ClusterMachine, writes: bool, sharded_pubsub: bool) -> Redirect | None:
    """Return the CLUSTERDOWN error for a request while the cluster state is fail, or None if it may be served anyway.

    A `sharded_pubsub` request is served if `cluster-allow-pubsubshard-when-down` is set. Any other is served if
    `cluster-allow-reads-when-down` is set and `writes` is false.
    """
    settings = cluster.settings
    if sharded_pubsub:
        return None if settings.allow_pubsubshard_when_down else DOWN
    if not settings.allow_reads_when_down:
        return DOWN
    return DOWN_FOR_WRITES if writes else None


def _migration_target(cluster: ClusterMachine, slot: int) -> Member:
    """Return the node to which `slot`, which must be marked as migrating, is moving."""
    return cluster.members[cluster.slotmap.migrating[slot]]


def _build_redirect(
    cluster: ClusterMachine, kind: RedirectKind, slot: int, member: Member, viewer: ClientProfile
) -> Redirect:
    """Return a MOVED or ASK redirect to `member`, with the endpoint and port that suit the client `viewer`."""
    return Redirect(kind, f"{kind._value_} {slot} {get_redirect_endpoint(cluster, member, viewer)}")


def get_redirect_endpoint(cluster: ClusterMachine, member: Member, viewer: ClientProfile) -> str:
    """Return the host and port that a redirect to `member` gives `viewer`."""
    return _format_endpoint(member.address, member.hostname, member.client_address, cluster.settings.tls_cluster, viewer)


@lru_cache(maxsize=1024)
def _format_endpoint(
    address: Address, hostname: str | None, client_address: ClientAddress, tls_cluster: bool, viewer: ClientProfile
) -> str:
    """Return the host and port that a redirect gives `viewer` for a node with these addresses."""
    node = NodeView(NodeId(""), address, NodeFlag(0), hostname=hostname, client_address=client_address)
    host = (client_endpoint(node, viewer) or b"").decode()
    return f"{host}:{client_port(ClusterView((), tls_cluster=tls_cluster), node, viewer)}"
