"""The container entry point, tested without Docker: topology, addresses and networks. A real Valkey validates the file."""

import os
import random
import re
import socket
import subprocess
import sys
from collections.abc import Mapping
from hashlib import sha256
from pathlib import Path

import pytest
import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from deploy import entrypoint, healthcheck
from deploy.image import members, network
from deploy.image.health_target import describe_server, write_target
from deploy.image.member_mode import MODE_FILE
from deploy.image.variables import ContainerConfigError, Variables
from hashslot.admin.options import get_default_address
from hashslot.cluster.startup.nodes_conf import parse_nodes_conf
from hashslot.cluster.synchronous.sync_state import UNKNOWN_STORAGE
from hashslot.gossip.messages import NodeFlag
from hashslot.node.base.hidden_passwords import restore_hidden_arguments
from hashslot.node.runtime.configuration import read_config
from tests.support.fakes.waiting_clock import WaitingClock
from tests.support.processes.servers import program
from tests.support.tools import ROOT

SIX = "node-0:7000 node-1:7001 node-2:7002 node-3:7003 node-4:7004 node-5:7005"
ADDRESSES = {f"node-{index}": f"172.18.0.{index + 2}" for index in range(6)}
ROUTES = """Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth0\t00000000\t010012AC\t0003\t0\t0\t0\t00000000\t0\t0\t0
eth0\t000012AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
eth1\t0005A8C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0
"""


