"""Find a node's own address if it announces another one to clients, as behind a published port. Performs I/O.

With `cluster-announce-client-*`, CLUSTER NODES shows a client only the address for clients, which other nodes may be unable
to reach. The node's own address is then in its other `cluster-announce-*` settings or, if it has none, is the one at which
this tool's connection has arrived. Valkey and all versions of hashslot reveal both.
"""

from collections.abc import Mapping

from hashslot.admin.remote.connection import AdminConnection
from hashslot.client.replies import reply_to_text
from hashslot.formats.host_port import HostPort, split_host_port
from hashslot.health.observed import NodeEntry
from hashslot.node.net.transport.sockets import is_loopback

ANNOUNCE_SETTINGS = "cluster-announce-*"


def find_internal_address(connection: AdminConnection, entry: NodeEntry, settings: Mapping[str, str]) -> HostPort | None:
    """Return the own address of the node behind `connection`, or None unless its `entry` shows an address for clients.

    `settings` are its `ANNOUNCE_SETTINGS`.

    Raises: NodeUnreachable if it does not answer.
    """
    port_setting = "tls-port" if connection.uses_tls else "port"
    client_ips = (settings.get("cluster-announce-client-ipv4"), settings.get("cluster-announce-client-ipv6"))
    shows_client_ip = bool(entry.host) and entry.host in client_ips
    shows_client_port = bool(entry.port) and str(entry.port) == settings.get(f"cluster-announce-client-{port_setting}")
    if not shows_client_ip and not shows_client_port:
        return None
    arrival = _fetch_arrival_address(connection) or HostPort(entry.host, entry.port)
    ip, port = entry.host or arrival.name, entry.port
    if shows_client_ip:
        # On the node's machine this tool may have used the loopback interface, which the nodes of other machines cannot.
        is_local_only = is_loopback(arrival.name) and not is_loopback(entry.host)
        ip = settings.get("cluster-announce-ip") or (entry.host if is_local_only else arrival.name)
    if shows_client_port:
        port = int(settings.get(f"cluster-announce-{port_setting}", 0)) or arrival.port
    return HostPort(ip, port)


def _fetch_arrival_address(connection: AdminConnection) -> HostPort | None:
    """Return the node's end of `connection`, after any forwarding, or None if the node does not reveal it."""
    (reply,) = connection.execute_many([("CLIENT", "INFO")])
    fields = reply_to_text(reply).split() if isinstance(reply, bytes) else []
    for name, _, value in (field.partition("=") for field in fields):
        if name == "laddr":
            return HostPort(*split_host_port(value))
    return None
