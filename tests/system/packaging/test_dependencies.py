"""Uses each dependency once, through the feature that needs it.

`.ci/test_lowest_versions` copies this file and runs it with the lowest allowed versions, so it imports nothing from `tests`
and uses only what redis-py 3.5 has.
"""

import json
import subprocess
import sys
from contextlib import closing

import pytest
import redis

from hashslot import Cluster

pytestmark = pytest.mark.real


def run_hashslot(*args):
    """Run the `hashslot` command, which must succeed, and return its output."""
    result = subprocess.run([sys.executable, "-m", "hashslot", *map(str, args)], capture_output=True, text=True, timeout=100)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=3) as running:
        yield running


@pytest.fixture
def execute(cluster):
    """Return a function that runs a command on the primary that owns the hash tag {k}."""
    client = redis.Redis(port=cluster.node("k").port)
    client.response_callbacks.clear()
    yield client.execute_command
    client.close()


def test_scripts_run_with_lupa_and_greenlet(execute):
    script = "for i = 1, 3 do redis.call('incr', KEYS[1]) end return cjson.encode({redis.call('get', KEYS[1])})"
    assert execute("EVAL", script, 1, "{k}lua") == b'["3"]'


def test_json_is_parsed_with_orjson_and_matched_with_re2(execute):
    assert execute("JSON.SET", "{k}json", "$", '[{"name": "Ada", "n": 1.5}, {"name": "Bob"}]') == b"OK"
    assert execute("JSON.GET", "{k}json", '$[?(@.name =~ "^A")].n') == b"[1.5]"


def test_words_are_stemmed_with_pystemmer(execute):
    execute("FT.CREATE", "words", "PREFIX", 1, "{k}words", "SCHEMA", "text", "TEXT")
    execute("HSET", "{k}words", "text", "running")
    assert "{k}words" in str(execute("FT.SEARCH", "words", "runs", "NOCONTENT"))


def test_digest_comes_from_xxhash(execute):
    execute("SET", "{k}empty", "")
    assert execute("DIGEST", "{k}empty") == b"2d06800538d394c2"


def test_payloads_are_compressed_with_lzf_and_checked_with_crcmod(execute):
    execute("SET", "{k}long", "abc" * 1000)
    payload = execute("DUMP", "{k}long")
    assert len(payload) < 200
    assert execute("RESTORE", "{k}copy", 0, payload) == b"OK" and execute("GET", "{k}copy") == b"abc" * 1000


def test_admin_commands_run(cluster):
    address = f"{cluster.host}:{cluster.port}"
    assert "No problem found" in run_hashslot("cluster", "check", address)
    assert run_hashslot("cluster", "call", address, "PING").count("PONG") == 3


def test_commands_run_with_click_rich_and_msgspec(execute):
    assert "failover" in run_hashslot("simulate", "failover")
    execute("SET", "{k}saved", 1)
    execute("SAVE")
    reply = execute("CONFIG", "GET", "dir")  # A map if redis-py defaults to RESP3.
    directory = (reply[b"dir"] if isinstance(reply, dict) else reply[1]).decode()
    assert "string" in run_hashslot("rdb", "info", f"{directory}/dump.rdb")


def test_prompt_runs_with_prompt_toolkit(cluster, tmp_path, monkeypatch, capfd):
    from prompt_toolkit.application import create_app_session
    from prompt_toolkit.input import create_pipe_input

    from hashslot.cli.console.arguments import parse_arguments
    from hashslot.cli.console.prompt import run_prompt
    from hashslot.cli.console.session import ConsoleSession

    monkeypatch.setenv("HASHSLOT_HISTFILE", str(tmp_path / "history"))
    session = ConsoleSession(parse_arguments(["--raw"], is_redis_cli=False), [(cluster.host, cluster.port)])
    with create_pipe_input() as keys, create_app_session(keys), closing(session):
        keys.send_text("ping\rquit\r")
        run_prompt(session)
    assert "PONG" in capfd.readouterr().out and (tmp_path / "history").read_text() == "ping\nquit\n"


def test_lab_reports_metrics_with_hiredis(cluster):
    command = [sys.executable, "-m", "hashslot", "lab", "--json", f"{cluster.host}:{cluster.port}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as lab:
        try:
            assert json.loads(lab.stdout.readline())
        finally:
            lab.terminate()


def test_certificates_come_from_cryptography():
    with Cluster(nodes=1, tls=True) as secure:
        assert secure.port  # The launcher has verified the node's certificate.


def test_fixtures_work_with_pytest_and_redis_py(tmp_path):
    (tmp_path / "test_it.py").write_text("def test_it(redis_node):\n    assert redis_node.incr('a') == 1\n")
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "test_it.py"]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=100)
    assert "1 passed" in result.stdout, result.stdout + result.stderr


@pytest.mark.skipif(sys.platform != "linux", reason="the test extra has testcontainers only on Linux")
def test_testcontainers_has_what_the_container_class_calls():
    from hashslot.containers import HashslotClusterContainer

    used = ("status", "reload", "with_envs", "with_network_aliases", "get_logs")
    assert [name for name in used if not hasattr(HashslotClusterContainer, name)] == []
