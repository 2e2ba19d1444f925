"""`hashslot cluster ...` against real processes: a mixed cluster of hashslot, redis-server and valkey-server.

Every test starts with a healthy cluster and must leave it healthy, with all keys intact.
"""

import itertools
import json
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from redis.cluster import RedisCluster

from hashslot.admin import display
from hashslot.admin.moves.resharding import parse_slot_list
from hashslot.admin.remote.connection import AdminConnection, NodeUnreachable
from hashslot.client.options import ConnectOptions
from hashslot.cluster.slots import key_slot
from hashslot.formats.host_port import HostPort
from hashslot.placement.layout import PlannedShard
from hashslot.placement.moves import MoveError
from tests.support.admin_tool import run
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.servers import ServerProcess, start
from tests.support.tools import ROOT

pytestmark = pytest.mark.real

OPTIONS = ["--cluster-enabled", "yes", "--cluster-node-timeout", "2000", "--repl-diskless-sync-delay", "0"]
KEYS = {f"key:{number}": str(number) for number in range(400)}
MANY_SLOTS = range(2000, 2600)


class NamedPrimaries(ProcessCluster):
    """Four primaries of three kinds, named o (hashslot), r (Redis), and v and w (Valkey). Those attributes are addresses."""

    def __init__(self, directory: Path) -> None:
        kinds = {"o": "hashslot", "r": "redis", "v": "valkey", "w": "valkey"}
        super().__init__(directory, kinds, primaries=4, formed_by=None)
        self.o, self.r, self.v, self.w = (f"{ip}:{port}" for ip, port in self.addresses.values())

    def start_outsider(self, kind: str, *options: str, password: str = "") -> ServerProcess:
        """Start a server in cluster mode that is not one of `nodes`."""
        return start(kind, self.directory, *OPTIONS, *options, password=password)

    def slots_of(self, name: str) -> list[int]:
        """Return the slots that the node called `name` owns."""
        output = json.loads(run("info", self.r, "--json").output)
        found = next(node for node in output["nodes"] if f"{node['host']}:{node['port']}" == getattr(self, name))
        return [slot for first, last in found["slots"] for slot in range(first, last + 1)]

    def owner(self, slot: int) -> str:
        return next(name for name in self.nodes if slot in self.slots_of(name))

    def connect(self) -> Any:
        return RedisCluster(host="127.0.0.1", port=self.nodes["r"].port, decode_responses=True)

    def assert_healthy(self) -> None:
        """Assert that `check` finds no problems or stray keys, and that all keys have their values."""
        run("check", self.r, "--wait", 10, "--search-multiple-owners")
        with self.connect() as client:
            assert {key: client.get(key) for key in KEYS} == KEYS

    def own_keys(self, name: str) -> list[str]:
        """Return the test keys that the node called `name` serves."""
        slots = set(self.slots_of(name))
        return [key for key in KEYS if key_slot(key.encode()) in slots]


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NamedPrimaries]:
    with NamedPrimaries(tmp_path_factory.mktemp("admin")) as found:
        hosts = [node.address for node in found.nodes.values()]
        output = run("create", *hosts, "--dry-run")
        assert "Dry run" in output.output and "12288-16383" in output.output
        assert b"cluster_slots_assigned:0" in found.execute("o", "CLUSTER", "INFO")
        run("create", *hosts, "--yes")
        with found.connect() as client:
            for key, value in KEYS.items():
                client.set(key, value)
        yield found


# Inspection -----------------------------------------------------------------------------------------------------------


def test_newly_created_cluster_passes_check(mixed: NamedPrimaries) -> None:
    output = json.loads(run("check", mixed.o, "--json").output)
    assert output["ok"] and not output["problems"] and output["slots_covered"] == 16384
    assert sum(node["keys"] for node in output["nodes"]) == len(KEYS)
    servers = sorted(node["server"].split()[0] for node in output["nodes"])
    assert servers == ["hashslot", "redis", "valkey", "valkey"]
    text = run("info", mixed.v).output
    assert "4 primaries own 16,384 of 16,384 slots with 400 keys" in text
    run("create", *[node.address for node in mixed.nodes.values()], "--yes")  # Repeating `create` changes nothing.
    mixed.assert_healthy()


