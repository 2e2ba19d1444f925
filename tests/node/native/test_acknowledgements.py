"""WAIT and REPLCONF ACK give the same replies and stream on the fast path as in Python."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hashslot.node.protocol import resp
from tests.support.engines.connections import ServedNode, attach_replica

WRITES = ["SET k v", "SET k v", "GET k", "SELECT 1", "SELECT 0", "FLUSHDB", "MULTI;INCR n;WAIT 2 0;EXEC"]
WAITS = ["WAIT 0 0", "WAIT 1 0", "WAIT 2 0", "WAIT 2 50", "WAIT 1 -1", "WAIT x 0", "WAITAOF 0 1 0", "PING"]
ACKS = ["ACK {0}", "ACK {0}", "ack {0} fack {0}", "ACK {0} FACK -1", "ACK {0} FACK x", "ACK -{0}", "ACK {0} SYNC 7"]


def play(seed, *, native):
    served, chance, log = ServedNode(native=native), random.Random(seed), []
    node = served.node
    node.replication.open_backlog()
    replicas, clients = [attach_replica(served) for _ in range(2)], [served.connect() for _ in range(3)]
    controller = served.connect()
    for _ in range(200):
        client = chance.choice(clients)
        if client.connection.client.blocked_on is None:
            log.append(client.execute(*chance.choice(WRITES).split(";"), chance.choice(WAITS), "ECHO after"))
        elif chance.random() < 0.2:
            controller.execute(f"CLIENT UNBLOCK {client.connection.client.id} {chance.choice(['ERROR', 'TIMEOUT'])}")
        else:
            offset = node.replication.offset - chance.choice([0, 37, 38, 100])
            log.append(chance.choice(replicas).execute("REPLCONF " + chance.choice(ACKS).format(offset)))
        served.run_pending()
        log.append([each.take() for each in clients + replicas] + [node.replication.offset, {**node.reply_gate.on_disk}])
    for each in [*clients, *replicas, controller]:
        each.close()
    served.run_pending()
    return log


@pytest.mark.parametrize("seed", range(10))
def test_random_waits_and_acknowledgements_equal_those_in_python(seed):
    assert play(seed, native=True) == play(seed, native=False)


def test_write_and_wait_run_natively_and_share_one_packet():
    served = ServedNode(native=True)
    served.node.replication.open_backlog()
    replica, client = attach_replica(served), served.connect()
    assert client.execute("SET k 0") and replica.take()
    served.node.commands.reset_stats()
    served.before_stream = lambda: pytest.fail("Python has sent the stream")
    assert client.execute("SET k 1", "WAIT 1 0", "GET k") == b"+OK\r\n"
    assert replica.take() == b"".join(resp.encode_request(text.split()) for text in (b"SET k 1", b"REPLCONF GETACK *"))
    replica.execute(f"REPLCONF ACK {served.node.replication.offset}")
    assert client.take() == b":1\r\n$1\r\n1\r\n"
    assert [served.node.commands.find(name).native_calls for name in (b"wait", b"replconf")] == [1, 1]
    client.execute("WAIT 2 0")
    client.close()
    served.run_pending()
    assert not served.node.reply_gate.has_waiters


@given(st.lists(st.binary() | st.binary().map(bytearray) | st.binary().map(memoryview)))
def test_requests_are_encoded_as_in_python(args):
    assert resp.encode_request(iter(args)) == resp._encode_request(args)
