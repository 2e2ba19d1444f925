"""`hashslot cluster rebalance --by` on real hashslot, Redis and Valkey clusters, and admin commands beside a hung node."""

import re
import shlex
import signal
import time
from collections import Counter
from contextlib import contextmanager
from random import Random
from types import SimpleNamespace

import pytest

from hashslot.admin.balancing import load_sampler
from hashslot.admin.balancing.balancer import Balancer
from hashslot.admin.balancing.slot_statistics import choose_statistics_setting
from hashslot.admin.moves import resharding
from hashslot.admin.remote.connection import AdminConnection, parse_host_port
from hashslot.client.options import ConnectOptions
from hashslot.placement.watch_policy import WatchSettings
from tests.support.admin_tool import run
from tests.support.generators.skewed_loads import find_key_for_each_slot
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.traffic import Traffic, query_owners

pytestmark = pytest.mark.real

KEYS = find_key_for_each_slot()
FAST = WatchSettings(threshold=20, interval_s=0.3, cooldown_s=0.5)


@contextmanager
def create_cluster(kind, directory, *options, count=3, replicas=0):
    """Yield the servers of a new cluster."""
    settings = dict(zip([name.removeprefix("--") for name in options[::2]], options[1::2], strict=True))
    with ProcessCluster(directory, [kind] * count, formed_by=None, timeout_ms=15_000, settings=settings) as cluster:
        run("create", *[node.address for node in cluster.servers], "--replicas", replicas, "--yes")
        yield cluster.servers


@pytest.fixture(scope="module", params=["hashslot", "redis8", "valkey"])
def servers(request, tmp_path_factory):
    with create_cluster(request.param, tmp_path_factory.mktemp("balance"), "--cluster-slot-stats-enabled", "yes") as nodes:
        yield nodes


@pytest.fixture
def nodes(servers):
    for node in servers:
        node.client.flushall()
    return servers


def find_slots(node, count):
    """Return `count` of the slots that `node` owns."""
    return [slot for slot, owner in enumerate(query_owners(node.address)) if owner == node.address][:count]


def count_per_node(node, slots):
    """Return how many of `slots` each of their owners has, in ascending order."""
    owners = query_owners(node.address)
    return sorted(Counter(owners[slot] for slot in slots).values())


def check_keys_and_memory_are_balanced(nodes):
    first, slots = nodes[0], find_slots(nodes[0], 12)
    for slot in slots:
        first.client.set(KEYS[slot], "x")
    output = run("rebalance", first.address, "--by", "keys", "--dry-run").output
    assert "200.0% above the best possible placement, and 0.0% afterwards" in output
    assert count_per_node(first, slots) == [12]
    assert "8 slots done" in run("rebalance", first.address, "--by", "keys", "--yes").output
    assert count_per_node(first, slots) == [4, 4, 4]
    assert "No slots need to move" in run("rebalance", first.address, "--by", "keys").output
    large = [slot for slot in slots if slot in find_slots(first, 12)][:3]
    for slot in large:
        first.client.set(KEYS[slot], Random(slot).randbytes(200_000))
    assert "2 slots done" in run("rebalance", first.address, "--by", "memory", "--yes").output
    assert count_per_node(first, large) == [1, 1, 1]


def test_keys_and_memory_are_balanced(nodes):
    check_keys_and_memory_are_balanced(nodes)


def test_requests_are_balanced_without_client_errors(nodes):
    entry, slots = nodes[1].address, find_slots(nodes[1], 6)
    with Traffic(entry, dict.fromkeys(slots, 1), 2000, Random(1), KEYS) as traffic:
        assert "CPU us/s" in run("rebalance", entry, "--by", "cpu", "--sample", 0.5, "--dry-run").output
        output = run("rebalance", entry, "--by", "requests", "--sample", 1.5, "--threshold", 30, "--yes").output
    assert count_per_node(nodes[1], slots) == [2, 2, 2], output
    assert not traffic.errors
    assert "too little load" in run("rebalance", entry, "--by", "requests", "--sample", 0.1).output


