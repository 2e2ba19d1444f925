"""The observed state of a node whose replies are written by hand."""

from collections.abc import Mapping

from hashslot.client.replies import NodeReplyError
from hashslot.formats.host_port import HostPort
from hashslot.health.observed import UNKNOWN_ENTRY, ObservedNode, observe_node


def observe_fields(port: int, fields: Mapping[str, str], host: str = "h") -> ObservedNode:
    """Return a node whose INFO has `fields`, and whose CLUSTER NODES is the field "nodes". Without fields it is silent."""
    if not fields:
        return ObservedNode(UNKNOWN_ENTRY, HostPort(host, port))
    info = "".join(f"{name}:{value}\r\n" for name, value in fields.items() if name != "nodes")
    nodes = fields["nodes"].encode() if "nodes" in fields else NodeReplyError("ERR cluster support disabled")
    return observe_node(HostPort(host, port), [nodes, b"", info.encode()])
