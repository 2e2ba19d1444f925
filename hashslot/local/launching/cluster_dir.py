"""The directory of a persistent cluster (`hashslot up --dir`): its options and current members. Performs I/O: files.

cluster.json        the manifest: the requested options and the members that have had their files here
cluster.lock        locked while a launcher runs the cluster
7000/nodes.conf     one node's view of the cluster, written by that node
"""

import glob
import json
import os
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from msgspec import Struct, ValidationError, convert, to_builtins

from hashslot.cluster.slots import bitmap_to_ranges
from hashslot.cluster.startup.nodes_conf import NodesConfError, format_nodes_conf, parse_nodes_conf
from hashslot.cluster.startup.rebuilding import rank_state, rebuild_state
from hashslot.cluster.startup.saved_state import SavedNode, SavedState
from hashslot.gossip.ids import Address, NodeId
from hashslot.gossip.messages import NodeFlag
from hashslot.local.records.run_directory import is_locked
from hashslot.local.spec.merging import ClusterSpec
from hashslot.local.spec.options import NO_OPTIONS, NodeOptions
from hashslot.local.spec.protection import Protection
from hashslot.node.base.files import Durability, fsync_directory, write_atomically
from hashslot.node.settings.config import Config

MANIFEST_FILE = "cluster.json"
NODES_CONF = "nodes.conf"


class CorruptManifestError(Exception):
    """cluster.json cannot be parsed. The message gives the reason."""


class ClusterManifest(Struct, frozen=True):
    """The contents of cluster.json.

    `options` are the command-line options for all nodes, `members` are the nodes that have had their files here, and
    `tls` is whether the cluster uses TLS. `zones` is the number of availability zones or 0, and `node_zones` holds
    each node's zone by its port. A cluster that `is_temporary` has the file only for the commands that change it.
    `last_line` has what `hashslot up` was last given for each option, and is None in a file of version 0.6 or earlier.
    `inherited_options` keeps the options that such a version had stored. `protection` is None before version 0.8.
    """

    nodes: int
    replicas: int
    port: int
    bind: str
    options: NodeOptions = NO_OPTIONS
    members: tuple[dict[str, Any], ...] = ()
    tls: bool = False
    zones: int = 0
    node_zones: dict[int, str] = {}
    is_temporary: bool = False
    last_line: ClusterSpec | None = None
    inherited_options: NodeOptions = NO_OPTIONS
    protection: Protection | None = None


class StoredMember(Struct, frozen=True):
    """A member of a persistent cluster. `directory` is None if the node is not managed from this cluster directory."""

    id: NodeId
    address: Address
    directory: Path | None
    slot_count: int = 0


class StoredMembership(Struct, frozen=True):
    """The current members of a persistent cluster.

    Attributes:
        local: Members whose data is in this cluster directory, sorted by port.
        external: Members that were added manually and run elsewhere.
        departed_dirs: Directories of nodes that have left the cluster.
        recreated_dirs: Directories of members whose nodes.conf was missing and has been recreated.
        lost_dirs: Directories of members that have neither a nodes.conf nor data.
    """

    local: tuple[StoredMember, ...]
    external: tuple[StoredMember, ...] = ()
    departed_dirs: tuple[Path, ...] = ()
    recreated_dirs: tuple[Path, ...] = ()
    lost_dirs: tuple[Path, ...] = ()


