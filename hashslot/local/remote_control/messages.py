"""The messages between a launcher and the program that controls it. No I/O.

Each is one line of JSON, and each request is answered with a `LauncherReply` or with {"error": "..."}:

    {"nodes": 6, "replicas": 1, "options": ["--maxclients", "100"]}     the first request: `LaunchOptions`
    {"do": "kill", "node": 0}                                           every later one: `LauncherCommand`
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from msgspec import Struct, to_builtins

LauncherAction = Literal[
    "add", "remove", "kill", "start", "adopt", "readdress", "stop", "continue", "status", "keep", "renew"
]


class NotStarted(Exception):
    """The servers could not be started, or are not running. The message gives the reason and a remedy."""


class LauncherCommand(Struct, frozen=True):
    """A request to apply `do` to the node with index `node`, or to the cluster.

    The actions are "add" (in the availability `zone`), "remove" (kill it, and leave it out of replies), "kill", "start"
    (with the additional arguments `options`), "stop" (SIGSTOP), "continue", "status" (notice nodes that have exited), "keep"
    (copy every node's RDB file to kept.rdb) and "renew" (restart the initial nodes from those copies, and delete the added
    ones; or, without waiting, restart `only` some, above the cluster's current `epoch`). "readdress" gives a killed
    node a new client port, until all nodes are renewed. "adopt" notes that another program has started a killed node,
    as the process `pid`.
    """

    do: LauncherAction
    node: int = 0
    options: Sequence[str] = ()
    zone: str = ""
    only: Sequence[int] = ()
    epoch: int = 0
    pid: int = 0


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
    """The cluster after a request, and how to connect to it. `command` is the command line of an added or started node."""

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


def encode_message(message: object) -> str:
    """Return `message` as JSON. Unlike msgspec, `json` can encode a password or path that is not valid UTF-8."""
    return json.dumps(to_builtins(message))