def test_call_runs_the_command_on_all_selected_nodes(mixed: NamedPrimaries) -> None:
    lines = run("call", mixed.r, "CONFIG", "GET", "cluster-node-timeout").output.splitlines()
    assert lines.count("  2) 2000") == 4
    assert run("call", "--only", "replicas", mixed.r, "PING", status=1).stderr.endswith("has no replicas\n")
    assert "(error)" in run("call", "--only", "primaries", mixed.r, "NO", "SUCH", status=1).output
    assert (
        run("call", mixed.r, "--only", "primaries", "PING").output
        == run("call", "--only", "primaries", mixed.r, "PING").output
    )
    assert run("set-timeout", mixed.r, 2500).output.count("2500 ms") == 4
    run("set-timeout", mixed.r, 2000)


def test_call_merges_the_slow_logs_into_one_table(mixed: NamedPrimaries) -> None:
    run("call", mixed.r, "CONFIG", "SET", "slowlog-log-slower-than", 0)
    run("call", mixed.r, "ECHO", "a b\x1b")
    heading, _, *lines = run("call", mixed.r, "slowlog", "get", 100).output.strip().splitlines()
    run("call", mixed.r, "CONFIG", "SET", "slowlog-log-slower-than", 10_000)
    rows = [[cell.strip() for cell in line.split(" | ")] for line in lines]
    assert heading.replace("|", "").split() == ["time", "ms", "node", "client", "command"]
    assert len({row[2] for row in rows if row[4] == 'ECHO "a b\\x1b"'}) == 4
    durations = [float(row[1].replace(",", "")) for row in rows]
    assert durations == sorted(durations, reverse=True)


def test_invalid_arguments_and_impossible_requests_give_one_line_errors(mixed: NamedPrimaries) -> None:
    assert "connection refused" in run("check", "127.0.0.1:1", status=1).stderr
    assert "is not HOST:PORT" in run("check", "nonsense", status=2).stderr
    assert "no node matches 'x'" in run("reshard", mixed.r, "--to", "x", "--slots", 1, status=2).stderr
    assert "give either --slots" in run("reshard", mixed.r, "--to", mixed.o, status=2).stderr
    assert "must be between 1 and" in run("reshard", mixed.r, "--to", mixed.o, "--slots", 16000, status=2).stderr
    assert "--weight" in run("rebalance", mixed.r, "--weight", "o", status=2).stderr
    assert "at least 3 nodes" in run("create", mixed.r, status=1).stderr
    assert "no password set" in run("check", mixed.r, "-a", "secret", status=1).stderr
    assert "omit it" in run("check", mixed.r, status=1, env={"HASHSLOT_AUTH": "secret"}).stderr
    assert "require --tls" in run("check", mixed.r, "--insecure", status=2).stderr
    assert (
        "share no atomic migration protocol"
        in run(
            "reshard", mixed.r, "--from", mixed.r, "--to", mixed.o, "--slots", 1, "--method", "atomic", "--yes", status=1
        ).stderr
    )
    for output in (run("--help").output, run("rebalance", "--help").output):
        assert "hashslot cluster" in output


# Moving slots ---------------------------------------------------------------------------------------------------------


def test_errors_suggest_the_next_step(mixed: NamedPrimaries) -> None:
    port = free_port()
    output = run("add-node", port, mixed.o, "--yes", status=1).output
    assert f"hashslot node --port {port} --cluster-enabled yes" in output
    assert "docker compose up --wait" in output
    run("call", "--only", "primaries", mixed.o, "DBSIZE")
    assert "go before COMMAND" in run("call", mixed.o, "DBSIZE", "--only", "primaries", status=2).output


def test_node_can_be_named_by_its_port(mixed: NamedPrimaries) -> None:
    output = run("reshard", mixed.o, "--to", mixed.o.rpartition(":")[2], "--slots", 1, "--dry-run").output
    assert "Dry run" in output


