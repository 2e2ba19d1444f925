"""A production redis.conf or ACL file as the `include` of the fixtures and of `hashslot up`."""

import json
import subprocess

import pytest
import redis

from hashslot import Cluster, NotStarted, SentinelGroup, Server
from hashslot.node.base.subprocesses import build_hashslot_command
from hashslot.node.runtime.configuration import read_config

pytestmark = pytest.mark.real

PRODUCTION = """
bind 192.0.2.7
port 7005
tls-port 7006
tls-replication yes
tls-cert-file /etc/redis/no-such.crt
unixsocket /run/redis/no-such/redis.sock
daemonize yes
supervised systemd
pidfile /run/redis/no-such/redis.pid
logfile ""
dir /var/lib/no-such-redis
dbfilename shop.rdb
SLAVEOF 192.0.2.8 6379
cluster-enabled yes
cluster-config-file nodes-7005.conf
cluster-announce-ip 192.0.2.7
cluster-announce-port 7005
cluster-replica-no-failover no
repl-diskless-sync-delay 600
maxmemory 100mb
rename-command INFO ""
rename-command FLUSHALL ""
"""
USERS = {
    "password": ("requirepass pw\nmasterauth pw", {}),
    "default off": ("user default off\nuser app on >pw ~* &* +@all", {"username": "app", "password": "pw"}),
    "replication user": (
        "user default off\nuser app on >pw ~* &* +@all\nmasteruser app\nmasterauth pw",
        {"username": "app", "password": "pw"},
    ),
    "restricted": ("user default on nopass ~* &* +@all -@dangerous", {}),
}
KINDS = {
    "server": Server,
    "cluster": lambda **options: Cluster(nodes=2, replicas=1, **options),
    "sentinel": lambda **options: SentinelGroup(replicas=1, sentinels=1, **options),
}


def connect(servers, **login):
    client = servers.get_client(**login)
    return client.master_for("mymaster") if isinstance(servers, SentinelGroup) else client


@pytest.mark.parametrize("users", USERS)
@pytest.mark.parametrize("kind", KINDS)
def test_fixture_runs_fails_over_and_resets_with_a_production_file(tmp_path, kind, users):
    lines, login = USERS[users]
    (tmp_path / "redis.conf").write_text(PRODUCTION + lines)
    with KINDS[kind](include=tmp_path / "redis.conf", load=lambda client: client.set("a", 1)) as servers:
        assert servers.password == ("pw" if users == "password" else "")
        assert servers._parts.group.execute([servers.node("a")], ["CONFIG", "GET", "maxmemory"])[0][0][1] == b"104857600"
        with connect(servers, **login) as client:
            assert client.incr("a") == 2
            servers.restart("a")
            assert client.incr("a") == 3
            servers.reset()
            assert client.get("a") == b"1"
        if users != "restricted":
            with redis.Redis(*servers.node("a").address) as anonymous, pytest.raises(redis.AuthenticationError):
                anonymous.get("a")


def test_explicit_options_and_generated_certificates_override_the_file(tmp_path):
    files = ("tls-dh-params-file", "tls-client-cert-file", "tls-client-key-file", "tls-ca-cert-dir")
    missing = "".join(f"{name} /etc/no-such-redis/{name}\n" for name in files)
    (tmp_path / "redis.conf").write_text(PRODUCTION + missing + "tls-cluster yes\nrequirepass theirs\nmasterauth theirs")
    with pytest.raises(NotStarted, match="tls=True"):
        Cluster(nodes=2, replicas=1, include=tmp_path / "redis.conf").start()
    cluster = Cluster(nodes=2, replicas=1, maxmemory="50mb", password="ours", tls=True, include=tmp_path / "redis.conf")
    with cluster, cluster.get_client() as client:
        assert client.config_get("maxmemory") == {"maxmemory": "52428800"}
        assert cluster.url.startswith("rediss://:ours@") and cluster.url.endswith("&ssl_cert_reqs=required")


@pytest.mark.parametrize("included", [["users.acl"], ["redis.conf"], ["redis.conf", "users.acl"]])
def test_acl_file_is_included_directly_or_found_beside_the_configuration(tmp_path, included):
    (tmp_path / "users.acl").write_text("user default off\nuser app on >it's\"odd ~* +@all (+get ~x*)\n")
    (tmp_path / "redis.conf").write_text("aclfile /etc/no-such-redis/users.acl")
    server = Server(include=[tmp_path / name for name in included])
    with server, server.get_client(username="app", password="it's\"odd") as client:
        assert client.acl_users() == ["app", "default"]
        with server.get_client(username="hashslot-control", password="x") as guess, pytest.raises(redis.AuthenticationError):
            guess.ping()


def test_invalid_line_is_named(tmp_path):
    (tmp_path / "redis.conf").write_text("maxmemory plenty")
    with pytest.raises(NotStarted, match=r"'maxmemory plenty' of --include \S+redis.conf"):
        Server(include=tmp_path / "redis.conf").start()


def test_plain_include_of_a_single_node_still_sets_everything(tmp_path):
    (tmp_path / "redis.conf").write_text("port 7005")
    assert [read_config([f"--{name}", str(tmp_path / "redis.conf")]).port for name in ("include", "include-shared")] == [
        7005, 6379,
    ]  # fmt: skip


def test_server_may_log_to_standard_output():
    with Server(logfile="") as server, server.get_client() as client:
        server.restart()
        assert client.ping()


def test_hashslot_up_skips_the_addresses_and_paths_of_the_file(tmp_path):
    (tmp_path / "redis.conf").write_text(PRODUCTION.replace("delay 600", "delay 0") + USERS["default off"][0])
    options = ["--nodes", "2", "--replicas", "1", "--port", "0", "--dir", str(tmp_path / "data"), "--json"]
    command, environment = build_hashslot_command(["up", *options, "--include", "redis.conf"])
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, env=environment, cwd=tmp_path, **pipes) as process:
        try:
            port = json.loads(process.stdout.readline())["port"]
            with redis.Redis(port=port, username="app", password="pw", single_connection_client=True) as client:
                assert client.set("a", 1) and client.wait(1, 20_000) == 1
        finally:
            process.terminate()
        assert "chooses for each node: bind, port, tls-port" in process.communicate()[1]
