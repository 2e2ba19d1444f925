"""Nodes with an append-only file, in process: they begin in a folder as a server does, and end when nobody asks."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from hashslot.node.aof.loader import AofLoader
from hashslot.node.persistence.payload import dump
from hashslot.node.persistence.rdb_loader import LoadError, RdbLoader
from hashslot.node.types.hash import Hash
from hashslot.node.types.set import Set
from tests.replication.world import World, WorldNode, plain

Content = dict[tuple[int, bytes], tuple[Any, int | None]]


def dataset(member: WorldNode) -> Content:
    """Everything in its databases, in a form that compares."""
    return {
        (database.index, key): (plain(value) if isinstance(value, Hash | Set) else dump(value), database.expires.get(key))
        for database in member.node.databases
        for keys in database.slots
        for key, value in keys.items()
    }


class StartupFailed(Exception):
    """The node does not start; the text is what its log says."""


_started: list[WorldNode] = []


def close_all_nodes() -> None:
    """Close the files of all nodes, as the end of their processes would."""
    while _started:
        _started.pop().node.aof.writer.discard()


def start(folder: Path, world: World | None = None, port: int = 7000, **settings: str) -> WorldNode:
    """A node in this folder. NotLoaded."""
    world = world or World()
    member = world.node(port)
    for name, value in {"dir": str(folder), "appendonly": "yes", **settings}.items():
        member.node.config.load(name.replace("_", "-"), value.split(" "))
    ended: list[LoadError | None] = []
    replay = AofLoader(member.node, member.node.aof.directory, ended.append)
    if member.node.config.appendonly and replay.prepare():
        replay.start()
    else:
        loading = RdbLoader(member.node, member.node.rdb_saver.path, ended.append)
        loading.prepare()
        loading.start()
    world.until(lambda: bool(ended))
    if ended[0] is not None:
        raise StartupFailed(str(ended[0]))
    _started.append(member)
    if member.node.config.appendonly:
        member.node.aof.start()
    member.node.replication.on_loading_done()
    return member


def tick(member: WorldNode) -> None:
    """What a server does ten times a second."""
    member.world.advance(100)
    member.node.aof.tick(member.world.now_ms, member.world.now_ms)


def write(member: WorldNode, *args: object) -> bool:
    """A request, and whether its reply leaves at once."""
    member.run(*args)
    tail = member.node.aof.writer
    return not (tail.is_holding_replies() and tail.must_hold_client(member.client))


def rewrite(member: WorldNode) -> None:
    """BGREWRITEAOF, to its end."""
    member.run("BGREWRITEAOF")
    member.world.until(lambda: member.node.aof.current_rewrite is None)
    member.world.advance(2)


def list_aof_directory(folder: Path) -> list[str]:
    return sorted(path.name for path in (folder / "appendonlydir").iterdir())
