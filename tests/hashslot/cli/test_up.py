"""`hashslot up` from the user's side: its output, its errors, how it stops, and the files that it leaves."""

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
from tests.support.processes.forked import fork
from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range, is_listening
from tests.support.processes.server_run import ServerRun, client_of
from tests.support.processes.up import COMMAND, READY, UpProcess, is_alive
from tests.support.tools import ROOT

pytestmark = pytest.mark.real


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return tmp_path / "cluster"


def read_topology(cluster: UpProcess) -> dict[str, tuple[str, ...]]:
    """Return the address, flags, primary and slots of each node by ID, according to the first node."""
    with cluster.connect(decode_responses=True) as client:
        lines = client.execute_command("CLUSTER", "NODES").splitlines()
    words = [line.split() for line in lines]
    return {word[0]: (word[1], word[2].replace("myself,", ""), word[3], *word[8:]) for word in words}


def in_sync(client: Any) -> bool:
    """Return whether this replica's link to its primary is up."""
    return bool(client.info("replication").get("master_link_status") == "up")


# Output ---------------------------------------------------------------------------------------------------------------


def test_prints_node_table_and_hints_and_stops_on_ctrl_c(directory: Path) -> None:
    with UpProcess(interpreter=True) as cluster:
        output = cluster.text()
        rows = re.findall(r"127\.0\.0\.1:(\d+) +\W+ (primary|replica) +\W +([0-9-]*) *\W", output)
        assert [int(port) for port, _, _ in rows] == cluster.ports, output
        assert [role for _, role, _ in rows] == ["primary"] * 3 + ["replica"] * 3
        assert [slots for _, _, slots in rows] == ["0-5460", "5461-10922", "10923-16383", "", "", ""]
        assert f'RedisCluster(host="127.0.0.1", port={cluster.port})' in output
        assert f"hashslot cli -h 127.0.0.1 -p {cluster.port}" in output
        assert "Data is deleted on exit" in output
        assert len(cluster.node_pids) == 6
        assert all(str(pid) in output for pid in cluster.node_pids)
        for port in cluster.ports:
            with cluster.connect(port) as client:
                assert client.cluster("INFO")["cluster_state"] == "ok"
                role = client.info("replication")
                assert role["role"] == "master" or role["master_link_status"] == "up"
        # The cluster must be usable as soon as it is reported ready.
        with RedisCluster(host="127.0.0.1", port=cluster.port) as client:
            assert client.set("x", "1") and client.get("x") == b"1"
        with cluster.connect() as client:
            temporary = Path(client.config_get("dir")["dir"]).parent
        assert temporary.is_dir()
        assert cluster.finish(signal.SIGINT) == 0
        cluster.assert_nothing_left()
        assert "All nodes have stopped." in cluster.text()
        assert "Traceback" not in cluster.text()
        assert not temporary.exists(), "a temporary cluster leaves no files"


# Startup errors -------------------------------------------------------------------------------------------------------


def assert_refused(*options: str, nodes: int = 6, port: int = 0) -> str:
    """Assert that `hashslot up` exits with status 2 and leaves no process running, and return its one-line error."""
    with UpProcess(*options, nodes=nodes, port=port, wait=False) as cluster:
        status = cluster.process.wait(20)
        output = cluster.text().strip()
        assert status == 2, f"status {status}: {output}"
        assert len(output.splitlines()) == 1, output
        assert output.startswith("hashslot up: ")
        if not port:
            cluster.assert_nothing_left()
        return output


@pytest.mark.parametrize("offset", [2, 10_003], ids=["client port", "bus port"])
def test_port_in_use_is_rejected(offset: int) -> None:
    first = find_free_port_range(6)
    with socket.create_server(("127.0.0.1", first + offset)):
        output = assert_refused(port=first)
        assert f"127.0.0.1:{first + offset}" in output and "--port" in output


def test_too_few_nodes_for_the_replicas() -> None:
    assert "replica" in assert_refused("--replicas", "2", nodes=2)
    assert "--nodes 1" in assert_refused(nodes=0)


