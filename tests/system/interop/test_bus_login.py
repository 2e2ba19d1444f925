"""Clusters with a password, on real processes: among hashslot nodes, and with servers that cannot log in on the bus."""

import pytest

from tests.support.admin_tool import run
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until

pytestmark = pytest.mark.real

LOGIN = ("-a", "secret")
SETTINGS = {"requirepass": "secret", "masterauth": "secret"}


def start_cluster(directory, kinds):
    return ProcessCluster(directory, kinds, settings=SETTINGS, client_options={"password": "secret"})


def get_address(node):
    return f"127.0.0.1:{node.port}"


def test_messages_cross_a_bus_with_logins(tmp_path):
    with start_cluster(tmp_path, ["hashslot"] * 3) as cluster:
        assert "No problem found" in run("check", get_address(cluster.nodes[0]), *LOGIN).output
        with cluster.nodes[1].client.pubsub() as subscriber:
            subscriber.subscribe("news")
            assert subscriber.get_message(timeout=10)["type"] == "subscribe"
            messages = [b"%d" % number * size for number, size in enumerate((1, 1, 1, 200_000, 1))]
            for message in messages:
                cluster.nodes[0].execute("PUBLISH", "news", message)
                assert subscriber.get_message(timeout=10)["data"] == message


@pytest.mark.parametrize("kind", ["redis", "redis8", "valkey"])
def test_other_server_joins_only_in_unprotected_mode_and_the_protection_returns_after_it(tmp_path, kind):
    with start_cluster(tmp_path, ["hashslot"] * 3) as cluster:
        seed, other = get_address(cluster.nodes[0]), cluster.add(kind)

        def check():
            return " ".join(run("check", seed, *LOGIN).output.split())

        adding = ("add-node", get_address(other), seed, "--replica-of", seed, "--yes", *LOGIN)
        assert "cluster-bus-port-protected-mode no" in " ".join(run(*adding, status=1).output.split())
        other.execute("CLUSTER", "MEET", *cluster.addresses[0])
        until(lambda: "refused a bus link: 127.0.0.1 has not logged in" in check(), "reported")
        until(lambda: len(other.read_cluster_nodes()) == 1, "given up")

        run("call", *LOGIN, seed, "CONFIG", "SET", "cluster-bus-port-protected-mode", "no")
        run(*adding)
        assert "is open" in check()
        for key in cluster.all:
            cluster.nodes[key].execute("CONFIG", "SET", "cluster-bus-port-protected-mode", "auto")
        assert f"this ends when {get_address(other)} can log in" in check()
        run("del-node", seed, get_address(other), "--yes", *LOGIN)
        until(lambda: "is open" not in check(), "protected")


def test_new_node_explains_why_a_redis_cluster_does_not_answer_it(tmp_path):
    with start_cluster(tmp_path, ["redis8"] * 3) as cluster:
        new = cluster.add("hashslot")
        error = run("add-node", get_address(new), get_address(cluster.nodes[0]), "--yes", *LOGIN, status=1).output
        assert f"no` on {get_address(new)}," in " ".join(error.split())
        new.execute("CLUSTER", "MEET", *cluster.addresses[0])
        until(lambda: "has not answered the login" in new.client.info("cluster").get("cluster_bus_refusal", ""), "reported")
