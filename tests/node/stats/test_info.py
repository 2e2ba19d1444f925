"""INFO and CLIENT LIST: the fields that monitoring tools read."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from hashslot.cluster.views import LinkView
from hashslot.gossip.ids import NodeId
from hashslot.node.commands.server.introspection import describe_command
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import encode2, encode3
from hashslot.node.state.client import Client
from tests.support.engines.connections import ServedNode
from tests.support.harness import START_MS, Harness
from tests.support.processes.servers import start
from tests.support.tools import ROOT

READ_REQUESTS = "STRLEN s | LLEN l | SCARD m | HLEN h | ZCARD z | XLEN x | HEXISTS h f | HSTRLEN h f | SISMEMBER m a"
SECTIONS = ("server", "clients", "memory", "persistence", "stats", "replication")


def get_info_fields(redis: Harness, *sections: str) -> dict[str, str]:
    text = redis.run("INFO", *sections).text.decode()
    return dict(line.split(":", 1) for line in text.splitlines() if line and not line.startswith("#"))


def get_client_fields(redis: Harness, client: Client) -> dict[str, str]:
    line = redis.run("CLIENT", "LIST", "ID", client.id).text.decode()
    return dict(part.split("=", 1) for part in line.split())


def test_server_section_lists_the_listeners() -> None:
    redis = Harness(settings={"port": "7000", "bind": "127.0.0.1", "unixsocket": "/run/s", "availability-zone": "a"})
    reported = get_info_fields(redis, "server")
    assert reported["listener0"] == "name=tcp,bind=127.0.0.1,port=7000" and reported["listener1"] == "name=unix,bind=/run/s"
    assert reported["availability_zone"] == "a" and reported["process_supervised"] == "no" and "listener2" not in reported


def test_subscribed_watching_blocked_and_paused_clients_are_counted() -> None:
    redis = Harness()
    others = [redis.connect() for _ in range(4)]
    requests: list[Args] = [[b"SUBSCRIBE", b"c"], [b"WATCH", b"a", b"b"], [b"BLPOP", b"l", b"0"], [b"WATCH", b"b"]]
    for client, request in zip(others, requests, strict=True):
        redis.node.run(client, request)
    others[2].blocked_on = redis.node.blocking.list_requests()[0].deferred
    reported = get_info_fields(redis, "clients")
    assert (reported["pubsub_clients"], reported["watching_clients"], reported["total_watched_keys"]) == ("1", "2", "2")
    assert (reported["blocked_clients"], reported["total_blocking_keys"], reported["paused_reason"]) == ("1", "1", "none")
    redis.run("CLIENT", "PAUSE", 500, "WRITE")
    others[0].postponed = True
    redis.node.census.note_change(others[0])
    reported = get_info_fields(redis, "clients")
    assert (reported["paused_reason"], reported["paused_actions"]) == ("client_pause", "write")
    assert reported["paused_timeout_milliseconds"] == "500" and reported["blocked_clients"] == "2"
    assert get_client_fields(redis, others[1])["watch"] == "2"


def test_pending_shutdown_reports_its_remaining_time() -> None:
    redis = Harness(settings={"shutdown-timeout": "5"})
    assert "shutdown_in_milliseconds" not in get_info_fields(redis, "server")
    redis.node.reply_gate.acknowledged[99] = -1  # A replica that is behind.
    redis.run("SHUTDOWN")
    redis.advance(1000)
    assert get_info_fields(redis, "server")["shutdown_in_milliseconds"] == "4000"
    assert get_info_fields(redis, "clients")["paused_reason"] == "shutdown_in_progress"
    redis.run("SHUTDOWN", "ABORT")
    assert "shutdown_in_milliseconds" not in get_info_fields(redis, "server")


@pytest.mark.parametrize("kind", ["native", "front", "plain"])
def test_client_list_reports_a_connections_traffic(kind: str) -> None:
    served = ServedNode(native=kind == "native", front=kind == "front")
    wire, other = served.connect(), served.connect()
    answer = wire.execute("SET k 1", "GET k", "CONFIG GET port")
    (first,) = (line for line in other.execute("CLIENT LIST").decode().splitlines() if "cmd=config|get" in line)
    reported = dict(part.split("=", 1) for part in first.split())
    asked = sum(
        len(b"*%d\r\n" % len(request_text.split())) + sum(len(b"$1\r\n\r\n") + len(word) for word in request_text.split())
        for request_text in ("SET k 1", "GET k", "CONFIG GET port")
    )
    assert (reported["tot-net-in"], reported["tot-net-out"], reported["tot-cmds"]) == (str(asked), str(len(answer)), "3")
    stats = served.node.stats
    assert (stats.event_loop_cycles > 0) is (kind != "plain") and (stats.event_loop_ns > 0) is (kind != "plain")


@pytest.mark.parametrize("kind", ["native", "front", "plain"])
def test_paused_client_is_listed_with_its_pending_command(kind: str) -> None:
    served = ServedNode(native=kind == "native", front=kind == "front")
    wire, other = served.connect(), served.connect()
    other.execute("CLIENT PAUSE 1000 WRITE")
    assert wire.execute("PING", "SET k 1", "GET k") == b"+PONG\r\n"
    (line,) = (line for line in other.execute("CLIENT LIST").decode().splitlines() if "flags=b" in line)
    assert " cmd=set " in line


def test_unread_output_is_reported_as_the_reply_list() -> None:
    redis = Harness()
    other = redis.connect()
    other.output_bytes = 40_000
    reported = get_client_fields(redis, other)
    assert (reported["obl"], reported["oll"], reported["omem"]) == ("0", "3", "40000")


@pytest.mark.parametrize("kind", ["native", "plain"])
@pytest.mark.parametrize("look", READ_REQUESTS.split(" | "))
def test_size_and_membership_reads_update_the_idle_time(kind: str, look: str) -> None:
    served = ServedNode(native=kind == "native")
    wire = served.connect()
    wire.execute("SET s v", "RPUSH l a", "SADD m a", "HSET h f v", "ZADD z 1 a", "XADD x * f v", "OBJECT IDLETIME s")
    key = look.split()[1]
    served.now_ms += 50_000
    served.node.set_time(served.now_ms)
    served.node.key_access.tick()
    assert wire.execute(f"OBJECT IDLETIME {key}") == b":50\r\n"
    wire.execute(look)
    assert wire.execute(f"OBJECT IDLETIME {key}") == b":0\r\n"


def test_replica_redirects_clients_that_declare_capa_redirect() -> None:
    redis = Harness()
    other = redis.connect()
    redis.run("CLIENT", "CAPA", "redirect", "something-else")
    assert get_client_fields(redis, redis.client)["capa"] == "r" and get_client_fields(redis, other)["capa"] == ""
    assert redis.run("GET", "k") is None and not redis.client.slow_path_flags
    redis.run("REPLICAOF", "10.0.0.1", 7000)
    assert redis.error("GET", "k") == redis.error("SET", "k", 1) == "REDIRECT 10.0.0.1:7000"
    redis.run("READONLY")
    assert redis.run("PING") == "PONG" and redis.error("SET", "k", 1).startswith("REDIRECT")
    assert redis.run("GET", "k") is None
    redis.run("READWRITE")
    redis.run("REPLICAOF", "NO", "ONE")
    assert redis.run("SET", "k", 1) == "OK"


@pytest.mark.real
def test_every_redis_server_field_is_present_or_documented_as_missing(tmp_path: Path) -> None:
    """Each INFO field of Redis 8.8 is reported, or is listed in docs/internals/compatibility.md as not reported."""
    page = (ROOT / "docs" / "internals" / "compatibility.md").read_text(encoding="utf-8")
    named = re.findall(r"`(\w+)`", page.partition("are not reported")[2].partition("\n\n")[0])

    def observe(kind: str) -> dict[str, Any]:
        with start(kind, tmp_path) as server:
            return {name: server.info(name) for name in SECTIONS}

    theirs, ours = observe("redis8"), observe("hashslot")
    missing = [name for section, reported in theirs.items() for name in reported if name not in ours[section]]
    assert sorted(named) == sorted(missing)


def test_active_expiry_is_counted_separately() -> None:
    redis = Harness()
    for number in range(3):
        redis.run("SET", f"k{number}", 1, "PX", 10)
    redis.run("HSET", "h", "a", 1, "b", 1, "c", 1)
    redis.run("HPEXPIRE", "h", 0, "FIELDS", 1, "a")
    redis.run("HPEXPIRE", "h", 10, "FIELDS", 1, "b")
    redis.advance(11)
    assert redis.run("GET", "k0") is None and redis.run("HLEN", "h") == 1
    redis.node.expiry.expire_keys(100)
    reported = get_info_fields(redis, "stats")
    assert (reported["expired_keys"], reported["expired_keys_active"]) == ("3", "2")
    assert (reported["expired_subkeys"], reported["expired_subkeys_active"]) == ("2", "1")


def test_cluster_link_buffers_count_as_memory() -> None:
    redis = Harness(clustered=True)
    link = LinkView(NodeId("a" * 40), True, START_MS, "rw", 10_000_000, 10_000_000)
    redis.io.list_bus_links = lambda: [link, link]  # type: ignore[method-assign]
    assert get_info_fields(redis, "memory")["mem_cluster_links"] == "20000000"


def test_command_docs_report_key_and_double_argument_types() -> None:
    redis = Harness()

    def types(name: str) -> dict[bytes, bytes]:
        return {one[b"name"]: one[b"type"] for one in redis.run("COMMAND", "DOCS", name)[name.encode()][b"arguments"]}

    assert types("bitop")[b"destkey"] == b"key" and types("blpop")[b"timeout"] == b"double"
    assert types("wait")[b"timeout"] == b"integer" and types("zcount")[b"min"] == b"double"
    assert b"MAXAGE" in redis.wire("COMMAND", "DOCS", "client|kill")


def test_monitor_does_not_see_its_own_reset() -> None:
    redis = Harness()
    seen: list[bytes] = []
    redis.client.send = seen.append
    redis.run("MONITOR")
    redis.run("RESET")
    assert seen == [] and not redis.node.monitors.clients


def test_average_ttl_of_a_large_database_is_at_most_a_second_old() -> None:
    redis = Harness()
    for ttl_ms in (9000, 5000):
        for key in range(100):
            redis.run("SET", key, 1, "PX", ttl_ms)
        redis.advance(1000)
        assert f"avg_ttl={ttl_ms - 1000}," in get_info_fields(redis, "keyspace")["db0"]
    redis.run("FLUSHALL")
    for key in range(100):
        redis.run("SET", key, 1, "PX", 7)
    assert "avg_ttl=7," in get_info_fields(redis, "keyspace")["db0"]


def test_command_statistics_follow_each_counter_and_the_percentiles() -> None:
    redis = Harness()
    redis.run("CONFIG", "RESETSTAT")
    for calls in (1, 2):
        redis.run("ECHO", "a")
        assert get_info_fields(redis, "commandstats")["cmdstat_echo"].startswith(f"calls={calls},")
    with pytest.raises(CommandError):
        redis.run("ECHO")
    assert "rejected_calls=1," in get_info_fields(redis, "commandstats")["cmdstat_echo"]
    for percent in (10, 20):
        redis.run("CONFIG", "SET", "latency-tracking-info-percentiles", percent)
        assert get_info_fields(redis, "latencystats")["latency_percentiles_usec_echo"].startswith(f"p{percent}=")


@pytest.mark.parametrize(("protocol", "encode"), [(2, encode2), (3, encode3)])
def test_cached_reply_to_command_has_the_usual_encoding(protocol: int, encode: Callable[[object], bytes]) -> None:
    redis = Harness()
    redis.run("HELLO", protocol)
    entries = list(map(describe_command, redis.node.commands.list_described()))
    assert redis.wire("COMMAND", protocol=protocol) == encode(entries)


def test_pause_of_a_manual_failover_reports_its_timeout() -> None:
    redis = Harness()
    redis.node.pause.pause_for_failover(redis.io.monotonic_ms() + 10_000)
    redis.advance(11)
    reported = get_info_fields(redis, "clients")
    assert (reported["paused_reason"], reported["paused_timeout_milliseconds"]) == ("failover_in_progress", "9989")
