"""The messages between a launcher and its clients, on either channel of `channels.py`. No I/O.

Each is one line of JSON. A `LauncherCommand`, such as {"do": "kill", "node": "127.0.0.1:7000"}, is answered with a
`LauncherReply` or with {"error": "..."}. On a socket, an empty line precedes the reply.

The launcher of `hashslot up` outlives upgrades, so later versions must keep sending what it understands.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Literal

from msgspec import Struct

from hashslot.local.errors import LaunchError

LauncherAction = Literal[
    "status", "start", "restart", "ready", "kill", "remove", "stop", "continue", "adopt",
    "launch", "add", "readdress", "keep", "renew",
]  # fmt: skip


class NotStarted(LaunchError):
    """The servers could not be started, or are not running. The message gives the reason and a remedy."""


class LauncherCommand(Struct, frozen=True, omit_defaults=True):
    """A request to apply `do` to the `node` with that `host:port`, or to the cluster.

    Every launcher knows these actions (`NodeSupervisor.execute`):

        status          Only reply.
        start           Start the node unless it runs, with the additional arguments `options`.
        restart         Start it again as soon as it has exited.
        ready           Cancel that, and stop waiting for a node that was given a `program`.
        kill, remove    Kill it. With "remove", also leave it out of replies.
        stop, continue  Send it SIGSTOP or SIGCONT.
        adopt           Note that another program has started the killed node, as the process `pid`.

    With a `program`, which is a `NodeProgram`, the node may be new, and starts that way from then on. So the launcher need
    not know its settings or its version. `log` is the path of its log, and `command` starts it in a shell. Such a launcher
    keeps running without nodes until the node is "ready".

    A launcher that a program controls also knows these (`control.py`):

        launch          Start the cluster, with the `LaunchOptions` in `plan`. This is the first request.
        add             Start one more node, in the availability `zone`.
        readdress       Give the killed node a new client port, until all nodes are renewed.
        keep            Copy every node's RDB file to kept.rdb.
        renew           Restart the initial nodes from those copies, and delete the added ones. Or, without waiting,
                        restart `only` those with these numbers, above the cluster's current `epoch`.
    """

    do: LauncherAction
    node: str = ""
    options: Sequence[str] = ()
    program: tuple[list[str], dict[str, str]] | None = None
    log: str = ""
    command: str = ""
    pid: int = 0
    plan: Any = None
    zone: str = ""
    only: Sequence[int] = ()
    epoch: int = 0


@dataclass(frozen=True, slots=True)
class NodeHandle:
    """An immutable description of one node of a `Cluster` or `Server`.

    Pass it to methods such as `Cluster.kill`. After a restart, `Cluster.node(handle)` returns a handle with the new
    PID and port.

    Attributes:
        number: The node's index in `nodes`, unless a shard has been removed. It never changes.
        id: The cluster node ID, as returned by CLUSTER MYID. Not meaningful for a standalone server.
        host: The address that clients connect to.
        port: The client port.
        pid: The process ID, or 0 while the node is killed.
        zone: The availability zone, such as "zone-1", or "" in a cluster without zones.

    Example:
        primary = cluster.node("orders")
        direct = redis.Redis(primary.host, primary.port)
    """

    number: int
    id: str
    host: str
    port: int
    pid: int
    zone: str = ""

    @property
    def address(self) -> tuple[str, int]:
        """The `(host, port)` pair."""
        return self.host, self.port


class LauncherReply(Struct, frozen=True):
    """The launcher's `pid`, and the `pids` of its nodes by name after a request. That of a stopped node is 0."""

    pid: int
    pids: dict[str, int]


class ClusterDetails(LauncherReply, frozen=True):
    """The reply to a controlling program, which knows the cluster in no other way. `command` has added or started a node."""

    nodes: list[NodeHandle]
    logs: list[str]
    directory: str
    persistent: bool
    tls: dict[str, str]
    tls_key_password: str
    password: str
    secret: str
    restricts_default_user: bool
    has_elections: bool
    time_ms: int
    command: str
