"""The variables of bitnami/redis-cluster, and the addresses in its volumes."""

import subprocess
from unittest.mock import Mock

import pytest

from deploy.image import bitnami, bitnami_start, network
from deploy.image.redis_server import list_warnings
from deploy.image.variables import ContainerConfigError, Variables
from hashslot.node.runtime.configuration import read_config

ID = "a" * 40


@pytest.fixture
def read(tmp_path):
    def read_node(mounted=(), **environ):
        usual = {"REDIS_NODES": "a, b;c:7000", "REDIS_PASSWORD": "s3 cret", "REDIS_DATA_DIR": str(tmp_path)}
        variables = Variables(usual | environ)
        node = bitnami.read_bitnami_node(variables, lambda path: path in mounted)
        return node, [name for name in variables.remaining if name != "REDIS_PASSWORD"]

    return read_node


def test_defaults_are_those_of_bitnami(read):
    node, ignored = read()
    config = read_config(node.arguments)
    assert (config.port, config.cluster_enabled, config.appendonly, ignored) == (6379, True, True, [])
    assert config.requirepass == config.masterauth == "s3 cret"
    assert list(node.members.values()) == [("a", 6379), ("b", 6379), ("c", 7000)] and node.replicas_to_create is None


def test_variables_of_the_valkey_image_are_read_as_their_twins():
    variables = Variables({"VALKEY_NODES": "a b c", "VALKEY_PASSWORD": "pw", "VALKEY_PORT_NUMBER": "7001"})
    node = bitnami.read_bitnami_node(variables, lambda path: False)
    assert str(node.directory) == "/bitnami/valkey/data" and ("a", 7001) in node.members.values()
    assert node.arguments[node.arguments.index("--requirepass") + 1] == "pw"


def test_variables_become_settings_and_later_sources_override_them(read, tmp_path):
    (overrides := tmp_path / "overrides.conf").write_text("maxmemory 1mb\nhz 20\n")
    node, ignored = read(
        [str(overrides)], REDIS_OVERRIDES_FILE=str(overrides), REDIS_PORT_NUMBER="7001", REDIS_AOF_ENABLED="No",
        REDIS_RDB_POLICY="900#1 60#5", REDIS_DISABLE_COMMANDS="FLUSHDB, flushall,FLUSHDB", REDIS_EXTRA_FLAGS="--hz 30",
        REDIS_CLUSTER_CREATOR="yes", REDIS_CLUSTER_REPLICAS="0", REDIS_CLUSTER_DYNAMIC_IPS="no",
        REDIS_CLUSTER_ANNOUNCE_IP="192.0.2.7", REDIS_CLUSTER_ANNOUNCE_PORT="8001",
    )  # fmt: skip
    config = read_config(node.arguments)
    names = ("port", "appendonly", "save", "maxmemory", "hz", "cluster-announce-ip", "cluster-announce-port")
    assert [config.format_value(name) for name in names] == [
        "7001",
        "no",
        "900 1 60 5",
        "1048576",
        "30",
        "192.0.2.7",
        "8001",
    ]
    assert config.renamed_commands == [("flushdb", ""), ("flushall", "")]
    assert (node.members["a"], node.replicas_to_create, ignored) == (("a", 7001), 0, [])


@pytest.mark.parametrize(("environ", "ports"), [({}, (0, 6379)), ({"REDIS_TLS_PORT_NUMBER": "6380"}, (6379, 6380))])
def test_tls_replaces_the_plain_port_unless_it_has_its_own(read, environ, ports):
    node, _ = read(REDIS_TLS_ENABLED="yes", REDIS_TLS_CERT_FILE="/a.crt", **environ)
    assert "--port {} ".format(*ports) in (text := " ".join(node.arguments)) and f"--tls-port {ports[1]} " in text
    assert node.members["a"][1] == ports[1] and "--tls-cert-file /a.crt" in text


def test_variables_without_effect_are_left_to_be_reported(read):
    environ = {"REDIS_CLUSTER_ANNOUNCE_IP": "192.0.2.7", "REDIS_CLUSTER_REPLICAS": "2", "REDIS_AOF_ENABLED": "no"}
    node, ignored = read(["/opt/bitnami/redis/mounted-etc/redis.conf"], **environ)
    assert ignored == list(environ) and "s3 cret" in node.arguments


