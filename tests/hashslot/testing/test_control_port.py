"""The control port of `hashslot up --rehearse`, and `hashslot up --detach` with `hashslot down`."""

import json
import socket
import subprocess
import sys

import pytest
import redis

from tests.hashslot.testing.checks import ONCE
from tests.support.processes.ports import is_listening
from tests.support.processes.up import COMMAND, is_alive

pytestmark = pytest.mark.real


@pytest.fixture
def hashslot(tmp_path, monkeypatch):
    """Runs the command with a run directory of its own, and stops what it has left running."""
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))

    def run(*arguments, status=0):
        done = subprocess.run([*COMMAND, *map(str, arguments)], capture_output=True, text=True, timeout=100, check=False)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stderr if status else done.stdout

    yield run
    run("down", "--all")


def start(hashslot, *options):
    return json.loads(hashslot("up", "--detach", "--json", "--port", 0, *options))


def connect_control(description, **options):
    client = redis.Redis(**description["control"], decode_responses=True, socket_timeout=60, **ONCE, **options)
    return lambda line: client.execute_command("REHEARSE", *line.split())


def test_every_fault_the_clock_and_the_reset(hashslot):
    up = start(hashslot, "--rehearse", "--nodes", 4, "--replicas", 1)
    rehearse, client = connect_control(up, protocol=3), redis.RedisCluster.from_url(up["url"], socket_timeout=2)
    assert [node["role"] for node in up["nodes"]] == ["primary", "primary", "replica", "replica"]
    assert "KILL node [NOFAILOVER] [NOSAVE]" in rehearse("HELP")
    assert rehearse("CLOCK FREEZE") and rehearse("CLOCK SET 1700000000") == 1_700_000_000_000
    client.set("a", 0, ex=100)
    assert rehearse("CLOCK ADVANCE 40.5") == 1_700_000_040_500
    faults = {"KILL": "killed", "PAUSE": "paused", "PARTITION": "partitioned", "RESTART": "up", "FAILOVER": "up"}
    for count, (fault, state) in enumerate(faults.items(), 1):
        assert rehearse(f"{fault} a") == "OK"
        assert {node["state"] for node in rehearse("NODES")} == {"up", state}
        rehearse("HEAL")
        assert client.incr("a") == count
    states = {
        "LAG a": "lagging",
        "LAG a delay 5ms": "lagging",
        "SLOW a 0.01": "slow",
        "PARTITION a KEEPCLIENTS": "partitioned",
    }
    for fault, state in states.items():
        assert rehearse(fault) == "OK" and {node["state"] for node in rehearse("NODES")} == {"up", state}
        rehearse("HEAL")
    rehearse("MOVESLOT a b")
    client.incr("a")
    rehearse("LOSEWRITES a")
    rehearse("ANSWER a* 1 LOST COMMAND incrby ID mine")
    assert client.incr("a") == 7 and rehearse("FIRED mine") == 1 and client.pttl("a") == 59_500
    assert "kill node" in rehearse("REPORT")
    rehearse("RESET")
    client.set("seed", 1)
    rehearse("KEEP")
    client.incr("seed")
    rehearse("RESET")
    assert client.get("a") is None and client.get("seed") == b"1"
    for line in ("KILL a b", "CLOCK ADVANCE -1", "CLOCK ADVANCE inf", "ANSWER a 1 NOTHING", "FIRED none", "KILL", ""):
        with pytest.raises(redis.ResponseError):
            rehearse(line)
    for line in ("KILL a", "CLOCK FREEZE"):
        with pytest.raises(redis.ResponseError, match=f"Send it to the control port, 127.0.0.1:{up['control']['port']}"):
            redis.Redis(port=up["port"]).execute_command("REHEARSE", *line.split())
    pids = [up["pid"], *(node["pid"] for node in rehearse("NODES"))]
    assert hashslot("down") == f"Stopped {up['url']}.\n"
    assert not any(map(is_alive, pids[1:])) and not is_listening(up["control"]["port"])


UP_WITH_LATE_CONTROL_PORT = """
import os, sys
from hashslot.cli import main, up

def open_on_request(launcher, port, open_control_port=up._open_control_port):
    print(launcher.children[0].address.port, file=output, flush=True)
    sys.stdin.readline()
    return open_control_port(launcher, port)

output = open(os.dup(1), "w")
up._open_control_port = open_on_request
main.main()
"""