def test_reshard_with_atomic_migration(mixed: NamedPrimaries) -> None:
    before = mixed.slots_of("v")
    asked = ("reshard", mixed.r, "--from", mixed.v, "--to", mixed.w, "--slots", 300, "--method", "atomic")
    assert "atomic (MIGRATESLOTS)" in run(*asked, "--dry-run").output
    assert mixed.slots_of("v") == before
    assert "Nothing was changed" in run(*asked, input="n\n", status=1).stderr
    assert "300 slots done." in run(*asked, input="y\n").output
    assert mixed.slots_of("v") == before[:-300]
    mixed.assert_healthy()


@pytest.mark.parametrize(("source", "target"), [("r", "o"), ("o", "r"), ("o", "v"), ("v", "o")])
def test_reshard_with_classic_migration_between_server_kinds(mixed: NamedPrimaries, source: str, target: str) -> None:
    keys = mixed.own_keys(source)[:2]
    ranges = ",".join(str(key_slot(key.encode())) for key in keys)
    names = mixed.ids[target][:12]
    run("reshard", mixed.r, "--to", names, "--ranges", ranges, "--method", "classic", "--pipeline", 1, "--yes")
    assert set(keys) <= set(mixed.own_keys(target))
    mixed.assert_healthy()


def test_rebalance_by_weights(mixed: NamedPrimaries) -> None:
    counts = {name: len(mixed.slots_of(name)) for name in mixed.nodes}
    wanted = {**counts, "r": counts["r"] - 60, "o": counts["o"] + 20, "v": counts["v"] + 40}
    weights = [word for name, count in wanted.items() for word in ("--weight", f"{getattr(mixed, name)}={count}")]
    assert "No slots need to move" in run("rebalance", mixed.r, *weights, "--threshold", 50).output
    run("rebalance", mixed.r, *weights, "--threshold", 0, "--yes")
    assert {name: len(mixed.slots_of(name)) for name in mixed.nodes} == wanted
    mixed.assert_healthy()
    assert "No slots need to move" in run("rebalance", mixed.r, *weights, "--threshold", 0, "--yes").output


def test_reshard_to_a_server_too_old_for_the_data_fails_cleanly(mixed: NamedPrimaries) -> None:
    key = mixed.own_keys("v")[0]
    slot = key_slot(key.encode())
    refused = run("reshard", mixed.r, "--to", mixed.r, "--ranges", slot, "--yes", status=1)
    assert "redis 7" in refused.stderr and "no slots are moved" in refused.stderr
    mixed.assert_healthy()


@pytest.fixture
def busy(mixed: NamedPrimaries) -> Iterator[str]:
    """The owner of MANY_SLOTS, with ten keys per slot, so that moving them one key at a time takes a while."""
    run("reshard", mixed.r, "--to", mixed.o, "--ranges", f"{MANY_SLOTS[0]}-{MANY_SLOTS[-1]}", "--yes")
    names = (f"busy:{number}" for number in itertools.count())
    keys = list(itertools.islice((name for name in names if key_slot(name.encode()) in MANY_SLOTS), 10 * len(MANY_SLOTS)))
    with mixed.connect() as client:
        client.mset_nonatomic(dict.fromkeys(keys, "x"))
        yield "o"
        assert client.mget_nonatomic(keys) == ["x"] * len(keys)
        pipeline = client.pipeline()
        for key in keys:
            pipeline.delete(key)
        pipeline.execute()
    mixed.assert_healthy()


def start_reshard(mixed: NamedPrimaries) -> subprocess.Popen[str]:
    """Start a reshard of MANY_SLOTS in a subprocess, and return once the first slot has moved."""
    ranges = f"{MANY_SLOTS[0]}-{MANY_SLOTS[-1]}"
    args = ["reshard", mixed.r, "--to", mixed.v, "--ranges", ranges, "--yes", "--pipeline", "1"]
    command = [sys.executable, "-m", "hashslot", "cluster", *args, "--method", "classic"]
    process = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    until(lambda: mixed.owner(MANY_SLOTS[0]) == "v", "moving")
    assert process.poll() is None
    return process


