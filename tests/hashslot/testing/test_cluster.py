"""`hashslot.Cluster` from a user's program: what clients see during each failure, and that nothing is left behind."""

import asyncio
import json
import os
import subprocess
import sys
import textwrap
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest
import redis
from redis.exceptions import MovedError

from hashslot import Cluster, NotStarted, Server
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.up import is_alive

pytestmark = pytest.mark.real

TIMEOUT_S = 0.3


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as running:
        yield running


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Any]:
    """A client of the freshly reset cluster."""
    cluster.reset()
    with cluster.get_client(socket_timeout=TIMEOUT_S) as new_client:
        yield new_client


def roles(cluster: Cluster) -> list[bool]:
    """Return, for each node, whether ROLE reports it as a primary."""
    return [cluster._parts.group.execute([node], ["ROLE"])[0][0][0] == b"master" for node in cluster.nodes]


def test_three_primaries_and_their_replicas_on_free_ports(cluster: Cluster, client: Any) -> None:
    assert roles(cluster) == [True] * 3 + [False] * 3
    assert len(set(cluster.ports)) == 6 and cluster.url == f"redis://127.0.0.1:{cluster.ports[0]}"
    assert client.cluster_info()["cluster_state"] == "ok"
    assert cluster.replicas_of("a") == [cluster.nodes[cluster.node("a").number + 3]]


def test_reset_empties_replicas_too(cluster: Cluster, client: Any) -> None:
    for number in range(50):
        client.set(f"k{number}", 1)
    cluster.reset()
    assert [cluster._parts.group.execute([node], ["DBSIZE"]) for node in cluster.nodes] == [[[0]]] * 6


def test_a_killed_primary_is_replaced_and_comes_back_as_a_replica(cluster: Cluster, client: Any) -> None:
    client.set("a", 1)
    before = cluster.node("a")
    cluster.kill("a")
    assert not is_alive(before.pid)
    assert client.get("a") == b"1" and client.incr("a") == 2
    cluster.heal()
    assert before.number in [node.number for node in cluster.replicas_of("a")]
    assert cluster.nodes[before.number].pid != before.pid
    cluster.reset()
    assert roles(cluster) == [True] * 3 + [False] * 3, "everybody has his place again"
    assert client.get("a") is None


def test_kill_without_failover_leaves_slots_unavailable_until_failover_is_called(cluster: Cluster, client: Any) -> None:
    client.set("a", 1)
    cluster.kill("a", failover=False)
    with pytest.raises(redis.RedisError):
        client.get("a")
    replies = cluster._parts.group.execute(cluster._parts.group.reachable_nodes, ["CLUSTER", "INFO"])
    assert all(b"cluster_state:fail" in info for (info,) in replies), "every node knows"
    cluster.failover("a")
    assert client.get("a") == b"1"


@pytest.mark.parametrize("how", ["pause", "partition"])
def test_unresponsive_primary_is_replaced_and_learns_it_before_serving_again(
    cluster: Cluster, client: Any, how: str
) -> None:
    client.set("a", 1)
    silent = cluster.node("a")
    getattr(cluster, how)(silent)
    assert cluster.node("a") != silent
    assert client.set("a", 2), "the client finds the successor"
    with redis.Redis(port=silent.port, socket_timeout=TIMEOUT_S, retry=None) as old:
        with pytest.raises(redis.TimeoutError):
            old.ping()
        cluster.heal()
        with pytest.raises(MovedError):
            old.set("a", 3)
    assert client.get("a") == b"2"


def test_both_sides_of_a_partition_stay_connected_internally(cluster: Cluster, client: Any) -> None:
    primary = cluster.node("a")
    (replica,) = cluster.replicas_of(primary)
    client.set("a", 1)
    cluster.partition(primary, replica)
    with pytest.raises(redis.RedisError):
        client.get("a")
    cluster.heal()
    assert client.get("a") == b"1" and cluster.node("a") == primary


def test_url_points_to_a_live_node_after_a_kill(cluster: Cluster, client: Any) -> None:
    first = cluster.nodes[0]
    cluster.kill(first)
    assert cluster.port != first.port and redis.RedisCluster.from_url(cluster.url).set("a", 1)


