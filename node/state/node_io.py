"""A node's interface to the network, timers, clocks and threads. `net/server.py` implements it, and tests fake it."""

from collections.abc import Callable
from enum import Enum
from typing import Any, Protocol

from hashslot.cluster.driver import Transition
from hashslot.cluster.views import LinkView
from hashslot.gossip.ids import NodeId
from hashslot.node.protocol.errors import CommandError
from hashslot.node.state.scheduler import Scheduler

CONTROL_TIMEOUT_S = 2.0
"""How long another node has to answer a request that takes it no time, such as CLUSTER FAILOVER."""


class PeerFailure(Enum):
    """Why a request to another node has no reply."""

    NOT_SENT = "the node has not received the request"
    NO_REPLY = "the node may have run the request"


PeerReply = bytes | CommandError | PeerFailure


class NodeIO(Protocol):
    """The services that a node needs from the process around it: network, timers, clocks and threads."""

    scheduler: Scheduler
    """Runs all work that takes more than one event-loop iteration."""

    def run_cluster(self, transition: Transition, *, is_batched: bool = False) -> None:
        """Run a `transition` of the cluster state machine, and apply its effects in order, such as send, connect or save.

        `is_batched` promises a further transition, so that one without effects need not bring the node up to date.

        Raises: ClusterError if the state machine refuses.
        """

    def require_saved_cluster(self) -> None:
        """Raise OSError if nodes.conf lacks a change, because it cannot be written. The node keeps trying to save it."""

    def connect_to_primary(self, host: str, port: int) -> None:
        """Start replicating from the server at this address: connect, sync and follow its stream."""

    def disconnect_from_primary(self) -> None:
        """Close the link to the primary, if there is one."""

    def free_later(self, dropped: list[Any]) -> None:
        """Free the keyspaces or values in `dropped` incrementally, without stalling the event loop."""

    def is_freeing(self) -> bool:
        """Return whether anything passed to `free_later` is still waiting to be freed."""

    def release_unused_memory(self) -> None:
        """Collect garbage and return free memory to the OS. Called after the whole dataset has been replaced."""

    def enforce_client_limits(self) -> None:
        """Measure all clients' memory now, and close the largest clients if the total exceeds `maxmemory-clients`."""

    def shut_down(self, restart: bool = False, exit_status: int = 0) -> None:
        """Shut down gracefully once the replies of this event-loop iteration are sent.

        The process then starts again if `restart` is set, and otherwise exits with `exit_status`.
        """

    def resume_clients(self) -> None:
        """Retry the requests of all clients that were made to wait, for example by CLIENT PAUSE or a key migration."""

    def send_migrate_batch(self, batch: Any) -> None:
        """Send the keys of one MIGRATE command (a `MigrateBatch`) to the target server."""

    def send_to_peer(
        self, node_id: NodeId, args: list[bytes], done: Callable[[PeerReply], None], timeout_s: float = 0
    ) -> Callable[[], None]:
        """Send a request, whose reply is a string, to the client port of a cluster member. Call `done` later, once.

        Return a function that cancels the request, so that `done` is not called. A `timeout_s` of 0 means none.
        """

    def apply_network_faults(self) -> None:
        """Update all connections after a test has changed the partition, the latency, the lag or the drops.

        See `node/rehearse/fault_injection.py`.
        """

    def trickle_next_output(self, client_id: int, duration_ms: int) -> None:
        """Spread the next output for a client over `duration_ms`, as an injected fault."""

    def set_endpoint_port(self, port: int) -> str | None:
        """Also accept clients on `port`, a test cluster's stable endpoint. 0 ends that. Return any error message."""

    def list_bus_links(self) -> list[LinkView]:
        """Return the bus links to known nodes, for CLUSTER LINKS."""

    def describe_bus_login(self) -> dict[str, int | str]:
        """Return the fields of INFO cluster about the login of bus links."""

    def count_unsent_bus_bytes(self) -> int:
        """Return the size of the send buffers of the cluster bus."""

    def clock_ms(self) -> int:
        """Read the wall clock, update the node's cached time, and return it as Unix time in ms."""

    def system_us(self) -> int:
        """Return the system's Unix time in microseconds, whatever a test has done to the node's clock."""

    def monotonic_ms(self) -> int:
        """Return monotonic time in ms, offset to resemble Unix time. Cluster and replication timeouts use this clock."""

    def generate_secret(self, size: int) -> bytes:
        """Return `size` cryptographically secure random bytes."""

    def ticks_ns(self) -> int:
        """Return monotonic time in nanoseconds, for measuring durations."""

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        """Run `action` on the event loop after `delay_ms`.

        If a long script is running, wait until it ends (`node/scripts/busy.py`).
        """

    def run_in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        """Run `work` in a thread, then `then` on the event loop. `work` may block on the disk and must not raise."""

    def call_soon(self, action: Callable[[], None]) -> None:
        """Run `action` in the next event-loop iteration, even if a long script is running."""