def test_ctrl_c_finishes_the_current_slot_and_leaves_none_open(mixed: NamedPrimaries, busy: str) -> None:
    process = start_reshard(mixed)
    process.send_signal(signal.SIGINT)
    output, _ = process.communicate(timeout=30)
    assert process.returncode == 130, output
    assert "with no slot open" in output
    run("check", mixed.r, "--wait", 10)
    moved = set(MANY_SLOTS).intersection(mixed.slots_of("v"))
    assert f"{len(moved)} slots done" in output and mixed.owner(MANY_SLOTS[-1]) == busy
    run("reshard", mixed.r, "--to", mixed.v, "--ranges", f"{MANY_SLOTS[0]}-{MANY_SLOTS[-1]}", "--yes")


@pytest.mark.parametrize("end", ["kill", "twice"])
def test_fix_repairs_an_interrupted_reshard(mixed: NamedPrimaries, busy: str, end: str) -> None:
    process = start_reshard(mixed)
    process.send_signal(signal.SIGKILL if end == "kill" else signal.SIGINT)
    if end == "twice":
        assert process.stdout is not None
        lines = iter(process.stdout.readline, "")
        assert any("stops at once" in line for line in lines)
        process.send_signal(signal.SIGINT)
    output, _ = process.communicate(timeout=30)
    if end == "twice":
        assert process.returncode == 1 and "hashslot cluster fix" in output, output
    found = json.loads(run("check", mixed.r, "--json", status=1).output)
    assert {node["kind"] for node in found["problems"]} == {"open"}
    assert "not healthy" in run("rebalance", mixed.r, "--yes", status=1).stderr
    assert "partly migrated" in run("fix", mixed.r, "--dry-run").output
    run("fix", mixed.r, "--yes")
    assert mixed.owner(MANY_SLOTS[0]) == "v" and mixed.owner(MANY_SLOTS[-1]) == busy


# Repair ---------------------------------------------------------------------------------------------------------------


def test_fix_assigns_unowned_slots_to_the_node_that_has_their_keys(mixed: NamedPrimaries) -> None:
    key = mixed.own_keys("o")[0]
    slot = key_slot(key.encode())
    for name in mixed.nodes:
        mixed.execute(name, "CLUSTER", "DELSLOTS", slot)
    found = json.loads(run("check", mixed.r, "--json", status=1).output)
    assert {"uncovered"} <= {node["kind"] for node in found["problems"]}
    run("fix", mixed.r, "--yes")
    assert mixed.owner(slot) == "o"
    mixed.assert_healthy()


def plant_stray_key(mixed: NamedPrimaries, key: str, value: str) -> None:
    """Write a key on the redis-server although it does not own the key's slot."""
    slot = key_slot(key.encode())
    mixed.execute("r", "CLUSTER", "SETSLOT", slot, "IMPORTING", mixed.ids[mixed.owner(slot)])
    client = mixed.nodes["r"].connect(single_connection_client=True)
    client.execute_command("ASKING")
    client.execute_command("SET", key, value)
    client.close()
    mixed.execute("r", "CLUSTER", "SETSLOT", slot, "STABLE")


def test_fix_moves_stray_keys_to_the_slot_owner(mixed: NamedPrimaries) -> None:
    key = mixed.own_keys("o")[1]
    other = f"{{{key}}}:stray"
    plant_stray_key(mixed, other, "lost")
    run("check", mixed.r)
    assert "stray" in run("check", mixed.r, "--search-multiple-owners", "--json", status=1).output
    assert "Nothing to repair" in run("fix", mixed.r, "--yes").output
    run("fix", mixed.r, "--search-multiple-owners", "--yes")
    with mixed.connect() as client:
        assert client.get(other) == "lost"
        client.delete(other)
    mixed.assert_healthy()


