"""A local cluster that the lab, `experiment` and `verify` start and inject faults into. Performs I/O: pipes and sockets.

The nodes are forked by a separate launcher process (`control.py`), so that the caller can use threads and an event loop.
Unlike in the test API, failures are not announced to the other nodes: they detect them as in production.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from hashslot.client.asynchronous import (
    AsyncConnection,
    AsyncConnectionPool,
    ConnectionClosedError,
    NoReplyError,
    NotConnectedError,
)
from hashslot.client.defaults import AUTH_VARIABLES
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address, NodeReplyError, parse_info_fields
from hashslot.client.waiting import Deadline, wait_until_async
from hashslot.local.launching.children import SECRET_FILE
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.node_options import format_arguments
from hashslot.local.remote_control.fault_table import FAULTS, FaultOptions
from hashslot.local.remote_control.faults import FaultReport, FaultRequest
from hashslot.local.remote_control.launcher_client import LauncherClient
from hashslot.local.remote_control.messages import NodeHandle, NotStarted
from hashslot.local.remote_control.node_processes import NodeProcesses
from hashslot.local.remote_control.server_programs import HASHSLOT, ServerProgram
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.text.terminal import format_command

REQUEST_TIMEOUT_S = 5.0
_START_TIMEOUT_S = 30.0
_DEFAULT_SETTINGS = {"cluster-node-timeout": "2000"}
"""Failovers finish within seconds."""
_HASHSLOT_SETTINGS = {"enable-rehearse-command": "yes"}
"""Partitions can be injected."""


class LocalCluster(NodeProcesses):
    """A cluster of local processes, which stops when `aclose` is called or this process exits.

    Nodes are given by their IDs. A method that changes something returns the equivalent shell commands. It raises NotStarted
    if the launcher fails or has exited, and NoReplyError or NodeReplyError if a running node does.

    Attributes:
        faults: The active partitions, lags and delays. After a direct change, call `update_nodes`.
        members: The address of each member. The caller keeps it current, and may include nodes that were started elsewhere.
        settings: The settings that `update_nodes` keeps equal on all nodes, and with which nodes restart.
    """

    def __init__(self, server: ServerProgram = HASHSLOT, access: ConnectOptions | None = None) -> None:
        """Create a handle for a local cluster of `server` that is not running yet. `access` has the clients' login."""
        super().__init__()
        self.server = server
        self._access = access or ConnectOptions()
        self._connections = AsyncConnectionPool(self._access)
        self._changing = asyncio.Lock()
        """Held while nodes are changed or observed, so that neither can overtake the other."""
        self._reviving: set[str] = set()
        """The nodes that have been started or resumed, and still lack their faults and settings."""
        self.members: dict[str, Address] = {}
        self.settings: dict[str, str] = {}

    async def start(
        self, count: int, replicas: int | None, port: int, settings: Mapping[str, str], zones: int | None = None
    ) -> tuple[str, int]:
        """Start a local cluster of `count` nodes, wait until it is usable, and return the first node's host and port.

        `replicas` is the number per primary (None for the default), `port` is the first node's port (0 for free ports),
        and `settings` are redis.conf settings for all nodes. Each shard is spread over `zones` availability zones.
        Redis and Valkey always get free ports and no zones, and the caller must join them to a cluster.

        Raises: NotStarted if the nodes cannot be started.
        """
        own_settings = _HASHSLOT_SETTINGS if self.server.is_hashslot else self.server.required_settings
        options = format_arguments({**own_settings, **_DEFAULT_SETTINGS, **settings})
        plan = LaunchOptions(count, replicas, port, zones=zones, options=options, program=self.server.path)
        self.attach(LauncherClient.spawn())
        details = await asyncio.to_thread(self.order, "launch", plan=plan)
        if secret := details.secret:  # Injected faults spare the launcher's login.
            self._connections = AsyncConnectionPool(replace(self._access, user=CONTROL_USER, password=secret))
        self.members = {node.id: node.address for node in self.nodes}
        return self.nodes[0].address

    async def aclose(self) -> None:
        """Stop all nodes and wait for the launcher to exit. The launcher removes their files."""
        self._connections.close()
        await asyncio.to_thread(self.close)

    def find_node(self, node: str) -> NodeHandle | None:
        """Return the node with ID `node`, or None if it was not started here."""
        return next((handle for handle in self.nodes if handle.id == node), None)

    def _list_handles(self, nodes: Sequence[str]) -> list[NodeHandle]:
        """Return those of `nodes` that were started here, in the same order."""
        return list(filter(None, map(self.find_node, nodes)))

    def describe_faults(self) -> dict[str, Any]:
        """Return the members' faults as JSON data: the IDs of the "killed" and "paused" nodes, and the network faults."""
        handles = self._list_handles(list(self.members))
        return {
            "killed": [node.id for node in handles if not node.pid],
            "paused": [node.id for node in handles if self.is_paused(node)],
            **self.faults.describe(self.members),
        }

    # Faults -----------------------------------------------------------------------------------------------------------

    async def inject(self, name: str, nodes: Sequence[str], options: FaultOptions | None = None) -> list[str]:
        """Inject the fault `name` of `FAULTS` into `nodes`. A dead node gets no signal."""
        fault = FAULTS[name]
        async with self._changing:
            await asyncio.to_thread(self.refresh_nodes)
            handles = [node for node in self._list_handles(nodes) if node.pid or fault.record]
            if fault.record:
                fault.inject(self, handles, options)
                return await self._update_running_nodes()
            commands = await asyncio.to_thread(fault.inject, self, handles)
        return commands + await self._revive(nodes) if fault.revives else commands

    async def heal(self) -> list[str]:
        """End all network faults, resume the paused members and restart the dead ones."""
        async with self._changing:
            self.faults.heal()
            await asyncio.to_thread(self.refresh_nodes)
            commands = await self._update_running_nodes()
        return commands + await self._revive(list(self.members))

    async def _revive(self, nodes: Sequence[str]) -> list[str]:
        """Restart the dead `nodes`, resume the paused ones, and give them the current faults and settings.

        It also waits for those that another call is reviving, so that all of `nodes` answer afterwards.
        """
        commands = []
        async with self._changing:
            handles = self._list_handles(nodes)
            down = [node for node in handles if not node.pid or self.is_paused(node)]
            for node in down:
                if node.pid:
                    commands.append(await asyncio.to_thread(self.resume, node))
                else:
                    commands.append(await asyncio.to_thread(self.restart, node, format_arguments(self.settings)))
            self._reviving.update(node.id for node in down)
            awaited = [node for node in handles if node.id in self._reviving]
        try:
            for node in awaited:
                updates = await self._update_starting_node(node)
                if node.pid:  # A restarted node has its settings as options, and a shell could not reach it yet.
                    commands += updates
        finally:
            self._reviving.difference_update(node.id for node in down)
        return commands

    # Adding and removing nodes ----------------------------------------------------------------------------------------

    async def add_node(self, zone: str) -> tuple[NodeHandle, str]:
        """Start a node in `zone` that is not yet a member of the cluster. Return it and the shell command."""
        async with self._changing:
            command = (await asyncio.to_thread(self.order, "add", zone=zone)).command
            added = self.nodes[-1]
        await self._update_starting_node(added)
        return added, f"{command} &"

    async def remove_node(self, node: str) -> list[str]:
        """End the process of `node`, which has left the cluster, unless it was started elsewhere."""
        async with self._changing:
            handles = self._list_handles([node])
            for handle in handles:
                await asyncio.to_thread(self.order, "remove", handle)
        return [f"kill -9 {handle.pid}" for handle in handles if handle.pid]

    # Sending faults and settings to the nodes -------------------------------------------------------------------------

    def assume_settings(self, settings: Mapping[str, str]) -> None:
        """Begin to keep `settings`, which the nodes already have, equal on all of them."""
        self.settings = dict(settings)
        for node in self.members:
            self.faults.mark_applied(node, self._build_requests(node))

    async def update_nodes(self, settings: Mapping[str, str] | None = None) -> list[str]:
        """Add `settings` to those of all nodes, and send each running member the faults and settings that it lacks."""
        async with self._changing:
            self.settings.update(settings or {})
            await asyncio.to_thread(self.refresh_nodes)
            return await self._update_running_nodes()

    async def _update_running_nodes(self) -> list[str]:
        """Bring all running members up to date, even if one of them fails. The others follow when they are revived."""
        down = self._reviving | {node.id for node in self.nodes if not node.pid or self.is_paused(node)}
        updates = {node: self._update_node(node, address) for node, address in self.members.items() if node not in down}
        results = await asyncio.gather(*updates.values(), return_exceptions=True)
        commands: list[str] = []
        for node, result in zip(updates, results, strict=True):
            if not isinstance(result, BaseException):
                commands += result
            elif self.find_node(node) or not isinstance(result, NotConnectedError):  # Another's node may be dead.
                raise result
        return commands

    async def _update_starting_node(self, node: NodeHandle) -> list[str]:
        """Bring `node` up to date as soon as it responds, unless it is paused first."""
        commands: list[str] = []

        async def try_update() -> bool:
            """Update the node, and return whether the wait is over. Raises: NotStarted if the node has exited."""
            try:
                async with self._changing:
                    commands.extend(await self._update_node(node.id, node.address))
                return True
            except (NoReplyError, NodeReplyError) as error:
                is_starting = isinstance(error, NoReplyError) or str(error).startswith("LOADING")
                if not is_starting or deadline.has_passed:
                    raise
            await asyncio.to_thread(self.observe_processes)
            if not any(each.pid for each in self._list_handles([node.id])):
                raise NotStarted(
                    f"The node on port {node.address[1]} has exited while it started. If you have not killed it, "
                    "check that no other program uses its port."
                )
            return self.is_paused(node)

        deadline = Deadline(_START_TIMEOUT_S)
        await wait_until_async(try_update)
        return commands

    def _build_requests(self, node: str) -> list[FaultRequest]:
        """Return the requests that give `node` the current settings and its faults."""
        faults = self.faults.build_requests(node, self.members) if self.server.is_hashslot else []
        return [*_build_config_requests(self.settings), *faults]

    async def _update_node(self, node: str, address: Address) -> list[str]:
        """Send `node`, which listens at `address`, the settings and faults that it lacks."""
        client = format_command("hashslot", "cli", "-p", address[1])
        if not self.faults.is_serving_clients(node):  # Only the launcher's login gets through.
            secret_file = format_command(Path(self.details.directory, SECRET_FILE))
            client = f"{AUTH_VARIABLES[0]}=$(cat {secret_file}) {client} --user {CONTROL_USER}"
        with self.faults.track_requests(node, self._build_requests(node)) as missing:
            for reply in await self._send(node, address, missing) if missing else ():
                if isinstance(reply, NodeReplyError):
                    raise reply
        return [f"{client} {format_command(*request)}" for request in missing]

    async def _send(self, node: str, address: Address, requests: Sequence[FaultRequest]) -> list[Any]:
        """Send `requests` to `node`, and return the replies. A node that was started elsewhere gets the clients' login.

        The requests set or read a state, so they are sent once more if the node closes the connection.
        """
        with suppress(ConnectionClosedError):
            return await self._send_once(node, address, requests)
        return await self._send_once(node, address, requests)

    async def _send_once(self, node: str, address: Address, requests: Sequence[FaultRequest]) -> list[Any]:
        """Do the work of `_send`. Raises: NoReplyError."""
        if self.find_node(node):
            return await self._connections.get_connection(address).execute_all(requests, REQUEST_TIMEOUT_S)
        with closing(AsyncConnection(address, self._access, is_admin=True)) as connection:
            return await connection.execute_all(requests, REQUEST_TIMEOUT_S)

    # Learning what others have done -----------------------------------------------------------------------------------

    async def observe(self) -> None:
        """Make the records agree with the members' processes, faults and settings, which a shell may have changed.

        A killed node that another program has started is taken over. A setting changes once all running nodes agree on it.
        """
        async with self._changing:
            await asyncio.to_thread(self.observe_processes)
            skipped = self._reviving | {node.id for node in self.nodes if self.is_paused(node)}
            polls = {
                node: self._observe_node(node, address) for node, address in self.members.items() if node not in skipped
            }
            results = await asyncio.gather(*polls.values())
            states = {node: state for node, state in zip(polls, results, strict=True) if state is not None}
            self.faults.adopt({node: report for node, (report, _) in states.items()}, self.members)
            for node, (report, settings) in states.items():
                self.faults.mark_applied(node, [*_build_config_requests(settings), *report.build_requests()])
            for name in self.settings:
                if len(values := {settings[name] for _, settings in states.values() if name in settings}) == 1:
                    self.settings[name] = values.pop()

    async def _observe_node(self, node: str, address: Address) -> tuple[FaultReport, dict[str, str]] | None:
        """Return the faults and the settings of `node`, or None if it does not report them. Take over a new process."""
        handle = self.find_node(node)
        try:
            if handle is not None and not handle.pid:
                node_id, info = await self._send(node, address, [("CLUSTER", "MYID"), ("INFO", "server")])
                if node_id != node.encode():
                    return None
                await asyncio.to_thread(self.order, "adopt", handle, pid=int(parse_info_fields(info)["process_id"]))
            faults, pairs = await self._send(node, address, [("REHEARSE", "FAULTS"), ("CONFIG", "GET", *self.settings)])
        except NoReplyError:
            return None
        if isinstance(faults, NodeReplyError):
            return None
        texts = [] if isinstance(pairs, NodeReplyError) else [text.decode() for text in pairs]
        return FaultReport.parse(faults), dict(zip(texts[::2], texts[1::2], strict=True))


def _build_config_requests(settings: Mapping[str, str]) -> list[FaultRequest]:
    """Return one CONFIG SET for each of `settings`."""
    return [("CONFIG", "SET", name, value) for name, value in settings.items()]
