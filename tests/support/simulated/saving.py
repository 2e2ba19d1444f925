"""In-process nodes that save RDB files."""

from pathlib import Path

from hashslot.node.protocol.resp import Verbatim
from tests.support.simulated.world import World, WorldNode


def saving_node(world: World, directory: Path, *points: str, port: int = 7000) -> WorldNode:
    server = world.node(port)
    server.node.config.load("dir", [str(directory)])
    server.node.config.load("save", list(points) or [""])
    return server


def wait_for_save(world: World, server: WorldNode) -> None:
    """Advance the simulated clock until the save ends."""
    world.until(lambda: not server.node.rdb_saver.in_progress, 20_000)


def info(server: WorldNode) -> dict[str, str]:
    reply = server.run("INFO", "persistence")
    assert isinstance(reply, Verbatim)
    text = reply.text.decode()
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)