def read_manifest(directory: Path) -> ClusterManifest | None:
    """Return the cluster's stored options and initial members from `directory`/cluster.json, or None if absent.

    Raises: CorruptManifestError if it cannot be parsed; OSError if it cannot be read.
    """
    path = directory / MANIFEST_FILE
    if not path.exists():
        return None
    try:
        data = json.loads(path.read_bytes())
        members = tuple(
            {
                **member,
                "id": str(member["id"]),
                "ip": str(member["ip"]),
                "port": int(member["port"]),
                "bus_port": int(member["bus_port"]),
            }
            for member in data["members"]
        )
        options = [*map(str, data.get("options", ()))]  # Absent in files written before 0.1.0.
        tls = bool(data.get("tls"))
        inherited = () if "last_line" in data else options
        fields = {"inherited_options": inherited, **data, "options": options, "members": members, "tls": tls}
        return convert(fields, ClusterManifest, strict=False, str_keys=True, dec_hook=_decode_options)
    except KeyError as error:
        raise CorruptManifestError(f"{error} is missing") from error
    except (ValueError, TypeError, OverflowError, ValidationError) as error:
        raise CorruptManifestError(str(error)) from error


def _decode_options(_type: type, arguments: object) -> NodeOptions:
    """Return the options that cluster.json has as a list of `arguments`. Raises: ValidationError for anything else."""
    return NodeOptions.parse(convert(arguments, list[str]))


def write_manifest(directory: Path, manifest: ClusterManifest) -> None:
    """Write `manifest`, the cluster's options and initial members, atomically to `directory`/cluster.json.

    Only the owner can read the file, because the options may include a password.

    Raises: OSError if the file cannot be written.
    """
    data = {
        "nodes": manifest.nodes,
        "replicas": manifest.replicas,
        "port": manifest.port,
        "bind": manifest.bind,
        "options": manifest.options.arguments,
        "members": manifest.members,
        "tls": manifest.tls,
        **({"zones": manifest.zones, "node_zones": manifest.node_zones} if manifest.zones else {}),
        **({"is_temporary": True} if manifest.is_temporary else {}),
        **({} if manifest.protection is None else {"protection": to_builtins(manifest.protection, order="deterministic")}),
    }
    if manifest.last_line is not None:
        data["last_line"] = {"options": manifest.last_line.options.arguments, **manifest.last_line.sizes}
    if manifest.inherited_options or manifest.last_line is None:
        data["inherited_options"] = manifest.inherited_options.arguments
    durability = Durability.NONE if manifest.is_temporary else Durability.NEW
    write_atomically(directory / MANIFEST_FILE, json.dumps(data, indent=2).encode() + b"\n", 0o600, durability=durability)


def load_membership(directory: Path, manifest: ClusterManifest, settings: Config) -> StoredMembership | None:
    """Return the members of the cluster stored in `directory`, according to the most up-to-date nodes.conf there.

    Returns None if no node has a readable nodes.conf. The members may differ from those in `manifest`. If one of those
    has its data but no nodes.conf, that file is recreated, so that the node restarts with the same ID and role.
    """
    states = {path: state for path, state in read_saved_states(directory) if not _is_set_aside(path, state, manifest)}
    if not states:
        return None
    newest = choose_newest(list(states.values()))
    node_dirs = {find_myself(state).id: node_dir for node_dir, state in states.items()}
    recreated: list[Path] = []
    lost: list[Path] = []
    for member in manifest.members:
        node_dir = directory / str(member["port"])
        if member["id"] in node_dirs or not any(node.id == member["id"] for node in newest.nodes):
            continue
        node_dirs[NodeId(member["id"])] = node_dir
        if not has_node_files(node_dir, settings):
            lost.append(node_dir)
        elif not (node_dir / NODES_CONF).exists():  # If it exists but is corrupt, the node reports that itself.
            write_nodes_conf(node_dir, newest, NodeId(member["id"]))
            recreated.append(node_dir)
    all_members = [_make_member(node, node_dirs.get(node.id)) for node in newest.nodes]
    member_ids = {member.id for member in all_members}
    return StoredMembership(
        local=tuple(sorted((member for member in all_members if member.directory), key=lambda member: member.address.port)),
        external=tuple(member for member in all_members if not member.directory),
        departed_dirs=tuple(node_dir for node, node_dir in node_dirs.items() if node not in member_ids),
        recreated_dirs=tuple(recreated),
        lost_dirs=tuple(lost),
    )


