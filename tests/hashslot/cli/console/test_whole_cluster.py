"""On a cluster: redirects, MONITOR and --scan on all nodes, and --cluster."""

import re
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from hashslot.cli.console import whole_cluster
from hashslot.cli.console.arguments import parse_arguments
from hashslot.cli.console.session import ConsoleSession
from hashslot.cli.console.typed_replies import STATUS, TypedReply
from hashslot.cli.console.whole_cluster import MonitoredNode
from hashslot.cli.main import main
from hashslot.client import waiting
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.servers import program, start
from tests.support.processes.up import COMMAND

pytestmark = pytest.mark.real

KEYS = ("bar", "apple", "foo")
"""One key of each shard."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three primaries, with a replica of ours for the first and one of Redis for the second."""
    with ProcessCluster(tmp_path_factory.mktemp("cluster"), ["hashslot"] * 4 + ["redis8"]) as running:
        yield running


@pytest.fixture
def port(cluster):
    for node in cluster.servers[:3]:
        node.execute("FLUSHALL")
    return cluster.nodes[0].port


@pytest.mark.parametrize("options", [[], ["-c"], ["-c", "-e"], ["-e"], ["-c", "--no-raw"]])
def test_redis_cli_follows_and_shows_redirects_as_the_real_one(port, cli, real_cli, options):
    for command, stdin in ((["set", "foo", "1"], b""), ([], b"set foo 1\nget foo\nget bar\n")):
        arguments = ["-p", port, *options, *command]
        assert cli(*arguments, stdin=stdin, is_redis_cli=True) == real_cli(*arguments, stdin=stdin)


def test_redirect_is_followed_by_default_and_shown_outside_the_output(cluster, port, cli):
    notice = f"-> Redirected to slot [12182] located at {cluster.nodes[2].address}\n".encode()
    assert cli(port, "set", "foo", 1) == (0, b"OK\n", notice)
    assert cli(port, "--one-node", "get", "foo").output.startswith(b"MOVED")


def test_login_and_protocol_that_were_typed_carry_over_to_the_next_node(cluster, port, cli):
    for node in cluster.servers:
        node.execute("ACL", "SETUSER", "shop", "on", ">pw", "+@all", "~*")
    for login in (b"auth shop pw\nhello 3", b"hello 3 auth shop pw"):
        assert cli(port, "--no-raw", stdin=login + b"\nhgetall foo\nacl whoami\n").output.endswith(b'(empty hash)\n"shop"\n')


def test_connections_are_reused_after_redirects_unless_they_are_closed_or_outdated(cluster, port, cli):
    assert len(set(cli(port, stdin=b"get foo\nclient id\nget bar\n" * 3).output.split())) == 1
    visit, again = b"get foo\nget bar\n", b"hgetall foo\n"
    assert cli(port, "--no-raw", stdin=visit + b"hello 3\n" + again).output.endswith(b"(empty hash)\n")
    assert cli(port, stdin=b"multi\nincr foo\nexec\nincr bar\n").output == b"OK\nQUEUED\n1\n1\n"
    with closing(ConsoleSession(parse_arguments([], False), [("127.0.0.1", port)])) as session:
        session.execute([b"get", b"foo"])
        client_id = session.execute([b"client", b"id"]).text
        session.execute([b"get", b"bar"])
        assert cluster.nodes[2].execute("CLIENT", "KILL", "ID", client_id) == 1
        assert session.execute([b"get", b"foo"]).text == b"1"


def test_transaction_moves_to_another_node_only_as_a_whole(port, cli):
    assert cli(port, stdin=b"multi\nincr foo\nincr foo\nexec\n").output == b"OK\nQUEUED\nQUEUED\n1\n2\n"
    for opening in (b"multi\nincr bar", b"watch bar\nmulti"):
        assert b"EXECABORT" in cli(port, stdin=opening + b"\nincr foo\nexec\n").output
    assert cli(port, stdin=b"get foo\nget bar\n").output == b"2\n\n"


def test_scan_lists_the_keys_of_all_primaries(port, cli):
    cli(port, stdin="".join(f"set {key} 1\n" for key in KEYS).encode())
    assert sorted(cli(port, "--scan").output.decode().split()) == sorted(KEYS)
    assert cli(port, "--scan", "--one-node").output == cli("-p", port, "--scan", is_redis_cli=True).output == b"bar\n"


