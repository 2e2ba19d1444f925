"""The socket on which the launcher of `hashslot up` receives requests."""

import json
import os
import socket
import stat
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from hashslot.local.channels import SOCKET_FILE, SocketChannel
from hashslot.local.errors import LauncherExited, LaunchError
from hashslot.local.remote_control.launcher_client import LauncherClient
from hashslot.local.remote_control.messages import LauncherCommand, LauncherReply
from hashslot.local.supervisor import NodeSupervisor, SupervisedProcess, answer_request
from tests.support.processes.polling import until

pytestmark = [pytest.mark.real, pytest.mark.skipif(os.name != "posix", reason="needs Unix sockets")]


@pytest.fixture(params=["data", "d" * 200], ids=["short path", "long path"])
def directory(request, tmp_path):
    (path := tmp_path / request.param).mkdir()
    return path


@pytest.fixture
def supervisor(directory):
    supervisor = NodeSupervisor((SupervisedProcess("h:1", ""),), str(directory), True, 0)
    supervisor.channel = SocketChannel.open(str(directory))
    yield supervisor
    supervisor.shut_down()


def ask(supervisor, directory, request):
    with ThreadPoolExecutor(1) as pool:
        reply = pool.submit(LauncherClient.connect(directory).execute, request, LauncherReply)
        supervisor.wait(30, supervisor.execute_aloud)
        return reply.result()


def test_client_reaches_the_launcher_by_its_directory(supervisor, directory):
    assert ask(supervisor, directory, LauncherCommand("status")) == LauncherReply(os.getpid(), {"h:1": 0})


def test_reply_knows_of_an_exit_since_the_last_check(supervisor, directory):
    (node,) = supervisor.nodes
    node.spawn((["true"], {}))
    until(lambda: node.poll() is not None, "exited")
    assert ask(supervisor, directory, LauncherCommand("status")).pids == {"h:1": 0}
    node.process.stdin.close()


def test_program_that_cannot_start_is_reported_with_its_cause(supervisor, directory):
    request = LauncherCommand("start", "h:2", program=([str(directory / "missing")], {}), log="log", command="run")
    with pytest.raises(LaunchError, match="Cannot start node h:2: No such file"):
        ask(supervisor, directory, request)


def test_only_the_owner_may_connect_whatever_the_umask(directory):
    previous = os.umask(0)
    try:
        with closing(SocketChannel.open(str(directory))):
            assert stat.S_IMODE((directory / SOCKET_FILE).stat().st_mode) == 0o600
    finally:
        os.umask(previous)


def test_launcher_of_a_copy_leaves_the_socket_of_the_original_alone(supervisor, directory, tmp_path):
    subprocess.run(["cp", "-R", directory, tmp_path / "copy"], check=True)
    SocketChannel.open(str(tmp_path / "copy")).close()
    if (directory / SOCKET_FILE).is_symlink():
        supervisor.wait(30, supervisor.execute_aloud)  # The connection that has found it alive.
    assert ask(supervisor, directory, LauncherCommand("status")).pid == os.getpid()


def test_socket_of_a_killed_launcher_is_replaced_and_none_is_left(directory):
    os.close(SocketChannel.open(str(directory)).descriptor)
    stale = (directory / SOCKET_FILE).resolve()
    with closing(SocketChannel.open(str(directory))):
        current = (directory / SOCKET_FILE).resolve()
    assert not stale.exists() and not current.exists() and not any(directory.iterdir())
    with pytest.raises(LauncherExited):
        LauncherClient.connect(directory).execute(LauncherCommand("status"), LauncherReply)
    assert not any(directory.iterdir())


def test_request_of_a_client_that_has_given_up_is_not_carried_out(supervisor, directory):
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str((directory / SOCKET_FILE).resolve()))
        client.sendall(b'{"do": "remove", "node": "h:1"}\n')
    supervisor.wait(30, supervisor.execute_aloud)
    assert ask(supervisor, directory, LauncherCommand("status")).pids == {"h:1": 0}


@pytest.mark.parametrize(
    "line", [b"", b"\xff", b"[]", b"{}", b'{"do": "kill"}', b'{"do": "x", "node": "h:1"}', b'{"do": "start", "program": 1}']
)
def test_malformed_request_gets_an_error(line):
    supervisor = NodeSupervisor((SupervisedProcess("h:1", ""),), "", True, 0)
    assert json.loads(answer_request(supervisor.execute_aloud, line))["error"]
