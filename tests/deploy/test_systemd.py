"""The systemd unit is valid, and its commands behave as it assumes. The test takes the part of systemd."""

import configparser
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from redis.cluster import RedisCluster

from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range, is_listening
from tests.support.processes.server_run import client_of
from tests.support.processes.up import is_alive
from tests.support.tools import ROOT, skip_or_fail

pytestmark = pytest.mark.real
UNITS = {
    path.name: path.read_text().replace("/opt/hashslot/bin", str(Path(sys.executable).parent))
    for path in (ROOT / "deploy/systemd").iterdir()
}


def read_service(directory, name="hashslot.service"):
    parser = configparser.ConfigParser(interpolation=None)
    parser.read_string(UNITS[name].replace("${STATE_DIRECTORY}", str(directory)))
    return parser["Service"]


def test_systemd_accepts_the_units_without_a_remark(tmp_path):
    if not shutil.which("systemd-analyze"):
        skip_or_fail("systemd-analyze is missing: apt-get install systemd")
    for name, text in UNITS.items():
        (tmp_path / name).write_text(text)
    result = subprocess.run(["systemd-analyze", "verify", *tmp_path.iterdir()], capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout + result.stderr) == (0, "")


def test_service_notifies_when_it_serves_and_survives_a_reload_a_stop_and_a_crash(tmp_path, monkeypatch):
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    service, port = read_service(tmp_path / "state"), find_free_port_range(6)
    start = [*shlex.split(service["ExecStart"]), "--port", str(port)]

    @contextmanager
    def run_service():
        (path := tmp_path / "notify").unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.bind(str(path))
            manager.settimeout(60)
            with subprocess.Popen(start, env=os.environ | {"NOTIFY_SOCKET": str(path)}) as process:
                try:
                    assert manager.recv(100) == b"READY=1\n"
                    with RedisCluster(host="127.0.0.1", port=port) as client:
                        yield process, client
                finally:
                    process.terminate()

    with run_service() as (process, client):
        assert client.incr("starts") == 1
        with client_of(port + 3) as replica:
            pid = replica.info("server")["process_id"]
        os.kill(pid, signal.SIGSTOP)
        shutil.rmtree(tmp_path / "state" / str(port + 3))
        os.kill(pid, signal.SIGKILL)
        until(lambda: not is_alive(pid), "ended")
        with client_of(port + 1) as primary:
            pid = primary.info("server")["process_id"]
        subprocess.run(shlex.split(service["ExecReload"]), check=True)
        assert is_listening(port + 3) and not is_alive(pid)
    assert process.returncode == 0 and not any(is_listening(port + node) for node in range(6))
    with run_service() as (process, client):
        assert client.incr("starts") == 2
        backup = read_service(tmp_path / "backups", "hashslot-backup.service")["ExecStart"]
        subprocess.run(shlex.split(backup.replace("/var/lib/hashslot", str(tmp_path / "state"))), check=True)
        assert len(list(tmp_path.glob("backups/*/manifest.json"))) == 1
        process.kill()
    with run_service() as (process, client):
        assert client.incr("starts") == 3
    until(lambda: not any(is_listening(port + node) for node in range(6)), "stopped")
    with socket.create_server(("127.0.0.1", port + 4)):
        status = subprocess.run(start, env=os.environ | {"NOTIFY_SOCKET": str(tmp_path / "notify")}, check=False).returncode
        assert status not in (0, int(service["RestartPreventExitStatus"]))
    (tmp_path / "state" / "cluster.json").write_text("{")
    assert subprocess.run(start, check=False).returncode == int(service["RestartPreventExitStatus"])
