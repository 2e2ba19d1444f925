"""`SentinelGroup` with the Sentinel clients of redis-py and ioredis, and hashslot nodes under a real Redis Sentinel."""

import re
import subprocess
from contextlib import closing

import pytest
import redis
from redis.sentinel import MasterNotFoundError, Sentinel

from hashslot import SentinelGroup, Server
from hashslot.client.blocking import BlockingConnection
from hashslot.client.replies import NodeReplyError, parse_info_fields
from tests.hashslot.testing.checks import check_no_write_is_lost
from tests.support.processes.nodejs import SCRIPTS_DIR
from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range
from tests.support.tools import require_tool

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def shared_group():
    with SentinelGroup() as running:
        yield running


@pytest.fixture
def group(shared_group):
    shared_group.reset()
    return shared_group


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_discovers_all_nodes(group, protocol):
    sentinel = group.get_client(protocol=protocol, sentinel_kwargs={"protocol": protocol})
    assert sentinel.discover_master("mymaster") == group.primary.address == (group.host, group.port)
    assert sentinel.discover_slaves("mymaster") == [node.address for node in group.replicas]
    assert sentinel.master_for("mymaster").incr("a") == 1
    until(lambda: sentinel.slave_for("mymaster").get("a") == b"1", "replicated")
    endpoint = sentinel.sentinels[0]
    assert [(other["ip"], other["port"]) for other in endpoint.sentinel_sentinels("mymaster")] == group.sentinels[1:]
    assert endpoint.sentinel_get_master_addr_by_name("other", return_responses=True) is None
    with pytest.raises(redis.ResponseError, match="No such master"):
        endpoint.sentinel_master("other")
    with pytest.raises(redis.ResponseError, match="unknown command"):
        group.connect(redis.Redis).sentinel_masters()


def test_endpoint_answers_as_a_real_sentinel_does(group, tmp_path):
    port, config = find_free_port_range(1), tmp_path / "sentinel.conf"
    config.write_text(f"port {port}\nbind 127.0.0.1\nsentinel monitor mymaster {group.host} {group.port} 2\n")
    command = [require_tool("redis-server", "redis-server"), config, "--sentinel"]

    def describe(address):
        with closing(BlockingConnection(*address)) as connection:
            ask = lambda *requests: connection.execute_all([request.split() for request in requests])  # noqa: E731
            errors = ask("SET a 1", "GET", "SELECT 1", "MULTI", "CONFIG GET port", "REHEARSE RESET", "PUBLISH x y")
            role, hello, info, names, other = ask("ROLE", "HELLO 2", "INFO", "COMMAND LIST", "INFO replication")
            master, replicas = ask("SENTINEL MASTER mymaster", "SENTINEL REPLICAS mymaster")
        fields = parse_info_fields(info)
        return {
            "replies": [*map(str, errors), role, other, hello[::2], hello[-3:]],
            "info": [re.findall(rb"# \w+", info), fields["redis_mode"], fields["master0"].rpartition(",")[0]],
            "commands": {name for name in names if b"|" not in name} - {b"quit"},
            "fields": [master[::2], [replica[::2] for replica in replicas]],
        }

    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL) as process:
        try:
            until(lambda: len(Sentinel([("127.0.0.1", port)]).discover_slaves("mymaster")) == 2, "monitored")
            assert describe(group.sentinels[0]) == describe(("127.0.0.1", port))
        finally:
            process.kill()


def test_failover_publishes_the_events_of_a_real_sentinel(group):
    old, events = group.primary, group.get_client().sentinels[0].pubsub()
    events.psubscribe("*")
    assert events.get_message(timeout=20)["type"] == "psubscribe"
    group.kill()
    messages = [events.get_message(timeout=20) for _ in range(6)]
    channels = [message["channel"].decode() for message in messages]
    assert channels == ["+sdown", "+odown", "+switch-master", "+slave", "+slave", "+sdown"]
    assert messages[1]["data"].decode() == f"master mymaster {old.host} {old.port} #quorum 3/2"
    replica = f"slave {old.host}:{old.port} {old.host} {old.port} @ mymaster {group.host} {group.port}"
    assert messages[-1]["data"].decode() == replica


