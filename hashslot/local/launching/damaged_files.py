"""Finds the nodes whose files have lost data, before `hashslot up` starts them. Performs I/O: reads files.

Such a node lets the best copy of its shard win. A synchronous shard then serves only a copy that has every acknowledged
write. An asynchronous one serves whatever is left, even nothing, and **only its primary's files are known to be complete**.
So a start without those needs the user's consent, like one without the primary's whole directory (`replacement.py`).
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

from hashslot.cluster.slots import bitmap_to_ranges, expand_ranges
from hashslot.cluster.startup.saved_state import SavedState
from hashslot.gossip.ids import NodeId
from hashslot.health.checks import format_slots
from hashslot.local.errors import LaunchError
from hashslot.local.launching import cluster_dir
from hashslot.local.launching.children import ChildNode
from hashslot.local.launching.node_options import format_arguments
from hashslot.node.aof.directory import AofDirectory
from hashslot.node.aof.length_record import read_length
from hashslot.node.aof.verified_file import open_verified_files
from hashslot.node.runtime.configuration import read_config
from hashslot.node.settings.config import Config


def check_files(
    directory: Path, children: Sequence[ChildNode], own_ports: Collection[int], settings: Config, *, accepts_loss: bool
) -> list[str]:
    """Check the AOFs of those `children` of the cluster in `directory` that are about to start. Return notices.

    `own_ports` are those of the nodes that have run with the cluster's options before. The user has started the others.

    Raises: LaunchError if an asynchronous primary or a whole shard lacks data, unless the user `accepts_loss`.
    """
    states = dict(cluster_dir.read_saved_states(directory))
    aofs = {child: _open_aof(child, settings) for child in children if child.directory in states}
    has_used_aofs = any(aof.manifest_path.exists() for aof in aofs.values())
    notices = []
    damaged: dict[NodeId, tuple[SavedState, str]] = {}
    for child, aof in aofs.items():
        if child.is_left_running:
            continue
        own = states[child.directory]
        if aof.has_shortened_file():
            damage = f"append-only file in {child.directory} has been shortened"
            notices.append(
                f"Note: the {damage}, so another node of its shard prevails if that has more data. The files that this "
                f"replaces are kept in {child.directory / 'discarded'}. To undo writes, shorten the files of all its nodes."
            )
        elif _has_lost_aof(child, aof, own, settings, has_used_aofs=has_used_aofs and child.address.port in own_ports):
            damage = f"append-only file in {child.directory} is missing"
        elif not accepts_loss and _would_give_way_unprotected(own, states.values()) and _is_damaged(aof):
            damage = f"append-only file in {child.directory} is damaged"
        else:
            continue
        damaged[cluster_dir.find_myself(own).id] = own, damage
    for own, damage in damaged.values():
        slots = _list_unprotected_slots(own, cluster_dir.choose_newest(list(states.values())), damaged)
        if slots and not accepts_loss:
            raise LaunchError(
                f"The {damage}, and no other copy is known to have all acknowledged writes of {format_slots(slots)}. "
                "Put the complete file back. To continue with the copy that has the most data, add --accept-data-loss."
            )
    return notices


def _would_give_way_unprotected(own: SavedState, states: Collection[SavedState]) -> bool:
    """Return whether the node whose nodes.conf is `own` is an asynchronous primary that would set damaged data aside.

    Without a replica it refuses to start, and a synchronous shard waits for a complete copy.
    """
    myself = cluster_dir.find_myself(own)
    has_replica = any(node.primary == myself.id for node in own.nodes)
    return has_replica and bool(_list_unprotected_slots(own, cluster_dir.choose_newest(list(states)), ()))


def _is_damaged(aof: AofDirectory) -> bool:
    """Return whether the checksums of `aof` show that it has lost fsynced data. Its node reports any unreadable file."""
    with suppress(OSError), open_verified_files([aof.file_path(entry) for entry in aof.manifest.data_files]) as files:
        return any(file.damage or file.end < read_length(file.path) for file in files)
    return False


def _list_unprotected_slots(own: SavedState, newest: SavedState, damaged: Collection[NodeId]) -> list[int]:
    """Return the slots of the node whose nodes.conf is `own`, according to the `newest` one.

    Returns [] if it is synchronous and has a replica that is not among the `damaged` nodes.
    """
    myself = cluster_dir.find_myself(own)
    records = own.sync.records if own.sync else ()
    is_synchronous = any(record.shard == myself.shard_id and record.required for record in records)
    if is_synchronous and any(node.primary == myself.id and node.id not in damaged for node in newest.nodes):
        return []
    return [slot for node in newest.nodes if node.id == myself.id for slot in expand_ranges(bitmap_to_ranges(node.slots))]


def _open_aof(child: ChildNode, settings: Config) -> AofDirectory:
    """Return the AOF of `child`, which has the shared `settings`, without changing a file."""
    names = {name: settings.format_value(name) for name in ("appenddirname", "appendfilename")}
    aof = AofDirectory(read_config(format_arguments({"dir": str(child.directory), **names})))
    aof.ensure_manifest_read()
    return aof


def _has_lost_aof(child: ChildNode, aof: AofDirectory, own: SavedState, settings: Config, *, has_used_aofs: bool) -> bool:
    """Return whether `child`, whose nodes.conf is `own`, has run before and now has no `aof` in either layout.

    Unless the cluster `has_used_aofs`, this start is turning them on, and a snapshot has the data.
    """
    has_run = cluster_dir.find_myself(own).connected
    has_aof = aof.manifest_path.exists() or (child.directory / settings.appendfilename).is_file()
    return has_run and not has_aof and (has_used_aofs or not (child.directory / settings.dbfilename).is_file())