def test_fix_requires_a_conflict_policy_when_a_key_has_two_values(mixed: NamedPrimaries) -> None:
    key = mixed.own_keys("o")[1]
    plant_stray_key(mixed, key, "other")
    refused = run("fix", mixed.r, "--search-multiple-owners", "--yes", status=1)
    assert "different values" in refused.stderr and "--on-conflict" in refused.stderr
    run("fix", mixed.r, "--search-multiple-owners", "--yes", "--on-conflict", "target")
    mixed.assert_healthy()


# Membership -----------------------------------------------------------------------------------------------------------


def test_nodes_can_be_added_and_removed(mixed: NamedPrimaries) -> None:
    with mixed.start_outsider("hashslot", "--cluster-announce-human-nodename", "blue") as new:
        where = new.address
        assert "without slots" in run("add-node", where, mixed.r, "--dry-run").output
        run("add-node", where, mixed.r, "--replica-of", mixed.v, "--yes")
        assert "already belongs to this cluster" in run("add-node", where, mixed.r, "--yes", status=1).stderr
        new.until_in_sync()
        assert "is still running" in run("forget", mixed.r, "blue", "--yes", status=1).stderr
        assert "is a replica" in run("reshard", mixed.r, "--to", "blue", "--slots", 1, "--yes", status=1).stderr
        run("del-node", mixed.r, "blue", "--yes")
        assert len(json.loads(run("info", mixed.r, "--json").output)["nodes"]) == 4
        run("add-node", where, mixed.r, "--yes")
        keys = mixed.own_keys("o")[:3]
        ranges = ",".join(str(key_slot(key.encode())) for key in keys)
        run("reshard", mixed.r, "--to", "blue", "--ranges", ranges, "--yes")
        assert "--evacuate" in run("del-node", mixed.r, "blue", "--yes", status=1).stderr
        run("del-node", mixed.r, "blue", "--evacuate", "--yes")
        mixed.assert_healthy()


def test_added_node_receives_the_function_libraries(mixed: NamedPrimaries) -> None:
    """`call` loads a library on every node, and `add-node` copies it to the new node."""
    code = "#!lua name=come\nredis.register_function('along', function(keys) return redis.call('GET', keys[1]) end)"
    run("call", mixed.r, "FUNCTION", "LOAD", "REPLACE", code)
    with mixed.start_outsider("hashslot") as new:
        run("add-node", new.address, mixed.r, "--yes")
        assert new.client.execute_command("FUNCTION", "DELETE", "come") == b"OK"
        run("del-node", mixed.r, new.address, "--yes")
    run("call", mixed.r, "FUNCTION", "FLUSH")
    mixed.assert_healthy()


def test_node_that_refuses_the_connection_is_reported_with_its_reason() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def refuse() -> None:
            with listening.accept()[0] as client:
                client.recv(4096)
                client.sendall(b"-ERR max number of clients reached\r\n")

        thread = threading.Thread(target=refuse)
        thread.start()
        with pytest.raises(NodeUnreachable, match="max number of clients reached"):
            AdminConnection(HostPort(*listening.getsockname()), ConnectOptions()).execute_many([["PING"], ["PING"]])
        thread.join(10)


def test_loading_error_is_retried() -> None:
    """A node that has lost its last slot becomes a replica of the new owner, and may be loading when it is queried."""
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def answer() -> None:
            with listening.accept()[0] as client:
                assert client.recv(4096).endswith(b"hashslot-admin\r\n")
                client.sendall(b"-NOPERM this user may not name its connection\r\n")
                assert b"INFO" in client.recv(4096)
                client.sendall(b"-NOPERM\r\n")
                for reply in (b"-LOADING Redis is loading\r\n", b"-LOADING Redis is loading\r\n", b":7\r\n"):
                    assert client.recv(4096).endswith(b"DBSIZE\r\n")
                    client.sendall(reply)

        thread = threading.Thread(target=answer)
        thread.start()
        assert AdminConnection(HostPort("127.0.0.1", listening.getsockname()[1]), ConnectOptions()).execute("DBSIZE") == 7
        thread.join(10)


