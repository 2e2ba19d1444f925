"""The launcher when the system refuses to create a node's process."""

import errno
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from unittest.mock import patch

import pytest

from hashslot.changes.live_cluster import LiveCluster
from hashslot.local.errors import LaunchError
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.launcher import Launcher
from tests.support.processes.polling import until


@contextmanager
def refusing_processes(uses_fork):
    error = OSError(errno.EAGAIN, "Resource temporarily unavailable")
    with (
        patch("hashslot.local.launching.launcher.can_fork_without_exec", return_value=uses_fork),
        patch("os.fork" if uses_fork else "subprocess.Popen", side_effect=error),
    ):
        yield


@pytest.fixture
def launcher(tmp_path, monkeypatch):
    """A launcher with `--restart` whose one node has not started. It does not fork pytest."""
    monkeypatch.setattr("hashslot.local.launching.launcher.can_fork_without_exec", lambda: False)
    monkeypatch.setattr("hashslot.local.launching.launcher._RESTART_PAUSE_S", 0)
    launcher = Launcher(LaunchOptions(nodes=1, replicas=0, port=0, directory=tmp_path, restart=True))
    launcher.prepare()
    yield launcher
    launcher.shut_down()


@pytest.mark.parametrize("uses_fork", [True, False])
def test_error_names_the_cause_and_the_launcher_still_receives_signals(launcher, uses_fork):
    with refusing_processes(uses_fork), pytest.raises(LaunchError, match="Resource temporarily unavailable"):
        launcher.start_node(launcher.children[0])
    assert signal.SIGTERM not in signal.pthread_sigmask(signal.SIG_BLOCK, [])


def test_added_node_without_a_process_is_not_a_member(launcher):
    with refusing_processes(uses_fork=True), pytest.raises(LaunchError):
        launcher.add_node()
    assert [child.is_removed for child in launcher.children] == [False, True]


@pytest.mark.real
def test_restart_is_tried_again_until_it_succeeds(launcher):
    (child,) = launcher.children
    launcher.start_node(child)
    child.kill()
    with refusing_processes(uses_fork=True):
        until(lambda: "Trying again" in "".join(launcher.poll_nodes()), "a refused restart")
    assert launcher.has_live_nodes()
    assert launcher.poll_nodes() == [f"node {child.name} started again (pid {child.pid})"]
    assert launcher.wait_until_usable(print)


@pytest.mark.real
def test_second_command_learns_of_the_refusal_and_does_not_cancel_a_restart(launcher):
    launcher.finish_start()
    launcher.children[0].restart_at = 1.0
    with refusing_processes(uses_fork=True), ThreadPoolExecutor() as pool:
        command = pool.submit(LiveCluster(launcher.setup, None, sends_programs=False).complete, print)
        until(lambda: launcher.wait(0, launcher.execute_aloud) or command.done(), "a refused request")
        with pytest.raises(LaunchError, match="Resource temporarily unavailable"):
            command.result()
    assert "started again" in launcher.poll_nodes()[0]