def test_too_hot_key_is_named_with_cures(nodes):
    entry, (slot,) = nodes[2].address, find_slots(nodes[2], 1)
    nodes[2].client.set(b"{%b}cold" % KEYS[slot], "x")
    with Traffic(entry, {slot: 1}, 1000, Random(1), KEYS):
        output = run("rebalance", entry, "--by", "requests", "--sample", 0.5).output
    assert f"Slot {slot} on {entry} has 100% of the requests" in output and "CLIENT TRACKING" in output
    if nodes[2].kind == "valkey":
        assert f"It holds {KEYS[slot].decode()}, " in output and "share the hash tag" in output
    else:
        assert f"The cause is the key {KEYS[slot].decode()}." in output
        assert nodes[2].client.execute_command("HOTKEYS", "GET") is None


def test_statistics_that_are_off_are_reported_with_the_remedy(nodes):
    entry = nodes[0].address
    nodes[1].client.config_set("cluster-slot-stats-enabled", "no")
    for options in (["--by", "cpu"], ["--by", "requests", "--watch"]):
        error = run("rebalance", entry, *options, status=1).stderr
        assert f"slot statistics are off on {nodes[1].address}" in error
    run(*shlex.split(error.rpartition("hashslot cluster ")[2]))
    run("rebalance", entry, "--by", "requests", "--sample", 0.1)


def test_redis_7_is_balanced_by_keys_and_memory_only(tmp_path):
    with create_cluster("redis", tmp_path) as nodes:
        error = run("rebalance", nodes[0].address, "--by", "cpu", status=1).stderr
        assert "has no CLUSTER SLOT-STATS" in error and "Measure keys or memory" in error
        events = []
        balancer = Balancer(parse_host_port(nodes[0].address), ConnectOptions(), events.append)
        balancer.start()
        until(lambda: not balancer.is_running, "ended")
        assert [event.kind for event in events] == ["error"]
        check_keys_and_memory_are_balanced(nodes)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--watch"], "--watch needs --by"),
        (["--by", "keys", "--sample", "1"], "--sample needs --by cpu"),
        (["--max-memory", "1GB"], "--max-memory needs --by"),
        (["--by", "cpu", "--watch", "--max-memory", "1GB"], "and no --watch"),
        (["--by", "cpu", "--max-memory", "much"], "is not a size"),
        (["--by", "cpu", "--cooldown", "1"], "--cooldown needs --watch"),
        (["--by", "cpu", "--threshold", "nan"], "--threshold must be a number"),
    ],
)
def test_options_without_effect_are_refused(options, message):
    assert message in run("rebalance", "127.0.0.1:1", *options, status=2).stderr


