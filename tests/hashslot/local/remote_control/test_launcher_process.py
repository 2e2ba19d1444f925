"""The launcher's channel, through its asyncio wrapper and its released names."""

import asyncio
import os
import signal
from contextlib import closing

import pytest

from hashslot.directed import NotStarted, Process
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.remote_control.launcher_process import LauncherProcess
from hashslot.local.remote_control.local_cluster import LocalCluster

pytestmark = pytest.mark.real


@pytest.mark.skipif(os.name != "posix", reason="needs SIGSTOP")
def test_cancelled_command_does_not_leave_its_reply_for_the_next():
    async def run():
        cluster = LocalCluster()
        try:
            _, port = await cluster.start(1, 0, 0, {})
            status = asyncio.create_task(cluster.refresh_nodes())
            await asyncio.sleep(0)
            status.cancel()
            await cluster.kill(port)
            assert cluster.nodes[0].pid == 0
            await cluster.restart(port)
            assert await cluster.pause(port) == f"kill -STOP {cluster.nodes[0].pid}"
        finally:
            await cluster.close()
        with pytest.raises(ProcessLookupError):
            os.kill(cluster.nodes[0].pid, 0)

    asyncio.run(run())


def test_released_client_returns_dicts_even_with_a_password_that_is_not_utf_8():
    with closing(Process(nodes=1, options=["--requirepass", "\udcff"])) as launcher:
        (node,) = launcher.nodes()
        assert node.keys() == {"id", "host", "port", "pid", "zone"} and launcher.details["password"] == "\udcff"
        with pytest.raises(NotStarted, match="Unknown control command"):
            launcher.order("explode")
        assert launcher.order("kill") == [node | {"pid": 0}]


@pytest.mark.skipif(os.name != "posix", reason="needs a signal mask")
@pytest.mark.parametrize("program", ["", "valkey-server"])
def test_launcher_survives_ctrl_c_before_its_imports(program):
    with closing(LauncherProcess(LaunchOptions(), program)) as launcher:
        launcher._process.send_signal(signal.SIGINT)
    assert launcher._process.returncode == 0