@pytest.mark.parametrize(
    ("environ", "reason"),
    [
        ({"REDIS_PASSWORD": ""}, "ALLOW_EMPTY_PASSWORD"),
        ({"REDIS_NODES": "a $(b)"}, "not host or host:port"),
        ({"REDIS_CLUSTER_DYNAMIC_IPS": "no"}, "REDIS_CLUSTER_ANNOUNCE_IP"),
        ({"REDIS_TLS_ENABLED": "on"}, "neither yes nor no"),
    ],
)
def test_invalid_variables_are_refused(read, environ, reason):
    with pytest.raises(ContainerConfigError, match=reason):
        read(**environ)


def test_password_may_be_empty_only_if_allowed_and_is_kept_if_it_is_not_empty(read):
    assert "--requirepass" not in read(REDIS_PASSWORD="", ALLOW_EMPTY_PASSWORD="yes")[0].arguments
    assert "--requirepass" in read(ALLOW_EMPTY_PASSWORD="yes")[0].arguments


@pytest.mark.parametrize(
    ("environ", "warning"),
    [({}, ""), ({"REDIS_EXTRA_FLAGS": "--requirepass x"}, "is IGNORED"), ({"REDIS_ACLFILE": "/users.acl"}, "REPLACES")],
)
def test_password_that_something_overrides_is_reported(tmp_path, environ, warning):
    variables = Variables({"REDIS_NODES": "a", "REDIS_PASSWORD": "s3cret", "REDIS_DATA_DIR": str(tmp_path), **environ})
    config = read_config(bitnami.read_bitnami_node(variables, lambda path: False).arguments)
    assert [warning in text for text in list_warnings(config, variables.remaining)] == [True] * bool(warning)


def test_swapped_addresses_are_updated_in_a_volume_that_bash_has_written_and_can_read(read, tmp_path, monkeypatch):
    def bash(script):
        return subprocess.run(["bash", "-c", script], cwd=tmp_path, capture_output=True, text=True, check=True).stdout

    bash("declare -A host_2_ip_array=([a]=10.0.0.2 [b]=10.0.0.3 [c:7000]=10.0.0.22); declare -p host_2_ip_array >nodes.sh")
    lines = f"{ID} {{}}:6379@16379 master\n{ID} {{}}:6379@16379 master\n{ID} 10.0.0.22:7000@17000 master\nvars x 1\n"
    (tmp_path / "nodes.conf").write_text(lines.format("10.0.0.2", "10.0.0.3"))
    monkeypatch.setattr(network, "resolve_hosts", lambda hosts, wait_s: {"a": "10.0.0.3", "b": "10.0.0.2"})
    bitnami_start.update_addresses(read()[0])
    assert (tmp_path / "nodes.conf").read_text() == lines.format("10.0.0.3", "10.0.0.2")
    assert bash(". ./nodes.sh; echo ${host_2_ip_array[a]} ${host_2_ip_array[c:7000]}") == "10.0.0.3 10.0.0.22\n"


def test_only_the_creator_takes_its_password_from_the_variable_of_redis_cli(read):
    node, _ = read(REDIS_PASSWORD="", REDISCLI_AUTH="pw", REDIS_CLUSTER_CREATOR="yes")
    assert read_config(node.arguments).requirepass == "pw"
    with pytest.raises(ContainerConfigError, match="REDIS_PASSWORD is empty"):
        read(REDIS_PASSWORD="", REDISCLI_AUTH="pw")


@pytest.mark.parametrize(("known_nodes", "surveys", "is_outsider"), [("1", 1, True), ("2", 3, False), ("2", 50, True)])
def test_node_that_is_the_last_to_learn_all_slots_is_no_outsider(known_nodes, surveys, is_outsider, monkeypatch):
    complete = {"cluster_slots_assigned": "16384", "cluster_known_nodes": "2"}
    behind = {"cluster_slots_assigned": "0", "cluster_known_nodes": known_nodes}
    answers = {"own": [{}, *[behind] * surveys, complete], "other": [complete] * (surveys + 2)}
    monkeypatch.setattr(bitnami_start, "_fetch_cluster_info", lambda address, login: answers[address].pop(0))
    monkeypatch.setattr(bitnami_start, "_SURVEY_INTERVAL_S", 0)
    monkeypatch.setattr(bitnami_start.healthcheck, "read_recorded_target", dict)
    monkeypatch.setattr(bitnami_start, "write_target", write_target := Mock())
    bitnami_start._check_membership(Mock(members={name: name for name in answers}), "own", [])
    assert write_target.called == is_outsider
