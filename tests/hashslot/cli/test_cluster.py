"""`hashslot cluster` finds the local cluster, its password and its certificate, and sends that password nowhere else."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from click.testing import CliRunner

from hashslot.cli.main import main
from hashslot.client.options import ConnectOptions, StoredLogin
from tests.support.processes.ports import find_free_port_range

pytestmark = [pytest.mark.real, pytest.mark.filterwarnings("ignore:subprocess .* is still running")]
PASSWORD = "s3cret"


def run(*arguments, status=0):
    result = CliRunner().invoke(main, list(map(str, arguments)), catch_exceptions=False)
    assert result.exit_code == status and PASSWORD not in result.output, result.output
    return result.output


@pytest.fixture(autouse=True)
def own_run_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    yield
    run("down", "--all")


def start(directory, *options):
    port = find_free_port_range(2)
    output = run("up", "--detach", "--dir", directory, "--port", port, "--replicas", 0, "--async", *options)
    assert "Created a new, empty cluster in" in output
    return port


def test_subcommands_need_no_address_password_or_certificate():
    port = start("data", "--shards", 2, "--tls", "--requirepass", PASSWORD)
    for arguments in ([], ["--dir", "data"], [port + 1], [f"localhost:{port}"], [f"rediss://127.0.0.1:{port}"]):
        assert "No problem found" in run("cluster", "check", *arguments)
    run("cli", "-a", PASSWORD, "set", "b", "in slot 3300")
    run("cluster", "backup", "saved")
    run("cluster", "reshard", "--ranges", 3300, "--to", f"127.0.0.1:{port + 1}", "--method", "classic", "--yes")
    assert f"{port + 1}: 1" in run("cluster", "call", "DBSIZE")
    run("cluster", "call", port, "--only", "primaries", "FLUSHALL")
    run("cluster", "restore", "--dir", "data", "saved", "--yes")
    run("cluster", "set-timeout", "5s")
    assert "rejected the password" in run("cluster", "check", "-a", "wrong", status=1)
    assert "Missing argument 'NODE'" in run("cluster", "del-node", port, "--yes", status=2)
    for name in ("20270108", "saved-12:30"):
        assert "counts as CLUSTER" in run("cluster", "backup", name, status=2)
    run("down")
    assert "with 1 key." in run("up", "--detach", "--dir", "data")


def test_one_of_several_clusters_must_be_chosen_and_a_restricted_default_user_is_no_obstacle():
    first = start("first", "--shards", 1, "--user", "default off")
    second = start("second", "--shards", 1)
    assert "Several are running" in run("cluster", "call", "PING", status=2)
    assert f"{first}: PONG" in run("cluster", "call", "--dir", "first", "PING")
    assert "You run no cluster in first with" in run("cluster", "check", second, "--dir", "first", status=2)
    assert "You run no cluster in third" in run("cluster", "check", "--dir", "third", status=2)


@pytest.mark.parametrize("command", [["check"], ["add-node", "--yes"]])
def test_stored_password_is_not_sent_to_another_address(command):
    start("data", "--shards", 1, "--requirepass", PASSWORD)

    def receive():
        with listener.accept()[0] as connection:
            return connection.recv(65536)

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        listener.settimeout(60)
        received = pool.submit(receive)
        run("cluster", *command, listener.getsockname()[1], "--timeout", "1s", status=1)
        assert received.result() and b"AUTH" not in received.result()


def test_only_a_node_of_the_cluster_can_name_a_further_member():
    own, member, stranger = (("127.0.0.1", port) for port in (1, 2, 3))
    options = ConnectOptions(stored_login=StoredLogin("", PASSWORD, {own}))
    options.add_member(own, member)
    options.add_member(stranger, stranger)
    assert [options.for_address(each).credentials for each in (own, member, stranger)] == [(PASSWORD,), (PASSWORD,), ()]
    assert not options.credentials and PASSWORD not in repr(options)
