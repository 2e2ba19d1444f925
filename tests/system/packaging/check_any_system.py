"""What must work on every operating system, through the installed package alone.

Name this file to run it: it needs a pytest session of its own, because the fixtures' nodes run until the session ends.
It imports nothing from `tests`, so a copy runs on a machine with only hashslot and pytest.
`.ci/run windows arm64` runs it under Wine and qemu.
"""

import itertools
import json
import os
import signal
import socket
import struct
import subprocess
import sys
import time
from contextlib import contextmanager, suppress

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from hashslot import Cluster, Server

pytestmark = pytest.mark.real

LINE_ENDS = b"a\nb\r\nc\x1a"
"""Bytes that Windows changes, or takes for the end, in a file that was opened as text."""

SCRIPT_REPLIES = [
    # C's `long` has only 32 bits on Windows.
    (
        "return {2147483648, -2147483649, 1700000000000.9, -1700000000000.9, -0.5}",
        [2147483648, -2147483649, 1700000000000, -1700000000000, 0],
    ),
    ("return {redis.call('incrby', 'n', 5000000000)}", [5000000000]),
    ("redis.call('set', 'k', 1700000000000) return redis.call('get', 'k')", b"1700000000000"),
    ("return string.format('%d %i %15d', 1700000000000, 2^31, -2^40)", b"1700000000000 2147483648  -1099511627776"),
    (
        "return string.format('%x %#X %o %u', 2^40, 2^53, 2^33, 2^32)",
        b"10000000000 0X20000000000000 100000000000 4294967296",
    ),
    (
        "return {tonumber('ffffffffff', 16), tonumber('zzzzzzzz', 36), 0x1ffffffff}",
        [1099511627775, 2821109907455, 8589934591],
    ),
    ("return bit.tohex(-1) .. bit.tohex(2^31 + 5) .. bit.band(2^32 + 7, 255)", b"ffffffff800000057"),
    ("return struct.pack('>lL', -2^40, 2^33)", b"\xff\xff\xff\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\x00\x00\x00"),
    (
        "return cmsgpack.pack(1700000000000, -5000000000)",
        b"\xcf\x00\x00\x01\x8b\xcf\xe5h\x00\xd3\xff\xff\xff\xfe\xd5\xfa\x0e\x00",
    ),
    ("return cjson.encode({1700000000000, 0.1, 1e100})", b"[1700000000000,0.1,1e+100]"),
    (
        "local ok, text = pcall(function() return string.format('%d', {}) end) return text",
        b"user_script:1: bad argument #2 to 'format' (number expected, got table)",
    ),
    # The locale may take bytes of UTF-8 for letters, spaces, punctuation or digits.
    (r"return string.lower('CAF\195\137 \195\169')", b"caf\xc3\x89 \xc3\xa9"),
    (r"return string.upper('caf\195\169 \226\130\172')", b"CAF\xc3\xa9 \xe2\x82\xac"),
    (r"return (string.gsub('\195\160 \209\133', '%s', '_'))", b"\xc3\xa0_\xd1\x85"),
    (r"return (string.gsub('caf\195\169', '%w', 'x'))", b"xxx\xc3\xa9"),
    (r"return (string.gsub('\194\161\194\129\194\178', '[%p%c%d]', '.'))", b"\xc2\xa1\xc2\x81\xc2\xb2"),
    (r"local t = {'b', 'A', '\195\169', 'a', 'B', '_'} table.sort(t) return t", [b"A", b"B", b"_", b"a", b"b", b"\xc3\xa9"]),
    (r"return cjson.encode('\194\129')", b'"\xc2\x81"'),
    # C libraries round and print numbers differently.
    ("return string.format('%.0f %.0f %5.2f %g %e', 0.5, 2.5, 2.675, 1e100, 1e-7)", b"0 2  2.67 1e+100 1.000000e-07"),
    ("return tostring(1/0) .. tostring(-1/0)", b"inf-inf"),
]
"""Scripts whose replies could depend on the system, each with the reply of Redis on Linux."""

