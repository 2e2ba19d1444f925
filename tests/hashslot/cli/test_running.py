"""`hashslot status`, `logs` and `down`, a second `up`, and the spellings and hints that the commands share."""

import fcntl
import json
import os
import pwd
import signal
import subprocess
import sys
from types import SimpleNamespace

import pytest
import redis
from click.testing import CliRunner

from hashslot.cli.main import main
from hashslot.local.launching.cluster_dir import ClusterManifest, read_manifest, write_manifest
from hashslot.local.records.run_directory import list_run_files, open_run_directory
from hashslot.node.base.hidden_passwords import mask_passwords
from tests.support.processes.forked import fork
from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range, free_port, is_listening


def run(*arguments, status=0):
    result = CliRunner().invoke(main, list(map(str, arguments)), catch_exceptions=False)
    assert result.exit_code == status, result.output
    return result.stderr if status == 2 else result.stdout


def list_running(*options):
    return json.loads(run("status", "--json", *options))


@pytest.fixture(autouse=True)
def run_directory(tmp_path, monkeypatch):
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    yield tmp_path / "run"
    run("down", "--all")


@pytest.mark.real
@pytest.mark.filterwarnings("ignore:subprocess .* is still running")
def test_detached_cluster_is_listed_recognized_and_reached_by_its_url(tmp_path, run_directory):
    assert "Nothing is running" in run("status")
    command = ["up", "--detach", "--port", 0, "--dir", tmp_path / "data", "--shards", 1, "--replicas", 1, "--tls"]
    command += ["--setting", "requirepass=se@cret", "--repl-diskless-sync-delay", 0]
    up = json.loads(run(*command, "--json"))
    url, (_, replica) = up["url"].replace("//", "//default:se%40cret@"), up["nodes"]
    (entry,) = list_running(url)
    assert (entry["url"], entry["health"], entry["directory"]) == (up["url"], "healthy", str(tmp_path / "data"))
    assert [each["health"] for each in list_running()] == ["healthy"]
    assert not any(b"se@cret" in path.read_bytes() for path in run_directory.rglob("*") if path.is_file())

    assert "already running with these options" in run(*command)
    assert json.loads(run(*command, "--json")) == up
    assert f"stop it with `hashslot down {up['url']}`" in run(*command, "--maxclients", 50, status=2)

    node_url = f"rediss://127.0.0.1:{replica['port']}"
    assert "Dry run" in run("cluster", "failover", url, node_url, "-n", "--cacert", up["tls"]["cacert"], "--timeout", "1min")
    assert {line.split()[0] for line in run("logs").splitlines()} == {"up", str(up["port"]), str(replica["port"])}
    assert run("logs", "--node", replica["port"], "-n", 1).startswith(f"{replica['pid']}:S")

    os.kill(replica["pid"], signal.SIGKILL)
    until(lambda: "killed by SIGKILL" in run("logs"), "the exit is logged")
    next(run_directory.glob("*.running")).unlink()  # As if its launcher had died.
    assert f"no answer from 127.0.0.1:{replica['port']}" in run("status", url, status=1)
    repaired = json.loads(run(*command, "--json"))
    assert (repaired["health"], repaired["pid"], repaired.keys()) == ("healthy", up["pid"], up.keys())
    assert "No such cluster" in run("down", f"127.0.0.2:{up['port']}")
    assert "Stopped" in run("down", up["url"]) and list_running() == []


@pytest.mark.real
@pytest.mark.filterwarnings("ignore:subprocess .* is still running")
def test_second_up_fails_if_a_temporary_cluster_is_degraded():
    command = ["up", "--detach", "--shards", 1, "--replicas", 1, "--port", find_free_port_range(2)]
    os.kill(json.loads(run(*command, "--json"))["nodes"][1]["pid"], signal.SIGKILL)
    until(lambda: "killed by SIGKILL" in run("logs"), "the exit is logged")
    assert "but is degraded" in run(*command, status=2)