@pytest.fixture(params=["--standalone", "--shards 2 --replicas 1"])
def early_client(request, hashslot):
    """Yields a client of `hashslot up` whose control port is not open yet, and a function that opens that port."""
    command = [sys.executable, "-c", UP_WITH_LATE_CONTROL_PORT, "up", "--json", "--rehearse", "--port", "0"]
    with subprocess.Popen([*command, *request.param.split()], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:

        def open_control_port():
            process.stdin.close()
            return connect_control(json.loads(process.stdout.readline()), protocol=3)

        try:
            client_class = redis.Redis if request.param == "--standalone" else redis.RedisCluster
            with client_class(host="127.0.0.1", port=int(process.stdout.readline()), socket_timeout=10) as client:
                yield client, open_control_port
        finally:
            process.stdin.close()
            process.terminate()


def test_changes_before_the_control_port_opens_last_until_the_first_reset(early_client):
    client, open_control_port = early_client
    client.set("a", 1)
    client.set("b", 2)
    client.config_set("maxmemory-policy", "allkeys-lru")
    client.acl_setuser("early", enabled=True)
    sha = client.script_load("return 1")
    with client.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=10)["type"] == "subscribe"
        rehearse = open_control_port()
        assert (client.get("a"), client.get("b")) == (b"1", b"2")
        assert client.config_get("maxmemory-policy") == {"maxmemory-policy": "allkeys-lru"}
        assert "early" in client.acl_users() and client.script_exists(sha) == [True]
        client.publish("news", "hello")
        assert subscriber.get_message(timeout=10)["data"] == b"hello"
    nodes = rehearse("NODES")
    rehearse("RESET")
    assert rehearse("NODES") == nodes and client.get("a") is None and client.get("b") is None
    assert client.config_get("maxmemory-policy") == {"maxmemory-policy": "noeviction"}
    assert "early" not in client.acl_users() and client.script_exists(sha) == [False]


def test_first_reset_includes_nodes_that_were_used_only_before_the_control_port_opened(early_client):
    client, open_control_port = early_client
    client.set("a", 1)
    open_control_port()("RESET")
    assert client.get("a") is None


def test_writes_can_be_lost_without_an_earlier_reset(early_client):
    client, open_control_port = early_client
    client.set("{a}early", 1)
    rehearse = open_control_port()
    client.set("{a}late", 1)
    assert rehearse("LOSEWRITES a") == "OK"
    assert client.exists("{a}early", "{a}late") == 0


def test_half_migrated_slot_and_shards(hashslot):
    up = start(hashslot, "--rehearse", "--nodes", 2)
    rehearse, client = connect_control(up, protocol=3), redis.RedisCluster.from_url(up["url"])
    initial = [node["id"] for node in rehearse("NODES")]
    client.mset({"{a}1": 1, "{a}2": 2})
    added = rehearse("ADDSHARD slots 100 REPLICAS 1")
    assert rehearse("NODES")[2] == added and len(rehearse("NODES")) == 4
    assert rehearse(f"STARTMOVE {{a}}1 TO {added['port']}") == added
    with pytest.raises(redis.exceptions.TryAgainError):
        redis.Redis(port=up["nodes"][1]["port"], **ONCE).mget("{a}1", "{a}2")
    assert rehearse("UNDOMOVE a") == "OK" and rehearse("STARTMOVE {a}1 {a}3")["id"] == initial[0]
    assert rehearse("FINISHMOVE a") == "OK" and rehearse(f"REMOVESHARD {initial[1]}") == "OK"
    assert len(rehearse("NODES")) == 3 and client.mget("{a}1", "{a}2") == [b"1", b"2"]
    for line in ("ADDSHARD SLOTS", "ADDSHARD SLOTS x", "ADDSHARD KEYS 1", "ADDSHARD REPLICAS 99", "STARTMOVE", "UNDOMOVE a"):
        with pytest.raises(redis.ResponseError):
            rehearse(line)
    rehearse("RESET")
    assert [node["id"] for node in rehearse("NODES")] == initial and not is_listening(added["port"])
    added = rehearse("ADDSHARD")
    hashslot("down")
    assert not is_alive(added["pid"])


def test_faults_that_clients_meet(hashslot):
    up = start(hashslot, "--rehearse", "--nodes", 2, "--replicas", 1)
    rehearse = connect_control(up, protocol=3)
    client = redis.RedisCluster(**rehearse("ENDPOINT"), dynamic_startup_nodes=False)
    primary, replica = (redis.Redis(port=node["port"], **ONCE) for node in up["nodes"])
    rehearse("ANSWER a 1 TRICKLE 50ms ID slowly")
    assert client.incr("a") == 1 and rehearse("FIRED slowly") == 1
    rehearse(f"ANSWER * always LOADING on {up['nodes'][1]['port']} COMMAND ping")
    for _ in range(2):
        with pytest.raises(redis.BusyLoadingError):
            replica.ping()
    assert primary.ping()
    rehearse("UNASSIGNSLOT a")
    with pytest.raises(redis.exceptions.ClusterDownError):
        primary.get("a")
    dropped = primary.connection_pool.get_connection()
    rehearse("DROPCONNECTIONS")
    dropped.send_command("PING")
    assert not dropped.can_read(0.2) and primary.ping()
    assert rehearse("HEAL") == "OK" and replica.ping()
    for line in ("ANSWER a 1 LOST ON", "ANSWER a 1 TRICKLE", "ANSWER a 1 TRICKLE -1", "UNASSIGNSLOT", "LAG a DELAY -1"):
        with pytest.raises(redis.ResponseError):
            rehearse(line)
    for is_reset in (True, False):
        client.set("b", 1)
        rehearse("CHANGEADDRESSES")
        assert not is_listening(up["port"]) and client.get("b") == b"1"
        assert not is_reset or (rehearse("RESET") and is_listening(up["port"]))
    pids = [node["pid"] for node in rehearse("NODES")]
    hashslot("down")
    assert not any(map(is_alive, pids))


