"""`report()`: what a failed test shows of its faults, nodes and commands."""

from contextlib import closing

import freezegun
import pytest
import redis

from hashslot import Server
from hashslot.client.blocking import BlockingConnection
from hashslot.client.replies import NodeReplyError
from hashslot.node.native.choice import NATIVE
from hashslot.testing.parts.group import wait_until
from tests.hashslot.testing.checks import ONCE

pytestmark = pytest.mark.real


def list_commands(servers):
    return [line.strip() for line in servers.report().splitlines() if line.startswith(("  node ", "  -- "))]


def test_report_has_only_what_happened_since_the_reset(cluster):
    with cluster.get_client() as client:
        client.set("earlier", 1)
        cluster.restart("earlier")
    cluster.reset()
    lines = cluster.report().splitlines()
    assert lines[0] == "No faults were injected." and lines[1] == "No commands were recorded." and len(lines) == 8
    assert lines[2].endswith("(up): primary of slots 0-5460") and lines[5].endswith("(up): replica of node 0")


def test_commands_and_faults_are_listed_in_order_also_of_a_killed_node(cluster):
    with cluster.get_client() as client, redis.Redis(*cluster.nodes[0].address) as wrong:
        client.set("a", "x y")
        with pytest.raises(redis.ResponseError):
            wrong.get("a")
        cluster.kill("a")
        cluster.advance(5)
        with pytest.raises(redis.ResponseError):
            client.incr("a")
    port = cluster.ports[2]
    assert list_commands(cluster) == [
        'node 2: SET a "x y" -> OK',
        f"node 0: GET a -> MOVED 15495 127.0.0.1:{port}",
        f"-- kill node 2 (127.0.0.1:{port})",
        "-- clock: advance 5.0 s",
        "node 5: INCRBY a 1 -> ERR value is not an integer or out of range",
    ]
    report = cluster.report()
    assert f"Node 2 at 127.0.0.1:{port} (killed): primary of slots 10923-16383" in report and "Taking over" in report
    assert "Ready to accept" not in report and report.index("Last commands:") < report.index("Node 0 at")
    assert " * " not in report[report.index("Node 3 at") : report.index("Node 5 at")], "these nodes were not involved"


def test_report_suggests_follow_time_only_for_commands_that_use_the_clock(server):
    with server.get_client() as client, freezegun.freeze_time():
        client.set("a", 1)
        assert "follow_time" not in server.report()
        client.set("a", 1, ex=5)
    assert "follow_time=True" in server.report()


def test_replies_are_summarized_on_the_fast_path(server):
    with server.get_client(socket_timeout=0.2, **ONCE) as client:
        client.config_resetstat()
        client.pipeline(transaction=False).set("big", b"\xff" * 100_000).get("none").rpush("list", *range(30)).execute()
        client.get("big")
        client.mget("none", "big")
        client.lrange("list", 0, -1)
        client.pipeline().incr("n").incr("list").execute(raise_on_error=False)
        assert not NATIVE or server._parts.group.execute(server.nodes, ["INFO", "slowpath"])[0][0].count(b"set:") == 0
        with pytest.raises(redis.TimeoutError):
            client.blpop("empty", 0)
    assert [line.removeprefix("node 0: ") for line in list_commands(server)[1:]] == [
        'SET big "' + "\\xff" * 48 + '"... -> OK',
        "GET none -> (nil)",
        "RPUSH list 0 1 2 3 4 5 6 7 8 9 ... -> 30",
        "GET big -> (100000 bytes)",
        "MGET none big -> [(nil), (100000 bytes)]",
        'LRANGE list 0 -1 -> ["0", "1", "2", "3", "4", "5", "6", "7", 22 more]',
        "MULTI -> OK",
        "INCRBY n 1 -> QUEUED",
        "INCRBY list 1 -> QUEUED",
        "EXEC -> (2 elements), with WRONGTYPE Operation against a key holding the wrong kind of value",
        "BLPOP empty 0 -> (waiting)",
    ]


def test_report_shows_no_password():
    with Server(password="hunter2", rename_command="CONFIG CFG") as server:
        commands = [
            "AUTH default hunter3", "HELLO 9 AUTH default hunter2", "CFG GET requirepass", "CFG SET masterauth hunter4",
            "ACL SETUSER app >hunter5", "ACL SETUSER app <hunter6", "MIGRATE 127.0.0.1 1 none 0 1 AUTH2 app hunter7",
            "CONFIG SET requirepass hunter8", "ACL GENPASS 16",
        ]  # fmt: skip
        commands += ["MULTI", "CFG SET masterauth hunter9", "CFG GET masterauth", "EXEC"]
        with closing(BlockingConnection(*server.node().address, "hunter2")) as connection:
            connection.execute_all([command.split() for command in commands])
        assert len(list_commands(server)) == len(commands) and "hunter" not in server.report()


def test_node_that_a_script_keeps_busy_is_named_and_lists_its_commands(server):
    with closing(BlockingConnection(*server.node().address)) as connection:
        connection.execute_all([["CONFIG", "SET", "busy-reply-threshold", 1], ["SET", "a", 1]])
        connection.send([["EVAL", "while true do end", 0]])
        wait_until(lambda: "(up): does not answer: BUSY" in server.report(), "the script has not started")
        assert "node 0: SET a 1 -> OK" in list_commands(server)
        with pytest.raises(NodeReplyError, match="BUSY"):
            server._parts.group.execute(server.nodes, ["REHEARSE", "RESET"])
        server._parts.group.execute(server.nodes, ["SCRIPT", "KILL"])


def test_node_that_has_exited_by_itself_is_not_reported_as_up(server):
    with server.get_client(**ONCE) as client:
        client.shutdown(nosave=True)
    wait_until(lambda: "(killed): has exited by itself" in server.report(), "the node has not exited")


def test_client_pause_holds_up_neither_the_report_nor_a_fault(cluster):
    with redis.Redis(*cluster.nodes[0].address) as client:
        client.client_pause(3_600_000)
    assert list_commands(cluster) == ["node 0: CLIENT PAUSE 3600000 -> OK"]
    assert "(up): primary of slots 0-5460" in cluster.report()
    cluster.kill("a")
    assert cluster.node("a").number == 5


def test_handshake_of_a_replica_is_not_listed_among_the_commands(cluster):
    with cluster.get_client() as client:
        client.set("a", 1)
    cluster.restart("a")
    assert list_commands(cluster) == ["node 2: SET a 1 -> OK", f"-- restart node 2 (127.0.0.1:{cluster.ports[2]})"]
