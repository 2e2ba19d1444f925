"""The launcher's channel, directly and through its asyncio wrapper."""

import asyncio
import os
import signal
from contextlib import closing

import pytest

from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.remote_control.launcher_process import LauncherProcess
from hashslot.local.remote_control.local_cluster import LocalCluster
from hashslot.local.remote_control.messages import LauncherCommand, NotStarted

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


def test_launcher_takes_a_password_that_is_not_utf_8_and_survives_an_unknown_command():
    with closing(LauncherProcess(LaunchOptions(nodes=1, options=["--requirepass", "\udcff"]))) as launcher:
        started = launcher.start()
        assert started.password == "\udcff"
        with pytest.raises(NotStarted, match="Unknown control command"):
            launcher.execute(LauncherCommand("explode", 0))
        (killed,) = launcher.execute(LauncherCommand("kill", 0)).nodes
        assert (killed.id, killed.port, killed.pid) == (started.nodes[0].id, started.nodes[0].port, 0)


@pytest.mark.skipif(os.name != "posix", reason="needs a signal mask")
@pytest.mark.parametrize("program", ["", "valkey-server"])
def test_launcher_survives_ctrl_c_before_its_imports(program):
    with closing(LauncherProcess(LaunchOptions(), program)) as launcher:
        launcher._process.send_signal(signal.SIGINT)
    assert launcher._process.returncode == 0
