"""Python and the native engine keep each shared attribute in one place."""

import inspect

import pytest

from hashslot.node.aof.file_format import parse_position
from hashslot.node.native import shared_fields
from hashslot.node.native.choice import NATIVE
from tests.support.fakes.aof_nodes import read_content
from tests.support.simulated.shards import connect_wire_client
from tests.support.simulated.world import World

BASES = [value for name, value in vars(shared_fields).items() if name.endswith("Fields")]


class EngineWorld(World):
    is_native = NATIVE


@pytest.mark.parametrize("base", BASES, ids=lambda base: base.__name__)
def test_no_subclass_hides_a_shared_attribute(base):
    """With a slot or property of the same name, Python would change one value while the engine reads another."""
    fields = {name: field for name, field in vars(base).items() if not name.startswith("_")}
    assert {inspect.isgetsetdescriptor(field) for field in fields.values()} == {NATIVE}
    assert base.__subclasses__()
    for subclass in base.__subclasses__():
        assert {name: inspect.getattr_static(subclass, name) for name in fields} == fields


def test_backlog_and_aof_agree_while_the_engine_and_python_take_turns(tmp_path):
    world = EngineWorld()
    server = world.node(7000, dir=str(tmp_path), appendonly="yes", repl_backlog_size="16384")
    client, replication, aof = connect_wire_client(world, 7000), server.node.replication, server.node.aof
    path = aof.directory.file_path(aof.directory.manifest.increments[-1])
    for number, size in enumerate([1, 10, 3000, 5000, 7, 6000, 4000, 20_000, 1, 17_000, 9000, 9000]):
        if number % 3:
            client.send(f"SET k{number} {'v' * size}")
            world.until(lambda: client.replies, 1000)
            assert client.replies.pop() == b"OK"
        else:
            server.run("SET", f"k{number}", "p" * size)
        world.advance(5)
        backlog = replication.backlog
        assert replication.offset == backlog.end_offset == aof.writer.written_offset
        assert backlog.read_from(backlog.first_offset) == read_content(path)[-min(replication.offset, 16384) :]
        assert aof.size == aof.directory.total_size()


def test_stored_offset_beyond_64_bits_is_no_position():
    line = b"#AT:" + b"a" * 40 + b":%d:shard\r\n"
    assert parse_position(line % (1 << 59)).offset == 1 << 59
    assert parse_position(line % (1 << 63)) is None
