"""Moves a stopped cluster to other addresses, for `hashslot up --dir` with another --port or --bind. Performs I/O: files.

Each node's directory is named after its port, and its nodes.conf has the addresses of all members. A node that kept one old
address would contact the cluster from which this one was copied. So cluster.json first lists the new addresses, each with
the `former_port`, and every start completes the move before it reads anything else.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from hashslot.cluster.startup.nodes_conf import NodesConfError, format_nodes_conf, parse_nodes_conf
from hashslot.gossip.ids import Address
from hashslot.local.errors import LaunchError
from hashslot.local.launching.cluster_dir import NODES_CONF, ClusterManifest, StoredMembership, is_in_use, write_manifest
from hashslot.node.base.files import fsync_directory, write_atomically

_FORMER_PORT = "former_port"


def plan_move(
    directory: Path, manifest: ClusterManifest, members: StoredMembership | None, addresses: Sequence[Address]
) -> ClusterManifest:
    """Return `manifest` with `addresses` for its members, in their order. `members` are those of the nodes' own files.

    Raises: LaunchError if the cluster in `directory` cannot move there.
    """
    listed = {member["id"] for member in manifest.members}
    for known in (*members.local, *members.external) if members else ():
        if known.id not in listed or (known.directory is not None and is_in_use(known.directory)):
            raise LaunchError(
                f"{directory} cannot move to other addresses, because its member {known.address.ip}:{known.address.port} "
                f"runs already, or is not started by `hashslot up`. Leave out --port and --bind."
            )
    moved = []
    for member, address in zip(manifest.members, addresses, strict=True):
        if address.port != member["port"] and (directory / str(address.port)).exists():
            raise LaunchError(f"{directory / str(address.port)} exists. Choose a --port further from the old ports.")
        new_fields = {"ip": address.ip, "port": address.port, "bus_port": address.bus_port}
        moved.append(member | new_fields | {_FORMER_PORT: member["port"]})
    return replace(manifest, members=tuple(moved))


def finish_move(directory: Path, manifest: ClusterManifest) -> ClusterManifest:
    """Make the nodes' files in `directory` follow a stored result of `plan_move`, and return the final `manifest`.

    Does nothing if no move is pending.

    Raises: OSError if a file cannot be written. The move can then be repeated.
    """
    new_ports = {member[_FORMER_PORT]: member["port"] for member in manifest.members if _FORMER_PORT in member}
    if not new_ports:
        return manifest
    addresses = {member["id"]: Address(member["ip"], member["port"], member["bus_port"]) for member in manifest.members}
    for former_port, port in new_ports.items():
        node_dir = directory / str(port)
        if not node_dir.exists() and (directory / str(former_port)).exists():
            (directory / str(former_port)).rename(node_dir)
        _rewrite_addresses(node_dir / NODES_CONF, addresses)
    fsync_directory(directory)
    members = tuple({name: value for name, value in member.items() if name != _FORMER_PORT} for member in manifest.members)
    zones = {new_ports.get(port, port): zone for port, zone in manifest.node_zones.items()}
    manifest = replace(manifest, members=members, node_zones=zones)
    write_manifest(directory, manifest)
    return manifest


def _rewrite_addresses(path: Path, addresses: Mapping[str, Address]) -> None:
    """Give the nodes in the nodes.conf at `path` their new `addresses`, and any former member none.

    Raises: LaunchError if the file is corrupt.
    """
    try:
        state = parse_nodes_conf(path.read_bytes())
    except FileNotFoundError:  # The node gets another node's file.
        return
    except NodesConfError as error:
        raise LaunchError(f"{path} is corrupt ({error}). Delete it, so that its node gets another node's.") from error
    nodes = tuple(replace(node, address=addresses.get(node.id, Address("", 0, 0))) for node in state.nodes)
    write_atomically(path, format_nodes_conf(replace(state, nodes=nodes)))
