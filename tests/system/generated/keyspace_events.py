"""The client that subscribes to the keyspace events of its own commands, which must be the oracle's."""

from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.system.generated.clients import Client
from tests.system.generated.connection import Connection, ConnectionLost
from tests.system.generated.requests import build_single, generate_unit
from tests.system.generated.router import check_lost_connection
from tests.system.generated.world import World

_BACKGROUND_EVENTS = (b"expired", b"hexpired", b"del", b"restore")
"""Expiry and migration cause these at times of their own."""


def watch_keyspace(client: Client) -> None:
    """Subscribe on the node that serves a hash tag, and compare the events of each unit that it then executes."""
    world, random = client.world, client.random
    for _ in world.take_turns(0.1):
        tag = random.choice(client.tags)
        client.execute(build_single("EXISTS", b"{%s}" % tag))
        host, began_s = client.router.last_host, world.now_s
        unit = generate_unit(random, tag)
        listeners: list[Connection] = []
        try:
            listeners += (_subscribe(world, each, tag) for each in (world.oracle, host))
            refusals = client.router.refusal_count
            client.execute(unit)
            expected, actual = map(_read_events, listeners)
        except ConnectionLost as error:
            check_lost_connection(host, began_s, error)
            continue
        finally:
            for listener in listeners:
                listener.close()
        if client.router.last_host is host and client.router.refusal_count == refusals and not host.was_absent(began_s):
            world.counts["keyspace events"] += len(expected)
            if actual != expected:
                raise Finding("different events", f"{unit}\n{host.name}: {actual}\noracle: {expected}")


def _subscribe(world: World, host: Host, tag: bytes) -> Connection:
    connection = world.connect(host, resp3=False)
    connection.call("PSUBSCRIBE", b"__keyspace@0__:{%s}*" % tag)
    return connection


def _read_events(listener: Connection) -> list[list[bytes]]:
    """Return the channel and the name of each event that precedes the reply to a PING."""
    listener.send([("PING",)])
    events = []
    while isinstance(message := listener.read(), list) and message[0] == b"pmessage":
        if message[3] not in _BACKGROUND_EVENTS:
            events.append(message[2:])
    return events
