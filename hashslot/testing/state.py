"""The state of test servers that is restored between tests: data, seed layers and faults for requests."""

from __future__ import annotations

import itertools
from abc import abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Literal, get_args

from hashslot.client.replies import NodeReplyError, Request
from hashslot.local.faults import InjectedFaults
from hashslot.local.messages import LauncherCommand, NodeHandle
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.rehearse.rehearse_dir import CATALOG_RESTORED, RehearseDirectory
from hashslot.node.state.adjustable_clock import ClockState
from hashslot.testing.clock import ClockedServers
from hashslot.testing.endpoints import close_client
from hashslot.testing.processes import Key, NodeName
from hashslot.testing.seeds import NodeChanges, SeedLayer

DataLoader = Callable[[Any], object]
"""A function that receives a redis-py client and writes data through it."""

InjectedFault = Literal["MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "READONLY", "CLOSED", "LOST"]

_REPLAY_BATCH = 1000
_RESET_REPEATS_MAX = 10


class RequestFault:
    """A fault that `answer` or `delay` has injected.

    Attributes:
        times: How many requests it affects at most, on all nodes together.
        request: The command that injects it into a node.
    """

    def __init__(self, name: bytes, times: int, request: Request, description: str, counts: RehearseDirectory) -> None:
        """Create a handle for an injected fault that affects up to `times` requests.

        `request` installs the fault on a node. The nodes count the affected requests under `name` in `counts`.
        """
        self.times, self.request = times, request
        self._name, self._description, self._counts = name, description, counts
        self._final_count: int | None = None

    @property
    def fired(self) -> int:
        """How many requests it has affected so far."""
        return min(self.times, self._counts.count_matches(self._name)) if self._final_count is None else self._final_count

    def finish(self) -> None:
        """Store how often this fault has fired and stop counting, because the nodes are being reset or stopped."""
        self._final_count = self.fired
        self._counts.remove_matches(self._name)

    def __repr__(self) -> str:
        """Return the fault and its count, as pytest shows them in a failed assertion."""
        return f"{self._description} (fired {self.fired} of {self.times} times)"


class ResettableServers(ClockedServers):
    """Test servers with a reset and faults for single requests."""

    def __init__(
        self, plan: Mapping[str, object], settings: Mapping[str, str], load: DataLoader | None, follow_time: bool
    ) -> None:
        """Configure test servers that can be reset between tests. Nothing runs until `start`.

        `load` is a function that writes the initial data.
        """
        super().__init__(plan, settings, follow_time)
        self._load = load
        self._topology: dict[int, Any] = {}
        """The replies to the first REHEARSE RESET or BASELINE. Different replies later mean a changed topology."""
        self._request_faults: list[RequestFault] = []
        self._fault_numbers = itertools.count(1)
        self._layers: list[SeedLayer] = []
        self._are_layers_pinned = True
        """Whether the state that REHEARSE RESET restores includes exactly `_layers`."""
        self._kept_clock = ClockState()
        """Stands at the time of the last `load`, so that its keys have their full TTLs when a node loads them again."""
        self._initial_pids: list[int] = []
        """The processes that have the state which REHEARSE RESET restores."""
        self._generation = 0

    def _on_attached(self, may_have_clients: bool) -> None:
        """Finish starting the servers: record the state that `reset` restores, and write the initial data with `load`."""
        self._layers, self._are_layers_pinned = [], True
        self._clock = self._kept_clock = ClockState()
        self._on_all_started()
        if not self._details.persistent:  # REHEARSE RESET would delete its data.
            self._topology = self._set_baseline() if may_have_clients else self._restore_data(self.nodes)
            self._finish_reset()
            self._needs_full_reset = may_have_clients  # The nodes do not report the clients that came before this.
        self.closing.callback(self._forget_faults)
        self._start_following()
        self._restore_clock(ClockState())
        if self._load is not None:
            self.load(self._load)
        self._clear_history()

    def _set_baseline(self) -> dict[int, Any]:
        """Prepare the nodes for later resets with REHEARSE BASELINE, without resetting them now.

        Returns each node's reply by node number. The replies describe the topology, like those of `_restore_data`.
        """
        replies = self._execute(self.nodes, ["REHEARSE", "BASELINE"])
        return {node.number: reply for node, reply in zip(self.nodes, replies, strict=True)}

    def _on_all_started(self) -> None:
        """Clear the records of injected failures, because `start` or `renew` has just started all nodes afresh."""
        self._forget_failures(self.nodes)

    def _forget_failures(self, restarted: list[NodeHandle]) -> None:
        """Clear the records of killed, paused and partitioned nodes, and make the `restarted` nodes record requests."""
        self._generation += 1
        self.is_disturbed, self._initial_pids = False, [node.pid for node in self.nodes]
        self._paused, self._network = set(), InjectedFaults()
        self._start_recording(restarted)

    def _get_initial_primaries(self) -> list[NodeHandle]:
        """Return the nodes that were primaries at the start."""
        return self.nodes[:1]

    @abstractmethod
    def get_client(self, **options: Any) -> Any:
        """Return a new redis-py client, passing `options` to its constructor."""

    # Reset ------------------------------------------------------------------------------------------------------------

    def reset(self) -> None:
        """Restore the state after `start` or the last `load`: data, scripts, settings, users, clock and topology.

        Faults are removed, and connections that are subscribed, blocked, in a transaction or on another database than
        0 are closed. This takes about a millisecond. After a failure or a topology change, nodes restart
        and drop their connections: in a cluster usually only the affected ones, and otherwise all, as in `renew`.

        Raises: NotStarted if the nodes are not running.
        """
        self._require_launcher()
        if not self.is_disturbed:
            with suppress(OSError):  # A node is down or has a different role.
                self._restore_clock(self._get_seeded_clock())
                if not self._are_layers_pinned:
                    self._execute(self.nodes, ["REHEARSE", "UNPIN"])
                if self._restore_data(self._list_used_nodes()).items() <= self._topology.items():
                    self._finish_reset()
                    return
        elif self._try_partial_renewal():
            return
        self.renew()

    def _try_partial_renewal(self) -> bool:
        """Try to restore the initial state by restarting only some nodes, and return whether that succeeded.

        This default returns False, which means that all nodes have to restart, as in `renew`.
        """
        return False

    def renew(self) -> None:
        """Restart all nodes on the same addresses, with the initial topology and the data of the last `load`.

        Raises: NotStarted if the nodes are not running or cannot be restarted.
        """
        self._connections.close()
        self._clock = self._kept_clock
        self._shared_directory.write_clock(self._clock)
        self._send_to_launcher(LauncherCommand("renew"))
        self.starts += 1
        self._on_all_started()
        self._finish_renewal(self.nodes)

    def _finish_renewal(self, restarted: list[NodeHandle]) -> None:
        """Restore the initial clock and data on all nodes, after the `restarted` nodes have loaded their data files.

        They must have loaded the data of the last `load`, with their clock set to `_kept_clock`.
        """
        for layer, node in itertools.product(self._layers, restarted):
            layer.nodes[node.number].client_ids = []
        self._execute([node for node in self.nodes if node not in restarted], ["REHEARSE", "UNPIN"])
        self._execute([node for node in self._get_initial_primaries() if node in restarted], ["REHEARSE", "KEEP", "LOADED"])
        self._are_layers_pinned = False
        self._restore_clock(self._get_seeded_clock())
        self._topology = self._restore_data(self.nodes)
        self._finish_reset()

    def _finish_reset(self) -> None:
        """Finish a reset: reapply the changes of wider-scoped fixtures, and clear the last test's faults and history."""
        self._apply_layers()
        self._forget_faults()
        self._clear_history()
        self._needs_full_reset = False

    def load(self, fill: DataLoader) -> None:
        """Reset, write data with `fill`, and make the result the state that `reset` restores from now on.

        Args:
            fill: A function that receives a redis-py client. The client is closed when it returns.

        Example:
            cluster.load(lambda client: client.set("stock", 5))
        """
        self.reset()
        details = self._details
        login = {"username": CONTROL_USER, "password": details.secret} if details.restricts_default_user else {}
        client = self._get_data_client(**login)
        try:
            self._run_loader(fill, client)
        finally:
            close_client(client)
        replies = self._execute(self.nodes, ["REHEARSE", "CHANGES", "NOKEYS"])
        self._execute(self._get_initial_primaries(), ["REHEARSE", "KEEP"], ["SAVE"])
        self._send_to_launcher(LauncherCommand("keep"))
        self._kept_clock = ClockState(frozen_ms=max(1, round(self.time() * 1000)), is_followed=self._clock.is_followed)
        self._generation += 1
        for layer in self._layers:
            for changes in layer.nodes:
                changes.forget_data()
        nodes = [NodeChanges(commands=NodeChanges.parse(reply).commands) for (reply,) in replies]
        layer = SeedLayer(nodes, ClockState(is_followed=True) if self._clock.is_followed else None)
        if not layer.is_empty:
            self._layers.append(layer)
        if layer.changes_state:
            self._execute(self.nodes, ["REHEARSE", "PIN"])

    def _run_loader(self, fill: DataLoader, client: object) -> None:
        """Call the user's function `fill` with `client`, so that it writes the servers' initial data."""
        fill(client)

    def _get_data_client(self, **options: Any) -> Any:
        """Return a redis-py client with `options` for reading and writing the test servers' keys."""
        return self.get_client(**options)

    def _restore_data(self, nodes: list[NodeHandle]) -> dict[int, Any]:
        """Reset `nodes` with REHEARSE RESET, keeping the connections that wider-scoped fixtures have opened.

        Returns each node's reply by node number. A reply has values such as the node's replica count and epoch, so
        different replies than last time mean that the topology has changed.
        """
        replies = self._send_reset(nodes)
        for _ in range(_RESET_REPEATS_MAX):
            if not any(CATALOG_RESTORED in reply for (reply,) in replies.values()):
                break
            replies = self._send_reset(self.nodes)
        return replies

    def _send_reset(self, nodes: list[NodeHandle]) -> dict[int, Any]:
        """Send REHEARSE RESET to `nodes` once, and return their replies by node number."""
        requests: dict[tuple[str, int], Sequence[Request]] = {}
        for node in nodes:
            spared = [number for layer in self._layers for number in layer.nodes[node.number].client_ids]
            requests[node.address] = [["REHEARSE", "RESET", "EXCEPT", *spared]]
        return {node.number: replies for node, replies in zip(nodes, self._connections.execute_each(requests), strict=True)}

    def _forget_faults(self) -> None:
        """Record the final count of each injected request fault and stop tracking it, because the nodes have dropped it."""
        for fault in self._request_faults:
            fault.finish()
        self._request_faults = []

    # Seed layers ------------------------------------------------------------------------------------------------------

    def read_changes(self) -> SeedLayer | None:
        """Return the changes that a reset would undo, to pass to `keep_changes`, or None after an injected failure."""
        if self.is_disturbed or self._launcher is None:
            return None
        try:
            replies = self._execute(self.nodes, ["REHEARSE", "CHANGES"])
        except OSError:
            return None
        return SeedLayer([NodeChanges.parse(reply) for (reply,) in replies], self._unmocked_clock, self._generation)

    def keep_changes(self, since: SeedLayer | None = None) -> SeedLayer | None:
        """Make the changes since the last reset survive later resets, until `drop_changes` is called with the result.

        The pytest plugin does this for the data that a session, module or class fixture writes.

        Args:
            since: An earlier result of `read_changes`, to keep only the changes after it.

        Returns the changes that are kept, or None if nothing has changed or a failure has been injected.
        """
        current = self.read_changes()
        if current is None:
            return None
        if since is None or since.generation != current.generation:
            since = SeedLayer([NodeChanges() for _ in self.nodes], self._get_seeded_clock())
        nodes = [now.subtract(earlier) for now, earlier in zip(current.nodes, since.nodes, strict=True)]
        layer = SeedLayer(
            nodes, current.clock if current.clock != since.clock else None, keeps_expiry=self._clock.is_followed
        )
        if layer.is_empty:
            return None
        self._layers.append(layer)
        if layer.changes_state and since.changes_state:
            self._are_layers_pinned = False  # The nodes also hold changes that must not survive.
        elif layer.changes_state:
            self._execute(self.nodes, ["REHEARSE", "PIN"])
        return layer

    def drop_changes(self, layer: SeedLayer) -> None:
        """Let the next reset undo the changes in `layer`, a result of `keep_changes`."""
        if layer in self._layers:
            self._layers.remove(layer)
            self._needs_full_reset = True
            self._are_layers_pinned &= not layer.changes_state

    def _apply_layers(self) -> None:
        """Reapply the changes that wider-scoped fixtures have made, and make later resets restore the resulting state.

        The nodes must just have been reset. Does nothing if resets already restore these changes.
        """
        if not self._are_layers_pinned and any(layer.changes_state for layer in self._layers):
            for layer in self._layers:
                self._replay_layer(layer)
            self._execute(self.nodes, ["REHEARSE", "PIN"])
            self._restore_data(self.nodes)  # Waits for the replicas.
        self._are_layers_pinned = True

    def _replay_layer(self, layer: SeedLayer) -> None:
        """Send each node the commands that recreate `layer`, the data and settings written by a wider-scoped fixture."""
        clock = self._clock
        if layer.keeps_expiry:  # Its expiry times may lie before the current time.
            self._set_clock(ClockState(frozen_ms=0, is_followed=True), is_mocked=True)
        for node, changes in zip(self.nodes, layer.nodes, strict=True):
            requests = [*changes.list_config_requests(), *changes.list_data_requests(layer.keeps_expiry)]
            for start in range(0, len(requests), _REPLAY_BATCH):
                self._execute([node], *requests[start : start + _REPLAY_BATCH])
        self._set_clock(clock, is_mocked=True)

    def _get_seeded_clock(self) -> ClockState:
        """Return the nodes' clock for the start of a test: as last set by a wider-scoped fixture, or the system clock.

        A mocked time takes precedence over this clock.
        """
        return next((layer.clock for layer in reversed(self._layers) if layer.clock is not None), ClockState())

    def _restore_volatile_state(self, node: NodeHandle) -> None:
        """Resend to a restarted or added `node` the settings, users and scripts that wider-scoped fixtures have created.

        It also gets the current clock, and the injected request faults that have not been used up.
        """
        self._start_recording([node])
        for layer in self._layers:
            changes = layer.nodes[node.number if node.number < len(layer.nodes) else 0]  # An added node has no seed.
            self._execute([node], *changes.list_config_requests())
        self._send_clock_and_faults(node)

    def _send_clock_and_faults(self, node: NodeHandle) -> None:
        """Send `node`, which was killed or paused, the current clock and the faults that have not been used up."""
        pending = [fault.request for fault in self._request_faults if fault.fired < fault.times and self._serves_data(node)]
        self._execute([node], self._build_clock_request(self._clock.is_followed), *pending)

    # Faults for single requests ---------------------------------------------------------------------------------------

    def answer(
        self,
        key: Key = "*",
        what: InjectedFault | str = "",
        *,
        times: int = 1,
        command: str = "",
        to: NodeName | None = None,
    ) -> RequestFault:
        """Make the next matching requests fail with an error reply or a closed connection.

        Args:
            key: The key whose requests are affected, or a glob pattern as in KEYS.
            what: One of the following, or any other text to send as the error reply.
                "MOVED", "ASK": a redirect to the node `to`.
                "TRYAGAIN", "CLUSTERDOWN", "LOADING", "READONLY": Redis's error of that name.
                "CLOSED": the connection is closed before the request runs.
                "LOST": the request runs, and the connection is closed before the reply is sent. In a transaction,
                this happens to EXEC.
            times: The number of requests to affect, on all nodes together.
            command: Affect only this command, such as "INCRBY", "EXEC" or "XGROUP CREATE". With the default pattern,
                it need not have a key.
            to: The redirect target. Defaults to the node that serves the key, which then serves the retry.

        Returns an object whose `fired` is the number of requests that were affected.

        Raises: ValueError if an argument is invalid, such as an unknown command.

        Example:
            fault = cluster.answer("visits", "LOST")
            client.incr("visits")  # redis-py retries, so the counter is incremented twice.
            assert fault.fired == 1
        """
        if not what:
            raise TypeError('answer() needs `what`, such as "LOST" or the text of an error.')
        arguments: list[str] = [what] if what in get_args(InjectedFault) else ["ERROR", what]
        if to is not None and what in ("MOVED", "ASK"):
            target = self.node(to)
            arguments += ["TO", f"{target.host}:{target.port}"]
        return self.inject_fault(key, times, [*arguments, *(["COMMAND", command] if command else [])])

    def delay(self, key: Key, seconds: float, *, times: int = 1, command: str = "") -> RequestFault:
        """Make the next matching requests wait for `seconds` of real time, at least 1 ms, before they run.

        The other arguments and the result are those of `answer`.
        """
        arguments = ["DELAY", str(max(1, round(seconds * 1000)))]
        return self.inject_fault(key, times, [*arguments, *(["COMMAND", command] if command else [])])

    def inject_fault(self, key: Key, times: int, arguments: Sequence[Key]) -> RequestFault:
        """Send `REHEARSE ANSWER key times` with `arguments` to all nodes, so that the fault follows the key in a failover.

        Raises: ValueError if the nodes reject the arguments.
        """
        name = b"%d" % next(self._fault_numbers)
        request = ["REHEARSE", "ANSWER", key, times, *arguments, "ID", name, "SHARED"]
        try:
            self._execute(filter(self._serves_data, self._running_nodes), request)
        except NodeReplyError as error:
            raise ValueError(str(error).removeprefix("ERR ")) from None
        texts = [text if isinstance(text, str) else text.decode(errors="replace") for text in (key, *arguments)]
        fault = RequestFault(name, times, request, f"answer {' '.join(texts)}", self._shared_directory)
        self._request_faults.append(fault)
        self._add_event(fault)
        return fault

    def _serves_data(self, node: NodeHandle) -> bool:
        """Return whether `node` holds data. Only Sentinel endpoints do not."""
        return True
