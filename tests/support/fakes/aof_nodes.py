"""In-process nodes with an AOF. They start from a directory like a server, and stop without a clean shutdown."""

from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

from hashslot.node.aof.verified_file import VerifiedFile
from hashslot.node.persistence.payload import dump
from hashslot.node.types.hash import Hash
from hashslot.node.types.set import Set
from tests.support.simulated.world import INSTALLATION, World, WorldNode, plain

Content = dict[tuple[int, bytes], tuple[Any, int | None]]


def dataset(server: WorldNode) -> Content:
    """Return the node's keys, values and expiry times in a comparable form."""
    return {
        (database.index, key): (plain(value) if isinstance(value, Hash | Set) else dump(value), database.expires.get(key))
        for database in server.node.databases
        for keys in database.slots
        for key, value in keys.items()
    }


_started: list[WorldNode] = []


def close_all_nodes() -> None:
    """Close the files of all nodes, as the exit of their processes would."""
    while _started:
        server = _started.pop()
        server.loop.close()
        server.io.node.aof.writer.discard()


def start(directory: Path, world: World | None = None, port: int = 7000, **settings: str) -> WorldNode:
    """Start a node with the AOF enabled in `directory`. Raises StartupFailed if its data cannot be loaded."""
    server = (world or World()).node(port, **{"dir": str(directory), "appendonly": "yes", **settings})
    _started.append(server)
    return server


def tick(server: WorldNode) -> None:
    """Advance the clock by 100 ms, in which the node does its periodic work once."""
    INSTALLATION.enter(server.world)
    server.io.on_slow_path_request()  # A quiet node would skip it.
    server.world.advance(100)


def write(server: WorldNode, *args: object) -> bool:
    """Run a request, and return whether its reply may be sent without waiting for the disk."""
    server.run(*args)
    return not must_wait(server, server.client)


def must_wait(server: WorldNode, client: Any) -> bool:
    """Return whether a reply to `client` would now be held."""
    replication = server.node.replication
    held = replication.held_replies
    return held.get_revealed_offset(replication.offset, client.write_offset) > held.tracker.offset


def call_when_safe(server: WorldNode, action: Callable[[], object]) -> None:
    """Call `action` when a reply that reveals all writes so far may be sent."""
    replication = server.node.replication
    replication.held_replies.call_when_released(replication.offset, lambda kept: kept and action())


def rewrite(server: WorldNode) -> None:
    """Run BGREWRITEAOF and wait for it to finish."""
    server.run("BGREWRITEAOF")
    server.world.until(lambda: server.node.aof.current_rewrite is None)
    server.world.advance(2)


def read_content(path: Path) -> bytes:
    """Return the AOF file at `path` without its checksums and prepared space, as Redis would have written it."""
    with closing(VerifiedFile(path)) as file:
        return file.read(file.size)


def list_aof_directory(directory: Path) -> list[str]:
    """Return the names in the AOF's directory, without the length records, which only appear after a while."""
    return sorted(path.name for path in (directory / "appendonlydir").iterdir() if path.suffix != ".length")
