"""The primaries of a cluster, or one standalone server, behind one interface for backups and restores. Performs I/O."""

from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from itertools import islice
from typing import Any

from hashslot.admin.remote.connection import AdminConnection, AdminError, CommandArg, ErrorReply
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import parse_info_fields
from hashslot.client.waiting import poll
from hashslot.cluster.slots import SlotRange, key_slot, slots_to_ranges
from hashslot.formats.host_port import HostPort
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.checks import find_problems
from hashslot.health.observed import ObservedCluster

TRANSIENT_ERRORS = ("MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING")
"""The errors after which a request has not run, and may succeed later or on another node."""

_RETRY_S = 0.2
_OWNERSHIP_PROBLEMS = {"uncovered", "two-owners", "disagreement", "open"}


class Primaries:
    """The servers that accept writes: those of `cluster`, or else the standalone server behind a connection.

    Attributes:
        owners: The connection to each slot's owner, or None if it has none. A standalone server owns all slots.
        connections: The connections to all primaries, including those without slots.
    """

    def __init__(self, servers: RemoteCluster | AdminConnection, connect_options: ConnectOptions) -> None:
        self.connect_options = connect_options
        self.cluster = servers if isinstance(servers, RemoteCluster) else None
        self.connections = [servers] if isinstance(servers, AdminConnection) else []
        self.owners: list[AdminConnection | None] = [*self.connections] * SLOT_COUNT
        self._adopt_observed()

    def _adopt_observed(self) -> None:
        """Rebuild the list of connections to the primaries, and each slot's owner, from the latest query of the cluster."""
        if (cluster := self.cluster) is not None:
            observed = cluster.observed
            by_id = {node: cluster.connection_to(node) for node in observed.slots}
            self.connections = [by_id[node] for node in by_id if observed.slots[node] or observed.members[node].is_reachable]
            self.owners = [None if node is None else by_id[node] for node in observed.owners]

    def list_owners(self) -> list[AdminConnection]:
        """Return the connections to the primaries that own slots, in the order of their first slots."""
        return [owner for owner in dict.fromkeys(self.owners) if owner is not None]

    def list_slot_ranges(self, owner: AdminConnection) -> list[SlotRange]:
        """Return the slots of `owner`."""
        return slots_to_ranges(slot for slot, each in enumerate(self.owners) if each is owner)

    def refresh(self) -> None:
        """Query the cluster again. Raises: AdminError if the node that the user named does not answer."""
        if self.cluster is not None:
            self.cluster.refresh()
            self._adopt_observed()

    def require_settled(self) -> None:
        """Raise AdminError unless each slot has one owner that serves it, after a short wait for gossip."""
        if self.cluster is None:
            return
        if find_unsettled_slots(self.cluster.observed):
            self.cluster.let_gossip_settle()
            self._adopt_observed()
        if problem := find_unsettled_slots(self.cluster.observed):
            raise AdminError(f"{problem}. See `hashslot cluster check {self.cluster.seed}`, and then run this command again")

    def require_other_than(self, source_ids: Iterable[str]) -> None:
        """Raise AdminError if one of `source_ids` is the run ID of one of these servers, or the start of its node ID.

        Data that is written back to the servers that it has just come from would undo their clients' latest writes.
        """
        run_ids = [parse_info_fields(owner.execute("INFO", "server")).get("run_id", "") for owner in self.list_owners()]
        node_ids = list(self.cluster.observed.members) if self.cluster else []
        prefixes = tuple(filter(None, source_ids))
        if any(own_id.startswith(prefixes) for own_id in run_ids + node_ids):
            raise AdminError(
                "the source and the target are the same. Give the target first, and then the source. To undo a mistake, "
                "give the cluster's directory and --until"
            )

    def plan_retries(self) -> Iterator[None]:
        """Return the pauses between the attempts of one operation. The connection timeout counts from the first."""
        return islice(poll(self.connect_options.timeout_s, _RETRY_S), 1, None)

    def wait_for_change(self, obstacle: str, retries: Iterator[None]) -> None:
        """Take the next pause of `retries`, and query the cluster again.

        Raises: AdminError about `obstacle` if no pause is left.
        """
        for _ in retries:
            self.refresh()
            return
        raise AdminError(f"{obstacle}; run `check` and `fix`, and then this command again")

    def execute_for_key(self, key: bytes, *args: CommandArg, database: int = 0) -> Any:
        """Run one command on the owner of `key`, retrying after `TRANSIENT_ERRORS`, and return its reply.

        Raises: ErrorReply for any other error, or AdminError if no owner answers in time.
        """
        slot, retries = key_slot(key), self.plan_retries()
        while True:
            obstacle = f"no node owns slot {slot}"
            if (owner := self.owners[slot]) is not None:
                try:
                    return owner.execute(*args, database=database)
                except ErrorReply as error:
                    if not error.text.startswith(TRANSIENT_ERRORS):
                        raise
                    obstacle = f"{owner.host} replies {error.text}"
            self.wait_for_change(obstacle, retries)

    def find_owner(self, key: bytes) -> AdminConnection:
        """Return the connection to the owner of `key`. Raises: AdminError if its slot gets no owner in time."""
        slot, retries = key_slot(key), self.plan_retries()
        while (owner := self.owners[slot]) is None:
            self.wait_for_change(f"no node owns slot {slot}", retries)
        return owner


def find_unsettled_slots(observed: ObservedCluster) -> str:
    """Return why some slot does not have exactly one owner that serves it, or "". A dead replica is no such reason."""
    for member in (observed.members[node] for node, slots in observed.slots.items() if slots):
        if not member.is_reachable:
            return f"{member.name} owns slots, but does not answer ({member.error})"
        if not member.is_serving:
            return f"{member.name} owns slots, but does not serve them ({member.phase})"
    return next((problem.text for problem in find_problems(observed) if problem.kind in _OWNERSHIP_PROBLEMS), "")


@contextmanager
def connect_to_primaries(entry: HostPort, connect_options: ConnectOptions) -> Iterator[Primaries]:
    """Connect to the server at `entry` and, if it is in cluster mode, to its cluster. Raises: AdminError."""
    with closing(AdminConnection(entry, connect_options)) as connection:
        if parse_info_fields(connection.execute("INFO", "cluster")).get("cluster_enabled") != "1":
            yield Primaries(connection, connect_options)
            return
    with RemoteCluster(entry, connect_options) as cluster:
        yield Primaries(cluster, connect_options)
