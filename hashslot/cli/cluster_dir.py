"""The folder of a cluster that `hashslot up` keeps: what it was started with, and who is in it by now. I/O.

cluster.json        what was asked for, and the nodes of the first start
7000/nodes.conf     what a node knows of the cluster; it writes that itself
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from hashslot.cluster.nodes_conf import NodesConfError, format_nodes_conf, parse_nodes_conf
from hashslot.cluster.saved_state import SavedNode, SavedState
from hashslot.cluster.slots import bitmap_to_ranges
from hashslot.gossip.ids import Address, NodeId
from hashslot.gossip.messages import NodeFlag
from hashslot.node.persistence.files import write_atomically
from hashslot.node.text.encodings import normalize_text

MANIFEST_FILE = "cluster.json"
NODES_CONF = "nodes.conf"


class CorruptManifestError(Exception):
    """cluster.json can not be read; the text is the reason."""


class ClusterManifest(Struct, frozen=True):
    """What a cluster was asked for. options: of its nodes, as on a command line. members: the nodes of the first start.
    tls: whether all talk TLS."""

    nodes: int
    replicas: int
    port: int
    bind: str
    options: tuple[str, ...] = ()
    members: tuple[dict[str, Any], ...] = ()
    tls: bool = False


class StoredMember(Struct, frozen=True):
    """A node of the cluster. folder: where it is kept; None for one that runs elsewhere. slots: how many it owns."""

    id: NodeId
    address: Address
    directory: Path | None
    slot_count: int = 0


class StoredMembership(Struct, frozen=True):
    """The members of a cluster: nodes that are kept here, and others. left: folders of nodes that are in it no more.
    lost: folders of nodes that were gone."""

    local: tuple[StoredMember, ...]
    external: tuple[StoredMember, ...] = ()
    departed_dirs: tuple[Path, ...] = ()
    recreated_dirs: tuple[Path, ...] = ()


def read_manifest(folder: Path) -> ClusterManifest | None:
    """What the cluster in this folder was asked for; None when there is none. Damaged, OSError."""
    path = folder / MANIFEST_FILE
    if not path.exists():
        return None
    try:
        known = json.loads(path.read_text(encoding="utf-8"))
        members = tuple(
            {**one, "id": str(one["id"]), "ip": str(one["ip"]), "port": int(one["port"]), "bus_port": int(one["bus_port"])}
            for one in known["members"]
        )
        options = tuple(map(str, known.get("options", ())))  # Releases before 0.1.0 did not note them.
        tls = bool(known.get("tls"))
        return ClusterManifest(known["nodes"], known["replicas"], known["port"], known["bind"], options, members, tls)
    except (ValueError, KeyError, TypeError) as error:
        raise CorruptManifestError(str(error)) from error


def write_manifest(folder: Path, record: ClusterManifest) -> None:
    """Note what the cluster was asked for. Only the owner may read it: a password may be among the options. OSError."""
    known = {
        "nodes": record.nodes,
        "replicas": record.replicas,
        "port": record.port,
        "bind": record.bind,
        "options": record.options,
        "members": record.members,
        "tls": record.tls,
    }
    write_atomically(folder / MANIFEST_FILE, json.dumps(known, indent=2).encode() + b"\n", 0o600)


def load_membership(folder: Path, record: ClusterManifest) -> StoredMembership | None:
    """The members by now: what the nodes have agreed on since the first start counts, not what was planned. None when
    nothing is left of any node.

    A node whose folder is gone gets its nodes.conf anew, and starts as itself, without data.
    """
    states = dict(_read_saved_states(folder))
    if not states:
        return None
    newest = max(states.values(), key=lambda state: (state.current_epoch, len(state.nodes)))
    places = {_find_myself(state).id: place for place, state in states.items()}
    lost: list[Path] = []
    for one in record.members:
        place = folder / str(one["port"])
        if one["id"] in places or not any(node.id == one["id"] for node in newest.nodes):
            continue
        places[NodeId(one["id"])] = place
        if not (place / NODES_CONF).exists():  # One that can not be read is the node's to complain of.
            place.mkdir(exist_ok=True)
            write_atomically(place / NODES_CONF, format_nodes_conf(_rebuild_state_for(newest, NodeId(one["id"]))))
            lost.append(place)
    all_members = [_make_member(node, places.get(node.id)) for node in newest.nodes]
    known = {one.id for one in all_members}
    return StoredMembership(
        local=tuple(sorted((one for one in all_members if one.directory), key=lambda one: one.address.port)),
        external=tuple(one for one in all_members if not one.directory),
        departed_dirs=tuple(place for node, place in places.items() if node not in known),
        recreated_dirs=tuple(lost),
    )


def _rebuild_state_for(state: SavedState, node: NodeId) -> SavedState:
    """What a member would know that has forgotten all that was its own."""
    nodes = tuple(
        replace(one, flags=one.flags | NodeFlag.MYSELF if one.id == node else one.flags & ~NodeFlag.MYSELF)
        for one in state.nodes
    )
    return SavedState(nodes=nodes, current_epoch=state.current_epoch, last_vote_epoch=state.current_epoch)


def _read_saved_states(folder: Path) -> Iterable[tuple[Path, SavedState]]:
    """What each node in the folder knows, by its own folder."""
    for path in sorted(folder.glob(f"*/{NODES_CONF}")):
        try:
            yield path.parent, parse_nodes_conf(normalize_text(path.read_bytes()))
        except (OSError, NodesConfError):
            continue


def _find_myself(state: SavedState) -> SavedNode:
    return next(node for node in state.nodes if node.flags & NodeFlag.MYSELF)


def _make_member(node: SavedNode, folder: Path | None) -> StoredMember:
    slots = sum(last - first + 1 for first, last in bitmap_to_ranges(node.slots))
    return StoredMember(node.id, node.address, folder, slots)


def make_aclfile_absolute(options: list[str]) -> list[str]:
    """The options, with the file of users by its whole path: each node has a folder of its own."""
    names = ["", *(word.lower() for word in options)]
    return [str(Path(word).absolute()) if name == "--aclfile" else word for name, word in zip(names, options, strict=False)]


def remove_options(options: Sequence[str], names: set[str]) -> list[str]:
    """Node options without those of these names and their values."""
    kept: list[str] = []
    drops = False
    for word in options:
        if word.startswith("--"):
            drops = word[2:].partition(" ")[0].lower() in names
        if not drops:
            kept.append(word)
    return kept