def test_standalone_server_with_password_and_tls(hashslot):
    up = start(hashslot, "--rehearse", "--standalone", "--tls", "--requirepass", "secret")
    tls = {"ssl": True, "ssl_ca_certs": up["tls"]["cacert"]}
    for wrong in ({}, {"password": "guess"}):
        with pytest.raises(redis.AuthenticationError):
            connect_control(up, **tls, **wrong)("KILL")
    rehearse = connect_control(up, password="secret", protocol=2, **tls)
    client = redis.Redis(port=up["port"], password="secret", db=2, **tls, **ONCE)
    client.set("a", 1)
    rehearse("KILL")
    with pytest.raises(redis.ConnectionError):
        client.get("a")
    rehearse("HEAL")
    rehearse("PARTITION VANISH")
    with pytest.raises(TimeoutError):
        socket.create_connection((up["host"], up["port"]), 0.1)
    rehearse("HEAL")
    assert client.get("a") == b"1"


def test_synchronous_shard_gives_up_writes_only_by_force(hashslot):
    up = start(hashslot, "--rehearse", "--nodes", 1, "--sync")
    rehearse, client = connect_control(up), redis.Redis(port=up["port"])
    client.set("a", 1)
    rehearse("RESTART NOSAVE")
    with pytest.raises(redis.ResponseError, match="waits"):
        rehearse("FAILOVER a")
    assert rehearse("FAILOVER a FORCE") == "OK" and client.get("a") is None


def test_down_chooses_among_clusters_and_reset_spares_persistent_data(hashslot, tmp_path):
    plain = start(hashslot, "--nodes", 1)
    assert plain["control"] is None
    with pytest.raises(redis.ResponseError, match="unknown command"):
        redis.Redis(port=plain["port"]).execute_command("REHEARSE", "HELP")
    assert f"{plain['url']} is already running" in hashslot(
        "up", "--detach", "--nodes", 1, "--port", plain["port"], "--standalone", status=2
    )
    kept = start(hashslot, "--nodes", 1, "--rehearse", "--sync", "--dir", tmp_path / "kept")
    with pytest.raises(redis.ResponseError, match="would delete the data"):
        connect_control(kept)("RESET")
    with pytest.raises(redis.ResponseError, match="hashslot cluster add-node"):
        connect_control(kept)("ADDSHARD")
    with socket.create_connection(tuple(kept["control"].values())) as browser:
        browser.sendall(b"POST / HTTP/1.1\r\nHost: x\r\n\r\nREHEARSE KILL\r\n")
        assert browser.recv(100) == b""
    assert "Choose one with --port" in hashslot("down", status=2)
    hashslot("down", "--dir", tmp_path / "kept")
    assert not is_listening(kept["port"]) and is_listening(plain["port"])
    hashslot("down", "--port", plain["port"])
    assert "hashslot down --port" in hashslot("up", "--detach", "--dir", tmp_path / "kept")
    assert redis.Redis(port=kept["port"]).info("replication")["sync_state"] == "active"
    hashslot("down")
    assert "No such cluster" in hashslot("down")


def test_durations_take_units(hashslot):
    up = start(hashslot, "--rehearse", "--standalone")
    rehearse = connect_control(up)
    frozen_ms = rehearse("CLOCK FREEZE")
    assert rehearse("CLOCK ADVANCE 2min") == frozen_ms + 120_000
    assert rehearse("CLOCK ADVANCE 500ms") == frozen_ms + 120_500
    for line in ("ANSWER a 1 DELAY 2min", "ANSWER b 1 DELAY 7", "SLOW 5ms", "SLOW 0.0001"):
        assert rehearse(line) == "OK"
    report = rehearse("REPORT")
    assert "DELAY 120000" in report and "DELAY 7" in report and "by 0.005 s" in report and "(slow)" in report
    assert rehearse("EXPLORE START TIMEOUT 500ms") == "OK"
    for line in ("SLOW soon", "CLOCK ADVANCE inf", "EXPLORE START TIMEOUT 5kg"):
        with pytest.raises(redis.ResponseError, match="such as 500ms"):
            rehearse(line)