def has_external_members(directory: Path, manifest: ClusterManifest) -> bool:
    """Return whether the cluster stored in `directory` has a member that was added manually and runs elsewhere."""
    states = [state for _, state in read_saved_states(directory)]
    local = {find_myself(state).id for state in states} | {member["id"] for member in manifest.members}
    return bool(states) and any(node.id not in local for node in choose_newest(states).nodes)


def _is_set_aside(node_dir: Path, state: SavedState, manifest: ClusterManifest) -> bool:
    """Return whether `node_dir`, whose nodes.conf is `state`, is a member's directory under another name, like 7000.bak.

    It may be outdated or damaged, so no node starts from it. A node that was added manually may have any directory.
    """
    names = {member["id"]: str(member["port"]) for member in manifest.members}
    return find_myself(state).id in names and node_dir.name not in names.values()


def list_all_as_lost(directory: Path, manifest: ClusterManifest) -> StoredMembership:
    """Return the membership that `manifest` lists, with every node marked as having lost its files.

    This is for a cluster `directory` in which no node has a nodes.conf.
    """
    local = tuple(
        StoredMember(each["id"], Address(each["ip"], each["port"], each["bus_port"]), directory / str(each["port"]))
        for each in manifest.members
    )
    return StoredMembership(local, lost_dirs=tuple(directory / str(member.address.port) for member in local))


def has_node_files(node_dir: Path, settings: Config) -> bool:
    """Return whether `node_dir` has a nodes.conf, a snapshot or an AOF where a node with `settings` looks for them."""
    paths = [node_dir / name for name in (NODES_CONF, settings.dbfilename, settings.appendfilename)]
    paths += (node_dir / settings.appenddirname).glob(f"{glob.escape(settings.appendfilename)}*")
    return any(path.is_file() for path in paths)


def is_in_use(node_dir: Path) -> bool:
    """Return whether a node runs in `node_dir`."""
    return os.name == "posix" and is_locked(node_dir / f"{NODES_CONF}.lock")


def choose_newest(states: Sequence[SavedState]) -> SavedState:
    """Return the most up-to-date of `states`.

    Within an epoch, the file of a node that no other lists comes last. That node has been forgotten but not yet reset, so
    its file is outdated although it has the most nodes.
    """
    listed = {node.id for state in states for node in state.nodes if not node.flags & NodeFlag.MYSELF}
    return max(states, key=lambda state: (state.current_epoch, find_myself(state).id in listed, rank_state(state)))


def write_nodes_conf(node_dir: Path, state: SavedState, node: NodeId) -> None:
    """Give `node` a nodes.conf in `node_dir` that is built from another node's `state`. Raises: OSError."""
    node_dir.mkdir(exist_ok=True)
    fsync_directory(node_dir.parent)
    write_atomically(node_dir / NODES_CONF, format_nodes_conf(rebuild_state(node, state)))


def read_saved_states(directory: Path) -> Iterable[tuple[Path, SavedState]]:
    """Yield the directory and parsed nodes.conf of each node under `directory`, skipping unreadable files."""
    for path in sorted(directory.glob(f"*/{NODES_CONF}")):
        try:
            yield path.parent, parse_nodes_conf(path.read_bytes())
        except OSError, NodesConfError:
            continue


def find_myself(state: SavedState) -> SavedNode:
    """Return the entry flagged `myself` in `state`."""
    return next(node for node in state.nodes if node.flags & NodeFlag.MYSELF)


def _make_member(node: SavedNode, directory: Path | None) -> StoredMember:
    """Return the ID, address and slot count of the nodes.conf entry `node` as a `StoredMember`.

    `directory` holds the node's files, or is None if the node runs elsewhere.
    """
    slot_count = sum(last - first + 1 for first, last in bitmap_to_ranges(node.slots))
    return StoredMember(node.id, node.address, directory, slot_count)
