"""The commands around `restore` change no data by mistake, and say when less can be undone than promised."""

import sys

import pytest
from click.testing import CliRunner

from hashslot.cli import cluster
from hashslot.cli.main import main
from tests.support.processes.forked import fork
from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range, free_port
from tests.support.processes.server_run import client_of
from tests.support.processes.servers import start

pytestmark = [pytest.mark.real, pytest.mark.filterwarnings("ignore:subprocess .* is still running")]


def run(*arguments, status=0, **options):
    result = CliRunner().invoke(main, list(map(str, arguments)), catch_exceptions=False, **options)
    assert result.exit_code == status, result.output
    return result.output


@pytest.fixture
def port(tmp_path, monkeypatch):
    """Start a cluster of one node in the directory `data`, with one key."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    port = find_free_port_range(1)
    run("up", "--detach", "--dir", "data", "--port", port, "--nodes", 1, "--maxmemory-policy", "allkeys-lru")
    execute(port, "SET", "large", bytes(10_000_000))
    yield port
    run("down", "--all")


def execute(port, *request):
    with client_of(port) as client:
        return client.execute_command(*request)


def test_command_that_can_change_data_needs_an_address_a_directory_or_a_person(port, monkeypatch):
    run("cluster", "backup", "saved")
    for arguments in (
        ("call", "--only", "primaries", "FLUSHALL"),
        ("call", "EVAL", "return redis.call('FLUSHALL')", 0),
        ("call", "CONFIG", "SET", "maxmemory", 1),
        ("call", "CLUSTER", "RESET"),
        ("restore", "saved", "--existing", "replace", "--yes"),
        ("dismiss-discarded", "--yes"),
        ("fix", "--yes"),
    ):
        assert f"such as 127.0.0.1:{port}, or --dir" in run("cluster", *arguments, status=2)
    for arguments in ("call DBSIZE", "call CONFIG GET maxmemory", "call CLUSTER INFO", "restore saved --existing keep -n"):
        run("cluster", *arguments.split())
    run("cluster", "call", "--dir", "data", "SET", "a", 1)

    class Terminal:
        stdin = type("Input", (), {"isatty": staticmethod(lambda: True)})
        exit = sys.exit

    monkeypatch.setattr(cluster, "sys", Terminal)
    run("cluster", "call", "FLUSHALL", status=1, input="n\n")
    assert execute(port, "DBSIZE") == 2
    run("cluster", "call", "FLUSHALL", input="y\n")
    assert execute(port, "DBSIZE") == 0


def test_node_refuses_the_directory_of_a_member_and_leaves_the_history_of_a_copy(port, tmp_path):
    run("down")
    directory, log = tmp_path / "data" / str(port), tmp_path / "log"
    assert fork(["node", "--dir", str(directory), "--port", str(free_port())], log).wait(60) == 1
    assert "belongs to a node of a cluster" in log.read_text()
    directory.rename(copy := tmp_path / "copy")
    for value in ("yes", "no"):
        start("hashslot", copy, "--appendonly", value, in_place=True).stop()
        assert (copy / "appendonlydir/retained/roles.jsonl").exists()


def test_up_lowers_maxmemory_below_the_data_only_with_consent(port):
    for limit, status in (("100mb", 0), ("5mb", 2)):
        run("down")
        output = run("up", "--detach", "--dir", "data", "--maxmemory", limit, status=status)
    assert "add --allow-eviction" in output
    run("up", "--detach", "--dir", "data")
    assert execute(port, "DBSIZE") == 1
    run("down")
    run("up", "--detach", "--dir", "data", "--maxmemory", "5mb", "--allow-eviction")
    until(lambda: not execute(port, "DBSIZE"), "evicted")


def test_short_undo_window_is_in_info_check_and_status(port):
    def read_info():
        with client_of(port) as client:
            return client.info("cluster")

    execute(port, "BGREWRITEAOF")
    until(lambda: read_info()["cluster_undo_window_seconds"] >= 3, "three seconds old")
    assert not read_info()["cluster_undo_window_short"] and "retained" not in run("cluster", "check")
    execute(port, "CONFIG", "SET", "aof-retention-max-size", 1000)
    until(lambda: read_info()["cluster_undo_window_short"], "short")
    for _ in range(2):
        assert all("has deleted retained AOFs early" in run(*command) for command in (["cluster", "check"], ["status"]))
        run("down")
        run("up", "--detach", "--dir", "data")
        until(lambda: read_info()["cluster_undo_window_short"], "still short")
    execute(port, "CONFIG", "SET", "aof-retention", 1)
    assert not read_info()["cluster_undo_window_short"]