def test_ports_out_of_range() -> None:
    assert "--port" in assert_refused(port=55_534)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        (("--maxclients", "many"), "argument"),
        (("--no-such-option", "1"), "No such option"),
        (("-n", "4"), "Did you mean --nodes?"),
        (("-p", "16000"), "Did you mean --port?"),
        (("--node", "3"), "Did you mean --nodes?"),
        (("--password", "x"), "Did you mean --requirepass?"),
        (("--maxclients=7",), "Did you mean --maxclients 7?"),
        (("6",), "Did you mean --nodes 6?"),
        (("--appendonly", "perhaps"), "yes"),
        (("--replicaof", "127.0.0.1 6379"), "Remove the option"),
        (("--cluster-enabled", "no"), "Remove the option"),
    ],
)
def test_invalid_node_option_is_rejected(options: tuple[str, ...], reason: str) -> None:
    output = assert_refused(*options)
    assert reason in output and options[0] in output


def test_suggestion_does_not_repeat_a_password() -> None:
    output = assert_refused("--requirepass=s3cret")
    assert "Did you mean --requirepass PASSWORD?" in output and "s3cret" not in output


def test_directory_with_unrelated_files_is_rejected(directory: Path) -> None:
    directory.mkdir()
    (directory / "thesis.txt").write_text("mine")
    assert "thesis.txt" in assert_refused("--dir", str(directory))
    assert (directory / "thesis.txt").read_text() == "mine"
    assert sorted(entry.name for entry in directory.iterdir()) == ["cluster.lock", "thesis.txt"]


def test_directory_that_cannot_be_created_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    assert str(tmp_path / "file") in assert_refused("--dir", str(tmp_path / "file" / "below"))


def test_corrupt_manifest_is_rejected(directory: Path) -> None:
    directory.mkdir()
    (directory / "cluster.json").write_text('{"nodes": 6,')
    assert "corrupt" in assert_refused("--dir", str(directory))


# Stopping -------------------------------------------------------------------------------------------------------------


def test_sigterm_also_stops_a_suspended_node() -> None:
    with UpProcess(nodes=3) as cluster:
        os.kill(cluster.node_pids[0], signal.SIGSTOP)
        os.kill(cluster.process.pid, signal.SIGTERM)
        assert cluster.process.wait(20) == 0
        cluster.assert_nothing_left()


def test_nodes_exit_when_the_launcher_is_killed() -> None:
    with UpProcess(nodes=3) as cluster:
        os.kill(cluster.process.pid, signal.SIGKILL)
        cluster.process.wait(20)
        cluster.assert_nothing_left()


def test_with_parent_stops_the_cluster_when_the_parent_exits(tmp_path: Path) -> None:
    """A test run that is killed must leave no process behind."""
    port = find_free_port_range(2)
    command = [*COMMAND, "up", "--with-parent", "--nodes", "2", "--port", str(port)]
    program = f"import subprocess, sys; subprocess.Popen({command!r}); sys.stdin.read()"
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    with subprocess.Popen([sys.executable, "-c", program], env=environment, stdin=subprocess.PIPE) as parent:
        until(lambda: is_listening(port) and is_listening(port + 1), "running")
        parent.kill()
    until(lambda: not any(is_listening(one) for one in (port, port + 1)), "ended")


def test_ctrl_c_during_startup_leaves_nothing_running() -> None:
    with UpProcess(wait=False) as cluster:
        cluster.node_pids = until(cluster.children, "started the first node")
        status = cluster.finish(signal.SIGINT)
        assert status in (0, 1, 130, -signal.SIGINT), cluster.text()
        cluster.assert_nothing_left()


def test_supervisor_imports_no_heavy_modules() -> None:
    """The supervisor runs as long as the cluster does, so its imports would stay in memory."""
    program = "import sys; import hashslot.local.supervisor; print(*sys.modules)"
    command = [sys.executable, "-SPc", program]
    result = subprocess.run(command, env={**os.environ, "PYTHONPATH": str(ROOT)}, capture_output=True, text=True, check=True)
    assert not {"typing", "re", "pathlib", "subprocess", "msgspec", "click"} & set(result.stdout.split())


def test_closed_stdout_does_not_stop_the_cluster() -> None:
    """With `hashslot up | head`, the launcher survives printing a message and still shuts down gracefully."""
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
            client.wait(1, 300)  # Longer than the launcher needs to notice the exit.
            assert client.ping()
        process.terminate()
        assert process.wait(20) == 0
    assert not is_listening(port)


# --dir ----------------------------------------------------------------------------------------------------------------