COMMAND_REPLIES = [
    # ARM's `char` has no sign, its `long double` differs, and its compilers fuse multiplications with additions.
    (["SET b \xe9", "BITFIELD b GET i8 0 GET u15 1"], [-61, 17321]),
    (["SET \xe9 1", "KEYS [\xc3]*"], [b"\xc3\xa9"]),
    (
        ["PFADD p a b \xe9", "GET p"],
        b"HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80q\xa6\x84B\x80\x80Iy\x80BZ",
    ),
    (["INCRBYFLOAT f 10.5", "INCRBYFLOAT f 5.0e3"], b"5010.5"),
    (["ZADD a 0.1 m", "ZADD b 0.7 m", "ZUNION 2 a b WEIGHTS 0.3 0.1 WITHSCORES"], [b"m", b"0.09999999999999999"]),
    (["ZADD z 1e-320 a 1e22 b", "ZRANGE z 0 -1 WITHSCORES"], [b"a", b"1e-320", b"b", b"1e+22"]),
    (
        [
            "GEOADD g 13.361389 38.115556 a 15.087269 37.502669 b",
            "GEOSEARCH g FROMMEMBER a BYRADIUS 200 km DESC COUNT 1 WITHDIST WITHHASH",
        ],
        [[b"b", b"166.2742", 3479447370796909]],
    ),
    (["SET k 1 PXAT 99999999999999", "PEXPIRETIME k"], 99999999999999),
    (["SET k abc", "GETRANGE k -5000000000 5000000000"], b"abc"),
]
"""Likewise, sequences of commands, each with the reply to the last one."""


posix_only = pytest.mark.skipif(os.name != "posix", reason="Windows lacks this feature")


@pytest.fixture(autouse=True)
def run_directory(tmp_path, monkeypatch):
    """Give the programs that a test starts a run directory of their own."""
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))


def run_module(*args, status=0, **options):
    """Run `python -m ARGS`, which must exit with `status`, and return its output."""
    command = [sys.executable, "-m", *map(str, args)]
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300, **options)
    assert result.returncode == status, result.stdout + result.stderr
    return result.stdout


def wait_until(holds):
    """Poll `holds` until it is true, for up to a minute."""
    deadline = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def is_listening(port):
    """Return whether a node answers on `port`."""
    try:
        with redis.Redis("127.0.0.1", port, retry=None) as client:
            return client.ping()
    except redis.ConnectionError, redis.TimeoutError:
        return False


