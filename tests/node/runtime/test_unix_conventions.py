"""What a Unix server is expected to bear: SIGHUP, log rotation, relative paths, a umask and a closed pipe.

Tests of shared behavior also run against Redis 8.8, which validates them.
"""

import contextlib
import os
import signal
import subprocess

import pytest
import redis

from hashslot import Cluster
from hashslot.local.launching.certificates import ensure_certificates
from tests.support.harness import Harness
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.server_run import ServerRun, client_of
from tests.support.processes.servers import program, start
from tests.support.processes.up import COMMAND, READY, is_alive
from tests.support.tools import ROOT

pytestmark = [pytest.mark.real, pytest.mark.skipif(os.name != "posix", reason="is about Unix")]

both_servers = pytest.mark.parametrize("kind", ["hashslot", "redis8"])


def restart(client):
    """Run DEBUG RESTART, and wait until the new process serves requests."""
    run_id = client.info("server")["run_id"]
    with contextlib.suppress(redis.ConnectionError):
        client.execute_command("DEBUG", "RESTART")
    until(lambda: client.info("server")["run_id"] != run_id and client.ping(), "restarted", 60)


# SIGHUP ---------------------------------------------------------------------------------------------------------------


@both_servers
def test_sighup_is_ignored(kind, tmp_path):
    with start(kind, tmp_path, "--save", "3600 1") as server:
        server.client.set("a", 1)
        server.kill(signal.SIGHUP)
        assert server.client.get("a") == b"1"
        server.kill(signal.SIGTERM)
        assert server.process.poll() == 0 and (server.directory / "dump.rdb").exists()


@pytest.mark.parametrize("disposition", [signal.SIG_DFL, signal.SIG_IGN], ids=["terminal", "nohup"])
def test_sighup_stops_a_cluster_gracefully_unless_it_was_ignored(disposition):
    command = [*COMMAND, "up", "--nodes", "1", "--port", "0"]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, text=True, preexec_fn=lambda: signal.signal(signal.SIGHUP, disposition)
    ) as up:
        try:
            assert any(READY in line for line in up.stdout)
            up.send_signal(signal.SIGHUP)
            if disposition == signal.SIG_IGN:
                with pytest.raises(subprocess.TimeoutExpired):
                    up.wait(1)
            else:
                up.wait(60)
        finally:
            up.terminate()
        assert "All nodes have stopped." in up.stdout.read() and up.wait() == 0


# Log rotation ---------------------------------------------------------------------------------------------------------


@both_servers
@pytest.mark.parametrize("method", ["rename", "rename and create", "delete", "truncate"])
def test_log_follows_a_rotation_without_a_signal(kind, method, tmp_path):
    with start(kind, tmp_path, "--logfile", "n.log") as server:
        log = server.directory / "n.log"
        if method == "truncate":
            os.truncate(log, 0)
        elif method == "delete":
            log.unlink()
        else:
            log.rename(log.with_suffix(".1"))
        if method == "rename and create":
            log.touch()
        server.client.save()
        text = log.read_text()
        assert "DB saved on disk" in text and "is starting" not in text and "\0" not in text


def test_old_log_is_kept_until_a_new_one_can_be_opened_and_crashes_follow(tmp_path):
    with start("hashslot", tmp_path, "--logfile", "n.log") as server:
        log = server.directory / "n.log"
        rotated = log.rename(log.with_suffix(".1"))
        log.mkdir()
        assert server.client.save() and "DB saved on disk" in rotated.read_text()
        log.rmdir()
        server.client.save()
        server.kill(signal.SIGSEGV)
        server.process.wait(20)
        assert "Segmentation fault" in log.read_text()


# Relative paths -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("dir_line", "options"),
    [("dir data", []), ("", ["--dir", "data"]), ("", ["--dir data"])],
    ids=["file", "option", "joined option"],
)
def test_relative_paths_keep_their_meaning_across_a_restart(tmp_path, dir_line, options):
    port, data = free_port(), tmp_path / "data"
    data.mkdir()
    (tmp_path / "before.conf").write_text("maxclients 77\n")
    (data / "users.acl").write_text("user ann on nopass +get\n")
    (tmp_path / "n.conf").write_text(
        f"include before.conf\n{dir_line}\nport {port}\nenable-debug-command yes\nsave 3600 1\n"
        "pidfile n.pid\naclfile users.acl\nlogfile n.log\n"
    )
    with ServerRun("hashslot", tmp_path, "n.conf", *options) as run, client_of(port) as client:
        until(lambda: client.set("a", 1), "ready", 60)
        client.config_set("timeout", 500)
        restart(client)
        assert client.get("a") == b"1" and "ann" in client.acl_users()
        assert client.config_get("dir", "timeout", "maxclients") == {"dir": str(data), "timeout": "500", "maxclients": "77"}
        assert client.info("server")["config_file"] == str(tmp_path / "n.conf")
        assert int((data / "n.pid").read_text()) == run.process.pid
        assert (data / "n.log").read_text().count("is starting") == 2
        assert run.stop() == 0
    assert {path.name for path in data.iterdir()} == {"dump.rdb", "n.log", "users.acl"}