@pytest.fixture(autouse=True)
def outside_a_container(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Keep the entry point from changing the user of the tests, asking DNS, and writing to the machine's shared memory."""
    monkeypatch.setattr(entrypoint, "leave_root", lambda directory, arguments, environ: None)
    monkeypatch.setattr(network, "list_dns_addresses", lambda host: set())
    monkeypatch.setattr(entrypoint, "read_mounts", list)
    monkeypatch.setattr(entrypoint, "_make_new_files_private", lambda: None)
    record = tmp_path_factory.mktemp("shm") / "health"
    monkeypatch.setattr(healthcheck, "get_target_path", lambda: str(record))


def make_config(hostname: str = "node-0", **environ: str) -> members.ContainerConfig:
    return members.read_container_config({"HASHSLOT_MEMBERS": SIX, **environ}, hostname)


def free_base() -> int:
    """Return the first of six consecutive free ports, chosen at random because other tests look for ports too."""
    while True:
        base = random.randrange(20_000, 32_000)
        try:
            for port in [*range(base, base + 6), *range(base + 10_000, base + 10_006)]:
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
        except OSError:
            continue
        return base


def lines_by_id(text: str) -> dict[str, list[str]]:
    return {fields[0]: fields[1:] for line in text.splitlines() if (fields := line.split()) and fields[0] != "vars"}


def test_all_members_compute_one_topology() -> None:
    texts = [members.build_initial_nodes_conf(make_config(host), ADDRESSES) for host in ADDRESSES]
    assert len(set(texts)) == 6, "each marks itself"
    assert len({text.replace("myself,", "") for text in texts}) == 1
    for index, text in enumerate(texts):
        (mine,) = [fields for fields in lines_by_id(text).values() if fields[1].startswith("myself,")]
        assert mine[0].startswith(f"172.18.0.{index + 2}:{7000 + index}@{17000 + index},")


def test_three_primaries_share_the_slots_and_have_a_replica_each() -> None:
    nodes = lines_by_id(members.build_initial_nodes_conf(make_config(), ADDRESSES))
    primaries = {name: fields for name, fields in nodes.items() if fields[1].endswith("master")}
    replicas = [fields for fields in nodes.values() if fields[1].endswith("slave")]
    # The same split as redis-cli's.
    assert [fields[7] for fields in primaries.values()] == ["0-5460", "5461-10922", "10923-16383"]
    assert [fields[5] for fields in primaries.values()] == ["1", "2", "3"]
    assert sorted(fields[2] for fields in replicas) == sorted(primaries)


@pytest.mark.parametrize(("count", "replicas", "primaries"), [(1, 0, 1), (3, 0, 3), (7, 1, 3), (9, 2, 3), (99, 0, 99)])
def test_every_slot_has_one_owner_and_every_node_a_role(count: int, replicas: int, primaries: int) -> None:
    names = [f"n{index}" for index in range(count)]
    text = " ".join(f"{name}:{7000 + index}" for index, name in enumerate(names))
    config = members.read_container_config({"HASHSLOT_MEMBERS": text, "HASHSLOT_REPLICAS": str(replicas)}, names[-1])
    conf = lines_by_id(members.build_initial_nodes_conf(config, dict.fromkeys(names, "10.0.0.1")))
    ranges = [fields[7].split("-") for fields in conf.values() if fields[1].endswith("master")]
    owned = [slot for ends in ranges for slot in range(int(ends[0]), int(ends[-1]) + 1)]
    assert len(ranges) == primaries
    assert sorted(owned) == list(range(16_384))
    assert len(conf) == count


def test_another_cluster_name_gives_other_ids() -> None:
    one = lines_by_id(members.build_initial_nodes_conf(make_config(), ADDRESSES))
    other = lines_by_id(members.build_initial_nodes_conf(make_config(HASHSLOT_CLUSTER="other"), ADDRESSES))
    assert one.keys().isdisjoint(other)


@pytest.mark.parametrize(
    ("environ", "hostname", "reason"),
    [
        ({"HASHSLOT_MEMBERS": "node-0"}, "node-0", "'node-0' is not host:port"),
        ({"HASHSLOT_MEMBERS": "node-0:60000"}, "node-0", "port is above 55535"),
        ({"HASHSLOT_MEMBERS": "node-0:7000 node-0:7001"}, "node-0", "listed twice"),
        ({}, "3f2a", "'3f2a' is not one of"),
        ({"HASHSLOT_REPLICAS": "six"}, "node-0", "'six' is not a number"),
        ({"HASHSLOT_ADDRESS": "localhost"}, "node-0", "not an IPv4 address"),
        ({"HASHSLOT_ADDRESS": "0.0.0.0"}, "node-0", "cannot connect to 0.0.0.0"),
    ],
)
def test_invalid_environment_gives_a_clear_error(environ: Mapping[str, str], hostname: str, reason: str) -> None:
    with pytest.raises(ContainerConfigError, match=reason):
        members.read_container_config({"HASHSLOT_MEMBERS": SIX, **environ}, hostname)


def test_too_few_members_for_the_replicas() -> None:
    with pytest.raises(ContainerConfigError, match="6 nodes are too few for 6 replicas"):
        members.build_initial_nodes_conf(make_config(HASHSLOT_REPLICAS="6"), ADDRESSES)


def test_new_addresses_replace_old_ones_and_nothing_else_changes() -> None:
    config = make_config()
    before = members.build_initial_nodes_conf(config, ADDRESSES)
    stranger = f"{'e' * 40} 172.18.0.3:7009@17009,,shard-id={'d' * 40} master - 0 0 9 connected\n"
    swapped = {**ADDRESSES, "node-0": "172.18.0.7", "node-5": "172.18.0.2"}
    after = members.update_member_addresses(stranger + before, config, swapped)
    assert after == stranger + members.build_initial_nodes_conf(config, swapped)


def test_a_member_without_an_address_keeps_its_last_one() -> None:
    config = make_config()
    before = members.build_initial_nodes_conf(config, ADDRESSES)
    present = {host: ip for host, ip in ADDRESSES.items() if host != "node-5"}
    assert members.update_member_addresses(before, config, present) == before


@pytest.mark.parametrize("cut", range(0, 700, 7))
def test_a_damaged_file_is_left_for_the_node_to_report(cut: int) -> None:
    config = make_config()
    before = members.build_initial_nodes_conf(config, ADDRESSES)[:cut]
    assert members.update_member_addresses(before, config, ADDRESSES) == before


def test_peers_of_the_containers_network_are_inside_and_its_gateway_is_not() -> None:
    networks = network.find_internal_networks(ROUTES)
    assert networks == ["127.0.0.0/8", "::1/128", "172.18.0.0/16", "192.168.5.0/24", "!172.18.0.1", "!192.168.5.1"]


def test_the_wait_ends_when_the_slowest_name_resolves(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = WaitingClock(monkeypatch)

    def find(host: str) -> str | None:
        return ADDRESSES[host] if host != "node-3" or clock.now_s > 2 else None

    hosts = list(ADDRESSES)
    assert network.resolve_hosts(hosts, 60, find) == ADDRESSES
    assert 2 < clock.now_s < 2.2
    clock.pauses.clear()
    assert "node-3" not in network.resolve_hosts(hosts, 1, find)


def test_only_the_first_start_needs_all_members_to_resolve(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    here = dict(ADDRESSES)
    monkeypatch.setattr(network, "resolve_hosts", lambda hosts, wait_s: {one: here[one] for one in hosts if one in here})
    del here["node-4"]
    with pytest.raises(ContainerConfigError, match="cannot resolve node-4"):
        members.prepare_nodes_conf(make_config(), tmp_path)
    assert not (tmp_path / "nodes.conf").exists()
    here["node-4"] = "172.18.0.6"
    assert members.prepare_nodes_conf(make_config(), tmp_path) == "172.18.0.2"
    del here["node-4"]
    here["node-0"] = "172.18.0.9"
    assert members.prepare_nodes_conf(make_config(), tmp_path) == "172.18.0.9"
    assert (tmp_path / "nodes.conf").read_text() == members.build_initial_nodes_conf(make_config(), {**ADDRESSES, **here})
    assert [path.name for path in tmp_path.iterdir()] == ["nodes.conf"]


def test_member_with_a_dns_name_lists_the_others_by_name_and_keeps_its_file(tmp_path: Path) -> None:
    config = make_config("node-1", HASHSLOT_HOSTNAME="node-1.nodes")
    assert members.prepare_named_nodes_conf(config, tmp_path, "127.0.0.5") == "127.0.0.5"
    text = (tmp_path / "nodes.conf").read_bytes()
    first, own, *others = parse_nodes_conf(text).nodes
    assert own.flags & NodeFlag.MYSELF and own.address.ip == "127.0.0.5"
    assert [node.hostname for node in (first, *others)] == ["node-0", "node-2", "node-3", "node-4", "node-5"]
    assert all(node.flags & NodeFlag.NOADDR for node in (first, *others))
    assert parse_nodes_conf(text).storage == UNKNOWN_STORAGE
    assert members.prepare_named_nodes_conf(config, tmp_path, "127.0.0.6") == "127.0.0.6"
    assert (tmp_path / "nodes.conf").read_bytes() == text


def test_unlisted_container_with_a_dns_name_starts_as_an_empty_node(tmp_path: Path) -> None:
    config = make_config("node-6", HASHSLOT_HOSTNAME="node-6.nodes")
    own_ip = members.prepare_named_nodes_conf(config, tmp_path, "127.0.0.5")
    options = members.build_node_options(config, tmp_path, own_ip, ROUTES)
    assert not list(tmp_path.iterdir())
    assert (options["port"], options["cluster-announce-hostname"]) == ("7000", "node-6.nodes")


@pytest.fixture
def dns(monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """The addresses of eight containers, which a test may change."""
    known = {**ADDRESSES, "node-6": "172.18.0.8", "node-7": "172.18.0.9"}
    monkeypatch.setattr(network, "resolve_hosts", lambda hosts, wait_s: {one: known[one] for one in hosts if one in known})
    return known


def test_added_container_asks_the_members_under_an_id_of_its_own(tmp_path: Path, dns: dict[str, str]) -> None:
    config = make_config("node-6", HASHSLOT_PORT="7006")
    assert members.prepare_member(config, "node-6", tmp_path)["port"] == "7006"
    state = parse_nodes_conf((tmp_path / "nodes.conf").read_bytes())
    *others, own = state.nodes
    assert [node.id for node in others] == [node.id for node in members.plan_members(config, {})]
    assert own.flags & NodeFlag.MYSELF and not any(own.slots) and state.storage == UNKNOWN_STORAGE
    assert own.id != members.plan_added_node(make_config("node-7", HASHSLOT_PORT="7006"), "").id


def test_removed_container_gets_its_derived_id_back(tmp_path: Path, dns: dict[str, str]) -> None:
    config, path = make_config("node-6", HASHSLOT_PORT="7006"), tmp_path / "nodes.conf"
    line = f"{'e' * 40} 172.18.0.8:7006@17006 myself,master - 0 0 0 connected\n"
    path.write_text(line + "vars currentEpoch 0 lastVoteEpoch 0\n")
    members.prepare_nodes_conf(config, tmp_path)
    assert path.read_text() == members.build_initial_nodes_conf(config, dns)


def test_restart_updates_the_addresses_of_added_containers(tmp_path: Path, dns: dict[str, str]) -> None:
    added = members.plan_added_node(make_config("node-6", HASHSLOT_PORT="7006"), "").id
    line = f"{added} 172.18.0.99:7006@17006,,nodename=node-6 master - 0 0 9 connected\n"
    (tmp_path / "nodes.conf").write_text(line + members.build_initial_nodes_conf(make_config(), ADDRESSES))
    members.prepare_nodes_conf(make_config(), tmp_path)
    assert parse_nodes_conf((tmp_path / "nodes.conf").read_bytes()).nodes[0].address.ip == dns["node-6"]


def test_members_can_be_appended_but_not_reordered(tmp_path: Path, dns: dict[str, str]) -> None:
    members.prepare_nodes_conf(make_config("node-3"), tmp_path)
    before = (tmp_path / "nodes.conf").read_text()
    members.prepare_nodes_conf(make_config("node-3", HASHSLOT_MEMBERS=f"{SIX} node-6:7006 node-7:7007"), tmp_path)
    with pytest.raises(ContainerConfigError, match=r"entry 4 .* is node-2.*hashslot cluster add-shard"):
        members.prepare_nodes_conf(make_config("node-3", HASHSLOT_MEMBERS=f"node-6:7006 {SIX}"), tmp_path)
    assert (tmp_path / "nodes.conf").read_text() == before


def test_copied_service_that_keeps_its_host_name_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("socket.gethostname", lambda: "node-5")
    environ = {"HASHSLOT_MEMBERS": SIX, "HASHSLOT_PORT": "7006", "HASHSLOT_DIR": str(tmp_path)}
    with pytest.raises(ContainerConfigError, match=r"has node-5:7005.*its own `hostname:`"):
        entrypoint.prepare_command([], Variables(environ))


@pytest.mark.parametrize("host", ["node-5", "node-6"])
def test_new_container_with_the_host_name_of_a_running_one_is_refused(host, tmp_path, dns, monkeypatch):
    monkeypatch.setattr(network, "is_own_address", lambda ip: ip == dns[host])
    monkeypatch.setattr(network, "list_dns_addresses", lambda name: {dns[name], "172.18.0.77"})
    with pytest.raises(ContainerConfigError, match=rf"172.18.0.77 has the host name {host} too.*its own `hostname:`"):
        members.prepare_nodes_conf(make_config(host, HASHSLOT_PORT="7005"), tmp_path)
    assert not members.has_nodes_conf(tmp_path)


@pytest.mark.parametrize("answer", [set(), {"172.18.0.8"}, {"172.18.0.8", "172.19.0.8"}, {"10.0.0.2"}])
def test_own_and_virtual_addresses_are_no_namesakes(answer, monkeypatch):
    monkeypatch.setattr(network, "is_own_address", lambda ip: ip.endswith(".8"))
    monkeypatch.setattr(network, "list_dns_addresses", lambda name: answer)
    assert network.find_namesakes("node-6") == []


def test_volume_of_another_added_container_is_refused(tmp_path: Path, dns: dict[str, str]) -> None:
    owner, path = make_config("node-6", HASHSLOT_PORT="7006"), tmp_path / "nodes.conf"
    before = members.build_initial_nodes_conf(owner, dns).replace("@17006,", "@17006,,nodename=node-6")
    path.write_text(before)
    with pytest.raises(ContainerConfigError, match="belongs to node-6, but this container is node-7"):
        members.prepare_nodes_conf(make_config("node-7", HASHSLOT_PORT="7007"), tmp_path)
    assert path.read_text() == before
    assert members.prepare_nodes_conf(owner, tmp_path) == dns["node-6"]


@pytest.mark.parametrize(("environ", "check"), [({}, "usable once joined"), ({"HASHSLOT_HOSTNAME": "node-6"}, "usable")])
def test_added_container_is_healthy_before_it_joins_except_in_kubernetes(environ: dict[str, str], check: str) -> None:
    config = make_config("node-6", HASHSLOT_PORT="7006", **environ)
    assert (members.choose_health_check(config), config.me.port) == (check, 7006)


@pytest.mark.parametrize(("value", "port"), [("7004", 7004), ("", 7000), ("tcp://10.96.0.7:6379", 7000)])
def test_admin_tool_defaults_to_the_containers_port(monkeypatch: pytest.MonkeyPatch, value: str, port: int) -> None:
    monkeypatch.setenv("HASHSLOT_PORT", value)
    assert get_default_address() == f"127.0.0.1:{port}"


def test_container_command_selects_the_hashslot_subcommand(monkeypatch: pytest.MonkeyPatch) -> None:
    ran: list[list[str]] = []
    monkeypatch.setattr("os.execvpe", lambda program, command, variables: ran.append(command))
    entrypoint.main([], {})
    entrypoint.main(["node", "--port", "6379"], {})
    entrypoint.main(["cluster", "check", "node-0:7000"], {"HASHSLOT_MEMBERS": SIX})
    assert [command[:2] for command in ran] == [["hashslot", "up"], ["hashslot", "node"], ["hashslot", "cluster"]]


def test_invalid_environment_exits_with_status_2(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        entrypoint.main([], {"HASHSLOT_MEMBERS": "a:1 b:2"})
    error = capsys.readouterr().err
    assert error.startswith("hashslot: this container's host name") and error.count("\n") == 1


@pytest.mark.real
def test_a_real_valkey_starts_from_the_file(tmp_path: Path) -> None:
    base = free_base()
    listed = " ".join(f"node-{index}:{base + index}" for index in range(6))
    config = make_config("node-1", HASHSLOT_MEMBERS=listed, HASHSLOT_ADDRESS="127.0.0.1")
    (tmp_path / "nodes.conf").write_text(members.build_initial_nodes_conf(config, dict.fromkeys(ADDRESSES, "127.0.0.1")))
    options = {"port": config.me.port, "cluster-enabled": "yes", "dir": tmp_path, "save": "", "bind": "127.0.0.1"}
    command = [*program("valkey"), *(word for name, value in options.items() for word in (f"--{name}", str(value)))]
    with (tmp_path / "log").open("w") as log:
        process = subprocess.Popen(command, stdout=log)
    try:
        client = redis.Redis(port=config.me.port, decode_responses=True, retry=Retry(ConstantBackoff(0.05), 100))
        planned = members.plan_members(config, {})
        assert client.execute_command("CLUSTER MYID") == planned[1].id
        seen = client.execute_command("CLUSTER NODES")
        assert {member["node_id"] for member in seen.values()} == {one.id for one in planned}
        assert seen[f"127.0.0.1:{base}"]["slots"] == [["0", "5460"]]
        assert seen[f"127.0.0.1:{base + 4}"]["master_id"] == planned[1].id
        assert client.execute_command("CLUSTER INFO")["cluster_slots_assigned"] == "16384"
    finally:
        process.terminate()
        process.wait()


@pytest.mark.parametrize(
    ("info", "reason"),
    [
        ("cluster_state:ok\r\nrole:master\r\n", ""),
        ("cluster_state:fail\r\nrole:master\r\n", "cluster_state is fail"),
        ("role:master\r\nsync_warnings:one-copy\r\n", ""),
        ("role:master\r\nloading:1\r\nloading_loaded_perc:7.50\r\n", "the node is loading its data (7.50 %)"),
        ("role:master\r\nsync_state:pending\r\n", "synchronous replication has not started"),
        (
            "role:master\r\nsync_warnings:not-started\r\n",
            "synchronous replication has not started",
        ),
        ("cluster_state:ok\r\nrole:slave\r\nmaster_link_status:down\r\n", "the link to the primary is down"),
        ("cluster_state:ok\r\nrole:slave\r\nmaster_link_status:up\r\n", ""),
        ("cluster_state:ok\r\nabc :7003@17003 myself,slave def\nrole:master\r\n", "the link to the primary is down"),
        ("-ERR This instance has cluster support disabled\r\nrole:master\r\n", ""),
        (
            "-NOAUTH Authentication required.\r\n",
            "the node needs another password: set HASHSLOT_PASSWORD to the current one, or to a new one",
        ),
        ("-LOADING Redis is loading the dataset in memory\r\n", "no INFO"),
        ("", "no INFO"),
    ],
)
def test_health_check_requires_cluster_ok_and_a_replication_link(info: str, reason: str) -> None:
    assert healthcheck.find_problem(info) == reason


def test_health_check_uses_the_port_of_its_own_member() -> None:
    assert healthcheck.find_own_port({"HASHSLOT_MEMBERS": SIX}, "node-4") == 7004
    assert healthcheck.find_own_port({"HASHSLOT_MEMBERS": SIX, "HASHSLOT_PORT": "1"}, "node-4") == 1
    assert healthcheck.find_own_port({}, "3f2a") == 7000


@pytest.mark.parametrize("environ", [{}, {"HASHSLOT_MEMBERS": SIX}])
def test_password_reaches_hashslot_but_not_its_command_line(
    monkeypatch: pytest.MonkeyPatch, environ: dict[str, str], tmp_path: Path
) -> None:
    ran: list[list[str]] = []
    monkeypatch.setattr("os.environ", {})
    monkeypatch.setattr(
        "os.execvpe", lambda program, command, variables: (ran.append(command), os.environ.update(variables))
    )
    monkeypatch.setattr("socket.gethostname", lambda: "node-0")
    monkeypatch.setattr(network, "lookup_ipv4", ADDRESSES.get)
    monkeypatch.setattr(members, "prepare_nodes_conf", lambda config, directory: ADDRESSES["node-0"])
    entrypoint.main(["--user", "app on >secret2"], {**environ, "HASHSLOT_PASSWORD": "secret", "HASHSLOT_DIR": str(tmp_path)})
    assert "secret" not in " ".join(ran[0])
    monkeypatch.setattr("sys.argv", ran[0])
    restore_hidden_arguments()
    assert "--requirepass secret --masterauth secret" in " ".join(sys.argv) and "app on >secret2" in sys.argv


@pytest.mark.parametrize(("environ", "is_excluded"), [({}, False), ({"container": "podman"}, True)])
def test_own_address_is_external_only_under_podman(
    monkeypatch: pytest.MonkeyPatch, environ: dict[str, str], is_excluded: bool
) -> None:
    monkeypatch.setattr(network, "lookup_ipv4", lambda host: "10.89.0.7")
    command = entrypoint.prepare_command([], Variables(environ))
    assert ("!10.89.0.7" in command[command.index("--cluster-internal-networks") + 1].split()) == is_excluded


def test_pod_requests_all_the_memory_that_it_may_use() -> None:
    manifest = (ROOT / "deploy/kubernetes/statefulset.yaml").read_text()
    request, limit = re.findall(r"(?:requests|limits): {.*memory: (\w+)}", manifest)
    assert request == limit


@pytest.mark.skipif(sys.platform != "linux", reason="the entry point reads /proc/net/route")
@pytest.mark.parametrize("value", ["yes", "no"])
def test_synchronous_mode_also_fsyncs_every_write(value: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(network, "lookup_ipv4", lambda _: None)
    command = " ".join(entrypoint.prepare_command([], Variables({"HASHSLOT_SYNC": value})))
    assert ("--sync-eligible yes --appendfsync always" in command) == (value == "yes")


@pytest.mark.skipif(sys.platform != "linux", reason="the entry point reads /proc/net/route")
@pytest.mark.parametrize("value", ["true", "1", "on", "YES", "false", "0", "Off", ""])
@pytest.mark.parametrize(("name", "option"), [("HASHSLOT_SYNC", "--sync-eligible yes"), ("HASHSLOT_TLS", "--tls")])
def test_flag_takes_the_usual_spellings(name: str, option: str, value: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(network, "lookup_ipv4", lambda _: None)
    is_on = value in ("true", "1", "on", "YES")
    assert (option in " ".join(entrypoint.prepare_command([], Variables({name: value})))) == is_on


@pytest.mark.parametrize("name", ["HASHSLOT_SYNC", "HASHSLOT_TLS"])
def test_flag_with_another_value_is_refused(name: str) -> None:
    with pytest.raises(ContainerConfigError, match=f"{name}: 'enabled' is neither yes nor no"):
        entrypoint.prepare_command(["redis-server"], Variables({name: "enabled"}))


def test_member_accepts_the_passwords_of_a_rotation(tmp_path, dns):
    environ = {"HASHSLOT_MEMBERS": "node-0:7000", "HASHSLOT_REPLICAS": "0", "HASHSLOT_HOSTNAME": "node-0"}
    environ |= {"HASHSLOT_DIR": str(tmp_path), "HASHSLOT_SYNC": "on", "HASHSLOT_NEW_PASSWORD": "b c"}
    with pytest.raises(ContainerConfigError, match="need HASHSLOT_PASSWORD"):
        entrypoint.prepare_member([], Variables(environ))
    command = entrypoint.prepare_member([], Variables(environ | {"HASHSLOT_PASSWORD": "a"}))
    config = read_config(command[2:])
    assert (config.masterauth, config.sync_eligible) == ("a", True)
    assert config.user_lines[0][2:4] == tuple(f"#{sha256(password).hexdigest()}" for password in (b"a", b"b c"))


def test_member_with_its_own_default_user_is_recorded_and_refuses_a_rotation(tmp_path, dns):
    environ = {"HASHSLOT_MEMBERS": "node-0:7000", "HASHSLOT_REPLICAS": "0", "HASHSLOT_HOSTNAME": "node-0"}
    environ |= {"HASHSLOT_DIR": str(tmp_path), "HASHSLOT_PASSWORD": "a"}
    options = ["--user", "default on >a +@all"]
    entrypoint.prepare_member(options, Variables(environ))
    assert healthcheck.read_recorded_target()["own_users"] == "yes"
    with pytest.raises(ContainerConfigError, match="Remove HASHSLOT_NEW_PASSWORD"):
        entrypoint.prepare_member(options, Variables(environ | {"HASHSLOT_NEW_PASSWORD": "b"}))


@pytest.mark.parametrize("value", ["7.2", ""])
@pytest.mark.parametrize("server", ["redis", "valkey"])
def test_a_version_becomes_the_setting_unless_it_is_empty(server: str, value: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(network, "lookup_ipv4", lambda _: None)
    command = " ".join(entrypoint.prepare_command([], Variables({f"HASHSLOT_{server.upper()}_VERSION": value})))
    assert (f"--{server}-version {value}" in command) == bool(value)


@pytest.mark.skipif(sys.platform != "linux", reason="the entry point reads /proc/net/route")
def test_container_without_command_or_variables_starts_the_default_cluster_and_names_the_alternative(monkeypatch, capsys):
    monkeypatch.setattr(network, "lookup_ipv4", lambda _: None)
    assert entrypoint.prepare_command([], Variables({})) == ["hashslot", "up", "--bind", "0.0.0.0", "--protected-mode", "no"]
    assert "command with redis-server" in capsys.readouterr().err


def test_subcommand_is_not_mistaken_for_a_program_of_its_name(monkeypatch):
    monkeypatch.setattr("shutil.which", lambda name: f"/usr/bin/{name}")
    assert entrypoint.prepare_command(["node"], Variables({})) == ["hashslot", "node"]
    assert entrypoint.prepare_command(["sh", "-c", "true"], Variables({})) == ["sh", "-c", "true"]


@pytest.mark.parametrize(
    ("status", "passes"),
    [
        ("", []),
        ("-LOADING Redis is loading the dataset in memory\r\nrole:master\r\ncluster_state:fail\r\n", []),
        ("-NOAUTH Authentication required.\r\n", ["responds", "usable once joined"]),
        ("cluster_state:fail\r\ncluster_known_nodes:1\r\nrole:master\r\n", ["responds", "usable once joined"]),
        ("cluster_state:fail\r\ncluster_known_nodes:12\r\nrole:master\r\n", ["responds"]),
        ("cluster_state:ok\r\ncluster_known_nodes:6\r\nrole:master\r\n", ["responds", "usable once joined", "usable"]),
    ],
)
def test_each_health_check_passes_only_what_it_should(status, passes):
    checks = ("responds", "usable once joined", "usable")
    assert [check for check in checks if not healthcheck.judge_status(status, check)] == passes


def test_health_check_follows_the_first_server_that_a_script_starts():
    entrypoint.prepare_command(["/start.sh"], Variables({}))
    config = read_config(["--port", "6380", "--bind", "127.0.0.2", "--requirepass", "a=b"])
    write_target(describe_server(config, healthcheck.read_recorded_target()))
    target = healthcheck.read_recorded_target()
    assert [target[name] for name in ("check", "host", "port", "password")] == ["responds", "127.0.0.2", "6380", "a=b"]
    assert describe_server(read_config([]), target) is None


def prepare_mode(directory, *command, **variables):
    """Return the `sync-eligible`, `appendonly` and `appendfsync` of a member whose volume is `directory`."""
    environ = {"HASHSLOT_MEMBERS": "node-0:7000", "HASHSLOT_REPLICAS": "0", "HASHSLOT_HOSTNAME": "node-0"}
    arguments = entrypoint.prepare_member(command, Variables(environ | {"HASHSLOT_DIR": str(directory), **variables}))
    config = read_config(arguments[2:])
    return " ".join(map(config.format_value, ("sync-eligible", "appendonly", "appendfsync")))


@pytest.mark.parametrize(
    ("command", "variables", "expected"),
    [
        ("", {}, "yes yes always"),
        ("", {"HASHSLOT_SYNC": ""}, "yes yes always"),
        ("", {"HASHSLOT_SYNC": "no"}, "no yes everysec"),
        ("--appendonly no", {}, "no no everysec"),
        ("--setting sync-eligible=no", {"HASHSLOT_SYNC": "yes"}, "no yes always"),
        ("--appendonly yes --appendfsync everysec", {}, "no yes everysec"),
        ("--appendonly yes", {"HASHSLOT_REDIS_VERSION": "7.2"}, "no yes everysec"),
        ("--appendonly yes", {"HASHSLOT_TARGET": "memorydb"}, "no yes everysec"),
        ("--sync-eligible yes --appendfsync everysec", {}, "yes yes always"),
    ],
)
def test_member_is_synchronous_unless_its_options_say_otherwise(tmp_path, dns, command, variables, expected):
    assert prepare_mode(tmp_path, *command.split(), **variables) == expected


def test_member_keeps_its_mode_if_the_variable_is_forgotten(tmp_path, dns, capsys):
    for value in ("no", "yes", "no"):
        for variables in ({"HASHSLOT_SYNC": value}, {"HASHSLOT_SYNC": ""}, {"HASHSLOT_REDIS_VERSION": "7.2"}):
            assert prepare_mode(tmp_path, **variables).startswith(value)
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize("command", ["--maxmemory lots", "--setting maxmemory"])
def test_member_with_an_invalid_option_is_refused_and_stores_no_mode(tmp_path, dns, command):
    with pytest.raises(ContainerConfigError, match="maxmemory"):
        prepare_mode(tmp_path, *command.split())
    assert not (tmp_path / MODE_FILE).exists()


@pytest.mark.parametrize(
    ("command", "mount", "added"),
    [
        ("", "/data", "--restart --dir /data"),
        ("--nodes 3", "/data", "--restart --dir /data"),
        ("--dir /other", "/data", "--restart"),
        ("", "/data/redis.conf", ""),
        ("--rehearse", "/data", ""),
        ("--control-port=6999", "/data", ""),
        ("--standalone", "/data", ""),
    ],
)
def test_whole_cluster_keeps_its_data_in_a_mounted_volume(command, mount, added):
    assert entrypoint.add_volume_options(command.split(), [Path(mount)]) == [*added.split(), *command.split()]


@pytest.mark.parametrize(("value", "flag"), [("no", "--sync"), ("yes", "--async")])
def test_command_of_a_whole_cluster_overrides_the_variable_for_the_mode(value, flag, monkeypatch):
    monkeypatch.setattr(network, "lookup_ipv4", lambda _: None)
    assert "--sync-eligible" not in entrypoint.prepare_command([flag], Variables({"HASHSLOT_SYNC": value}))
