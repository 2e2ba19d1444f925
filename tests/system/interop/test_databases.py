"""Valkey 9 has several databases in cluster mode. No key of them is lost, or ends up in database 0."""

import json
import subprocess
from pathlib import Path

import pytest
import redis

from hashslot.admin.moves import classic_move
from tests.support import tools
from tests.support.admin_tool import run
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.servers import start

pytestmark = pytest.mark.real

SETTINGS = {"cluster-databases": 4}
SLOT, KEY = 3300, "{b}k"
"""A slot of the first node, and a key in it."""
VALUES = {0: b"zero", 1: b"one", 3: b"three"}


def execute(node, database, *requests):
    """Send `requests` to one database of `node`, and return the last reply."""
    with node.connect(db=database, single_connection_client=True) as client:
        client.response_callbacks.clear()
        return [client.execute_command(*request.split()) for request in requests][-1]


def fill(node):
    for database, value in VALUES.items():
        execute(node, database, f"SET {KEY} {value.decode()}")


def read_values(node):
    return {database: execute(node, database, f"GET {KEY}") for database in VALUES}


def open_slot(cluster, source, target):
    cluster.nodes[target].execute("CLUSTER", "SETSLOT", SLOT, "IMPORTING", cluster.ids[source])
    cluster.nodes[source].execute("CLUSTER", "SETSLOT", SLOT, "MIGRATING", cluster.ids[target])


def describe_slots(cluster):
    return [{line[0]: line[8:] for line in node.read_cluster_nodes()} for node in cluster.servers]


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory):
    with ProcessCluster(
        tmp_path_factory.mktemp("databases"), ["valkey", "valkey", "hashslot"], settings=SETTINGS
    ) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared_cluster):
    """Two Valkey primaries and a hashslot primary. The first owns `SLOT` and has `VALUES`."""
    for node in shared_cluster.servers:
        node.client.flushall()
        node.execute("CLUSTER", "SETSLOT", SLOT, "STABLE")
    first = shared_cluster.nodes[0]
    run("reshard", first.address, "--to", first.address, "--ranges", SLOT, "--yes")
    fill(first)
    return shared_cluster


# hashslot cluster -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("method", ["classic", "atomic"])
def test_reshard_counts_and_moves_every_database(cluster, method):
    source, target, _ = cluster.servers
    assert sum(node["keys"] for node in json.loads(run("info", source.address, "--json").output)["nodes"]) == 3
    run("reshard", source.address, "--to", target.address, "--ranges", SLOT, "--method", method, "--yes")
    assert read_values(target) == VALUES


@pytest.mark.parametrize("by", ["keys", "memory"])
def test_load_of_other_databases_is_measured(cluster, by):
    source = cluster.nodes[0]
    execute(source, 0, "FLUSHALL")
    execute(source, 2, "SET {b}large " + "x" * 5000)
    assert "The cause is the key {b}large" in run("rebalance", source.address, "--by", by, "--dry-run").output


@pytest.mark.parametrize(
    "command",
    [
        "reshard {source} --to {target} --ranges 0-5,3300",
        "reshard {source} --to {target} --ranges 0-5,3300 --method classic",
        "rebalance {source} --weight {source}=0 --weight {other}=0",
    ],
)
def test_move_to_a_node_without_the_database_is_refused_before_any_change(cluster, command):
    source, other, target = cluster.servers
    before = describe_slots(cluster)
    args = command.format(source=source.address, other=other.address, target=target.address).split()
    assert f"{target.address} has no database 1" in run(*args, "--yes", status=1).output
    assert (describe_slots(cluster), read_values(source), target.client.dbsize()) == (before, VALUES, 0)


def test_slots_with_keys_only_in_database_0_still_move_to_hashslot(cluster):
    source, _, target = cluster.servers
    source.client.set("{f}k", "moved")
    run("reshard", source.address, "--to", target.address, "--ranges", 3168, "--method", "classic", "--yes")
    assert (target.client.get("{f}k"), read_values(source)) == (b"moved", VALUES)


def test_database_that_a_client_starts_to_use_after_the_plan_stops_the_move(cluster, monkeypatch):
    source, _, target = cluster.servers
    execute(source, 0, "FLUSHALL")
    run_move = classic_move.ClassicMove.run
    monkeypatch.setattr(classic_move.ClassicMove, "run", lambda move: (fill(source), run_move(move))[1])
    output = run(
        "reshard", source.address, "--to", target.address, "--ranges", SLOT, "--method", "classic", "--yes", status=1
    ).output
    assert "has no database 1" in output and "No slot is left open" in output
    assert read_values(source) == VALUES


def test_keys_cannot_change_their_database_in_an_open_slot(cluster):
    """The tool relies on this when it lists the databases of a slot only once."""
    open_slot(cluster, 0, 1)
    for request in (f"MOVE {KEY} 2", f"COPY {KEY} {KEY} DB 2"):
        with pytest.raises(redis.exceptions.TryAgainError):
            execute(cluster.nodes[0], 1, request)


