"""Against one Redis server, the client prints what the real redis-cli prints, and exits with the same status."""

import json
import re
import shlex
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count
from types import SimpleNamespace

import pytest

from hashslot.admin.remote.connection import AdminConnection, NodeUnreachable, parse_host_port
from hashslot.cli.console import latency
from hashslot.cli.console.arguments import OPTION_NAMES, ConsoleError, parse_arguments
from hashslot.cli.console.session import ConsoleSession
from hashslot.client.options import ConnectOptions
from hashslot.local.records.run_directory import record_running
from tests.support.certificates import create_certificates
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.servers import start
from tests.support.processes.up import COMMAND

pytestmark = pytest.mark.real

FORMATS = ["", "--raw", "--no-raw", "--csv", "--json", "-3", "-3 --no-raw", "-3 --csv", "-2 --json", "-d , -D ';'"]
REPLIES = rb"""
set text "a \"b\" \\ \n\r\t\a\b\x00\x1f\x7f\xff\xc3\xa9 '/"
get text
set 'it\'s' ''
get "it's"
get missing
3 incr n
rpush list 1 2 3 4 5 6 7 8 9 10 t f
lrange list 0 -1
lrange missing 0 -1
blpop missing 0.001
hset hash a 1 b 2
hgetall hash
hgetall missing
smembers missing
zadd ranks 1.5 a inf b
zrange ranks 0 -1 withscores
xadd stream 1-1 a 1
xread streams stream 0
eval 'return {1, {}, {"a", {2, {3, 4}}}, false, {err="E x"}, {ok="fine"}}' 0
eval 'redis.setresp(3) return {{map={a={1,2}}}, {map={[1]={map={b=2}}}}, {set={}}, {map={a={{1}}}}, true, false}' 0
command docs set
debug protocol verbatim
debug protocol set
debug protocol map
debug protocol push
info cluster
no such command
"open
closed"at"once
0 ping

multi
get n
lpop n
exec
select 1
get n
unsubscribe
quit
ping
"""
COMMAND_LINES = [
    ("ping", b""),
    ("-h localhost echo -n", b""),
    ("echo 'caf\u00e9 \udcff \\n \"'", b""),
    ("--quoted-input echo '\"a\\x00b\"'", b""),
    ("-r 3 -i 0.001 incr n", b""),
    ("-r 0 ping", b""),
    ("--no-raw -x echo", b"two\r\nlines\n"),
    ("-X tag eval 'return ARGV' 0 a tag b", b"\xff"),
    ("-X tag echo a", b""),
    ("--quoted-json echo 'caf\u00e9\n'", b""),
    ("nothing", b""),
    ("-e nothing", b""),
    ("-e --no-raw get missing", b""),
    ("-n 2 exists seed", b""),
    ("-u redis://127.0.0.1:{port}/2 exists seed", b""),
    ("--name me client getname", b""),
    ("--no-auth-warning --user shop --pass pa55 acl whoami", b""),
    ("--no-auth-warning -u redis://shop:pa%355@127.0.0.1:{port} acl whoami", b""),
    ("--user shop --askpass acl whoami", b"pa55\n"),
    ("-s {socket} ping", b""),
    ("-s {socket}.missing ping", b""),
    ("-p {closed} -t 1.5 ping", b""),
    ("-p {closed} --scan", b""),
    ("--scan", b""),
    ("--scan --no-raw --pattern 's*' --count 1", b""),
    ("--scan --pattern none", b""),
    ("--eval {script} a b , c , d", b""),
    ("--eval {script} a", b""),
    ("--eval {script}", b""),
    ("--eval {script}.missing", b""),
    ("--pipe", b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n" * 20_000),
    ("--pipe", b"set a b\r\nnothing\r\nget a"),
    ("-3 --no-raw --show-pushes yes", b"client tracking on\nget seed\nset seed 2\nping\n"),
    ("-2 -3 ping", b""),
    ("--nothing", b""),
    ("-4 --verbose -h localhost ping", b""),
    ("-6 ping", b""),
    ("-4 -6 ping", b""),
    ("-n", b""),
]
ONLY_AS_REDIS_CLI = [
    ("-a wrong ping", b""),
    ("-n '' -t '' -i '' exists seed", b""),
    ("-n ' 1x' -r 2.5 exists seed", b""),
    ("-r '' ping", b""),
    ("-p '{port}\r' ping", b""),
    ("-p '{port} ' --cluster-only-masters ping", b""),
    ("-u 'redis://shop:a/b+c=#?[]@127.0.0.1:{port}/1' acl whoami", b""),
    ("--user shop -a wrong -e acl whoami", b""),
    ("--user shop acl whoami", b""),
    ("-n 99 exists seed", b""),
    ("-e", b"nothing\nping\n"),
    ("--cluster check 127.0.0.1:{closed}", b""),
    ("--cluster check", b""),
]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("cli")
    (directory / "script.lua").write_text("return {KEYS, ARGV}")
    options = ["--enable-debug-command", "yes", "--unixsocket", str(directory / "s"), "--repl-diskless-sync-delay", "0"]
    with start("redis8", directory, *options, in_place=True) as running:
        running.execute("ACL", "SETUSER", "shop", "on", ">pa55", ">a/b+c=#?[]", "+@all", "~*")
        running.paths = {"socket": directory / "s", "script": directory / "script.lua"}
        yield running


def run_afresh(server, client, line, stdin, **more):
    server.execute("FLUSHALL")
    server.execute("SET", "seed", 1)
    return client("-p", server.port, *shlex.split(line), stdin=stdin, **more)


@pytest.mark.parametrize("options", FORMATS)
def test_replies_are_printed_as_by_redis_cli(server, cli, real_cli, options):
    assert run_afresh(server, cli, options, REPLIES) == run_afresh(server, real_cli, options, REPLIES)


@pytest.mark.parametrize(("line", "stdin"), COMMAND_LINES + ONLY_AS_REDIS_CLI, ids=lambda value: ascii(value)[:40])
def test_output_and_status_are_those_of_redis_cli(server, cli, real_cli, line, stdin):
    programs = [True] if (line, stdin) in ONLY_AS_REDIS_CLI else [True, False]
    line = line.format(port=server.port, closed=free_port(), **server.paths)
    expected = run_afresh(server, real_cli, line, stdin)
    expected = expected._replace(output=re.sub(rb"^Please input password: \**\n?", b"", expected.output))
    for is_redis_cli in programs:
        assert run_afresh(server, cli, line, stdin, is_redis_cli=is_redis_cli) == expected


def test_password_may_come_from_the_environment(server, cli, real_cli, monkeypatch):
    monkeypatch.setenv("REDISCLI_AUTH", "pa55")
    arguments = ("-p", server.port, "--user", "shop", "acl", "whoami")
    assert cli(*arguments) == cli(*arguments, is_redis_cli=True) == real_cli(*arguments) == (0, b"shop\n", b"")


def test_every_other_option_of_redis_cli_is_refused_by_name(server, cli, real_cli):
    others = set(re.findall(r"^  (-[\w-]+)", real_cli("--help").output.decode(), re.M)) - OPTION_NAMES
    assert {"--memkeys", "--stat", "--ldb", "--latency-dist"} <= others
    for name in others:
        status, output, errors = cli("-p", server.port, name, "ping", is_redis_cli=True)
        assert (status, output) == (1, b"") and f"does not support {name}. ".encode() in errors


@pytest.mark.parametrize(
    ("line", "stdin", "error"),
    [
        ("--user shop -a wrong del seed", b"", "AUTH failed: WRONGPASS"),
        ("--user shop del seed", b"", "AUTH failed: WRONGPASS"),
        ("-n 99 del seed", b"", "SELECT 99 failed"),
        ("-e", b"nothing\ndel seed\n", "unknown command"),
        ("-e", b'"open\ndel seed\n', "Line 1: Invalid argument"),
        ("", "del seed\n".encode("utf-16"), "UTF-16"),
        ("--pattern x del seed", b"", "--pattern needs --scan"),
        ("--insecure del seed", b"", "--insecure needs --tls"),
        ("--quoted-input del seed '\"a'", b"", "Invalid quoted string"),
        ("-r 2", b"del seed\n", "-r needs a command"),
        ("-p 70000 del seed", b"", "Invalid value for -p"),
        ("--timeout 50ms blpop missing 5", b"", "No reply from"),
        ("--cluster rebalance 127.0.0.1:1 --cluster-use-empty-masters", b"", "`hashslot cluster rebalance HOST:PORT`"),
    ],
)
def test_failure_stops_hashslot_cli_before_the_next_command(server, cli, line, stdin, error):
    outcome = run_afresh(server, cli, line, stdin)
    assert outcome.status == 1 and error.encode() in outcome.errors and server.client.exists("seed")


def test_key_of_a_script_is_not_taken_for_an_address():
    options = parse_arguments(["--eval", "stock.lua", "user:1", ",", "2"], is_redis_cli=False)
    assert (options.host, options.port, options.command) == ("", None, ["user:1", ",", "2"])


def test_input_from_windows_tools_is_understood(server, cli):
    assert cli(server.address, stdin=b"\xef\xbb\xbfset a 1\r\nget a\r\n") == (0, b"OK\n1\n", b"")


def test_unix_socket_is_refused_on_a_system_without_them(server, cli, monkeypatch):
    monkeypatch.delattr(socket, "AF_UNIX")
    assert b"Use -h and -p" in cli("-s", server.paths["socket"], "ping").errors


def test_quoted_json_is_valid_even_with_a_quote(server, cli):
    assert json.loads(cli(server.port, "--quoted-json", "echo", '\u00e9"').output) == r"\xc3\xa9\""


def test_large_value_passes_in_both_directions(server, cli):
    value = bytes(range(256)) * 40_000
    assert cli(server.port, "-D", "", "-x", "echo", stdin=value) == (0, value, b"")


@pytest.mark.parametrize("diskless", ["yes", "no"])
def test_rdb_replaces_the_file_only_with_a_complete_snapshot(server, cli, tmp_path, diskless):
    path = tmp_path / "copy.rdb"
    server.client.config_set("repl-diskless-sync", diskless)
    server.execute("ACL", "SETUSER", "guest", "on", "nopass", "+info")
    server.execute("SET", "saved-key", 1)
    assert cli(server.port, "--rdb", path).status == 0
    assert path.stat().st_mode & 0o077 == 0
    snapshot = path.read_bytes()
    assert snapshot.startswith(b"REDIS") and b"saved-key" in snapshot and snapshot[-9] == 0xFF
    assert b"NOPERM" in cli(server.port, "--user", "guest", "--rdb", path).errors
    assert path.read_bytes() == snapshot and list(tmp_path.glob("copy*")) == [path]


@pytest.mark.parametrize("options", [["--no-raw"], ["-3", "--csv"]])
def test_subscription_prints_messages_until_the_connection_closes(server, cli, real_cli, options):
    def listen(client):
        def publish_and_disconnect():
            until(lambda: server.client.publish("b", "hello"), "subscribed")
            server.execute("CLIENT", "KILL", "TYPE", "pubsub")

        with ThreadPoolExecutor(1) as pool:
            pool.submit(publish_and_disconnect)
            return client("-p", server.port, *options, "subscribe", "a", "b")

    assert listen(cli) == listen(real_cli)


def test_tls_options_and_shutdown(cli, real_cli, tmp_path):
    certificates, port = create_certificates(tmp_path), free_port()
    own = ["--cert", tmp_path / "node.crt", "--key", tmp_path / "node.key"]
    trust, other_name = ["--cacert", certificates.authority], ["--sni", "other.example"]
    with start("redis8", tmp_path, *certificates.build_server_options(port, auth_clients="yes")) as server:
        for options in ([*own, *trust], [*own, "--insecure"], [*own, *trust, *other_name], own, trust):
            arguments = ["-p", port, "--tls", *options, "ping"]
            assert cli(*arguments, is_redis_cli=True)[:2] == real_cli(*arguments)[:2]
        assert (
            cli(f"rediss://127.0.0.1:{port}", *own, *trust, "-x", "echo", stdin=b"x" * 10**6).output == b"x" * 10**6 + b"\n"
        )
        assert b"other.example" in cli(f"rediss://127.0.0.1:{port}", *own, *trust, *other_name, "ping").errors
        files = {"cacert": certificates.authority, "cert": str(own[1]), "key": str(own[3])}
        with record_running(build_record(port) | {"tls": files}):
            assert cli("ping") == cli(f"rediss://127.0.0.1:{port}", "ping") == (0, b"PONG\n", b"")
            assert cli(f"rediss://localhost:{port}", "ping").output == b"PONG\n"
        assert b"does this port require --tls?" in cli(f"127.0.0.1:{port}", "ping").errors
        assert cli(server.port, "shutdown") == (0, b"", b"")


def build_record(*ports, directory="/"):
    nodes = [{"host": "127.0.0.1", "port": port} for port in ports]
    return {"url": f"redis://127.0.0.1:{ports[0]}", "nodes": nodes, "directory": str(directory)}


def test_local_cluster_is_found_even_if_its_first_node_is_down(server, cli, tmp_path):
    with record_running(build_record(free_port(), server.port, directory=tmp_path)):
        assert cli("ping") == (0, b"PONG\n", b"")
        with record_running(build_record(free_port())):
            assert cli("ping").errors.startswith(b"Several are running")
            assert cli("--dir", tmp_path, "ping").output == cli("-p", server.port, "ping").output == b"PONG\n"
    assert b"No such node" in cli("--dir", tmp_path, "ping").errors


def test_default_port_is_used_on_a_system_without_a_run_directory(server, cli, monkeypatch):
    monkeypatch.setenv("HASHSLOT_PORT", str(server.port))
    monkeypatch.delattr("os.setsid")
    assert cli("ping").output == b"PONG\n"


def test_redis_cli_has_the_default_address_and_version_line_of_the_real_one(server, cli, monkeypatch):
    def refuse(address, timeout_s):
        raise ConnectionRefusedError(0, "Connection refused")

    monkeypatch.setattr(socket, "create_connection", refuse)
    with record_running(build_record(server.port)):
        assert cli("ping", is_redis_cli=True).errors == b"Could not connect to Redis at 127.0.0.1:6379: Connection refused\n"
    assert re.fullmatch(rb"redis-cli \d+\.\d+\.\d+\n", cli("--version", is_redis_cli=True).output)


@pytest.mark.parametrize("program", [["hashslot", "cli"], ["hashslot.cli.redis_cli"]])
def test_single_command_imports_no_large_module(server, program):
    command = [sys.executable, "-X", "importtime", "-m", *program, "-p", str(server.port), "ping"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    imported = {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}
    large = {"click", "prompt_toolkit", "redis", "rich", "msgspec", "hiredis", "asyncio", "ssl", "dataclasses", "logging"}
    assert done.stdout == "PONG\n" and "socket" in imported and not imported & large
    assert len([name for name in imported if name.startswith("hashslot")]) < 30


def test_closed_output_ends_the_client_quietly(server):
    command = shlex.join([*COMMAND, "cli", str(server.port), "-r", "-1", "ping"])
    done = subprocess.run(f"{command} | head -1", shell=True, capture_output=True, timeout=30, check=True)
    assert (done.stdout, done.stderr) == (b"PONG\n", b"")


def test_valkey_urls_are_accepted(server, cli):
    assert cli("-u", f"valkey://shop:pa55@{server.address}", "acl", "whoami") == (0, b"shop\n", b"")
    assert parse_arguments([f"valkeys://{server.address}"], is_redis_cli=False).tls


@pytest.mark.parametrize("options", ["", "--pattern 's*' --count 3", "-n 5", "-3"])
def test_bigkeys_prints_the_lines_of_redis_cli(server, cli, real_cli, options):
    data = b"rpush l 1 2\nsadd set 1\nhset h a 1\nzadd z 1 a\nxadd x * a 1\narset array 0 1\nset empty ''\n"
    data += b"".join(b'set "s\\xff %d" %b\n' % (size, b"x" * size) for size in range(1, 40))
    run_afresh(server, cli, "-e", data + b"debug reload\n")  # Otherwise a rehash could change the order between scans.
    ours, real = (client("-p", server.port, "--bigkeys", *shlex.split(options)) for client in (cli, real_cli))
    assert (ours.status, ours.errors) == (real.status, real.errors) == (0, b"")
    assert sorted(ours.output.split(b"\n")) == sorted(real.output.split(b"\n"))  # Its types are in a random order.


@pytest.mark.parametrize("output", ["--raw", "--csv", "--json"])
def test_latency_has_the_format_of_redis_cli(server, cli, real_cli, output):
    ours, real = (client("-p", server.port, "--latency", "-i", "0.02", output) for client in (cli, real_cli))
    assert (ours.status, re.sub(rb"\d+", b"0", ours.output)) == (real.status, re.sub(rb"\d+", b"0", real.output))


def test_latency_history_starts_afresh_after_each_interval_and_reconnects(server, cli, monkeypatch):
    pauses = count(1)

    def pause(_):
        number = next(pauses)
        if number == 1:
            server.execute("CLIENT", "KILL", "USER", "shop")
        elif number == 4:
            raise KeyboardInterrupt

    ping_times_s = iter([0, 0.25, 1, 2, 2.5, 3, 3.125])
    clock = SimpleNamespace(monotonic=count(0, 8).__next__, perf_counter=ping_times_s.__next__, sleep=pause)
    monkeypatch.setattr(latency, "time", clock)
    status, output, errors = cli("-p", server.port, "--user", "shop", "-a", "pa55", "--latency-history")
    assert output == b"250 250 250.00 1\n250 500 375.00 2\n -- 16.00 seconds range\n125 125 125.00 1\n"
    assert status == 130 and b"Reconnecting" in errors


def test_tls_is_not_suggested_when_a_node_that_has_answered_stops(tmp_path):
    with (
        start("redis8", tmp_path) as node,
        closing(AdminConnection(parse_host_port(node.address), ConnectOptions())) as admin,
    ):
        admin.execute("PING")
        admin.close()
        with pytest.raises(NodeUnreachable, match="closed: has the node stopped"):
            admin.execute("SHUTDOWN")
    options = parse_arguments([], is_redis_cli=False)
    with start("redis8", tmp_path) as node, closing(ConsoleSession(options, [("127.0.0.1", node.port)])) as session:
        session.connect().execute(b"PING")
        session.close()
        with pytest.raises(ConsoleError, match=r"closed the connection$"):
            session.connect().execute(b"SHUTDOWN")
