"""The launcher's channel, directly and through its asyncio wrapper."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from contextlib import closing

import psutil
import pytest

from hashslot.client.asynchronous import AsyncConnection
from hashslot.client.options import ConnectOptions
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.remote_control.fault_table import FaultOptions
from hashslot.local.remote_control.launcher_client import LauncherClient
from hashslot.local.remote_control.local_cluster import LocalCluster
from hashslot.local.remote_control.messages import LauncherCommand, LauncherReply, NotStarted
from tests.support.processes.launched import launch
from tests.support.processes.ports import find_free_port_range
from tests.support.tools import INSTALL, find, skip_or_fail

pytestmark = pytest.mark.real


@pytest.fixture
def valkey():
    return str(find("valkey") or skip_or_fail(INSTALL["valkey"]))


@pytest.mark.skipif(os.name != "posix", reason="needs SIGSTOP")
def test_cancelled_command_does_not_leave_its_reply_for_the_next():
    async def run():
        cluster = LocalCluster()
        try:
            await cluster.start(1, 0, 0, {})
            nodes = list(cluster.members)
            status = asyncio.create_task(cluster.observe())
            await asyncio.sleep(0)
            status.cancel()
            await cluster.inject("kill", nodes)
            assert cluster.nodes[0].pid == 0
            await cluster.inject("restart", nodes)
            assert await cluster.inject("pause", nodes) == [f"kill -STOP {cluster.nodes[0].pid}"]
        finally:
            await cluster.aclose()
        with pytest.raises(ProcessLookupError):
            os.kill(cluster.nodes[0].pid, 0)

    asyncio.run(run())


def test_connection_serves_its_first_request_after_a_restart():
    async def run():
        cluster = LocalCluster()
        try:
            with closing(AsyncConnection(await cluster.start(1, 0, 0, {}), ConnectOptions())) as connection:
                cluster.settings["maxclients"] = "100"  # The restart then waits until the node responds.
                await connection.execute([("PING",)], 30)
                await cluster.inject("restart", list(cluster.members))
                assert not connection.is_open
                assert await connection.execute([("ECHO", "again")], 30) == b"again"
        finally:
            await cluster.aclose()

    asyncio.run(run())


def test_each_of_two_simultaneous_heals_returns_once_the_node_answers():
    async def run():
        cluster = LocalCluster()

        async def heal_and_ping(address):
            await cluster.heal()
            with closing(AsyncConnection(address, ConnectOptions())) as connection:
                return await connection.execute([("ECHO", "again")], 30)

        try:
            address = await cluster.start(1, 0, 0, {})
            cluster.settings["maxclients"] = "100"  # The restart then waits until the node responds.
            await cluster.inject("kill", list(cluster.members))
            assert await asyncio.gather(heal_and_ping(address), heal_and_ping(address)) == [b"again"] * 2
        finally:
            await cluster.aclose()

    asyncio.run(run())


def test_heal_says_that_a_node_has_exited_because_its_port_is_taken():
    async def run():
        cluster = LocalCluster()
        try:
            address = await cluster.start(1, 0, 0, {})
            cluster.settings["maxclients"] = "100"  # The restart then waits until the node responds.
            await cluster.inject("kill", list(cluster.members))
            async with await asyncio.start_server(lambda _, writer: writer.close(), *address):
                with pytest.raises(NotStarted, match="no other program uses its port"):
                    await cluster.heal()
            await cluster.heal()
            assert cluster.describe_faults()["killed"] == []
        finally:
            await cluster.aclose()

    asyncio.run(run())


@pytest.mark.skipif(os.name != "posix", reason="needs a shell")
def test_printed_commands_work_in_a_shell_and_are_observed():
    async def run():
        cluster = LocalCluster()

        async def run_in_shell(commands, **expected):
            script = "\n".join([f'hashslot() {{ "{sys.executable}" -m hashslot "$@"; }}', *commands])
            subprocess.run(["bash", "-ec", script], check=True, timeout=60)
            async with asyncio.timeout(60):
                while {kind: nodes for kind, nodes in cluster.describe_faults().items() if nodes} != expected:
                    await cluster.observe()

        try:
            await cluster.start(1, 0, 0, {})
            nodes = list(cluster.members)
            partition = await cluster.inject("partition", nodes, FaultOptions(clients=True))
            heal = await cluster.heal()
            await run_in_shell(partition, partitioned=nodes)
            await run_in_shell(heal)
            _, start = await cluster.inject("restart", nodes)
            await run_in_shell([f"kill -9 {cluster.nodes[0].pid}"], killed=nodes)
            await run_in_shell([start])
            pid = cluster.nodes[0].pid
            await run_in_shell([f"kill -STOP {pid}"], paused=nodes)
            assert await cluster.heal() == [f"kill -CONT {pid}"]
        finally:
            await cluster.aclose()

    asyncio.run(run())


def test_added_node_skips_a_port_whose_bus_port_is_in_use():
    port = find_free_port_range(3)
    with launch(nodes=1, port=port) as processes, socket.create_server(("127.0.0.1", port + 10_001)):
        assert processes.order("add").nodes[-1].port == port + 2


def test_launcher_takes_a_password_that_is_not_utf_8_and_survives_an_unknown_command():
    with launch(nodes=1, options=["--requirepass", "\udcff"]) as processes:
        assert processes.details.password == "\udcff"
        (started,) = processes.nodes
        with pytest.raises(NotStarted, match="Unknown control command"):
            processes.order("explode", started)
        (killed,) = processes.order("kill", started).nodes
        assert (killed.id, killed.port, killed.pid) == (started.id, started.port, 0)


@pytest.mark.skipif(os.name != "posix", reason="needs a signal mask")
def test_launcher_survives_ctrl_c_before_its_imports():
    others = set(psutil.Process().children())
    with closing(LauncherClient.spawn()) as launcher:
        (process,) = set(psutil.Process().children()) - others
        process.send_signal(signal.SIGINT)
        assert launcher.execute(LauncherCommand("launch", plan=LaunchOptions(nodes=1)), LauncherReply).pid == process.pid


def test_other_server_is_killed_and_started_by_the_same_requests(valkey):
    with launch(nodes=2, program=valkey) as processes:
        first, second = processes.nodes
        processes.kill(first)
        assert "valkey-server" in processes.restart(first)
        pids = [node.pid for node in processes.nodes]
        assert pids[0] not in (0, first.pid) and pids[1] == second.pid and first.id != second.id
    assert not any(map(psutil.pid_exists, pids))


def test_other_server_explains_a_setting_that_it_rejects(valkey):
    with (
        pytest.raises(NotStarted, match=r"did not start: .*no-such"),
        launch(program=valkey, options=["--no-such", "1"]),
    ):
        pass
