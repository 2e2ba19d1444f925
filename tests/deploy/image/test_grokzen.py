"""The variables of grokzen/redis-cluster."""

import pytest

from deploy.image.grokzen import GrokzenCluster, read_grokzen_cluster
from deploy.image.variables import ContainerConfigError, Variables

HOSTS = {"0.0.0.0": "0.0.0.0", "192.0.2.7": "192.0.2.7", "redis": "172.18.0.2"}


def read(*arguments, **environ):
    variables = Variables(environ)
    return read_grokzen_cluster(variables, arguments, HOSTS.get), [name for name in environ if variables.has(name)]


def test_variables_set_the_size_and_the_ports():
    cluster, ignored = read(IP="0.0.0.0", INITIAL_PORT="9000", MASTERS="4", SLAVES_PER_MASTER="0", STANDALONE="true")
    assert cluster == GrokzenCluster({"port": "9000", "shards": "4", "replicas": "0"}, "", range(9004, 9006))
    assert ignored == []
    assert read(MASTERS="2", STANDALONE="1")[0] == GrokzenCluster({"shards": "2", "replicas": "1"}, "", range(7004, 7005))


def test_empty_and_usual_values_change_nothing():
    cluster, ignored = read(IP="", MASTERS="", STANDALONE="false", SENTINEL="false", BIND_ADDRESS="0.0.0.0")
    assert (cluster, ignored) == (GrokzenCluster({}, "", range(0)), [])


@pytest.mark.parametrize(("value", "ip"), [("192.0.2.7 10.0.0.1", "192.0.2.7"), ("redis", "172.18.0.2")])
def test_ip_is_announced_to_clients(value, ip):
    assert read(IP=value)[0].client_ip == ip


def test_variables_without_effect_are_left_to_be_reported():
    assert read(IP="::1", SENTINEL="true", BIND_ADDRESS="::")[1] == ["IP", "SENTINEL", "BIND_ADDRESS"]
    environ = {"INITIAL_PORT": "9000", "MASTERS": "4", "IP": "redis", "HASHSLOT_ADDRESS": "192.0.2.7"}
    assert read("--port", "1", "--nodes=1", **environ) == (GrokzenCluster({}, "", range(0)), list(environ))


@pytest.mark.parametrize(("name", "value"), [("MASTERS", "0"), ("INITIAL_PORT", "9000,"), ("STANDALONE", "maybe")])
def test_invalid_value_is_named(name, value):
    with pytest.raises(ContainerConfigError, match=name):
        read(**{name: value})
