"""What the clients of a synchronous shard get, on either engine, when the data behind their output is never committed."""

import pytest

from hashslot.node.protocol.output_labels import UNCOMMITTED, UNCONFIRMED_READ, Reveals, add_label, replace_uncommitted
from hashslot.node.protocol.resp import Push, encode2, encode3
from tests.support.engines.connections import ServedNode

OK, QUEUED, PONG = b"+OK\r\n", b"+QUEUED\r\n", b"+PONG\r\n"
LIBRARY = "#!lua name=one\nredis.register_function('f', function() return 1 end)"


@pytest.fixture(params=["native", "front", "plain"])
def served(request):
    """A node of a synchronous shard, with one write that is not committed."""
    served = ServedNode(native=request.param == "native", front=request.param == "front", clustered=True)
    served.node.replication.open_backlog()
    served.node.replication.held_replies.set_committed(0)
    assert served.connect().execute("SET k secret") == b""
    return served


def give_up(served):
    """Drop the held output, as a node does that cannot commit."""
    for _ in range(2):  # Output that follows held output waits in a second round.
        served.run_pending()
        served.node.replication.held_replies.give_up()
    served.run_pending()


def commit(served):
    served.node.replication.held_replies.set_committed(served.node.replication.offset)
    served.run_pending()


def execute_and_give_up(served, client, *requests):
    assert client.execute(*requests) == b""
    give_up(served)
    return client.take()


@pytest.mark.parametrize(
    "reply",
    [
        b"+OK\r\n",
        b"$-1\r\n",
        b"*-1\r\n",
        b"_\r\n",
        b"$0\r\n\r\n",
        b"$9\r\n+OK\r\n:1\r\n\r\n",
        b"=7\r\ntxt:a\r\n\r\n",
        b"*2\r\n*0\r\n%1\r\n+a\r\n~1\r\n,1.5\r\n",
        b"|1\r\n+a\r\n:1\r\n:2\r\n",
    ],
)
def test_each_reply_becomes_one_error(reply):
    parts = [reply * 2, add_label(reply, Reveals.NOTHING), add_label(reply, Reveals.READ)]
    assert replace_uncommitted(parts, has_untyped_pushes=False) == UNCOMMITTED * 2 + reply + UNCONFIRMED_READ


def test_invalidation_that_follows_a_reply_is_still_pushed():
    invalidation = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n"
    assert replace_uncommitted([b":1\r\n" + invalidation], has_untyped_pushes=False) == UNCOMMITTED + invalidation


def test_only_the_writes_of_a_pipeline_get_uncommitted(served):
    requests = {
        "GET k": UNCONFIRMED_READ,
        "MGET k k": UNCONFIRMED_READ,
        "PING": PONG,
        "INCR n": UNCOMMITTED,
        "LLEN k": UNCONFIRMED_READ,
        "GET": b"-ERR wrong number of arguments for 'get' command\r\n",
        "OBJECT ENCODING k": UNCONFIRMED_READ,
        "EVAL_RO return(1) 0": UNCONFIRMED_READ,
        "EVAL return(1) 0": UNCOMMITTED,
        "WAIT 0 0": b":0\r\n",
        "PFCOUNT none": UNCONFIRMED_READ,
        "SET k 2": UNCOMMITTED,
    }
    client = served.connect()
    assert execute_and_give_up(served, client, *requests) == b"".join(requests.values())
    assert client.execute("PING") == PONG


@pytest.mark.parametrize(("command", "error"), [("GET k", UNCONFIRMED_READ), ("INCR n", UNCOMMITTED)])
def test_exec_gets_uncommitted_only_if_the_transaction_writes(served, command, error):
    client = served.connect()
    replies = client.execute("MULTI", command, "EXEC")
    give_up(served)
    assert replies + client.take() == OK + QUEUED + error
    assert (client.execute("MULTI"), client.execute(command)) == (OK, QUEUED)
    assert execute_and_give_up(served, client, "EXEC") == error


def test_woken_client_gets_uncommitted_only_if_it_has_written(served):
    reader, mover = served.connect(), served.connect()
    reader.execute("XREAD BLOCK 0 STREAMS s $")
    mover.execute("BLMOVE q q LEFT RIGHT 0")
    served.connect().execute("XADD s * f v", "RPUSH q x")
    give_up(served)
    assert (reader.take(), mover.take()) == (UNCONFIRMED_READ, UNCOMMITTED)