def test_monitor_records_each_request_of_the_cluster_once_for_plan(cluster, port, cli, tmp_path):
    log = tmp_path / "shop.log"
    command = ["env", "--default-signal=INT", *COMMAND, "cli", str(port), "monitor"]
    with log.open("wb") as output, subprocess.Popen(command, stdout=output, stderr=output) as monitor:
        try:
            until(lambda: log.read_text().endswith("OK\n"), "monitoring")
            cli(port, stdin="".join(f"eval \"redis.call('set', KEYS[1], 1)\" 1 {key}\n" for key in KEYS).encode())
            for index, replica in enumerate(cluster.servers[3:]):
                replica.until_caught_up(cluster.nodes[index])
                cli(replica.port, stdin=f"readonly\nstrlen {KEYS[index]}\n".encode())
            until(lambda: log.read_text().count("strlen") == 2 and log.read_text().count("eval") == 3, "recorded")
        finally:
            monitor.send_signal(signal.SIGINT)
    assert monitor.returncode == 130
    requests = re.findall(r'\] "(eval|set|strlen)"', log.read_text(), re.I)
    assert sorted(requests) == ["eval"] * 3 + ["set"] * 3 + ["strlen"] * 2
    assert "(MONITOR log)" in CliRunner().invoke(main, ["plan", str(log)]).stdout


def test_monitor_names_a_frozen_primary_instead_of_waiting_for_it(cluster, port, cli, monkeypatch):
    monkeypatch.setattr(whole_cluster, "_MONITOR_TIMEOUT_S", 0.2)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        nodes = [(silent.getsockname(), SimpleNamespace(flags=(), slots=[(0, 1)]))] * 2
        monkeypatch.setattr(whole_cluster, "list_nodes", lambda session: nodes)
        assert re.match(rb"Cannot monitor .* No reply from", cli(port, "monitor").errors)