def test_restart_with_dir_keeps_the_topology(directory: Path) -> None:
    options = ("--dir", str(directory))
    with UpProcess(*options) as cluster:
        first, port = read_topology(cluster), cluster.port
        assert f"Data is persisted in {directory}" in cluster.text().replace("\n", "")
        with UpProcess(*options, port=port, wait=False) as second:
            assert second.process.wait(20) == 2
            assert f"redis://127.0.0.1:{port} is already running in {directory}" in second.text()
        with UpProcess(*options, wait=False) as third:  # Different ports, same directory.
            assert third.process.wait(20) == 2
            assert "is already running" in third.text()
        assert cluster.finish() == 0
        cluster.assert_nothing_left()
    assert sorted(entry.name for entry in directory.iterdir() if entry.is_dir()) == [str(port + at) for at in range(6)]
    with UpProcess(*options, port=port) as again:
        assert read_topology(again) == first
        with RedisCluster(host="127.0.0.1", port=port) as client:
            assert client.set("x", "1")
        assert again.finish() == 0
        again.assert_nothing_left()
    for options_of_another in (("--replicas", "2"), ("--replicas", "0")):
        output = assert_refused(*options, *options_of_another, port=port)
        assert "holds a cluster with different options" in output and "--replicas 1" in output and f"--port {port}" in output
    assert "`hashslot scale`" in assert_refused(*options, nodes=5, port=port)


def test_manually_moved_slots_survive_a_restart(directory: Path) -> None:
    """The nodes' current topology takes precedence over the initial plan."""
    with UpProcess("--dir", str(directory), nodes=2) as cluster:
        port = cluster.port
        with cluster.connect(port) as giver, cluster.connect(port + 1) as taker:
            old_owner, new_owner = (one.execute_command("CLUSTER", "MYID").decode() for one in (giver, taker))
            taker.execute_command("CLUSTER", "SETSLOT", 0, "IMPORTING", old_owner)
            taker.execute_command("CLUSTER", "SETSLOT", 0, "NODE", new_owner)
            giver.execute_command("CLUSTER", "SETSLOT", 0, "NODE", new_owner)
            until(lambda: "1-8191" in str(giver.execute_command("CLUSTER", "NODES")), "rid of slot 0")
        assert cluster.finish() == 0
        cluster.assert_nothing_left()
    with UpProcess("--dir", str(directory), nodes=2, port=port) as again, again.connect(port + 1) as taker:
        assert taker.execute_command("CLUSTER", "COUNTKEYSINSLOT", 0) == 0
        with again.connect(port) as giver, pytest.raises(redis.exceptions.MovedError):
            giver.get("{06S}")
        assert again.finish() == 0


@pytest.fixture
def grown(grown_once: tuple[int, Path], directory: Path) -> tuple[int, Path]:
    """A stopped three-node cluster in `directory` plus one external member: its first port and that member's directory."""
    port, kept = grown_once
    shutil.copytree(kept, directory.parent, dirs_exist_ok=True)
    return port, directory.parent / "apart"