@contextmanager
def run_persistent_cluster(directory):
    """Yield a client of `hashslot up --dir`. Afterwards end the launcher, and wait until its nodes have stopped."""
    command = [sys.executable, "-m", "hashslot", "up", "--json", "--dir", str(directory)]
    command += [] if directory.exists() else ["--nodes", "2", "--port", "0"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as up:
        try:
            ports = [node["port"] for node in json.loads(up.stdout.readline())["nodes"]]
            with redis.RedisCluster("127.0.0.1", ports[0]) as client:
                yield client
        finally:
            up.terminate()
    logs = [directory / str(port) / "node.log" for port in ports]
    wait_until(lambda: all("bye bye" in log.read_text().splitlines()[-1] for log in logs))
    wait_until(lambda: not any(map(is_listening, ports)))


def test_persistent_cluster_restarts_with_its_data(tmp_path):
    with run_persistent_cluster(tmp_path / "cluster") as client:
        client.set("a", LINE_ENDS)
        for node in client.get_primaries():
            server = node.redis_connection
            rewrites = server.info("persistence")["aof_rewrites"]
            assert server.save() and server.bgrewriteaof()
            wait_until(lambda: server.info("persistence")["aof_rewrite_in_progress"] == 0)  # noqa: B023
            status = server.info("persistence")
            assert (status["aof_rewrites"], status["aof_last_bgrewrite_status"]) == (rewrites + 1, "ok")
        client.set("b", LINE_ENDS)
    with run_persistent_cluster(tmp_path / "cluster") as client:
        assert (client.get("a"), client.get("b")) == (LINE_ENDS, LINE_ENDS)


def test_client_follows_redirects_keeps_bytes_and_monitors():
    with Cluster(nodes=2) as cluster:
        command = [sys.executable, "-m", "hashslot", "cli", "-p", str(cluster.port)]

        def run_client(*arguments, stdin=b""):
            return subprocess.run([*command, *arguments], input=stdin, capture_output=True, timeout=60, check=True).stdout

        with subprocess.Popen([*command, "monitor"], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as monitor:
            try:
                assert monitor.stdout.readline() == b"OK\n"
                assert run_client("-x", "set", "a", stdin=LINE_ENDS) == run_client("set", "b", "caf\u00e9") == b"OK\n"
                assert run_client(stdin=b"get a\r\nget b\r\n") == LINE_ENDS + b"\ncaf\xc3\xa9\n"
                reads = (line.split()[-1] for line in monitor.stdout if b'"get"' in line)
                assert {next(reads), next(reads)} == {b'"a"', b'"b"'}
            finally:
                monitor.terminate()
        assert sorted(run_client("--scan").split()) == [b"a", b"b"]


def test_maxmemory_bounds_memory():
    with Server(maxmemory="50mb", maxmemory_policy="allkeys-lru") as server, server.get_client() as client:
        empty = client.info("memory")
        for number in range(150):
            client.set(f"key{number}", bytes([number]) * 1_000_000)
        full = client.info("memory")
        assert 30 < client.dbsize() <= 53
        assert 30e6 < full["used_memory_rss"] - empty["used_memory_rss"] < 100e6
        assert full["total_system_memory"] > full["used_memory_rss"]
        client.config_set("maxmemory-policy", "noeviction")
        with pytest.raises(redis.OutOfMemoryError):
            for number in range(10):
                client.set(f"more{number}", b"x" * 1_000_000)


def test_fixtures_fail_over_and_run_scripts(redis_cluster, redis_cluster_proc):
    redis_cluster.rpush("orders", "tea")
    redis_cluster_proc.kill("orders")
    assert redis_cluster.eval("return redis.call('rpush', KEYS[1], 'cake')", 1, "orders") == 2
    assert redis_cluster.lrange("orders", 0, -1) == [b"tea", b"cake"]


def test_fixtures_reset_the_cluster_and_move_its_clock(redis_cluster, redis_cluster_proc):
    assert redis_cluster.dbsize(target_nodes="primaries") == 0
    redis_cluster.set("token", 1, ex=60)
    redis_cluster_proc.advance(61)
    assert redis_cluster.get("token") is None


def test_tls_cluster_generates_its_certificates():
    with Cluster(nodes=1, tls=True) as cluster, cluster.get_client() as client:
        assert client.set("a", 1) and client.get("a") == b"1"


def test_exploration_finds_a_write_that_is_repeated_after_a_lost_reply():
    with Server() as server, pytest.raises(AssertionError, match="closed before its reply"):
        for run in server.explore_runs():
            with run, redis.Redis(server.host, server.port, retry=Retry(NoBackoff(), 1)) as client:
                with server.explore(faults="lost-reply"):
                    client.incr("visits")
                assert client.get("visits") == b"1"


def test_plan_of_a_test_suite_reports_a_request_that_a_cluster_refuses(tmp_path):
    (tmp_path / "test_app.py").write_text("def test_union(redis_node):\n    redis_node.sunion('a', 'b')\n")
    output = run_module("pytest", "--hashslot-plan-check", "test_app.py", status=1, cwd=tmp_path)
    assert "1 passed" in output and "test_app.py:2" in output


def find_wrong_replies(port):
    """Return the cases of the tables of replies that the server on `port` answers differently, each with its answer."""
    cases = [([("EVAL", script, 0)], reply) for script, reply in SCRIPT_REPLIES]
    cases += [([line.split() for line in lines], reply) for lines, reply in COMMAND_REPLIES]
    wrong = []
    with redis.Redis("127.0.0.1", port, protocol=2) as client:
        client.response_callbacks.clear()
        for requests, expected in cases:
            client.flushall()
            replies = [client.execute_command(*request) for request in requests]
            if replies[-1] != expected:
                wrong.append((requests, replies[-1]))
    return wrong


def test_replies_do_not_depend_on_the_processor_the_c_library_or_the_locale(tmp_path):
    with run_node(tmp_path) as client:
        assert find_wrong_replies(client.info("server")["tcp_port"]) == []


def test_replica_is_elected_in_place_of_a_killed_primary_and_has_its_keys():
    command = [sys.executable, "-m", "hashslot", "up", "--json", "--port", "0", "--cluster-node-timeout", "3000"]
    keys = {f"{{b}}{number}": LINE_ENDS + bytes([number]) for number in range(100)}  # The first primary has their slot.
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as up:
        try:
            ports = [node["port"] for node in json.loads(up.stdout.readline())["nodes"]]
            with redis.Redis("127.0.0.1", ports[0], single_connection_client=True, socket_timeout=60) as primary:
                assert primary.mset(keys) and primary.wait(1, 30_000) == 1
                os.kill(primary.info("server")["process_id"], getattr(signal, "SIGKILL", signal.SIGTERM))
            with redis.Redis("127.0.0.1", ports[3]) as replica:
                wait_until(lambda: replica.info("replication")["role"] == "master")
                wait_until(lambda: replica.cluster("info")["cluster_state"] == "ok")
                assert replica.mget(keys) == list(keys.values())
        finally:
            up.terminate()
    wait_until(lambda: not any(map(is_listening, ports)))


_PORTS = itertools.count(10_000 + os.getpid() % 100 * 20)
"""Below the ports that systems give to outgoing connections, one of which could take a port while its node is starting."""


def find_free_port():
    """Return a port that nothing listens on now, and that this function has not returned before."""
    for port in _PORTS:
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port


@contextmanager
def run_node(directory, *options, password=None):
    """Yield a client of `hashslot node` with `options`. Afterwards check that the node has printed no traceback."""
    port, output_path = find_free_port(), directory / "output.txt"
    command = [sys.executable, "-m", "hashslot", "node", "--port", str(port), "--bind", "127.0.0.1", *map(str, options)]
    with (
        output_path.open("wb") as output,
        subprocess.Popen(command, cwd=directory, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as node,
        redis.Redis("127.0.0.1", port, password=password, socket_timeout=60, retry=None) as client,
    ):
        try:
            wait_until(lambda: b"Ready to accept" in output_path.read_bytes() or node.poll() is not None)
            assert node.poll() is None, output_path.read_text()
            yield client
            client.shutdown(nosave=True)
            assert node.wait(60) == 0
        finally:
            node.kill()
    printed = output_path.read_text()
    assert "Traceback" not in printed and "Task was destroyed" not in printed, printed


def reset_connections_before_accept(client, ports):
    """Open and reset connections to `ports` while the node of `client` sleeps."""
    sleeper = client.connection_pool.make_connection()
    sleeper.send_command("DEBUG", "SLEEP", 2)
    time.sleep(0.5)  # A node that sleeps cannot say so.
    linger = struct.pack("HH" if os.name == "nt" else "ii", 1, 0)
    for port in 3 * ports:
        with socket.create_connection(("127.0.0.1", port), 10) as connection:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
    assert sleeper.read_response() == b"OK"
    sleeper.disconnect()


def test_client_and_bus_ports_stay_open_after_connections_are_reset_before_accept(tmp_path):
    bus_port = find_free_port()
    options = ("--cluster-enabled", "yes", "--cluster-port", bus_port, "--enable-debug-command", "yes")
    with run_node(tmp_path, *options) as client:
        port = client.info("server")["tcp_port"]
        reset_connections_before_accept(client, [port, bus_port])
        assert is_listening(port)
        with socket.create_connection(("127.0.0.1", bus_port), 10) as peer:
            peer.sendall(b"This is not a bus message.")
            assert peer.recv(1) == b"", "the node reads from the connection, and closes it"


def test_tls_port_stays_open_after_connections_are_reset_before_accept():
    with Server(tls=True, enable_debug_command="yes") as server, server.get_client() as client:
        reset_connections_before_accept(client, [server.port])
        with server.get_client() as other:
            assert other.ping()


def test_node_moves_to_another_port_and_closes_the_old_one(tmp_path):
    with run_node(tmp_path) as client:
        old_port, new_port = client.info("server")["tcp_port"], find_free_port()
        client.config_set("port", new_port)
        assert is_listening(new_port) and not is_listening(old_port)


def test_arguments_reach_the_node_unchanged(tmp_path):
    password = "pa$$word%%1$PATH%PATH%"
    options = ("--requirepass", password, "--masterauth", "*", "--masteruser", "~")
    with run_node(tmp_path, *options, password=password) as client:
        assert client.config_get("masterauth", "masteruser") == {"masterauth": "*", "masteruser": "~"}


@pytest.mark.skipif(os.name == "posix", reason="the shell expands wildcards")
def test_plan_expands_wildcards_in_its_sources(tmp_path):
    for name in ("first", "second"):
        (tmp_path / f"{name}.keys").write_text(f"{name}:1\n{name}:2\n")
    output = run_module("hashslot", "plan", "--json", "*.keys", cwd=tmp_path)
    assert "first.keys" in output and "second.keys" in output


def test_port_in_use_is_reported_in_the_words_that_the_launcher_looks_for(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as other:
        options = ("--bind", "127.0.0.1", "--port", other.getsockname()[1])
        assert "Address already in use" in run_module("hashslot", "node", *options, status=1, cwd=tmp_path)


@posix_only
def test_connecting_to_a_vanished_server_times_out():
    with Server() as server:
        server.partition(vanish=True)
        with pytest.raises(TimeoutError):
            socket.create_connection((server.host, server.port), 0.5)
        server.heal()
        assert is_listening(server.port)


@posix_only
def test_background_cluster_is_found_and_stopped_from_a_shell_with_another_temporary_directory(tmp_path, monkeypatch):
    monkeypatch.delenv("HASHSLOT_RUN_DIR")
    monkeypatch.delenv("HOME", raising=False)
    monkeypatch.setenv("HOME", os.path.expanduser("~"))  # The account's home, which alone holds a run directory.
    up = json.loads(run_module("hashslot", "up", "--detach", "--nodes", 1, "--port", 0, "--json"))
    try:
        monkeypatch.setenv("TMPDIR", str(tmp_path))
        assert "healthy" in run_module("hashslot", "status", up["url"])
        assert "Ready to accept connections" in run_module("hashslot", "logs", up["url"], "-n", 100)
    finally:
        assert "Stopped" in run_module("hashslot", "down", up["url"])
    assert not is_listening(up["port"]) and not os.path.exists(up["directory"])