def test_fix_completes_a_migration_that_has_moved_only_another_database(cluster):
    source, target, _ = cluster.servers
    open_slot(cluster, 0, 1)
    execute(source, 1, f"MIGRATE 127.0.0.1 {target.port} {KEY} 1 5000")
    assert "partly migrated" in run("fix", source.address, "--yes").output
    assert read_values(target) == VALUES


def test_check_and_fix_find_stray_keys_of_other_databases_and_compare_them_there(cluster):
    owner, other, _ = cluster.servers
    other.execute("CLUSTER", "SETSLOT", SLOT, "IMPORTING", cluster.ids[0])
    execute(other, 3, "ASKING", f"SET {KEY} stray", "ASKING", "SET {b}new stray")
    other.execute("CLUSTER", "SETSLOT", SLOT, "STABLE")
    run("check", owner.address, "--search-multiple-owners", status=1)
    assert (
        "of database 3 has different values"
        in run("fix", owner.address, "--search-multiple-owners", "--yes", status=1).output
    )
    run("fix", owner.address, "--search-multiple-owners", "--on-conflict", "target", "--yes")
    assert (read_values(owner), execute(owner, 3, "GET {b}new"), other.info("keyspace")) == (VALUES, b"stray", {})


def test_fix_refuses_to_complete_a_migration_to_a_node_without_the_database(cluster):
    source, _, target = cluster.servers
    open_slot(cluster, 0, 2)
    execute(source, 0, f"MIGRATE 127.0.0.1 {target.port} {KEY} 0 5000")
    before = describe_slots(cluster)
    assert "has no database 1" in run("fix", source.address, "--yes", status=1).output
    assert (describe_slots(cluster), execute(source, 1, f"GET {KEY}")) == (before, b"one")


def test_user_without_info_still_moves_every_database(cluster):
    source, target, _ = cluster.servers
    for node in cluster.servers:
        node.execute("ACL", "SETUSER", "operator", "on", ">secret", "~*", "+@all", "-info")
    login = "--user", "operator", "-a", "secret"
    assert "with 3 keys" in run("info", source.address, *login).output
    run("reshard", source.address, *login, "--to", target.address, "--ranges", SLOT, "--method", "classic", "--yes")
    assert read_values(target) == VALUES


def test_membership_commands_keep_every_database(tmp_path):
    with ProcessCluster(tmp_path, ["valkey"] * 3, settings=SETTINGS) as cluster:
        first, second, third = cluster.servers
        fill(first)
        cluster.settings.clear()
        small = cluster.add("valkey")
        add_small = "add-node", small.address, first.address, "--yes", "--replica-of"
        assert "has no database 1" in run(*add_small, first.address, status=1).output
        run(*add_small, second.address)
        reshard = "reshard", first.address, "--to", second.address, "--ranges", SLOT, "--yes"
        assert f"{small.address} has no database 1" in run(*reshard, status=1).output
        run("check", first.address, "--wait", "10s")
        execute(second, 1, "SET c lost")
        assert f"{small.address} has no database 1, in which its primary" in run("check", first.address, status=1).output
        second.execute("ACL", "SETUSER", "default", "-info", "-select")
        assert "cannot check that the replicas of" in run("check", first.address).output
        second.execute("ACL", "SETUSER", "default", "+@all")
        assert "has no database 1" in run("failover", first.address, small.address, "--yes", status=1).output
        run("del-node", first.address, small.address, "--yes")
        run("reshard", first.address, "--to", third.address, "--ranges", "0-3279,3320-5460", "--yes")
        run("del-node", second.address, first.address, "--evacuate", "--method", "classic", "--yes")
        (owner,) = [node for node in (second, third) if execute(node, 3, "DBSIZE")]
        assert read_values(owner) == VALUES


# Nodes ----------------------------------------------------------------------------------------------------------------


def test_node_with_cluster_databases_warns_and_valkey_cli_can_reshard_it(tmp_path):
    with ProcessCluster(tmp_path, ["hashslot"] * 3, formed_by="files", settings=SETTINGS, has_config_files=True) as cluster:
        source, target, _ = cluster.servers
        assert source.client.config_get("cluster-databases") == {"cluster-databases": "1"}
        assert any("without effect" in line and "cluster-databases" in line for line in source.log_text().splitlines())
        source.client.config_rewrite()
        assert "cluster-databases 4" in (source.directory / "redis.conf").read_text()
        source.client.set("{06S}k", "moved")  # In slot 0.
        command = [
            Path(tools.find("valkey")).with_name("valkey-cli"),
            "--cluster",
            "reshard",
            source.address,
            "--cluster-yes",
        ]
        command += ["--cluster-from", cluster.ids[0], "--cluster-to", cluster.ids[1], "--cluster-slots", "1"]
        subprocess.run(command, check=True, capture_output=True, timeout=60)
        assert target.client.get("{06S}k") == b"moved"