@pytest.fixture(scope="module")
def grown_once(tmp_path_factory: pytest.TempPathFactory) -> tuple[int, Path]:
    port = find_free_port_range(4)
    kept = tmp_path_factory.mktemp("grown")
    apart = kept / "apart"
    apart.mkdir()
    with (
        UpProcess("--dir", str(kept / "cluster"), "--async", *SHORT, nodes=3, port=port) as cluster,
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


def start_extra_node(port: int, directory: Path) -> ServerRun:
    """Start a cluster-mode node manually, outside the launcher."""
    options = ["--port", str(port), "--cluster-enabled", "yes", "--cluster-announce-ip", "127.0.0.1", *SHORT]
    return ServerRun("hashslot", directory, "--dir", str(directory), *options).wait_until_ready()


def admin(*words: str) -> None:
    """Run `hashslot cluster ...` and assert that it succeeds."""
    command = [*COMMAND, "cluster", *words, "--yes"]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def has_all_keys(port: int, **options: Any) -> bool:
    with RedisCluster(host="127.0.0.1", port=port, **options) as client:
        return all(client.get(f"key {number}") == str(number).encode() for number in range(200))


def test_launcher_waits_for_an_external_member(grown: tuple[int, Path], directory: Path) -> None:
    """The launcher names the member and its slot count, and reports ready once it is running."""
    port, apart = grown
    with UpProcess("--dir", str(directory), nodes=3, port=port, wait=False) as cluster:
        missing = rf"Waiting: 127\.0\.0\.1:{port + 3} owns 4,0\d\d slots and is not running"
        until(lambda: re.search(missing, cluster.text()), "reporting the missing node")
        assert cluster.process.poll() is None and "The cluster is ready" not in cluster.text()
        with start_extra_node(port + 3, apart):
            cluster.wait_until_ready()
            assert has_all_keys(port)
        assert cluster.finish() == 0


def test_external_member_may_start_first(grown: tuple[int, Path], directory: Path) -> None:
    port, apart = grown
    with start_extra_node(port + 3, apart), UpProcess("--dir", str(directory), nodes=3, port=port) as cluster:
        assert has_all_keys(port)
        assert cluster.finish() == 0


def test_current_members_are_started_and_removed_ones_are_not(grown: tuple[int, Path], directory: Path) -> None:
    """The next start reflects nodes that were added manually or removed with `del-node`."""
    port, apart = grown
    apart.rename(directory / str(port + 3))
    with UpProcess("--dir", str(directory), nodes=3, port=port) as cluster:
        assert len(cluster.node_pids) == 4 and has_all_keys(port)
        admin("del-node", f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}", "--evacuate")
        assert has_all_keys(port)
        assert cluster.finish() == 0
    with UpProcess("--dir", str(directory), nodes=3, port=port) as cluster:
        assert f"{port + 1}: its node has left the cluster" in cluster.text()
        assert len(cluster.node_pids) == 3 and has_all_keys(port)
        assert cluster.finish() == 0


def test_larger_node_count_grows_the_cluster(directory: Path) -> None:
    """One command turns two shards of two nodes into three, and rebalances the data."""
    port = find_free_port_range(6)
    kept = ("--dir", str(directory))
    with UpProcess(*kept, "--replicas", "1", "--requirepass", "secret", *SHORT, nodes=4, port=port) as cluster:
        assert f"port={port}, password=PASSWORD)" in cluster.text()
        with RedisCluster(host="127.0.0.1", port=port, password="secret") as client:
            for number in range(200):
                client.set(f"key {number}", number)
        assert cluster.finish() == 0
    for _ in range(2):  # The second start must find the cluster unchanged.
        with UpProcess(*kept, nodes=6, port=port) as cluster:
            with cluster.connect(password="secret", decode_responses=True) as client:
                lines = [line.split() for line in client.execute_command("CLUSTER", "NODES").splitlines()]
                assert len(lines) == 6 and sum(len(line) > 8 for line in lines) == 3
                assert client.info("replication")["connected_slaves"] == 1
            assert has_all_keys(port, password="secret")
            assert cluster.finish() == 0


def test_node_with_a_deleted_directory_restarts_with_the_same_id(directory: Path) -> None:
    """Its replica still has the data. If all node directories are gone, only consent creates a new cluster."""
    options = ("--dir", str(directory), "--replicas", "1", *SHORT)
    with UpProcess(*options, nodes=4) as cluster:
        port, before = cluster.port, read_topology(cluster)
        with RedisCluster(host="127.0.0.1", port=port) as client:
            for number in range(200):
                client.set(f"key {number}", number)
        assert cluster.finish() == 0
    shutil.rmtree(directory / str(port))
    with UpProcess(*options, nodes=4, port=port) as cluster:
        assert f"{directory / str(port)} was missing, so its node starts without data" in cluster.text().replace("\n", "")
        assert read_topology(cluster).keys() == before.keys() and has_all_keys(port)
        assert cluster.finish() == 0
    for each in range(4):
        shutil.rmtree(directory / str(port + each))
    assert "No copy of the data is left" in assert_refused(*options, nodes=4, port=port)
    with UpProcess(*options, "--accept-data-loss", nodes=4, port=port) as cluster:
        assert len(cluster.node_pids) == 4 and not has_all_keys(port)
        assert cluster.finish() == 0


def test_stored_options_apply_until_overridden(directory: Path) -> None:
    """This matters most for the password: a restart that dropped it would leave the cluster open."""
    port = find_free_port_range(2)

    def check(password: str, clients: str, *options: str) -> None:
        output = directory.parent / f"{password} {clients} {len(options)}.txt"
        output.touch()
        process = fork(["up", "--with-parent", "--dir", str(directory), *options], output)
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
    assert stat.S_IMODE((directory / "cluster.json").stat().st_mode) == 0o600


def test_directory_from_an_earlier_release_opens(directory: Path) -> None:
    """Its cluster.json has no "options" key."""
    with UpProcess("--dir", str(directory), nodes=2) as cluster:
        port, first = cluster.port, read_topology(cluster)
        assert cluster.finish() == 0
    path = directory / "cluster.json"
    manifest = json.loads(path.read_text())
    del manifest["options"]
    path.write_text(json.dumps(manifest))
    with UpProcess("--dir", str(directory), nodes=2, port=port) as cluster:
        assert read_topology(cluster) == first
        assert cluster.finish() == 0


# Cluster shapes -------------------------------------------------------------------------------------------------------


def test_single_node_serves_all_slots() -> None:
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


# Node crashes ---------------------------------------------------------------------------------------------------------


def test_dead_node_is_reported_and_the_others_keep_serving() -> None:
    with UpProcess("--cluster-node-timeout", "1000", "--cluster-require-full-coverage", "no", nodes=3) as cluster:
        victim = cluster.ports[2]
        pid = cluster.pid_of(victim)
        os.kill(pid, signal.SIGKILL)
        until(lambda: f"node 127.0.0.1:{victim} (pid {pid}) ended: killed by SIGKILL" in cluster.text(), "reported")
        until(lambda: f"manually: hashslot node --port {victim}" in cluster.text(), "showing the start command")
        with cluster.connect() as client:
            until(lambda: "fail" in str(read_topology(cluster)).replace("fail?", ""), "seen as failed")
            assert client.set("{06S}", "still here")
        assert cluster.process.poll() is None
        assert cluster.finish() == 0
        cluster.assert_nothing_left()


def test_restart_option_restarts_dead_nodes() -> None:
    """A replica resyncs the writes that it missed. A primary's data survives on its replica."""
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
    """Kill the node on `port` and wait until the launcher has restarted it."""
    pid = cluster.pid_of(port)
    os.kill(pid, signal.SIGKILL)
    restart_message = re.compile(rf"node 127\.0\.0\.1:{port} started again \(pid (\d+)\)")
    until(lambda: restart_message.search(cluster.text()), "started again")
    until(lambda: cluster.pid_of(port) != pid, "answering again")
    assert not is_alive(pid)
    cluster.node_pids = cluster.children()


def test_launcher_exits_when_all_nodes_are_dead() -> None:
    with UpProcess(nodes=2) as cluster:
        for pid in cluster.node_pids:
            os.kill(pid, signal.SIGKILL)
        assert cluster.process.wait(20) == 1
        assert "No nodes are running." in cluster.text()
        cluster.assert_nothing_left()


# Files ----------------------------------------------------------------------------------------------------------------


def test_files_of_a_persistent_cluster(directory: Path) -> None:
    with UpProcess("--dir", str(directory), nodes=2) as cluster:
        manifest = json.loads((directory / "cluster.json").read_text())
        assert (manifest["nodes"], manifest["replicas"], manifest["port"], manifest["bind"]) == (
            2,
            0,
            cluster.port,
            "127.0.0.1",
        )
        assert len({member["id"] for member in manifest["members"]}) == 2
        for port in cluster.ports:
            assert (directory / str(port) / "nodes.conf").is_file()
            assert "Ready to accept connections" in (directory / str(port) / "node.log").read_text()
        assert cluster.finish() == 0


@pytest.fixture(autouse=True)
def _working_directory_stays_clean() -> Iterator[None]:
    """Assert that the test leaves no node files in the working directory."""
    before = set(os.listdir())
    yield
    new = set(os.listdir()) - before
    assert not {name for name in new if name.endswith((".conf", ".rdb", ".lock", ".log", ".json"))}


@pytest.mark.parametrize(("word", "instead"), [("ps", "hashslot status"), ("stop", "Ctrl-C"), ("start", "hashslot up")])
def test_commonly_guessed_subcommands_get_a_hint(word: str, instead: str) -> None:
    result = CliRunner().invoke(main, [word], prog_name="hashslot")
    assert result.exit_code == 2 and instead in result.output


def test_standalone_server_cannot_be_synchronous() -> None:
    result = CliRunner().invoke(main, ["up", "--standalone", "--sync"])
    assert result.exit_code == 2 and "--sync needs a cluster" in result.output


def test_both_modes_at_once_are_refused() -> None:
    result = CliRunner().invoke(main, ["up", "--sync", "--async"])
    assert result.exit_code == 2 and "contradict" in result.output