def test_scan_lists_the_keys_that_a_primary_without_slots_has_imported(cli, tmp_path):
    with ProcessCluster(tmp_path, ["redis8"] * 2, formed_by=None) as cluster:
        source, target = cluster.servers
        source.execute("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        source.execute("CLUSTER", "MEET", "127.0.0.1", target.port)
        source_id = source.execute("CLUSTER", "MYID")
        until(lambda: all(b"state:ok" in cli(node.port, "cluster", "info").output for node in cluster.servers), "joined")
        target.execute("CLUSTER", "SETSLOT", 5061, "IMPORTING", source_id)
        assert cli(target.port, stdin=b"asking\nset bar 1\n").output == b"OK\nOK\n"
        assert cli(target.port, "--scan").output == b"bar\n"


def test_script_is_held_back_until_its_commands_have_arrived():
    node = MonitoredNode({b"[::1]:7000"})
    get, script, inner, replicated = (
        TypedReply(STATUS, b'1.0 [0 %b] "x" "y] "' % client) for client in (b"a:1", b"a:2", b"lua", b"[::1]:7000")
    )
    assert node.add_lines([get, script, inner]) == [get]
    assert node.add_lines([inner, replicated]) == []
    assert node.add_lines([get]) == [script, inner, inner] and node.take_held() == [get]


def assert_same_report(ours, real):
    """redis-cli lists nodes in the order of a hash table, and does not look at `cluster_state`."""
    ours = ours._replace(output=re.sub(rb"\[WARNING\] cluster_state:fail .*\n", b"", ours.output))
    assert (ours.status, sorted(ours.output.split(b"\n")), ours.errors) == (
        real.status, sorted(real.output.split(b"\n")), real.errors,
    )  # fmt: skip


def test_ask_is_followed_and_check_reports_the_open_slot_as_redis_cli_does(cluster, port, cli, real_cli):
    source, target = cluster.nodes[0], cluster.nodes[1]

    def compare(*arguments):
        assert_same_report(outcome := cli("--cluster", *arguments, is_redis_cli=True), real_cli("--cluster", *arguments))
        return outcome.status

    assert compare("info", source.address) == compare("check", "127.0.0.1", port) == 0
    assert compare("create", *(node.address for node in cluster.servers), "--cluster-yes") == 1
    target.execute("CLUSTER", "SETSLOT", 5061, "IMPORTING", cluster.ids[0])
    source.execute("CLUSTER", "SETSLOT", 5061, "MIGRATING", cluster.ids[1])
    try:
        assert compare("check", source.address) == 1
        assert cli(port, stdin=b"incr bar\nmulti\nincr bar\ndel bar\nexec\n").output == b"1\nOK\nQUEUED\nQUEUED\n2\n1\n"
        for node in (source, target):
            node.execute("ACL", "SETUSER", "reader", "on", ">pw", "+get", "~*")
        assert b"ASKING failed: NOPERM" in cli(port, "--user", "reader", "-a", "pw", "get", "bar").errors
    finally:
        for node in (target, source):
            node.execute("CLUSTER", "SETSLOT", 5061, "STABLE")


@pytest.mark.parametrize(("count", "replicas"), [(1, 0), (2, 1)])
def test_create_forms_a_small_cluster_only_under_valkeys_name(tmp_path, count, replicas):
    (ours := tmp_path / "valkey-cli").write_text(f"#!{sys.executable}\nfrom hashslot.cli.redis_cli import main\nmain()\n")
    ours.chmod(0o755)
    (redis_cli := tmp_path / "redis-cli").symlink_to(ours)
    real = Path(program("valkey")[0]).with_name("valkey-cli")
    with ProcessCluster(tmp_path, ["hashslot"] * count, primaries=1, formed_by=None) as cluster:
        addresses = [f"localhost:{node.port}" for node in cluster.servers]

        def create(path, *options):
            command = [path, "--cluster", "create", *addresses, "--cluster-replicas", str(replicas), *options]
            done = subprocess.run(command, input=b"no\n", capture_output=True, timeout=60, check=False)
            return done.returncode, done.stdout

        status, output = create(redis_cli, "--cluster-yes")
        assert status == 1 and b"nodes are required" in output
        assert create(ours) == create(real)
        status, output = create(ours, "--cluster-yes")
        assert status == 0 and output.endswith(b"[OK] All 16384 slots covered.\n")
        assert cluster.servers[0].client.set("a", 1)


def test_create_forms_a_cluster_of_host_names_with_a_password_once_confirmed(cli, real_cli, tmp_path):
    with ProcessCluster(tmp_path, formed_by=None, settings={"masterauth": "pw"}) as cluster:
        for node in cluster.servers:
            node.client.config_set("requirepass", "pw")
        addresses = [f"localhost:{node.port}" for node in cluster.servers]
        create = ["-a", "pw", "--cluster", "create", *addresses, "--cluster-replicas"]
        assert cli(*create, 2, is_redis_cli=True) == real_cli(*create, 2)
        check = ["-a", "pw", "--cluster", "check", cluster.nodes[0].address, "--cluster-search-multiple-owners"]
        declined = cli(*create, 1, stdin=b"no\n", is_redis_cli=True)
        assert declined.status == 0 and declined.output.endswith(b"(type 'yes' to accept): ")
        assert_same_report(cli(*check[:-1], is_redis_cli=True), real_cli(*check[:-1]))
        created = cli(*create, 1, stdin=b"yes\n", is_redis_cli=True)
        assert created.status == 0 and created.output.endswith(b"[OK] All 16384 slots covered.\n")
        assert_same_report(checked := cli(*check[:-1], is_redis_cli=True), real_cli(*check[:-1]))
        assert checked.output.count(b"1 additional replica(s)") == 3
        assert cli(*check, is_redis_cli=True).output.endswith(b"[OK] No multiple owners found.\n")
        assert cli(addresses[0], "monitor")[:2] == (1, b"")  # The error must not go into the log.
        cluster.kill(2, 5)
        lost = cli(*check[:-1], is_redis_cli=True)
        assert lost.status == real_cli(*check[:-1]).status == 1 and b"[ERR] Not all 16384 slots" in lost.output
        assert b"Cannot monitor" in cli("-a", "pw", addresses[0], "monitor").errors
        assert b"The list is incomplete" in cli("-a", "pw", addresses[0], "--scan").errors


def test_bigkeys_covers_all_primaries_except_in_redis_cli(port, cli):
    for key in KEYS:
        cli(port, "set", key, key)
    output = cli(port, "--bigkeys").output
    assert b"Sampled 3 keys" in output and b'Biggest string found "apple" has 5 bytes' in output
    assert b"Sampled 1 keys" in cli("-p", port, "--bigkeys", is_redis_cli=True).output


@pytest.mark.parametrize(
    "command", ["get bar", "config get hz", "dbsize --cluster-only-masters", "ping --cluster-only-replicas", ""]
)
def test_call_prints_the_replies_as_redis_cli_does(port, cli, real_cli, command):
    arguments = ["--cluster", "call", f"127.0.0.1:{port}", *command.split()]
    assert_same_report(cli(*arguments, is_redis_cli=True), real_cli(*arguments))


def test_call_takes_its_last_argument_from_standard_input(port, cli):
    assert cli("-x", "--cluster", "call", port, "echo", stdin=b"a b").output.count(b": a b\n") == 5


def test_fix_closes_an_open_slot_unasked_and_covers_a_slot_once_confirmed(cli, real_cli, tmp_path):
    with ProcessCluster(tmp_path, ["hashslot"] * 3) as cluster:
        source, target = cluster.servers[:2]
        fix, check = (["--cluster", name, source.address] for name in ("fix", "check"))
        assert_same_report(cli(*fix, is_redis_cli=True), real_cli(*fix))
        source.execute("SET", "bar", 1)
        target.execute("CLUSTER", "SETSLOT", 5061, "IMPORTING", cluster.ids[0])
        source.execute("CLUSTER", "SETSLOT", 5061, "MIGRATING", cluster.ids[1])
        assert cli(source.port, "set", "{bar}2", 2).output == b"OK\n"
        assert cli(*fix, is_redis_cli=True).status == real_cli(*check).status == 0
        assert cli(source.port, "mget", "bar", "{bar}2").output == b"1\n2\n"
        source.execute("CLUSTER", "DELSLOTS", 5)
        declined = cli(*fix, "--cluster-yes", is_redis_cli=True)
        assert declined.status == real_cli(*check).status == 1 and b"(type 'yes' to accept)" in declined.output
        assert cli(*fix, stdin=b"yes\n", is_redis_cli=True).status == real_cli(*check).status == 0
        cluster.kill(2)
        assert cli(*fix, stdin=b"yes\n", is_redis_cli=True).status == real_cli(*fix, stdin=b"yes\n").status == 1
        call = ["--cluster", "call", source.address, "ping"]
        assert (cli(*call).status, cli(*call, is_redis_cli=True).status, real_cli(*call).status) == (1, 0, 0)
        until(lambda: any("fail" in fields[2] for fields in source.read_cluster_nodes()), "the node is suspected")
        abandon = [*fix, "--cluster-fix-with-unreachable-masters"]
        fixed, checked = cli(*abandon, stdin=b"yes\n", is_redis_cli=True), real_cli(*check)
        assert fixed.status == checked.status == 0, (fixed.output + checked.output).decode()


def test_create_waits_for_nodes_that_close_or_refuse_the_first_connection(cli, tmp_path, monkeypatch):
    ports = [free_port() for _ in range(3)]
    create = ["--cluster", "create", *(f"127.0.0.1:{port}" for port in ports), "--cluster-yes"]
    refused = cli("-t", "0.01", *create, is_redis_cli=True)
    assert refused.status == 1 and refused.errors.endswith(b"Connection refused\n")
    with ExitStack() as stack, ThreadPoolExecutor() as pool, socket.create_server(("127.0.0.1", ports[0])) as proxy:

        def start_next_node():
            proxy.close()
            stack.enter_context(start("hashslot", tmp_path, "--cluster-enabled", "yes", port=ports.pop(0)))

        pool.submit(lambda: proxy.accept()[0].close())  # As Docker does on a published port.
        monkeypatch.setattr(waiting, "ticks_ns", lambda: 0)
        monkeypatch.setattr(
            waiting, "time", SimpleNamespace(sleep=lambda pause_s: start_next_node() if ports else time.sleep(pause_s))
        )
        created = cli(*create, is_redis_cli=True)
    assert created.status == 0 and created.errors.count(b"Waiting for") == 3