@pytest.mark.real
@pytest.mark.filterwarnings("ignore:subprocess .* is still running")
def test_second_up_fails_if_an_included_file_has_changed(tmp_path):
    (config := tmp_path / "redis.conf").write_text("requirepass one\nsearch-workers 4\n")
    command = ["up", "--detach", "--standalone", "--port", free_port(), "--include", config]
    assert "--help-settings): search-workers" in run(*command)
    assert "with these options" in run(*command)
    config.write_text("requirepass two\nsearch-workers 4\n")
    assert "hashslot down" in run(*command, status=2)


def test_data_directory_inside_the_run_directory_is_not_removed_as_stale(run_directory):
    assert list_running() == []
    (data := run_directory / "data").mkdir()
    write_manifest(data, ClusterManifest(1, 0, 7000, "127.0.0.1"))
    (data / "up.log").touch()
    assert list_running() == [] and read_manifest(data)


def test_ended_cluster_is_removed_although_another_command_is_testing_its_lock(run_directory):
    assert list_running() == []
    (ended := run_directory / "ended").mkdir()
    (ended / "cluster.json").write_text('{"pid": null}')
    (ended / "up.log").touch()
    with open(ended / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
        assert list_running() == [] and not ended.exists()


@pytest.mark.real
@pytest.mark.parametrize("command", [["node", "--logfile", "my.log"], ["up", "--standalone"]])
def test_foreground_server_is_listed_until_it_is_killed_and_down_spares_it(command, tmp_path, run_directory):
    port = free_port()
    arguments = [*command, "--port", str(port), "--setting", "maxclients=50"]
    process = fork(arguments, tmp_path / "out", tmp_path, HASHSLOT_RUN_DIR=str(run_directory), TMPDIR=str(tmp_path))
    try:
        until(lambda: [(each["kind"], each["health"]) for each in list_running()] == [("server", "healthy")], "it is listed")
        with redis.Redis(port=port) as client:
            assert client.config_get("maxclients") == {"maxclients": "50"}
        assert "Ready to accept" in run("logs", port)
        assert f"kill {process.pid}" in run("down", "--all") and is_listening(port)
    finally:
        process.kill()
        process.wait(20)
    assert list_running() == [] and not any(run_directory.iterdir())
    run("status", port, status=1)


@pytest.mark.parametrize(
    ("command", "hint"),
    [
        ("up redis.conf", "--include redis.conf"),
        ("up shards=3", "--shards 3"),
        ("up --setting maxmemori=1mb", "--maxmemory?"),
        ("up --setting port=1", "Use --port"),
        ("verify --shards 3 --nodes 6", "not both"),
        ("verify --maxmemori 1mb", "--maxmemory?"),
        ("verify --maxmemory", "has no value"),
        ("verify --port 1", "hashslot up --port"),
        ("lab --tag {a}*", "keys of a log"),
        ("lab missing.log", "no such file"),
        ("simulate failover --node-timeout 1s", "node-timeout=VALUE"),
        ("simulate failover --jbos 2", "--jobs"),
        ("simulate failover --shards 0", "at least one shard"),
        ("node --setting=maxmemory", "has no value"),
        ("verify --timeout inf", "too long"),
        ("lab --replay /dev/null --maxmemory 1mb", "--setting is ignored"),
        ("status redis://:p@ss/word@127.0.0.1:1", "percent-encoded"),
        ("logs", "hashslot status"),
    ],
)
def test_mistake_gets_a_hint(command, hint):
    assert hint in run(*command.split(), status=2)


def test_simulated_shards_include_their_replicas():
    assert "nodes=8 replicas=1" in run("simulate", "failover", "--shards", 4)
    assert "nodes=4" in run("simulate", "hot-key", "shards=4", "skew=1", "cure=none", "keys=10")


def test_simulated_shards_can_be_compared_with_different_numbers_of_replicas():
    output = run("simulate", "failover", "--shards", 3, "--replicas", "1,2")
    assert "shards=3" in output
    main_table = output.partition("\n\n")[0]
    assert [line.split()[0] for line in main_table.splitlines() if line[:1].isdigit() and "|" in line] == ["1", "2"]


@pytest.mark.parametrize("text", ["rediss://u:{}@db:1", "of=redis://:{}@db", "requirepass={}", "--setting=masterauth {}"])
def test_password_in_a_url_or_setting_is_hidden_from_the_process_list(text):
    assert mask_passwords([text.format("se@cret")]) == [text.format("PASSWORD")]


@pytest.mark.real
@pytest.mark.filterwarnings("ignore:subprocess .* is still running")
def test_cluster_that_another_environment_recorded_in_the_temporary_directory_is_found(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / f"hashslot.run.{os.getuid()}"))
        url = json.loads(run("up", "--detach", "--standalone", "--port", free_port(), "--json"))["url"]
        patch.delenv("HASHSLOT_RUN_DIR")
        patch.setattr(pwd, "getpwuid", lambda _: SimpleNamespace(pw_dir=str(tmp_path), pw_shell="/bin/sh"))
        for name in ("HOME", "TMPDIR"):
            patch.setenv(name, str(tmp_path))
        try:
            assert "healthy" in run("status", url) and "Ready to accept" in run("logs", url)
        finally:
            assert "Stopped" in run("down", url)


