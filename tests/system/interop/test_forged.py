"""Forged bus messages from the same host are rejected, even if the forger knows every node ID and epoch.

Also checks that a primary that was suspended (SIGSTOP) during a failover does not acknowledge the writes queued at it.
"""

import contextlib
import itertools
import os
import signal
import socket
import time
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace
from redis.crc import key_slot

from hashslot.gossip.codec import encode
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import (
    SLOT_COUNT,
    BusHeader,
    Fail,
    FailoverAuthAck,
    FailoverAuthRequest,
    Message,
    MessageFlag,
    MessageType,
    MfStart,
    NodeFlag,
    Ping,
    Publish,
    Update,
)
from tests.support.fakes.machines import slots_to_bitmap
from tests.support.processes.polling import until
from tests.support.processes.up import UpProcess

pytestmark = pytest.mark.real

EVERYTHING = slots_to_bitmap(range(SLOT_COUNT))
GIANT = 1 << 40


TIMEOUT_MS = 2000


@pytest.fixture(scope="module")
def six() -> Iterator[UpProcess]:
    up = UpProcess()
    try:
        for port in up.ports:
            with up.connect(port, protocol=2) as client:
                client.config_set("cluster-node-timeout", TIMEOUT_MS)
        until(lambda: all("cluster_state:ok" in info(up, port) for port in up.ports), "all ok")
        yield up
    finally:
        up.close()


def info(up: UpProcess, port: int) -> str:
    with up.connect(port, protocol=2) as client:
        return str(client.execute_command("CLUSTER", "INFO"))


def nodes_lines(client: Any) -> list[list[str]]:
    """Return the CLUSTER NODES reply as a list of fields per line."""
    return [line.split() for line in client.execute_command("CLUSTER", "NODES").decode().splitlines()]


def view(up: UpProcess, port: int) -> list[tuple[str, ...]]:
    """Return one node's view: each node's ID, address, flags, primary, config epoch and slots, and the current epoch."""
    with up.connect(port, protocol=2) as client:
        lines = nodes_lines(client)
        epoch = str(client.cluster("INFO")["cluster_current_epoch"])
    return [*sorted((*fields[:4], fields[6], *fields[8:]) for fields in lines), (epoch,)]


def forgeries(members: dict[str, NodeId], epoch: int) -> dict[str, Message]:
    """Return forged messages by name. `members` has the IDs of a `primary`, its `replica` and another primary, the
    `victim`.
    """
    primary, replica, victim = members["primary"], members["replica"], members["victim"]
    giant = BusHeader(primary, 1, 2, NodeFlag.PRIMARY, GIANT, GIANT, 1 << 40, EVERYTHING)
    small = replace(giant, current_epoch=epoch + 1, config_epoch=epoch + 1)
    as_replica = replace(small, sender=replica, flags=NodeFlag.REPLICA, primary=primary)
    return {
        "update": Update(giant, GIANT, primary, EVERYTHING),
        "update with the next epoch": Update(small, epoch + 1, primary, EVERYTHING),
        "ping": Ping(MessageType.PING, giant),
        "pong": Ping(MessageType.PONG, small),
        "meet": Ping(MessageType.MEET, replace(small, ip="6.6.6.6")),
        "fail": Fail(small, victim),
        "request": FailoverAuthRequest(replace(as_replica, current_epoch=GIANT)),
        "forced request": FailoverAuthRequest(replace(as_replica, message_flags=MessageFlag.FORCE_VOTE)),
        "request of the present": FailoverAuthRequest(
            replace(as_replica, current_epoch=epoch, message_flags=MessageFlag.FORCE_VOTE)
        ),
        "vote": FailoverAuthAck(small),
        "manual failover": MfStart(replace(as_replica, current_epoch=epoch)),
        "publish": Publish(small, b"channel", b"forged"),
        "replica of another": Ping(MessageType.PING, replace(small, flags=NodeFlag.REPLICA, primary=victim)),
    }