@pytest.mark.parametrize(
    "command",
    [
        "FUNCTION LIST",
        "FUNCTION DUMP",
        "FUNCTION STATS",
        "CLUSTER GETKEYSINSLOT 7629 1",
        "CLUSTER SLOT-STATS ORDERBY key-count",
    ],
)
def test_read_without_keys_waits_for_the_commit(served, command):
    client = served.connect()
    served.connect().execute(["FUNCTION", "LOAD", LIBRARY])
    assert client.execute(command) == b""
    commit(served)
    assert client.take()[:1] in (b"*", b"$")


def test_script_cannot_reveal_data_in_the_text_of_a_refusal(served):
    script = "return redis.error_reply('READONLY ' .. redis.call('get', KEYS[1]))"
    assert execute_and_give_up(served, served.connect(), ["EVAL", script, "1", "k"]) == UNCOMMITTED


def subscribe(served, protocol, channel):
    """Return a subscriber of `channel`, and a function that encodes a message as that subscriber gets it."""
    client = served.connect()
    assert b"subscribe" in client.execute(f"HELLO {protocol}", f"SUBSCRIBE {channel}")
    encode = encode3 if protocol == 3 else encode2
    return client, lambda text: encode(Push([b"message", channel.encode(), text]))


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    ("channel", "requests"),
    [
        ("__keyevent@0__:set", ["SET k new"]),
        ("news", ["MULTI", "PUBLISH news x", "EXEC"]),
        ("news", [["EVAL", "redis.call('publish', 'news', 'x')", "0"]]),
    ],
)
def test_subscriber_is_disconnected_if_a_message_about_a_write_is_dropped(served, protocol, channel, requests):
    served.connect().execute("CONFIG SET notify-keyspace-events E$")
    subscriber, _ = subscribe(served, protocol, channel)
    served.connect().execute(*requests)
    give_up(served)
    assert subscriber.take() == b"" and subscriber.ended


@pytest.mark.parametrize("protocol", [2, 3])
def test_messages_from_the_bus_and_from_plain_publish_wait_for_no_commit(served, protocol):
    subscriber, encode = subscribe(served, protocol, "news")
    served.node.deliver_message(b"news", b"remote", sharded=False)
    assert served.connect().execute("PUBLISH news local") == b":1\r\n"
    assert subscriber.take() == encode(b"remote") + encode(b"local")


def test_message_behind_a_dropped_reply_is_delivered(served):
    subscriber, encode = subscribe(served, 3, "news")
    assert subscriber.execute("GET k", "PUBLISH news own") == b""
    served.node.deliver_message(b"news", b"remote", sharded=False)
    give_up(served)
    assert subscriber.take() == UNCONFIRMED_READ + b":1\r\n" + encode(b"own") + encode(b"remote")


@pytest.mark.parametrize(("end_wait", "sent"), [(commit, [b"atomic", b"behind"]), (give_up, [b"behind"])])
def test_plain_message_for_other_nodes_keeps_its_place_and_is_never_dropped(served, monkeypatch, end_wait, sent):
    node, messages = served.node, []
    monkeypatch.setattr(
        type(node.cluster), "publish", lambda self, batch, sharded: messages.extend(m[1] for m in batch) or []
    )
    for text in (b"first", b"atomic", b"behind"):
        node.broadcaster.broadcast(b"news", text, False, is_atomic=text == b"atomic")
    for callback in served.harness.io.pending_callbacks:
        callback()
    assert messages == [b"first"]
    end_wait(served)
    assert messages[1:] == sent


@pytest.mark.parametrize("setup", ["PING", "CLIENT TRACKING ON"])
@pytest.mark.parametrize("queued_before", [0, 1, 2])
def test_transaction_that_is_refused_gets_its_refusal_at_once(served, setup, queued_before):
    client, requests = served.connect(), ["MULTI", "INCR n", "EXEC"]
    client.execute(setup)
    replies = client.execute(*requests[:queued_before]) if queued_before else b""
    served.connect().execute("CLUSTER DELSLOTSRANGE 0 16383")
    replies += client.execute(*requests[queued_before:])
    codes = [line.split()[0] for line in replies.splitlines()]
    assert codes == (
        [b"+OK", b"+QUEUED", b"-CLUSTERDOWN"] if queued_before == 2 else [b"+OK", b"-CLUSTERDOWN", b"-EXECABORT"]
    )