def test_hung_replica_pauses_the_balancer_and_delays_no_command(tmp_path, monkeypatch):
    options = "--cluster-slot-stats-enabled", "yes", "--cluster-node-timeout", "2000"
    with create_cluster("hashslot", tmp_path, *options, count=6, replicas=1) as nodes:
        first = next(node for node in nodes if node.info()["role"] == "master")
        replicas = sorted(
            (node for node in nodes if node.info()["role"] == "slave"),
            key=lambda node: node.info()["master_port"] != first.port,
        )
        promoted, hung, entry = replicas[0], replicas[1], first.address
        hung.kill(signal.SIGSTOP)
        until(lambda: "slave,fail " in first.client.execute_command("CLUSTER", "NODES").decode(), "flagged as failed")

        timeouts, execute = [], AdminConnection._execute_pipeline

        def record_timeout(connection, *args):
            if connection.host.port == hung.port:
                timeouts.append(connection._connect_options.timeout_s)
            return execute(connection, *args)

        with monkeypatch.context() as patch:
            patch.setattr(AdminConnection, "_execute_pipeline", record_timeout)
            assert "Done" in run("failover", entry, promoted.address, "--yes").output
            run("reshard", entry, "--to", promoted.address, "--ranges", "8000,16000", "--yes")
            assert "no answer" in run("call", entry, "PING", status=1).output
            assert hung.address in run("check", entry, status=1).output
        assert timeouts == [0.5] * 4, "each command probes it once, briefly"

        slots, events = find_slots(promoted, 6), []
        balancer = Balancer(parse_host_port(entry), ConnectOptions(), events.append, settings=FAST)
        with Traffic(entry, dict.fromkeys(slots, 1), 2000, Random(1), KEYS) as traffic:
            balancer.start()
            try:
                until(lambda: events and traffic.requests > 4000, "paused under load")
                assert [event.text for event in events] == [f"Paused: {hung.address} is flagged as failing."]
                hung.kill(signal.SIGCONT)
                until(lambda: events[-1].kind == "balanced", "balanced", 60)
            finally:
                balancer.stop()
        assert count_per_node(first, slots) == [2, 2, 2] and not traffic.errors
        assert [event.kind for event in events if event.kind != "paused"][:3] == ["sampling", "moving", "moved"]


def test_load_of_scripts_is_balanced_only_where_the_statistics_cover_it(nodes, monkeypatch):
    first, slots = nodes[0], find_slots(nodes[0], 6)
    script = "local sum = 0 for i = 1, 20000 do sum = sum + i end return redis.call('incr', KEYS[1])"
    others = [(node, KEYS[find_slots(node, 1)[0]]) for node in nodes]

    def send_load(_seconds):
        for slot in slots * 5:
            first.client.eval(script, 1, KEYS[slot])
        for node, key in others * 5:
            node.client.get(key)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(load_sampler, "time", SimpleNamespace(sleep=send_load, monotonic=time.monotonic))
        if first.kind == "hashslot":
            output = run("rebalance", first.address, "--by", "cpu", "--dry-run").output
            assert "above the best possible placement" in output
            return
        for by in ("cpu", "requests"):
            error = run("rebalance", first.address, "--by", by, "--yes", status=1).stderr
            assert f"the slot statistics of {first.address}" in error and "EVAL" in error
    events = []
    balancer = Balancer(parse_host_port(first.address), ConnectOptions(), events.append, "cpu", FAST)
    samples_left = iter(range(5, -1, -1))

    def pass_interval(_is_stopped, seconds):
        send_load(seconds)
        balancer.interrupt.stop_requested = not next(samples_left)

    monkeypatch.setattr("hashslot.admin.balancing.balancer.wait_until", pass_interval)
    balancer.run()
    assert [event.kind for event in events] == ["sampling", "paused"] and "EVAL" in events[1].text
    assert count_per_node(first, slots) == [6]


@contextmanager
def fill_beyond_the_room_of(target, source):
    """Write 6 MB to 48 slots of `source`, and leave `target` room for half. Yield those slots and their `--ranges`."""
    slots = find_slots(source, 48)
    for slot in slots:
        source.client.set(KEYS[slot], Random(slot).randbytes(125_000))
    target.client.config_set("maxmemory", target.info("memory")["used_memory"] + 3_000_000)
    try:
        yield slots, ",".join(map(str, slots))
    finally:
        target.client.config_set("maxmemory", 0, "maxmemory-policy", "noeviction")


def test_plan_says_that_the_keys_will_not_fit(nodes):
    source, target = nodes[:2]
    with fill_beyond_the_room_of(target, source) as (slots, ranges):
        entry, warning = source.address, f"Warning: the keys will not fit on {target.address}"
        assert warning in run("reshard", entry, "--to", target.address, "--ranges", ranges, "--dry-run").output
        result = run("reshard", entry, "--to", target.address, "--ranges", ranges, "--yes", status=1)
        assert warning in result.output and "no slots are moved" in result.stderr
        assert count_per_node(source, slots) == [48]
        assert "Warning" not in run("reshard", entry, "--to", target.address, "--ranges", slots[0], "--dry-run").output
        target.client.config_set("maxmemory-policy", "allkeys-lru")
        by_load = ("rebalance", entry, "--by", "memory", "--weight", f"{target.address}=10", "--dry-run")
        assert "evict keys (allkeys-lru)" in run(*by_load).output