@both_servers
def test_relative_paths_follow_config_set_dir(kind, tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    for directory in (old, new):
        directory.mkdir()
    (old / "users.acl").touch()
    options = ["--logfile", "n.log", "--aclfile", "users.acl", "--enable-protected-configs", "yes"]
    with start(kind, old, *options, "--pidfile", "n.pid", "--unixsocket", "n.sock", in_place=True) as server:
        server.client.config_set("dir", "../new")
        assert server.client.save() and server.client.acl_save()
        assert {path.name for path in new.iterdir()} == {"dump.rdb", "n.log", "users.acl"}
        server.kill(signal.SIGTERM)
    if kind == "hashslot":  # Redis looks for these in the new directory, and leaves them behind.
        assert not (old / "n.pid").exists() and not (old / "n.sock").exists()


@both_servers
def test_node_keeps_its_identity_after_config_set_dir(kind, tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    for directory in (old, new):
        directory.mkdir()
    options = ["--cluster-enabled", "yes", "--enable-protected-configs", "yes"]
    with start(kind, old, *options, in_place=True) as server:
        node_id = server.execute("CLUSTER", "MYID")
        server.client.config_set("dir", str(new))
        server.execute("CLUSTER", "SAVECONFIG")
    with start(kind, new, *options, in_place=True) as server:
        assert server.execute("CLUSTER", "MYID") == node_id


@pytest.mark.parametrize("setting", ["--cluster-enabled", "--appendonly"])
def test_locks_move_with_config_set_dir(setting, tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    for directory in (old, new):
        directory.mkdir()
    options = [setting, "yes", "--enable-protected-configs", "yes"]
    with start("hashslot", old, *options, in_place=True) as first:
        first.client.config_set("dir", str(new))
        with start("hashslot", old, *options, in_place=True) as second:
            with pytest.raises(redis.ResponseError, match=r"different node|another server"):
                second.client.config_set("dir", str(new))
            assert second.client.config_get("dir") == {"dir": str(old)}


def test_cluster_finds_input_files_from_where_it_was_started(tmp_path, monkeypatch):
    ensure_certificates(tmp_path / "tls", ["127.0.0.1"])
    (tmp_path / "more.conf").write_text("maxclients 77\n")
    monkeypatch.chdir(tmp_path)
    files = {"tls-cert-file": "tls/node.crt", "tls-key-file": "tls/node.key", "tls-ca-cert-file": "tls/ca.crt"}
    with Cluster(nodes=1, tls=True, settings={"include": "more.conf", **files}) as cluster:
        settings = cluster.get_client().config_get("maxclients", "tls-key-file")
    assert settings == {"maxclients": "77", "tls-key-file": str(tmp_path / "tls" / "node.key")}


def test_restarted_node_still_ends_with_its_launcher(tmp_path):
    port = free_port()
    command = [*COMMAND, "up", "--nodes", "1", "--port", str(port), "--dir", tmp_path, "--enable-debug-command", "yes"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as up, client_of(port) as client:
        try:
            assert any(READY in line for line in up.stdout)
            restart(client)
            pid = client.info("server")["process_id"]
        finally:
            up.kill()
    try:
        until(lambda: not is_alive(pid), "ended")
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


# Permissions and pipes ------------------------------------------------------------------------------------------------


@both_servers
def test_files_follow_the_umask(kind, tmp_path):
    users, port = tmp_path / "users.acl", free_port()
    users.touch(0o600)
    options = ["--port", str(port), "--aclfile", str(users), "--cluster-enabled", "yes", "--appendonly", "yes"]
    options += ["--cluster-port", str(free_port()), "--bind", "127.0.0.1"]
    with subprocess.Popen(
        [*program(kind), *options, "--dir", str(tmp_path)], stdout=subprocess.DEVNULL, cwd=ROOT, umask=0o077
    ) as server:
        try:
            until(lambda: client_of(port).acl_save() and client_of(port).save(), "saved")
        finally:
            server.terminate()
    assert {"nodes.conf", "appendonly.aof.manifest", "dump.rdb"} <= {path.name for path in tmp_path.rglob("*")}
    assert [path.name for path in tmp_path.rglob("*") if path.stat().st_mode & 0o077] == []


def test_acl_save_keeps_the_permissions_of_its_file(tmp_path):
    (users := tmp_path / "users.acl").touch()
    users.chmod(0o640)
    assert Harness(settings={"aclfile": str(users)}).run("ACL", "SAVE") == "OK"
    assert users.stat().st_mode & 0o777 == 0o640 and users.read_text().startswith("user default")


@both_servers
def test_server_is_silent_about_a_closed_log_pipe(kind, tmp_path):
    port = free_port()
    command = [*program(kind), "--port", str(port), "--bind", "127.0.0.1", "--dir", str(tmp_path)]
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, cwd=ROOT, env=environment) as server:
        try:
            assert any(b"Ready to accept" in line for line in server.stdout)
            server.stdout.close()
            assert client_of(port).save()
        finally:
            server.terminate()
        assert (server.stderr.read(), server.wait()) == (b"", 0)