@pytest.mark.parametrize("nodes", [2, 4])
def test_small_cluster_serves_immediately_after_a_failure(nodes: int) -> None:
    """With one or two primaries the survivors are not a majority, and would normally wait for the others."""
    with Cluster(nodes=nodes, replicas=1) as cluster:
        cluster.get_client().set("a", 1)
        for how in (cluster.kill, cluster.partition):
            how("a")
            replies = cluster._parts.group.execute(cluster._parts.group.reachable_nodes, ["CLUSTER", "INFO"])
            assert all(b"cluster_state:ok" in info for (info,) in replies)
            assert cluster.get_client().get("a") == b"1"
            cluster.heal()


def test_consecutive_failures_in_one_shard(cluster: Cluster, client: Any) -> None:
    first = cluster.node("a")
    cluster.kill("a")
    cluster.kill("a")  # Kill the promoted replica too, so that no node has the slot.
    cluster.restart(first)
    assert first.number in [node.number for node in cluster._parts.group.reachable_nodes], "a replica whose primary is gone"
    other = next(node for node in cluster._parts.group.reachable_nodes if node.number != first.number)
    cluster.pause(other)
    cluster.kill(other)
    cluster.pause(other)
    cluster.partition(other)
    cluster.heal()
    assert len(cluster._parts.group.reachable_nodes) == 6 and client.set("a", 1)
    for node in cluster.nodes:
        cluster.kill(node)
    cluster.heal()
    assert cluster.get_client().set("a", 1)


def test_coordinated_failover_loses_no_data(cluster: Cluster, client: Any) -> None:
    client.set("a", 1)
    before = cluster.node("a")
    cluster.failover("a")
    assert cluster.replicas_of("a") == [before]
    assert client.get("a") == b"1"
    with pytest.raises(ValueError, match="no replica"):
        cluster.kill(before)
        cluster.failover("a")


def test_restarted_primary_returns_as_a_replica(cluster: Cluster, client: Any) -> None:
    client.set("a", 1)
    before = cluster.node("a")
    cluster.restart(before)
    assert cluster.replicas_of("a") == [cluster.nodes[before.number]]
    assert client.get("a") == b"1"


def test_a_slot_moves_with_its_keys(cluster: Cluster, client: Any) -> None:
    client.set("a", 1)
    target = next(node for node in cluster.nodes[:3] if node != cluster.node("a"))
    cluster.move_slot("a", to=target)
    assert cluster.node("a") == target and client.get("a") == b"1"


def test_reset_after_a_failover_restarts_one_shard_if_a_moved_slot_has_returned(cluster: Cluster) -> None:
    """The restarted primary has forgotten the slot's handover number, and learns it from the other nodes."""
    cluster.reset()
    owner, starts = cluster.node("a"), cluster._parts.group.starts
    cluster.move_slot("a", to=next(node for node in cluster.nodes[:3] if node != owner))
    cluster.move_slot("a", to=owner)
    cluster.failover("a")
    cluster.reset()
    assert cluster._parts.group.starts == starts and cluster.node("a").number == owner.number
    with cluster.get_client() as client:
        assert client.set("a", 1)
        cluster.move_slot("a", to=next(node for node in cluster.nodes[:3] if node.number != owner.number))
        assert client.get("a") == b"1"


@pytest.mark.parametrize(
    ("what", "after"),
    [("MOVED", 1), ("ASK", 1), ("TRYAGAIN", 1), ("READONLY", 1), ("CLUSTERDOWN", 1), ("CLOSED", 1), ("LOST", 2)],
)
def test_redis_py_recovers_from_retryable_injected_faults(cluster: Cluster, client: Any, what: str, after: int) -> None:
    cluster.answer("n", what)
    assert client.incr("n") == after, "a request whose reply is lost is run again"


