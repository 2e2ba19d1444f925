"""Find the nodes that MONITOR and --scan cover, and merge their MONITOR output. Performs I/O: sockets and the output.

MONITOR on one node shows only that node's share of the traffic, from which `hashslot plan` would draw wrong conclusions.
Replicas are monitored too, because they may serve reads or be promoted. The writes that they replicate are left out.
"""

import selectors
import time
from collections.abc import Collection, Sequence
from contextlib import ExitStack, closing

from hashslot.cli.console.arguments import ConsoleError
from hashslot.cli.console.connection import POLL_S, ConsoleConnection, Endpoint, ServerUnavailable, format_endpoint
from hashslot.cli.console.formatting import format_reply
from hashslot.cli.console.session import ConsoleSession
from hashslot.cli.console.streams import print_note, write_output
from hashslot.cli.console.typed_replies import ERROR, STATUS, TypedReply
from hashslot.client.replies import AUTH_HINT
from hashslot.formats.host_port import HostPort
from hashslot.health.observed import NodeEntry, NodesReplyError, parse_nodes_reply

ONE_NODE_HINT = "To use only the first node, pass --one-node."
_MONITOR_TIMEOUT_S = 5
"""How long a node may take to accept MONITOR. A frozen one would keep all the others from being recorded."""
_QUIET_S = 0.02
"""How long a node's last request is held back, in case it is a script whose commands are still to come."""


def list_nodes(session: ConsoleSession) -> list[tuple[Endpoint, NodeEntry]]:
    """Return the nodes of the current node's cluster, each with where to connect, or none if it is not in cluster mode.

    Raises: ConsoleError if the connection fails, or needs a password.
    """
    reply = session.execute([b"CLUSTER", b"NODES"])
    if reply.kind == ERROR:
        if reply.text.startswith(b"NOAUTH"):  # As a reply to MONITOR, this would go unseen into the log.
            raise ConsoleError(f"{reply} To log in, {AUTH_HINT}.")
        if reply.text.startswith(b"NOPERM"):
            print_note("-> This user may not run CLUSTER NODES, so the other nodes of any cluster are left out.")
        return []
    try:
        view = parse_nodes_reply(str(reply))
    except NodesReplyError as error:
        raise ConsoleError(f"Error: {error}. {ONE_NODE_HINT}") from None
    # If the user has named this node by its announced host name, the certificates may be for such names only.
    uses_names = session.options.tls and session.endpoint[0] == view.nodes[view.myself].hostname

    def get_endpoint(entry: NodeEntry) -> Endpoint:
        """Return where to connect to the other node `entry`."""
        return (entry.hostname or entry.host if uses_names else entry.host or entry.hostname), entry.port

    return [
        (session.endpoint if entry.id == view.myself else get_endpoint(entry), entry)
        for entry in view.nodes.values()
        if entry.is_member and "noaddr" not in entry.flags
    ]


def monitor_cluster(session: ConsoleSession) -> None:
    """Print the requests of all nodes until Ctrl-C. Return at once if the current node is not one of several.

    Raises: ConsoleError if a working primary cannot be monitored, or when the last connection has failed.
    """
    nodes = list_nodes(session)
    if len(nodes) < 2:
        return
    with ExitStack() as stack:
        connections = []
        for endpoint, entry in nodes:
            try:
                if "fail" in entry.flags:
                    raise ConsoleError("It is flagged as failed")
                connection = stack.enter_context(closing(session.open_connection(endpoint, _MONITOR_TIMEOUT_S)))
                if (reply := connection.execute(b"MONITOR")).kind == ERROR:
                    raise ConsoleError(str(reply))
                connections.append(connection)
            except ConsoleError as error:
                problem = f"Cannot monitor {format_endpoint(endpoint)}. {str(error).rstrip('.')}."
                if entry.slots and "fail" not in entry.flags:
                    raise ConsoleError(f"{problem} {ONE_NODE_HINT}") from None
                print_note(f"-> {problem}")
        print_note(f"-> Monitoring {len(connections)} nodes. Press Ctrl-C to stop.")
        write_output(format_reply(TypedReply(STATUS, b"OK"), session.options))
        _merge_requests(session, connections, {str(HostPort(entry.host, entry.port)).encode() for _, entry in nodes})


class MonitoredNode:
    """The lines of one node's MONITOR that have not been printed. A script's commands stay together with the script."""

    def __init__(self, node_addresses: Collection[bytes]) -> None:
        """Create an empty buffer for the MONITOR output of one node.

        `node_addresses` are the addresses of the cluster's nodes. A line whose client has such an address is a replicated
        write, and is dropped.
        """
        self._node_addresses = node_addresses
        self.held: list[TypedReply] = []
        self.last_input_s = 0.0

    def add_lines(self, lines: Sequence[TypedReply]) -> list[TypedReply]:
        """Add the MONITOR `lines`, and return the lines that are ready to print.

        The latest request of a client is held back, because the commands of its script may still follow.
        """
        complete = 0
        for line in lines:
            client = line.text.partition(b'] "')[0].rpartition(b" ")[2]
            if client not in self._node_addresses:
                complete = complete if client == b"lua" else len(self.held)
                self.held.append(line)
        ready, self.held = self.held[:complete], self.held[complete:]
        return ready

    def take_held(self) -> list[TypedReply]:
        """Remove and return all MONITOR lines that have been held back for this node."""
        ready, self.held = self.held, []
        return ready


def _merge_requests(session: ConsoleSession, connections: Sequence[ConsoleConnection], addresses: Collection[bytes]) -> None:
    """Print the MONITOR output of all `connections` as it arrives.

    Raises: ServerUnavailable when the last connection has failed.
    """

    def print_lines(lines: Sequence[TypedReply]) -> None:
        """Print `lines` in the session's format."""
        write_output(b"".join([format_reply(line, session.options) for line in lines]))

    nodes = {connection: MonitoredNode(addresses) for connection in connections}
    readable = list(connections)  # Lines may have arrived with the reply to MONITOR.
    with selectors.DefaultSelector() as selector:
        for connection in connections:
            selector.register(connection, selectors.EVENT_READ, connection)
        try:
            while selector.get_map():
                now_s = time.monotonic()
                for connection in readable:
                    try:
                        connection.poll()
                    except ServerUnavailable as error:
                        print_note(f"-> {format_endpoint(connection.endpoint)} is no longer monitored. {error}.")
                        selector.unregister(connection)
                    print_lines(nodes[connection].add_lines(connection.parser.take_replies()))
                    nodes[connection].last_input_s = now_s
                for node in nodes.values():
                    if node.held and now_s - node.last_input_s >= _QUIET_S:
                        print_lines(node.take_held())
                wait_s = _QUIET_S if any(node.held for node in nodes.values()) else POLL_S
                readable = [key.data for key, _ in selector.select(wait_s)] if selector.get_map() else []
        finally:
            print_lines([line for node in nodes.values() for line in node.take_held()])
    raise ServerUnavailable("Error: Server closed the connection")
