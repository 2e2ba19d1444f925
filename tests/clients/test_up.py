"""`hashslot up` as a user sees it: what it prints, what it refuses, how it ends, what it leaves behind."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import socket
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
from click.testing import CliRunner
from redis.cluster import RedisCluster

from hashslot.cli.main import main
from tests.clients.test_node_process import ServerRun, client_of
from tests.clients.up import COMMAND, READY, UpProcess, find_free_port_range, is_alive, is_listening, until
from tests.forked import fork
from tests.servers import ROOT

pytestmark = pytest.mark.real


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return tmp_path / "cluster"


def read_topology(cluster: UpProcess) -> dict[str, tuple[str, ...]]:
    """Node id -> address, flags, primary and slots, as the first node says."""
    with cluster.connect(decode_responses=True) as client:
        lines = client.execute_command("CLUSTER", "NODES").splitlines()
    words = [line.split() for line in lines]
    return {word[0]: (word[1], word[2].replace("myself,", ""), word[3], *word[8:]) for word in words}


def in_sync(client: Any) -> bool:
    """Whether this replica follows its primary's stream."""
    return bool(client.info("replication").get("master_link_status") == "up")


# What it prints -------------------------------------------------------------------------------------------------------


def test_table_and_hints_then_ctrl_c(folder: Path) -> None:
    with UpProcess(interpreter=True) as cluster:
        shown = cluster.text()
        rows = re.findall(r"127\.0\.0\.1:(\d+) +\W+ (primary|replica) +\W +([0-9-]*) *\W", shown)
        assert [int(port) for port, _, _ in rows] == cluster.ports, shown
        assert [role for _, role, _ in rows] == ["primary"] * 3 + ["replica"] * 3
        assert [slots for _, _, slots in rows] == ["0-5460", "5461-10922", "10923-16383", "", "", ""]
        assert f'RedisCluster(host="127.0.0.1", port={cluster.port})' in shown
        assert f"redis-cli -c -h 127.0.0.1 -p {cluster.port}" in shown
        assert "Nothing is kept" in shown
        assert len(cluster.node_pids) == 6
        assert all(str(pid) in shown for pid in cluster.node_pids)
        for port in cluster.ports:
            with cluster.connect(port) as client:
                assert client.cluster("INFO")["cluster_state"] == "ok"
                role = client.info("replication")
                assert role["role"] == "master" or role["master_link_status"] == "up"
        # It is usable when it says so: the next line of a user's script writes and reads.
        with RedisCluster(host="127.0.0.1", port=cluster.port) as client:
            assert client.set("x", "1") and client.get("x") == b"1"
        with cluster.connect() as client:
            temporary = Path(client.config_get("dir")["dir"]).parent
        assert temporary.is_dir()
        assert cluster.finish(signal.SIGINT) == 0
        cluster.assert_nothing_left()
        assert "All nodes have ended." in cluster.text()
        assert "Traceback" not in cluster.text()
        assert not temporary.exists(), "a temporary cluster leaves no files"


# What it refuses ------------------------------------------------------------------------------------------------------


def assert_refused(*options: str, nodes: int = 6, port: int = 0) -> str:
    """The line that says why; asserts status 2, one line, and that nothing runs afterwards."""
    with UpProcess(*options, nodes=nodes, port=port, wait=False) as cluster:
        status = cluster.process.wait(20)
        shown = cluster.text().strip()
        assert status == 2, f"status {status}: {shown}"
        assert len(shown.splitlines()) == 1, shown
        assert shown.startswith("hashslot up: ")
        if not port:
            cluster.assert_nothing_left()
        return shown


@pytest.mark.parametrize("offset", [2, 10_003], ids=["client port", "bus port"])
def test_port_in_use(offset: int) -> None:
    first = find_free_port_range(6)
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", first + offset))
        taken.listen()
        shown = assert_refused(port=first)
        assert f"port {first + offset} on 127.0.0.1" in shown and "--port" in shown


def test_too_few_nodes_for_the_replicas() -> None:
    assert "replica" in assert_refused("--replicas", "2", nodes=2)
    assert "--nodes 1" in assert_refused(nodes=0)