@pytest.mark.parametrize(
    ("what", "error"),
    [("LOADING", redis.BusyLoadingError), ("ERR no luck today", redis.ResponseError)],
)
def test_other_injected_faults_reach_the_application(
    cluster: Cluster, client: Any, what: str, error: type[Exception]
) -> None:
    cluster.answer("n", what, times=2)
    for _ in range(2):
        with pytest.raises(error):
            client.incr("n")
    assert client.incr("n") == 1
    cluster.answer("n", what)
    cluster.reset()
    assert client.incr("n") == 1, "what nobody has met is forgotten"


def test_delay_postpones_the_request(cluster: Cluster, client: Any) -> None:
    cluster.delay("n", 0.1)
    began = time.monotonic()
    assert client.incr("n") == 1
    assert time.monotonic() - began >= 0.1


def test_reset_restores_the_loaded_data(cluster: Cluster, client: Any) -> None:
    def fill(data: Any) -> None:
        data.hset("h", mapping={"a": 1})
        data.set("n", 1, ex=1000)

    cluster.load(fill)
    try:
        for breaks in (False, True):
            client.hincrby("h", "a")
            client.delete("n")
            if breaks:
                cluster.kill("h")
            cluster.reset()
            assert client.hgetall("h") == {b"a": b"1"} and 990 < client.ttl("n") <= 1000
    finally:
        cluster.reset()
        client.delete("h", "n")
        cluster._parts.group.execute(cluster._parts.topology.get_initial_primaries(), ["REHEARSE", "KEEP"], ["SAVE"])
        cluster._parts.group.order("keep")


# Other configurations, and shutdown -----------------------------------------------------------------------------------


def test_standalone_server_with_custom_settings() -> None:
    with Server(requirepass="s/e@c#r%t", databases=3, load=lambda client: client.set("a", 1)) as server:
        client = server.get_client(db=0)
        assert client.get("a") == b"1" and client.config_get("databases") == {"databases": "3"}
        server.answer("a", "READONLY")
        with pytest.raises(redis.ReadOnlyError):
            client.get("a")
        assert redis.Redis.from_url(server.url).ping()


def test_reset_works_with_appendonly() -> None:
    with Cluster(nodes=1, appendonly=True, load=lambda client: client.set("a", 1)) as cluster:
        client = cluster.get_client()
        client.incr("a")
        client.set("b", 1)
        cluster.reset()
        client.incr("a")
        cluster.restart("a")
        assert client.get("a") == b"2" and not client.exists("b"), "what was written since the reset is on disk"
        cluster.reset()
        assert client.get("a") == b"1"


def test_not_started_explains_the_problem() -> None:
    for use in (Cluster().get_client, Server().reset, lambda: Cluster().kill("a")):
        with pytest.raises(NotStarted, match="call start"):
            use()
    with pytest.raises(NotStarted, match="too few for 2 replicas"):
        Cluster(nodes=2, replicas=2).start()
    with pytest.raises(NotStarted, match="maxclients"):
        Cluster(nodes=1, maxclients="many").start()


def test_launcher_that_loses_the_race_for_a_port_names_the_conflict(monkeypatch: pytest.MonkeyPatch) -> None:
    unchecked = (
        "from hashslot.local import ports; ports.find_bind_problem = lambda *a, **k: ''; "
        "from hashslot.local.remote_control.control import main; main()"
    )
    with Server(port=free_port()) as winner:
        monkeypatch.setattr("hashslot.local.remote_control.launcher_client.PYTHON_ARGS", ("-c", unchecked))
        monkeypatch.setenv("PYTEST_XDIST_WORKER", "gw1")
        with pytest.raises(NotStarted, match=rf"(?s){winner.port}.*Address already in use.*cannot share a fixed port"):
            Server(port=winner.port).start()


def test_async_context_manager() -> None:
    async def use() -> Any:
        async with Cluster(nodes=1) as cluster:
            client = cluster.get_async_client()
            await client.set("a", 1)
            await asyncio.to_thread(cluster.reset)
            value = await client.get("a")
            await client.aclose()
            return value

    assert asyncio.run(use()) is None