def test_redis_py_follows_each_switch(group):
    sentinel = group.get_client()
    client, events = sentinel.master_for("mymaster"), sentinel.sentinels[1].pubsub(ignore_subscribe_messages=False)
    events.subscribe("+switch-master")
    assert events.get_message(timeout=20)["type"] == "subscribe"
    for count, switch in enumerate((group.failover, group.kill, lambda: group.lose_writes("a")), 1):
        old = group.primary
        assert client.incr("a") == count
        switch()
        expected = f"mymaster {old.host} {old.port} {group.host} {group.port}"
        assert group.port != old.port and events.get_message(timeout=20)["data"] == expected.encode()
    assert client.get("a") == b"2" and sentinel.discover_slaves("mymaster") == []
    group.heal()
    assert len(sentinel.discover_slaves("mymaster")) == 2
    group.kill(group.sentinels[0])
    group.kill(failover=False)
    with pytest.raises(MasterNotFoundError):
        Sentinel(group.sentinels[1:]).discover_master("mymaster")
    group.heal()
    assert client.get("a") == b"2"


def test_heal_waits_for_a_replica_that_is_loading_its_full_sync(group, monkeypatch):
    execute, refusals = (
        group._parts.group.connections.execute,
        [NodeReplyError("LOADING Redis is loading the dataset in memory")],
    )

    def refuse_once(addresses, *requests, **options):
        if requests[0][0] == "REPLICAOF" and refusals:
            raise refusals.pop()
        return execute(addresses, *requests, **options)

    group.kill(group.replicas[0])
    monkeypatch.setattr(group._parts.group.connections, "execute", refuse_once)
    group.heal()
    assert not refusals and len(group.get_client().discover_slaves("mymaster")) == 2


def test_partitioned_primary_loses_no_acknowledged_write(group, monkeypatch):
    monkeypatch.setattr(group, "get_client", group._get_data_client)
    check_no_write_is_lost(group, "partition")


def test_passwords_and_tls():
    with SentinelGroup(replicas=1, sentinels=1, password="data", sentinel_password="", tls=True) as group:
        client = group.get_client().master_for("mymaster")
        client.set("a", 1)
        group.restart(group.sentinels[0])
        group.kill()
        assert client.get("a") == b"1"
        group.reset()
        assert client.get("a") is None


def test_ioredis_follows_a_switch(group):
    command = [require_tool("node", "nodejs"), "sentinel.mjs", *(str(port) for _, port in group.sentinels)]
    with subprocess.Popen(command, cwd=SCRIPTS_DIR, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as script:
        try:
            for count, switch in enumerate((lambda: None, group.failover, group.kill), 1):
                switch()
                print(file=script.stdin, flush=True)
                assert script.stdout.readline().split() == [str(count), str(group.port)]
        finally:
            script.kill()


def test_real_sentinel_fails_over_between_hashslot_nodes(tmp_path):
    port, config = find_free_port_range(1), tmp_path / "sentinel.conf"
    with Server() as primary, Server() as replica, replica.get_client() as direct:
        direct.replicaof(primary.host, primary.port)
        until(lambda: direct.info("replication")["master_link_status"] == "up", "in sync")
        config.write_text(
            f"port {port}\nbind 127.0.0.1\nsentinel monitor mymaster {primary.host} {primary.port} 1\n"
            "sentinel down-after-milliseconds mymaster 2000\nsentinel failover-timeout mymaster 5000\n"
        )
        command = [require_tool("redis-server", "redis-server"), config, "--sentinel"]
        with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL) as process:
            try:
                sentinel = Sentinel([("127.0.0.1", port)])
                until(
                    lambda: (
                        sentinel.sentinels[0].sentinel_slaves("mymaster")[0]["master-link-status"] == "ok"
                        if sentinel.discover_slaves("mymaster")
                        else False
                    ),
                    "monitored",
                )
                with primary.get_client() as client:
                    assert client.set("a", 1) and client.wait(1, 20_000) == 1
                primary.kill()
                until(lambda: sentinel.discover_master("mymaster") == (replica.host, replica.port), "failed over", 60)
                assert sentinel.master_for("mymaster").incr("a") == 2
            finally:
                process.kill()