def test_ports_out_of_range() -> None:
    assert "--port" in assert_refused(port=55_534)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        (("--maxclients", "many"), "argument"),
        (("--no-such-option", "1"), "there is no option"),
        (("-n", "4"), "did you mean --nodes?"),
        (("-p", "16000"), "did you mean --port?"),
        (("--node", "3"), "did you mean --nodes?"),
        (("--password", "x"), "did you mean --requirepass?"),
        (("--maxclients=7",), "did you mean --maxclients 7?"),
        (("6",), "did you mean --nodes 6?"),
        (("--appendonly", "perhaps"), "yes"),
        (("--replicaof", "127.0.0.1 6379"), "leave it out"),
        (("--cluster-enabled", "no"), "leave it out"),
    ],
)
def test_wrong_node_option(options: tuple[str, ...], reason: str) -> None:
    shown = assert_refused(*options)
    assert reason in shown and options[0] in shown


def test_directory_of_something_else(folder: Path) -> None:
    folder.mkdir()
    (folder / "thesis.txt").write_text("mine")
    assert "thesis.txt" in assert_refused("--dir", str(folder))
    assert (folder / "thesis.txt").read_text() == "mine"
    assert sorted(entry.name for entry in folder.iterdir()) == ["cluster.lock", "thesis.txt"]


