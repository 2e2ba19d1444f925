"""What an editor and a type checker show of the fixtures, and the spellings that they share with the simulator."""

import os
import pydoc
import re
import subprocess
import sys
from datetime import timedelta

import pytest

import hashslot
from hashslot import Cluster, SentinelGroup, Server, factories
from hashslot.testing.servers import ManagedServers
from tests.support.tools import ROOT

pytest_plugins = ["pytester"]

TYPED_PROGRAM = """
from hashslot import Cluster, SentinelGroup, Server, factories, plugin

with Cluster(shards=3) as servers:
    servers.partition(["a", 1], clients=False)
    servers.slow(which="a", seconds="200ms")
    servers.get_client().set("a", 1)
Cluster().get_client().sett("a")
Cluster().get_async_client().sett("a")
Server().get_client().sett("a")
Server().get_async_client().sett("a")
SentinelGroup().get_client().sett("a")
SentinelGroup().get_async_client().sett("a")
plugin.redis_cluster().sett("a")
factories.redis_node_proc()().sett("a")
"""


def test_dir_lists_the_public_classes_without_importing_them():
    program = "import sys, hashslot; print(*dir(hashslot)); assert not [m for m in sys.modules if 'hashslot.' in m]"
    assert set(hashslot.__all__) <= set(subprocess.check_output([sys.executable, "-c", program], text=True).split())


def test_help_documents_the_public_classes():
    text = pydoc.render_doc(hashslot, renderer=pydoc.plaintext)
    assert all(f"class {name}(" in text for name in ("Cluster", "Server", "SentinelGroup", "NotStarted", "RequestFault"))


@pytest.mark.real
def test_mypy_rejects_a_misspelled_method_of_a_client_in_another_project(tmp_path):
    (tmp_path / "program.py").write_text(TYPED_PROGRAM)
    command = [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", "program.py"]
    environment = {**os.environ, "MYPYPATH": str(ROOT)}  # mypy cannot follow the import hook of an editable install.
    output = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False).stdout
    errors = re.findall(r": error: (.*)", output)
    kinds = ["RedisCluster", "RedisCluster", "Redis", "Redis", "Sentinel", "Sentinel", "RedisCluster", "Server"]
    assert [error.partition(";")[0].partition("  [")[0] for error in errors] == [
        f'"{kind}" has no attribute "sett"' for kind in kinds
    ], output


@pytest.mark.parametrize("kind", [Cluster, Server, SentinelGroup])
def test_class_has_one_base_and_no_part_holds_it(kind):
    assert [base for base in kind.__mro__ if base.__module__.startswith("hashslot")] == [kind, ManagedServers]
    servers = kind()
    pending = list(vars(servers).values())
    seen = set()
    while pending:
        value = pending.pop()
        assert value is not servers and getattr(value, "__self__", None) is not servers
        if type(value).__module__.startswith("hashslot") and id(value) not in seen:
            seen.add(id(value))
            pending += getattr(value, "__dict__", {}).values()
    assert len(seen) > 10


@pytest.mark.real
def test_shards_give_the_size():
    with Cluster(shards=2, replicas=1) as cluster:
        assert len(cluster.nodes) == 4 and cluster.replicas_of(which=0) == [cluster.nodes[2]]


def test_size_is_given_only_once():
    for create in Cluster, factories.redis_cluster_proc:
        with pytest.raises(ValueError, match="not both"):
            create(shards=3, nodes=6)
    with pytest.raises(ValueError, match="at least one shard"):
        Cluster(shards=0)


@pytest.mark.real
def test_shards_of_a_factory_replace_the_size_of_the_suite(run):
    run.makepyfile("""
        from hashslot import factories
        small = factories.redis_cluster_proc(shards=2)
        def test(small):
            assert len(small.nodes) == 2
    """)
    run.runpytest_subprocess("--hashslot-cluster-nodes=9").assert_outcomes(passed=1)


@pytest.mark.real
@pytest.mark.parametrize(("duration", "seconds"), [("500ms", 0.5), ("2min", 120), (2, 2), (timedelta(hours=1), 3600)])
def test_durations_take_units_and_a_bare_number_is_in_seconds(server, duration, seconds):
    server.freeze(1000)
    server.advance(duration)
    assert server.time() == 1000 + seconds
    assert f"DELAY {round(seconds * 1000)} " in repr(server.delay("a", duration))


@pytest.mark.real
def test_advance_that_rounds_to_zero_warns_at_the_callers_line(server):
    with pytest.warns(RuntimeWarning, match="rounds to 0 ms") as warnings:
        server.advance("0.1ms")
    assert warnings[0].filename == __file__


@pytest.mark.real
def test_slow_tells_a_duration_from_a_key(server):
    server.slow("5ms")
    assert "by 0.005 s" in server.report() and "(slow)" in server.report()
    with pytest.raises(TypeError, match="needs a node and a duration"):
        server.slow("orders")
    with pytest.raises(ValueError, match="not a duration"):
        server.slow("orders", "soon")


@pytest.mark.real
def test_faults_take_a_list_of_nodes_and_an_address_stays_one_node(cluster):
    def list_states():
        return [cluster._parts.group.describe_state(node) for node in cluster.nodes[3:]]

    cluster.partition(which=[3, cluster.nodes[4].address], clients=False)
    cluster.slow(cluster.nodes[5].address, "2ms")
    assert list_states() == ["partitioned", "partitioned", "slow"]
    cluster.heal()
    assert list_states() == ["up", "up", "up"]
    with pytest.raises(ValueError, match="empty"):
        cluster.kill([])