def test_target_that_fills_up_after_the_plan_stops_the_move_with_no_slot_open(nodes, monkeypatch):
    source, target = nodes[:2]
    monkeypatch.setattr(resharding, "predict_overflows", lambda cluster, moves: [])
    with fill_beyond_the_room_of(target, source) as (slots, ranges):
        command = ("reshard", source.address, "--to", target.address, "--ranges", ranges, "--yes")
        if target.kind != "redis8":  # It accepts any atomic migration.
            error = run(*command, status=1).stderr
            assert "OOM" in error and "no slots were moved" in error
            assert count_per_node(source, slots) == [48]
            until(
                lambda: not sum(target.client.execute_command("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots), "empty"
            )
        error = run(*command, "--method", "classic", status=1).stderr
        assert "will not fit" in error and "No slot is left open" in error
        until(lambda: "cluster_write_error" not in target.info("cluster"), "measuring its memory again")
        run("check", source.address, "--wait", 10)
        assert source.client.dbsize() + target.client.dbsize() == 48
        assert target.client.set(KEYS[find_slots(target, 1)[0]], "still writable")


def test_user_without_a_password_moves_keys(nodes):
    source, target, (slot,) = *nodes[:2], find_slots(nodes[0], 1)
    source.client.set(KEYS[slot], "x")
    run("call", source.address, "ACL", "SETUSER", "ops", "on", "nopass", "+@all", "~*", "&*")
    run("call", "--user", "ops", source.address, "ACL", "SETUSER", "default", "off")
    try:
        command = ("reshard", source.address, "--user", "ops", "--to", target.address, "--ranges", slot, "--yes")
        if source.kind != "redis8":  # Its nodes log in to each other with a secret of their own.
            assert "Set masterauth" in run(*command, status=1).stderr
            command += ("--method", "classic")
        run(*command)
    finally:
        run("call", "--user", "ops", source.address, "ACL", "SETUSER", "default", "on")
    assert target.client.get(KEYS[slot]) == b"x"


@pytest.mark.parametrize(
    ("server", "value"),
    [("redis 8.2.1", "yes"), ("redis 8.4.0", "yes"), ("redis 8.10.0", "'cpu net'"), ("valkey 9.1.0", "yes")],
)
def test_statistics_are_turned_on_with_a_value_that_the_server_knows(server, value):
    assert choose_statistics_setting(server, {}) == value


def test_remedy_for_a_cluster_with_valkey_is_one_command(tmp_path):
    with ProcessCluster(tmp_path, ["hashslot", "valkey", "hashslot"]) as cluster:
        error = run("rebalance", cluster.servers[0].address, "--by", "cpu", status=1).stderr
        run(*shlex.split(error.partition("Turn them on: hashslot cluster ")[2]))
        run("rebalance", cluster.servers[0].address, "--by", "cpu", "--sample", 0.1)


def test_remedy_for_a_mixed_cluster_gives_each_node_its_own_value(tmp_path):
    with ProcessCluster(tmp_path, ["hashslot", "redis8", "hashslot"]) as cluster:
        error = run("rebalance", cluster.servers[0].address, "--by", "cpu", status=1).stderr
        remedies = re.findall(r"`(.*?)` on ([^`]*)", error)
        assert len(remedies) == 2, error
        for command, names in remedies:
            for node in cluster.servers:
                if node.address in names:
                    node.client.execute_command(*shlex.split(command))
        run("rebalance", cluster.servers[0].address, "--by", "cpu", "--sample", 0.1)
