"""Nodes with an append-only file, in process: they begin in a folder as a server does, and end when nobody asks."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from hashslot.node.aof.loader import Replay
from hashslot.node.persistence.payload import dump
from hashslot.node.persistence.rdb_loader import LoadError, Loading
from hashslot.node.types.hash import Hash
from hashslot.node.types.set import Set
from tests.replication.world import Member, World, plain

Content = dict[tuple[int, bytes], tuple[Any, int | None]]


def content(member: Member) -> Content:
    """Everything in its databases, in a form that compares."""
    return {
        (database.index, key): (
            plain(value) if isinstance(value, Hash | Set) else dump(value), database.expires.get(key)
        )
        for database in member.node.databases
        for keys in database.slots
        for key, value in keys.items()
    }


class NotLoaded(Exception):
    """The node does not start; the text is what its log says."""


_started: list[Member] = []


def end_all() -> None:
    """Close the files of all nodes, as the end of their processes would."""
    while _started:
        _started.pop().node.aof.tail.drop()


def start(folder: Path, world: World | None = None, port: int = 7000, **settings: str) -> Member:
    """A node in this folder. NotLoaded."""
    world = world or World()
    member = world.node(port)
    for name, value in {"dir": str(folder), "appendonly": "yes", **settings}.items():
        member.node.config.load(name.replace("_", "-"), value.split(" "))
    ended: list[LoadError | None] = []
    replay = Replay(member.node, member.node.aof.folder, ended.append)
    if member.node.config.appendonly and replay.look():
        replay.begin()
    else:
        loading = Loading(member.node, member.node.saving.path, ended.append)
        loading.look()
        loading.begin()
    world.until(lambda: bool(ended))
    if ended[0] is not None:
        raise NotLoaded(str(ended[0]))
    _started.append(member)
    if member.node.config.appendonly:
        member.node.aof.begin()
    member.node.replication.loaded()
    return member


def tick(member: Member) -> None:
    """What a server does ten times a second."""
    member.world.advance(100)
    member.node.aof.tick(member.world.now_ms, member.world.now_ms)


def write(member: Member, *args: object) -> bool:
    """A request, and whether its reply leaves at once."""
    member.run(*args)
    tail = member.node.aof.tail
    return not (tail.holds() and tail.concerns(member.client))


def rewrite(member: Member) -> None:
    """BGREWRITEAOF, to its end."""
    member.run("BGREWRITEAOF")
    member.world.until(lambda: member.node.aof.rewriting is None)
    member.world.advance(2)


def files(folder: Path) -> list[str]:
    return sorted(path.name for path in (folder / "appendonlydir").iterdir())