ELSEWHERE = """
import asyncio, os, selectors, signal, socket, subprocess, sys, tempfile

def missing(*_):
    raise NotImplementedError

if {system!r} == "win32":
    for module in ("fcntl", "grp", "pwd", "resource", "syslog", "termios", "uvloop"):
        sys.modules[module] = None
    for name in ("chown", "fdatasync", "fork", "getloadavg", "geteuid", "getuid", "sched_setaffinity", "setsid", "sysconf"):
        delattr(os, name)
    for name in ("SIGCONT", "SIGHUP", "SIGPIPE", "SIGSTOP", "SIGUSR1", "SIGUSR2", "pthread_sigmask"):
        delattr(signal, name)
    asyncio.SelectorEventLoop.add_reader = asyncio.SelectorEventLoop.add_signal_handler = missing
sys.platform = {system!r} if {system!r} == "darwin" else "elsewhere"
"""
"""Removes the features that other operating systems lack. Their own libraries cannot be tested here."""


@pytest.mark.skipif(sys.platform != "linux", reason="is about other systems than this one")
@pytest.mark.parametrize("system", ["darwin", "win32"])
def test_works_without_linux_only_features(tmp_path: Path, system: str) -> None:
    program = """
        from hashslot import Cluster

        with Cluster(nodes=2, replicas=1) as cluster:
            cluster.get_client().set("a", 1)
            cluster.kill("a")
            print(cluster.get_client().get("a"))
            cluster.reset()
            print(cluster.get_client().get("a"))
    """
    (tmp_path / "sitecustomize.py").write_text(ELSEWHERE.format(system=system))
    environment = {**os.environ, "PYTHONPATH": str(tmp_path)}
    if system == "win32":
        environment["HASHSLOT_NATIVE"] = "0"
    done = subprocess.run(
        [sys.executable, "-c", textwrap.dedent(program)], env=environment, capture_output=True, text=True, timeout=100,
        check=False,
    )  # fmt: skip
    assert done.stdout.split() == ["b'1'", "None"], done.stderr


WITHOUT_FORK = "import os; del os.fork; from hashslot.local.__main__ import main; main()"


@pytest.mark.skipif(os.name != "posix", reason="needs SIGKILL")
@pytest.mark.parametrize("forks", [True, False])
def test_nodes_and_files_are_removed_when_the_program_is_killed(tmp_path: Path, forks: bool) -> None:
    """Without `forks`, each node is a new interpreter, as on Windows."""
    program = f"""
        import sys, time
        from hashslot import Cluster
        from hashslot.local.remote_control import launcher_client

        if not {forks}:
            launcher_client.PYTHON_ARGS = ("-c", {WITHOUT_FORK!r})
        with Cluster(nodes=2) as cluster:
            cluster.get_client().set("a", 1)
            print(*(one.pid for one in cluster.nodes), flush=True)
            time.sleep(600)
    """
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    with subprocess.Popen(
        [sys.executable, "-c", textwrap.dedent(program)], stdout=subprocess.PIPE, text=True, env=environment
    ) as running:
        assert running.stdout is not None
        nodes = [int(word) for word in running.stdout.readline().split()]
        assert len(nodes) == 2 and all(map(is_alive, nodes))
        parents = {psutil.Process(pid).ppid() for pid in nodes}
        assert list(tmp_path.iterdir())
        running.kill()
    until(lambda: not any(map(is_alive, [*nodes, *parents])), "rid of all processes")
    assert not list(tmp_path.iterdir())


@pytest.mark.skipif(os.name != "posix", reason="needs SIGKILL")
def test_nodes_that_were_not_forked_exit_with_their_launcher(tmp_path: Path) -> None:
    program, environment = [sys.executable, "-c", WITHOUT_FORK], {**os.environ, "TMPDIR": str(tmp_path)}
    with subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment) as launcher:
        assert launcher.stdin is not None and launcher.stdout is not None
        launcher.stdin.write('{"do": "launch", "plan": {"nodes": 1}}\n')
        launcher.stdin.flush()
        (node,) = json.loads(launcher.stdout.readline())["nodes"]
        assert is_alive(node["pid"])
        launcher.kill()
    until(lambda: not is_alive(node["pid"]), "rid of the node")