def test_unreachable_node_can_be_removed(mixed: NamedPrimaries) -> None:
    with mixed.start_outsider("hashslot") as gone, mixed.start_outsider("redis") as full:
        run("add-node", gone.address, mixed.r, "--yes")
        full.client.execute_command("CLUSTER", "ADDSLOTS", 1)
        assert "owns slot 1" in run("add-node", full.address, mixed.r, "--yes", status=1).stderr
        empty = [str(slot) for slot in mixed.slots_of("o") if slot not in {key_slot(key.encode()) for key in KEYS}][:40]
        run("reshard", mixed.r, "--to", gone.address, "--ranges", ",".join(empty), "--yes")
        gone.kill()
        assert "Skipping" in run("fix", mixed.r, "--yes", status=1).output
        assert "reassign them" in run("forget", mixed.r, gone.address, "--yes", status=1).stderr
        until(lambda: '"fail"' in run("info", mixed.r, "--json").output, "missed by the others")
        given = run("fix", mixed.r, "--fix-with-unreachable-primaries", "--yes", status=1)
        assert "40 slots done." in given.output and "run `forget` if it is gone for good" in given.output
        assert "`forget`" in run("check", mixed.r, status=1).output
        assert "has failed" in run("failover", mixed.r, gone.address, "--yes", status=1).stderr
        assert (
            "has failed" in run("reshard", mixed.r, "--from", gone.address, "--to", mixed.r, "--slots", 1, status=1).stderr
        )
        assert "`forget`" in run("del-node", mixed.r, gone.address, "--yes", status=1).stderr
        run("forget", mixed.r, gone.address, "--yes")
    mixed.assert_healthy()


def test_single_node_cluster_with_a_password(mixed: NamedPrimaries) -> None:
    with mixed.start_outsider("hashslot", password="secret") as node:
        where = node.address
        assert "-a" in run("create", where, "--allow-few", "--yes", status=1).stderr
        assert "rejected the password" in run("check", where, "-a", "wrong", status=1).stderr
        run("create", where, "--allow-few", "--yes", "-a", "secret")
        assert "No problem" in run("check", where, env={"REDISCLI_AUTH": "secret"}).output
        assert "PONG" in run("call", "--askpass", where, "PING", input="secret\n").output


def test_ipv6_address_is_printed_in_full(capsys: pytest.CaptureFixture[str]) -> None:
    display.print_layout([PlannedShard(HostPort("fd00::1", 7000), (0, 16383), (HostPort("abc", 1),))])
    assert "[fd00::1]:7000" in capsys.readouterr().out


def test_key_that_looks_like_an_emoji_code_is_printed_as_it_is(capsys: pytest.CaptureFixture[str]) -> None:
    display.print_line("user:smile:1")
    assert capsys.readouterr().out == "user:smile:1\n"


def test_starting_a_node_does_not_import_the_admin_tool() -> None:
    code = (
        "import sys, hashslot.cli.main, hashslot.node.runtime.process\n"
        "print([name for name in sys.modules if 'admin' in name or name == 'redis'])"
    )
    done = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True)
    assert done.stdout.strip() == "[]", done.stdout + done.stderr


def test_looking_for_a_local_cluster_does_not_import_a_whole_node() -> None:
    code = "import sys, hashslot.local.records.running; assert 'hashslot.node.assembly.node' not in sys.modules"
    subprocess.run([sys.executable, "-c", code], cwd=ROOT, check=True)


def test_standalone_server_is_rejected_with_a_hint(mixed: NamedPrimaries) -> None:
    with start("redis", mixed.directory) as plain:
        assert "cluster-enabled" in run("check", plain.address, status=1).stderr
        assert "cluster-enabled" in run("add-node", plain.address, mixed.r, "--yes", status=1).stderr


def test_reversed_slot_range_is_an_error():
    assert parse_slot_list("5-7,9") == [5, 6, 7, 9]
    with pytest.raises(MoveError, match="write 5-9"):
        parse_slot_list("9-5")
