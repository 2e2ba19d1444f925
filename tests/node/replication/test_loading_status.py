"""What a replica reports and serves while it loads a full sync."""

import pytest

from hashslot.client.replies import parse_info_fields
from hashslot.node.dataset.contents import RecordLoader
from hashslot.node.protocol import resp
from hashslot.node.protocol.errors import CommandError
from tests.support.simulated.world import World, follow

SERVING, REFUSING, LOADING_ASIDE = ("0", "0", False), ("1", "0", True), ("0", "1", False)
"""`loading`, `async_loading`, and whether a read gets a LOADING error."""


def observe(replica):
    fields = parse_info_fields(resp.encode2(replica.run("INFO", "persistence")))
    try:
        is_refused = replica.run("EXISTS", "old") is None
    except CommandError as error:
        is_refused = error.code == "LOADING"
    state = fields["loading"], fields["async_loading"], is_refused
    assert ("loading_loaded_bytes" in fields) == (state != SERVING)
    return state


def start_sync(world, mode, has_data):
    primary, replica = world.node(7000, rdbcompression="no"), world.node(7001, repl_diskless_load=mode)
    for number in range(200):
        primary.run("SET", number, "x" * 2000)
    if has_data:
        replica.run("SET", "old", 1)
    follow(replica, 7000)
    return primary, replica


@pytest.mark.parametrize(
    ("mode", "has_data", "expected"),
    [
        # As in Redis 8.8 and Valkey 9.1:
        ("disabled", True, REFUSING),
        ("on-empty-db", True, REFUSING),
        ("on-empty-db", False, REFUSING),
        ("flush-before-load", True, REFUSING),
        ("flushdb", True, REFUSING),
        # They refuse here too, unless the replica already has the primary's replication ID.
        ("swapdb", True, LOADING_ASIDE),
    ],
)
def test_info_says_whether_a_loading_replica_serves(mode, has_data, expected, monkeypatch):
    world = World(chunk=16384)
    primary, replica = start_sync(world, mode, has_data)
    states, add = set(), RecordLoader.add
    monkeypatch.setattr(RecordLoader, "add", lambda *args: (states.add(observe(replica)), add(*args)))
    world.settle()
    assert states == {expected} and observe(replica) == SERVING
    assert replica.content() == primary.content()


@pytest.mark.parametrize("mode", ["disabled", "swapdb"])
def test_replica_without_data_refuses_commands_from_its_first_key_on(mode):
    world = World(chunk=16384)
    primary, replica = start_sync(world, mode, has_data=False)
    side = replica.node.replication.replica_side
    world.until(lambda: side.load_progress and side.load_progress.loaded_bytes > 4000)
    launcher = replica.connect()
    launcher.is_controller = True
    while side.is_syncing:
        assert replica.run("SCRIPT", "LOAD", "return 1", client=launcher)
        assert observe(replica) == REFUSING and replica.error("PING").startswith("LOADING")
        world.step()
    assert observe(replica) == SERVING and replica.content() == primary.content()


def test_replica_of_an_empty_primary_never_refuses_commands():
    """Fixtures and `hashslot up` send commands to new replicas without waiting for their first sync."""
    world = World(chunk=8)
    _, replica = world.node(7000), world.node(7001)
    follow(replica, 7000)
    world.until(lambda: replica.run("PING") == "PONG" and replica.node.replication.replica_side.is_connected)


def test_replica_serves_again_if_its_primary_dies_during_a_load_from_the_socket():
    world = World(chunk=16384)
    primary, replica = start_sync(world, "flush-before-load", has_data=True)
    world.until(lambda: observe(replica) == REFUSING)
    primary.loop.close()
    world.until(lambda: observe(replica) == SERVING, 5000)
    assert replica.run("DBSIZE") == 0