@pytest.mark.parametrize("other_home", ["", "missing", "volume"])
def test_run_directory_is_in_the_home_and_is_found_under_another_home(tmp_path, monkeypatch, other_home):
    (volume := tmp_path / "volume").mkdir()
    with monkeypatch.context() as patch:
        patch.delenv("HASHSLOT_RUN_DIR")
        patch.setattr(pwd, "getpwuid", lambda _: SimpleNamespace(pw_dir=str(tmp_path), pw_shell="/bin/sh"))
        patch.setenv("TMPDIR", str(tmp_path))
        patch.setenv("HOME", str(tmp_path))
        (record := open_run_directory() / "record").touch()
        assert record.parent.parent == tmp_path / ".local/state/hashslot"
        patch.setenv("HOME", other_home and str(tmp_path / other_home))
        assert open_run_directory() == tmp_path / f"hashslot.run.{os.getuid()}"
        assert record in list_run_files() and not any(volume.iterdir())


def test_run_directory_of_a_service_account_is_not_in_its_data_volume(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.delenv("HASHSLOT_RUN_DIR")
        patch.setattr(pwd, "getpwuid", lambda _: SimpleNamespace(pw_dir=str(tmp_path), pw_shell="/usr/sbin/nologin"))
        patch.setenv("TMPDIR", str(tmp_path))
        patch.setenv("HOME", str(tmp_path))
        assert open_run_directory() == tmp_path / f"hashslot.run.{os.getuid()}"


def test_files_of_a_cluster_whose_lock_was_deleted_are_kept(run_directory):
    (cluster := run_directory / "cluster").mkdir(parents=True)
    (cluster / "cluster.json").write_text('{"pid": null}')
    (cluster / "up.log").touch()
    assert list_running() == [] and cluster.exists()


@pytest.mark.real
def test_detached_server_keeps_no_file_or_session_of_its_caller():
    reader, writer = os.pipe()
    command = [sys.executable, "-m", "hashslot", "up", "--detach", "--standalone", "--port", "0", "--json"]
    pid = json.loads(subprocess.check_output(command, pass_fds=[writer], stderr=subprocess.PIPE))["pid"]
    os.close(writer)
    os.set_blocking(reader, False)
    with open(reader, "rb") as pipe:
        assert pipe.read() == b""
    assert os.getsid(pid) == pid
    assert len(list_running()) == 1


@pytest.mark.real
@pytest.mark.parametrize("closed", ["<&-", "<&- >&- 2>&-"])
def test_server_that_was_detached_with_closed_streams_is_stopped_by_down(closed):
    port = free_port()
    subprocess.check_call(["sh", "-c", f'"$0" -m hashslot up --detach --standalone --port {port} {closed}', sys.executable])
    assert "Stopped" in run("down", "--port", port)
    assert not is_listening(port)