def test_directory_that_can_not_be_made(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    assert str(tmp_path / "file") in assert_refused("--dir", str(tmp_path / "file" / "below"))


def test_damaged_layout(folder: Path) -> None:
    folder.mkdir()
    (folder / "cluster.json").write_text('{"nodes": 6,')
    assert "damaged" in assert_refused("--dir", str(folder))


# How it ends ----------------------------------------------------------------------------------------------------------


def test_terminated_also_with_a_node_that_stands_still() -> None:
    with UpProcess(nodes=3) as cluster:
        os.kill(cluster.node_pids[0], signal.SIGSTOP)
        os.kill(cluster.process.pid, signal.SIGTERM)
        assert cluster.process.wait(20) == 0
        cluster.assert_nothing_left()


def test_killed_launcher_takes_its_nodes_along() -> None:
    with UpProcess(nodes=3) as cluster:
        os.kill(cluster.process.pid, signal.SIGKILL)
        cluster.process.wait(20)
        cluster.assert_nothing_left()


def test_ends_with_the_program_that_started_it(tmp_path: Path) -> None:
    """If it is told to: a test run that is killed leaves nothing."""
    port = find_free_port_range(2)
    command = [*COMMAND, "up", "--with-parent", "--nodes", "2", "--port", str(port)]
    program = f"import subprocess, sys; subprocess.Popen({command!r}); sys.stdin.read()"
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    with subprocess.Popen([sys.executable, "-c", program], env=environment, stdin=subprocess.PIPE) as parent:
        until(lambda: is_listening(port) and is_listening(port + 1), "running")
        parent.kill()
    until(lambda: not any(is_listening(one) for one in (port, port + 1)), "ended")


def test_stopped_while_it_starts() -> None:
    """Ctrl-C before the cluster is usable leaves nothing either."""
    with UpProcess(wait=False) as cluster:
        cluster.node_pids = until(cluster.children, "started the first node")
        status = cluster.finish(signal.SIGINT)
        assert status in (0, 1, 130, -signal.SIGINT), cluster.text()
        cluster.assert_nothing_left()


def test_who_watches_needs_little() -> None:
    """It runs as long as the cluster: what it imports would be held all the time."""
    program = "import sys; import hashslot.cli.supervisor; print(*sys.modules)"
    command = [sys.executable, "-SPc", program]
    done = subprocess.run(command, env={**os.environ, "PYTHONPATH": str(ROOT)}, capture_output=True, text=True, check=True)
    assert not {"typing", "re", "pathlib", "subprocess", "msgspec", "click"} & set(done.stdout.split())


def test_nobody_reads_what_it_prints() -> None:
    """`hashslot up | head`: the cluster goes on when there is something to tell, and ends in order."""
    port = find_free_port_range(2)
    command = [*COMMAND, "up", "--with-parent", "--nodes", "2", "--port", str(port)]
    with subprocess.Popen(command, env={**os.environ, "PYTHONPATH": str(ROOT)}, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        while READY.encode() not in process.stdout.readline():
            pass
        process.stdout.close()
        with client_of(port + 1) as client:
            os.kill(client.info("server")["process_id"], signal.SIGKILL)
        until(lambda: not is_listening(port + 1), "one node less")
        with client_of(port) as client:
            client.wait(1, 300)  # longer than it takes the launcher to see it
            assert client.ping()
        process.terminate()
        assert process.wait(20) == 0
    assert not is_listening(port)


# --dir ----------------------------------------------------------------------------------------------------------------


def test_second_start_finds_its_topology(folder: Path) -> None:
    options = ("--dir", str(folder))
    with UpProcess(*options) as cluster:
        first, port = read_topology(cluster), cluster.port
        assert f"Its state is kept in {folder}" in cluster.text().replace("\n", "")
        with UpProcess(*options, port=port, wait=False) as second:
            assert second.process.wait(20) == 2
            assert "another hashslot" in second.text() or "in use" in second.text()
        with UpProcess(*options, wait=False) as third:  # other ports, same directory
            assert third.process.wait(20) == 2
            assert "another hashslot" in third.text()
        assert cluster.finish() == 0
        cluster.assert_nothing_left()
    assert sorted(entry.name for entry in folder.iterdir() if entry.is_dir()) == [str(port + at) for at in range(6)]
    with UpProcess(*options, port=port) as again:
        assert read_topology(again) == first
        with RedisCluster(host="127.0.0.1", port=port) as client:
            assert client.set("x", "1")
        assert again.finish() == 0
        again.assert_nothing_left()
    for options_of_another in (("--replicas", "2"), ("--replicas", "0")):
        shown = assert_refused(*options, *options_of_another, port=port)
        assert "holds another cluster" in shown and "--replicas 1" in shown and f"--port {port}" in shown
    assert "del-node" in assert_refused(*options, nodes=5, port=port)
    assert "holds another cluster" in assert_refused(*options)


def test_slots_moved_by_hand_are_found_again(folder: Path) -> None:
    """What the nodes have agreed on since the first start counts, not what was planned then."""
    with UpProcess("--dir", str(folder), nodes=2) as cluster:
        port = cluster.port
        with cluster.connect(port) as giver, cluster.connect(port + 1) as taker:
            old_owner, new_owner = (one.execute_command("CLUSTER", "MYID").decode() for one in (giver, taker))
            taker.execute_command("CLUSTER", "SETSLOT", 0, "IMPORTING", old_owner)
            taker.execute_command("CLUSTER", "SETSLOT", 0, "NODE", new_owner)
            giver.execute_command("CLUSTER", "SETSLOT", 0, "NODE", new_owner)
            until(lambda: "1-8191" in str(giver.execute_command("CLUSTER", "NODES")), "rid of slot 0")
        assert cluster.finish() == 0
        cluster.assert_nothing_left()
    with UpProcess("--dir", str(folder), nodes=2, port=port) as again, again.connect(port + 1) as taker:
        assert taker.execute_command("CLUSTER", "COUNTKEYSINSLOT", 0) == 0
        with again.connect(port) as giver, pytest.raises(redis.exceptions.MovedError):
            giver.get("{06S}")
        assert again.finish() == 0


@pytest.fixture
def grown(grown_once: tuple[int, Path], folder: Path) -> tuple[int, Path]:
    """The first port of a cluster of three nodes, kept in `folder`, that has grown by one, kept apart; all are stopped."""
    port, kept = grown_once
    shutil.copytree(kept, folder.parent, dirs_exist_ok=True)
    return port, folder.parent / "apart"


@pytest.fixture(scope="module")
def grown_once(tmp_path_factory: pytest.TempPathFactory) -> tuple[int, Path]:
    port = find_free_port_range(4)
    kept = tmp_path_factory.mktemp("grown")
    apart = kept / "apart"
    apart.mkdir()
    with (
        UpProcess("--dir", str(kept / "cluster"), *SHORT, nodes=3, port=port) as cluster,
        start_extra_node(port + 3, apart) as added,
    ):
        for words in (("add-node", f"127.0.0.1:{port + 3}"), ("rebalance", "--use-empty-primaries")):
            admin(*words, f"127.0.0.1:{port}")
        with RedisCluster(host="127.0.0.1", port=port) as client:
            for number in range(200):
                client.set(f"key {number}", number)
        assert cluster.finish() == added.stop() == 0
    return port, kept


SHORT = ("--cluster-node-timeout", "1000")


def start_extra_node(port: int, folder: Path) -> ServerRun:
    """A node that somebody starts by hand."""
    options = ["--port", str(port), "--cluster-enabled", "yes", "--cluster-announce-ip", "127.0.0.1", *SHORT]
    return ServerRun("hashslot", folder, "--dir", str(folder), *options).wait_until_ready()


def admin(*words: str) -> None:
    """`hashslot cluster ...`, which must do what it is asked for."""
    command = [*COMMAND, "cluster", *words, "--yes"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def has_all_keys(port: int, **options: Any) -> bool:
    with RedisCluster(host="127.0.0.1", port=port, **options) as client:
        return all(client.get(f"key {number}") == str(number).encode() for number in range(200))


def test_a_member_that_is_kept_elsewhere_is_waited_for(grown: tuple[int, Path], folder: Path) -> None:
    """It is named, with what it owns; the cluster is usable once it is there."""
    port, apart = grown
    with UpProcess("--dir", str(folder), nodes=3, port=port, wait=False) as cluster:
        missing = rf"Waiting: 127\.0\.0\.1:{port + 3} owns 4,0\d\d slots and is not running"
        until(lambda: re.search(missing, cluster.text()), "told what is missing")
        assert cluster.process.poll() is None and "The cluster is ready" not in cluster.text()
        with start_extra_node(port + 3, apart):
            cluster.wait_until_ready()
            assert has_all_keys(port)
        assert cluster.finish() == 0


def test_a_member_that_is_kept_elsewhere_may_run_first(grown: tuple[int, Path], folder: Path) -> None:
    port, apart = grown
    with start_extra_node(port + 3, apart), UpProcess("--dir", str(folder), nodes=3, port=port) as cluster:
        assert has_all_keys(port)
        assert cluster.finish() == 0


def test_members_in_the_folder_are_started_and_who_has_left_is_not(grown: tuple[int, Path], folder: Path) -> None:
    """Added by hand, or taken out by `del-node`: the next start finds who is in the cluster."""
    port, apart = grown
    apart.rename(folder / str(port + 3))
    with UpProcess("--dir", str(folder), nodes=3, port=port) as cluster:
        assert len(cluster.node_pids) == 4 and has_all_keys(port)
        admin("del-node", f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}", "--evacuate")
        assert has_all_keys(port)
        assert cluster.finish() == 0
    with UpProcess("--dir", str(folder), nodes=3, port=port) as cluster:
        assert f"{port + 1} is of a node that has left the cluster" in cluster.text()
        assert len(cluster.node_pids) == 3 and has_all_keys(port)
        assert cluster.finish() == 0


def test_more_nodes_than_before_are_added(folder: Path) -> None:
    """In one command: two primaries with a replica each become three, and the data is spread anew."""
    port = find_free_port_range(6)
    kept = ("--dir", str(folder))
    with UpProcess(*kept, "--replicas", "1", "--requirepass", "secret", *SHORT, nodes=4, port=port) as cluster:
        with RedisCluster(host="127.0.0.1", port=port, password="secret") as client:
            for number in range(200):
                client.set(f"key {number}", number)
        assert cluster.finish() == 0
    for _ in range(2):  # The second start finds it as it is.
        with UpProcess(*kept, nodes=6, port=port) as cluster:
            with cluster.connect(password="secret", decode_responses=True) as client:
                lines = [line.split() for line in client.execute_command("CLUSTER", "NODES").splitlines()]
                assert len(lines) == 6 and sum(len(line) > 8 for line in lines) == 3
                assert client.info("replication")["connected_slaves"] == 1
            assert has_all_keys(port, password="secret")
            assert cluster.finish() == 0


def test_a_node_whose_folder_is_gone_comes_back_as_itself(folder: Path) -> None:
    """Its replica has the data. When all folders are gone, the cluster is a new one of the same kind."""
    options = ("--dir", str(folder), "--replicas", "1", *SHORT)
    with UpProcess(*options, nodes=4) as cluster:
        port, before = cluster.port, read_topology(cluster)
        with RedisCluster(host="127.0.0.1", port=port) as client:
            for number in range(200):
                client.set(f"key {number}", number)
        assert cluster.finish() == 0
    shutil.rmtree(folder / str(port))
    with UpProcess(*options, nodes=4, port=port) as cluster:
        assert f"{folder / str(port)} was gone: its node starts without data" in cluster.text().replace("\n", "")
        assert read_topology(cluster).keys() == before.keys() and has_all_keys(port)
        assert cluster.finish() == 0
    for each in range(4):
        shutil.rmtree(folder / str(port + each))
    with UpProcess(*options, nodes=4, port=port) as cluster:
        assert len(cluster.node_pids) == 4 and not has_all_keys(port)
        assert cluster.finish() == 0


def test_what_a_cluster_was_started_with_holds_until_something_else_is_said(folder: Path) -> None:
    """The password above all: a start that forgets it would let everybody in."""
    port = find_free_port_range(2)

    def check(password: str, clients: str, *options: str) -> None:
        output = folder.parent / f"{password} {clients} {len(options)}.txt"
        output.touch()
        process = fork(["up", "--with-parent", "--dir", str(folder), *options], output)
        try:
            until(lambda: READY in output.read_text(), "ready")
            with client_of(port, password=password) as client:
                assert client.config_get("maxclients", "masterauth") == {"maxclients": clients, "masterauth": password}
            with client_of(port) as stranger, pytest.raises(redis.AuthenticationError):
                stranger.get("x")
        finally:
            process.terminate()
            assert process.wait(20) == 0

    check("secret", "77", "--nodes", "2", "--port", str(port), "--requirepass", "secret", "--maxclients", "77")
    check("secret", "77")
    check("new", "88", "--maxclients", "88", "--requirepass", "new")
    assert stat.S_IMODE((folder / "cluster.json").stat().st_mode) == 0o600


def test_a_folder_of_an_earlier_release_opens(folder: Path) -> None:
    """Its cluster.json has no options."""
    with UpProcess("--dir", str(folder), nodes=2) as cluster:
        port, first = cluster.port, read_topology(cluster)
        assert cluster.finish() == 0
    path = folder / "cluster.json"
    known = json.loads(path.read_text())
    del known["options"]
    path.write_text(json.dumps(known))
    with UpProcess("--dir", str(folder), nodes=2, port=port) as cluster:
        assert read_topology(cluster) == first
        assert cluster.finish() == 0


# Kinds of cluster -----------------------------------------------------------------------------------------------------


def test_one_node_serves_everything() -> None:
    with UpProcess(nodes=1) as cluster:
        with cluster.connect() as client:
            for number in range(100):
                assert client.set(f"key {number}", number)
            assert client.dbsize() == 100
        with RedisCluster(host="127.0.0.1", port=cluster.port) as client:
            assert client.get("key 7") == b"7"
        assert cluster.finish() == 0
        cluster.assert_nothing_left()


def test_password_and_options_for_all_nodes() -> None:
    options = "--requirepass secret --masterauth secret --cluster-node-timeout 2345 --maxclients 77 --replicas 1"
    with UpProcess(*options.split(), nodes=4) as cluster:
        for port in cluster.ports:
            with cluster.connect(port) as stranger, pytest.raises(redis.AuthenticationError):
                stranger.get("x")
            with cluster.connect(port, password="secret") as client:
                assert client.config_get("cluster-node-timeout") == {"cluster-node-timeout": "2345"}
                assert client.config_get("maxclients") == {"maxclients": "77"}
                info = client.info("replication")
                assert info["role"] == "master" or info["master_link_status"] == "up"
        with RedisCluster(host="127.0.0.1", port=cluster.port, password="secret") as client:
            assert client.set("x", "1") and client.get("x") == b"1"
        assert cluster.finish() == 0
        cluster.assert_nothing_left()


# Nodes that die -------------------------------------------------------------------------------------------------------


def test_dead_node_is_reported_and_the_rest_goes_on() -> None:
    with UpProcess("--cluster-node-timeout", "1000", "--cluster-require-full-coverage", "no", nodes=3) as cluster:
        victim = cluster.ports[2]
        pid = cluster.pid_of(victim)
        os.kill(pid, signal.SIGKILL)
        until(lambda: f"node 127.0.0.1:{victim} (pid {pid}) ended: killed by SIGKILL" in cluster.text(), "told of it")
        until(lambda: f"By hand: hashslot node --port {victim}" in cluster.text(), "told how to start it again")
        with cluster.connect() as client:
            until(lambda: "fail" in str(read_topology(cluster)).replace("fail?", ""), "seen as failed")
            assert client.set("{06S}", "still here")
        assert cluster.process.poll() is None
        assert cluster.finish() == 0
        cluster.assert_nothing_left()


def test_dead_nodes_come_back_with_restart() -> None:
    """A replica, which is in sync again with what was written meanwhile, and a primary, whose replica keeps the data."""
    with UpProcess("--restart", "--replicas", "1", "--cluster-node-timeout", "3000", nodes=4) as cluster:
        primary, replica = cluster.ports[0], cluster.ports[2]
        with cluster.connect(replica) as client:
            assert client.info("replication")["master_port"] == primary
        restart(cluster, replica)
        with cluster.connect(primary) as client:
            client.set("{06S}", "written meanwhile")
        with cluster.connect(replica) as client:
            until(lambda: in_sync(client), "replica in sync")
            assert client.dbsize() == 1
        restart(cluster, primary)
        for port in cluster.ports:
            with cluster.connect(port) as client:
                until(lambda client=client: client.cluster("INFO")["cluster_state"] == "ok", "ok again")
        with cluster.connect(replica) as client:
            until(lambda: client.info("replication")["role"] == "master", "the replica, which has the data, took over")
            assert client.get("{06S}") == b"written meanwhile"
        with cluster.connect(primary) as client:
            until(lambda: in_sync(client), "the new process in sync with it")
            assert client.dbsize() == 1
        with RedisCluster(host="127.0.0.1", port=cluster.port) as client:
            assert client.set("after", "1")
        assert cluster.finish() == 0
        cluster.assert_nothing_left()


def restart(cluster: UpProcess, port: int) -> None:
    """Kill the node on this port and wait until the launcher has started it again."""
    pid = cluster.pid_of(port)
    os.kill(pid, signal.SIGKILL)
    told = re.compile(rf"node 127\.0\.0\.1:{port} started again \(pid (\d+)\)")
    until(lambda: told.search(cluster.text()), "started again")
    until(lambda: cluster.pid_of(port) != pid, "answering again")
    assert not is_alive(pid)
    cluster.node_pids = cluster.children()


def test_all_nodes_dead_ends_the_launcher() -> None:
    with UpProcess(nodes=2) as cluster:
        for pid in cluster.node_pids:
            os.kill(pid, signal.SIGKILL)
        cluster.process.wait(20)
        assert "No node is left." in cluster.text()
        cluster.assert_nothing_left()


# Files ----------------------------------------------------------------------------------------------------------------


def test_what_a_kept_cluster_looks_like_on_disk(folder: Path) -> None:
    with UpProcess("--dir", str(folder), nodes=2) as cluster:
        known = json.loads((folder / "cluster.json").read_text())
        assert (known["nodes"], known["replicas"], known["port"], known["bind"]) == (2, 0, cluster.port, "127.0.0.1")
        assert len({member["id"] for member in known["members"]}) == 2
        for port in cluster.ports:
            assert (folder / str(port) / "nodes.conf").is_file()
            assert "Ready to accept connections" in (folder / str(port) / "node.log").read_text()
        assert cluster.finish() == 0


@pytest.fixture(autouse=True)
def _working_directory_stays_clean() -> Iterator[None]:
    """Nothing may be written where the user happens to be."""
    before = set(os.listdir())
    yield
    new = set(os.listdir()) - before
    assert not {name for name in new if name.endswith((".conf", ".rdb", ".lock", ".log", ".json"))}


@pytest.mark.parametrize(("word", "instead"), [("status", "cluster info"), ("stop", "Ctrl-C"), ("start", "hashslot up")])
def test_commands_that_people_expect_are_answered(word: str, instead: str) -> None:
    done = CliRunner().invoke(main, [word], prog_name="hashslot")
    assert done.exit_code == 2 and instead in done.output