def test_forged_messages_change_nothing(six: UpProcess) -> None:
    before = {port: view(six, port) for port in six.ports}
    nodes = {fields[0]: fields for fields in before[six.port][:-1]}
    mine = next(node for node, fields in nodes.items() if "myself" in fields[2])
    primary = next(node for node, fields in nodes.items() if "master" in fields[2] and node != mine)
    members = {"primary": NodeId(primary), "victim": NodeId(mine)}
    members["replica"] = NodeId(next(node for node, fields in nodes.items() if fields[3] == primary))
    with six.connect() as subscriber:
        pubsub_client = subscriber.pubsub(ignore_subscribe_messages=True)
        pubsub_client.subscribe("channel")
        pubsub_client.get_message(timeout=5)
        for name, message in forgeries(members, 6).items():
            for port in six.ports:
                with socket.create_connection(("127.0.0.1", port + 10000), timeout=5) as link:
                    link.sendall(encode(message) * 3)
                    link.shutdown(socket.SHUT_WR)
                    with contextlib.suppress(ConnectionError):
                        while link.recv(65536):
                            pass
            for port in six.ports:
                assert view(six, port) == before[port], name
        assert pubsub_client.get_message(timeout=0.05) is None
    time.sleep(0.5)  # Allow five ticks and many pings for any effect of the forgeries to show.
    for port in six.ports:
        assert view(six, port) == before[port]
        assert "cluster_state:ok" in info(six, port)


def keys_of(count: int, first: int, last: int) -> list[bytes]:
    """Return `count` keys whose slots are between `first` and `last`."""
    keys = (b"paused:%d" % number for number in itertools.count())
    return list(itertools.islice((key for key in keys if first <= key_slot(key) <= last), count))


def encode_sets(keys: list[bytes]) -> bytes:
    """Return a RESP pipeline with one SET for each of `keys`."""
    return b"".join(b"*3\r\n$3\r\nSET\r\n$%d\r\n%b\r\n$1\r\n1\r\n" % (len(key), key) for key in keys)


def test_writes_queued_at_a_suspended_primary_are_not_acknowledged_and_then_lost(six: UpProcess) -> None:
    """5,000 writes wait in the sockets of a stopped primary while its replica takes over."""
    with six.connect(protocol=2) as client:
        nodes = nodes_lines(client)
    own = next(fields for fields in nodes if "myself" in fields[2])
    successor = next(fields for fields in nodes if fields[3] == own[0])
    successor_port = int(successor[1].split("@")[0].rsplit(":", 1)[1])
    first, last = (int(bound) for bound in own[8].split("-"))
    keys = keys_of(5000, first, last)
    pid = six.pid_of(six.port)
    with contextlib.ExitStack() as opened:
        clients = [opened.enter_context(socket.create_connection(("127.0.0.1", six.port))) for _ in range(5)]
        for sock in clients:
            sock.sendall(b"*1\r\n$4\r\nPING\r\n")
            assert sock.recv(100) == b"+PONG\r\n"
        os.kill(pid, signal.SIGSTOP)
        try:
            for index, sock in enumerate(clients):
                sock.sendall(encode_sets(keys[index * 1000 : (index + 1) * 1000]))
            until(lambda: role(six, successor_port) == "master", "taken over", 40)
            until(lambda: serves(six, successor_port, keys[0]), "the successor serves", 20)
        finally:
            os.kill(pid, signal.SIGCONT)
        acknowledged = 0
        for sock in clients:
            acknowledged += read_replies(sock, 1000).count(b"+OK\r\n")
    until(lambda: role(six, six.port) == "slave", "the sleeper follows", 20)
    with six.connect(successor_port) as client:
        kept = sum(client.exists(key) for key in keys)
    print(f"acknowledged {acknowledged}, kept {kept}")
    assert acknowledged <= kept, f"{acknowledged - kept} acknowledged writes are lost"
    assert acknowledged == 0, "the successor had taken over long before"


def read_replies(sock: socket.socket, count: int) -> bytes:
    """Read `count` reply lines, or as many as arrive before the peer closes the connection."""
    sock.settimeout(20)
    data = b""
    with contextlib.suppress(ConnectionError):
        while data.count(b"\r\n") < count:
            chunk = sock.recv(65536)
            if not chunk:
                break
            data += chunk
    return data


def role(up: UpProcess, port: int) -> Any:
    with up.connect(port, protocol=2) as client:
        return client.info("replication")["role"]


def serves(up: UpProcess, port: int, key: bytes) -> bool:
    with up.connect(port, protocol=2) as client:
        client.execute_command("GET", key)
    return True