def test_migrate_from_another_database_does_not_overwrite_database_0(cluster):
    source, _, target = cluster.servers
    open_slot(cluster, 0, 2)
    execute(source, 0, f"MIGRATE 127.0.0.1 {target.port} {KEY} 0 5000")
    with pytest.raises(redis.ResponseError, match="SELECT is not allowed"):
        execute(source, 1, f"MIGRATE 127.0.0.1 {target.port} {KEY} 1 5000 REPLACE")
    assert (execute(target, 0, "ASKING", f"GET {KEY}"), execute(source, 1, f"GET {KEY}")) == (b"zero", b"one")
    assert execute(source, 1, f"MIGRATE 127.0.0.1 {target.port} {KEY} 0 5000 REPLACE") == b"OK"


def test_only_the_restores_directly_after_a_refused_select_are_refused(tmp_path):
    with start("hashslot", tmp_path, "--databases", "2") as node:
        node.client.set("key", "value")
        restore = ["RESTORE", "copy", 0, node.client.dump("key"), "REPLACE"]

        def list_errors(*requests):
            pipeline = node.client.pipeline(transaction=False)
            for request in requests:
                pipeline.execute_command(*request)
            return [isinstance(reply, Exception) for reply in pipeline.execute(raise_on_error=False)]

        assert list_errors(["SELECT", 2], restore, restore, ["EXISTS", "copy"], restore) == [True, True, True, False, False]
        assert list_errors(["SELECT", -2], restore, ["SELECT", 2**31], restore, ["PING"]) == [True] * 4 + [False]
        assert list_errors(["EVAL", "return redis.call('SELECT', 2)", 0], restore) == [True, False]
        node.execute("ACL", "SETUSER", "default", "db=0")
        assert list_errors(["SELECT", 1], restore, ["SELECT", 0], restore) == [True, True, False, False]


def test_atomic_import_of_another_database_fails_and_leaves_no_key(cluster):
    source, _, target = cluster.servers
    source.execute("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", cluster.ids[2])
    until_import_has_failed(target, source.execute("CLUSTER", "GETSLOTMIGRATIONS")[0][b"name"])
    assert read_values(source) == VALUES and "it uses database 1" in target.log_text()


@pytest.mark.parametrize("request_text", ["SELECT 1", f"MOVE {KEY} 1", f"COPY {KEY} {KEY} DB 1"])
def test_atomic_import_fails_at_another_database_within_a_transaction(cluster, request_text):
    target, name = cluster.nodes[2], request_text[0].encode().hex() * 20
    requests = [f"CLUSTER SYNCSLOTS ESTABLISH SOURCE {cluster.ids[0]} NAME {name} SLOTSRANGE {SLOT} {SLOT}"]
    requests += [f"SET {KEY} zero", "MULTI", request_text, f"SET {KEY} one", "EXEC", "SET {b}later one"]
    source = redis.Connection(port=target.port, protocol=2)
    source.send_packed_command(source.pack_commands([request.split() for request in requests]))
    assert source.read_response() == b"OK"
    until_import_has_failed(target, name.encode())
    source.disconnect()


def until_import_has_failed(target, name):
    def list_states():
        return [job[b"state"] for job in target.execute("CLUSTER", "GETSLOTMIGRATIONS") if job[b"name"] == name]

    target.until(lambda: list_states() == [b"failed"], "failed")
    assert target.execute("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 0


def test_replica_stops_at_another_database_and_is_not_elected_until_it_has_synced_again(tmp_path):
    with ProcessCluster(tmp_path, ["valkey"] * 3 + ["hashslot"], settings=SETTINGS, timeout_ms=1000) as cluster:
        primary, replica = cluster.nodes[0], cluster.nodes[3]
        for database, requests in [
            (0, ["MULTI", "SET {b}first 1", f"COPY {KEY} {KEY} DB 1", "EXEC"]),
            (0, ["MULTI", "SET {b}first 1", "SELECT 1", f"SET {KEY} one", "EXEC"]),
            (0, [f"MOVE {KEY} 1"]),
            (1, [f"SET {KEY} one"]),
        ]:
            execute(primary, 0, "FLUSHALL", f"SET {KEY} zero")
            replica.until_caught_up(primary)
            assert execute(primary, database, *requests, "WAIT 1 100") == 0
            replica.until(lambda: replica.info()["master_link_status"] == "down", "stopped")
            assert execute(replica, 0, "READONLY", f"MGET {KEY} {{b}}first") == [b"zero", None]
        assert "is not in sync" in run("failover", primary.address, replica.address, "--yes", status=1).output
        cluster.kill(0)
        replica.until(lambda: "Currently unable to failover: This replica has not" in replica.log_text(), "ineligible")
        assert replica.info()["role"] == "slave"
        replica.execute("CLUSTER", "FAILOVER", "FORCE")
        replica.until(lambda: replica.client.get(KEY) == b"zero", "serving")
