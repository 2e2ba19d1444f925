"""The state of test servers that is restored between tests: data, seed layers, the clock and faults for requests."""

from __future__ import annotations

import itertools
from abc import abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any, Literal, get_args

from hashslot.client.replies import NodeReplyError, Request
from hashslot.node.engine.adjustable_clock import LATEST_MS, ClockState, seconds_to_ms
from hashslot.node.engine.rehearse_dir import RehearseDirectory
from hashslot.testing.endpoints import close_client
from hashslot.testing.mocked_time import MockedTime, listen_to_mocked_time, read_mocked_time
from hashslot.testing.processes import Key, NodeHandle, NodeName, NodeProcesses
from hashslot.testing.seeds import NodeChanges, SeedLayer

DataLoader = Callable[[Any], object]
"""A function that receives a redis-py client and writes data through it."""

InjectedFault = Literal["MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "READONLY", "CLOSED", "LOST"]
Moment = datetime | float | str
"""A datetime, a Unix time in seconds, or an ISO 8601 string. Without a time zone it is local time."""

_REPLAY_BATCH = 1000
_REPORT_LOG_LINES = 5


class RequestFault:
    """A fault that `answer` or `delay` has injected.

    Attributes:
        times: How many requests it affects at most, on all nodes together.
        request: The command that injects it into a node.
    """

    def __init__(self, name: bytes, times: int, request: Request, description: str, counts: RehearseDirectory) -> None:
        """Describe the fault whose matches the nodes count under `name` in `counts`."""
        self.times, self.request = times, request
        self._name, self._description, self._counts = name, description, counts
        self._final_count: int | None = None

    @property
    def fired(self) -> int:
        """How many requests it has affected so far."""
        return min(self.times, self._counts.count_matches(self._name)) if self._final_count is None else self._final_count

    def finish(self) -> None:
        """Record the final count, because the nodes are being reset or stopped."""
        self._final_count = self.fired
        self._counts.remove_matches(self._name)

    def __repr__(self) -> str:
        """Return the fault and its count, as pytest shows them in a failed assertion."""
        return f"{self._description} (fired {self.fired} of {self.times} times)"


class ResettableServers(NodeProcesses):
    """Test servers with a reset, an adjustable clock and faults for single requests."""

    def __init__(
        self, plan: Mapping[str, object], settings: Mapping[str, str], load: DataLoader | None, follow_time: bool
    ) -> None:
        """Store the configuration; nothing runs until `start`. `load` writes the initial data."""
        super().__init__(plan, settings)
        self._load = load
        self._follow_time = follow_time
        self.is_disturbed = False
        """True if a failure has been injected since the nodes were last started, so `reset` must restart them."""
        self.history: list[object] = []
        """The faults and clock changes since the last reset."""
        self._topology: list[Any] = []
        """The replies to the first REHEARSE RESET. Different replies later mean that the topology has changed."""
        self._clock = ClockState()
        self._request_faults: list[RequestFault] = []
        self._fault_numbers = itertools.count(1)
        self._layers: list[SeedLayer] = []
        self._are_layers_pinned = True
        """Whether the state that REHEARSE RESET restores includes exactly `_layers`."""
        self._generation = 0

    def _on_attached(self) -> None:
        """Record the initial state, and run the `load` function."""
        self._layers, self._are_layers_pinned = [], True
        self._on_all_started()
        if not self._require_launcher().details["persistent"]:  # REHEARSE RESET would delete its data.
            self._topology = self._restore_data()
        self.closing.callback(self._forget_faults)
        if self._load is not None:
            self.load(self._load)
        if self._follow_time:
            self.closing.enter_context(listen_to_mocked_time(self._follow_mocked_time))
            self._set_clock(self._get_resting_clock())

    def _on_all_started(self) -> None:
        """Forget what was true of the previous processes, after `start` or `renew`."""
        self._generation += 1
        self._clock, self.is_disturbed = ClockState(), False
        self._paused.clear()
        self._partitioned.clear()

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
        0 are closed. This takes about a millisecond. After a failure or a topology change it calls `renew`, which
        restarts the nodes and drops all connections.

        Raises: NotStarted if the nodes are not running.
        """
        self._require_launcher()
        if not self.is_disturbed:
            with suppress(OSError):  # A node is down or has a different role.
                self._set_clock(self._get_resting_clock())
                if not self._are_layers_pinned:
                    self._execute(self.nodes, ["REHEARSE", "UNPIN"])
                if self._restore_data() == self._topology:
                    self._apply_layers()
                    self._forget_faults()
                    return
        self.renew()

    def renew(self) -> None:
        """Restart all nodes on the same addresses, with the initial topology and the data of the last `load`.

        Raises: NotStarted if the nodes are not running or cannot be restarted.
        """
        self._connections.close()
        self._shared_directory.write_clock(ClockState())
        self._send_launcher_command("renew")
        self.starts += 1
        self._are_layers_pinned = False
        for layer in self._layers:
            for changes in layer.nodes:
                changes.client_ids = []
        self._on_all_started()
        self._execute(self._get_initial_primaries(), ["REHEARSE", "KEEP"])
        self._set_clock(self._get_resting_clock())
        self._topology = self._restore_data()
        self._apply_layers()
        self._forget_faults()

    def load(self, fill: DataLoader) -> None:
        """Reset, write data with `fill`, and make the result the state that `reset` restores from now on.

        Args:
            fill: A function that receives a redis-py client. The client is closed when it returns.

        Example:
            cluster.load(lambda client: client.set("stock", 5))
        """
        self.reset()
        client = self._get_data_client()
        try:
            fill(client)
        finally:
            close_client(client)
        replies = self._execute(self.nodes, ["REHEARSE", "CHANGES", "NOKEYS"])
        self._execute(self._get_initial_primaries(), ["REHEARSE", "KEEP"], ["SAVE"])
        self._send_launcher_command("keep")
        self._generation += 1
        for layer in self._layers:
            for changes in layer.nodes:
                changes.keys = []  # They are part of the saved data now.
        layer = SeedLayer([NodeChanges(commands=NodeChanges.parse(reply).commands) for (reply,) in replies])
        if layer.changes_state:
            self._layers.append(layer)
            self._execute(self.nodes, ["REHEARSE", "PIN"])

    def _get_data_client(self) -> Any:
        """Return the client that a `load` function receives."""
        return self.get_client()

    def _restore_data(self) -> list[Any]:
        """Reset all nodes with REHEARSE RESET, sparing the connections that belong to seed layers.

        Returns each node's replies, such as its replica count and epoch. Different replies than last time mean that
        the topology has changed.
        """
        requests: dict[tuple[str, int], Sequence[Request]] = {}
        for node in self.nodes:
            spared = [number for layer in self._layers for number in layer.nodes[node.number].client_ids]
            requests[node.address] = [["REHEARSE", "RESET", "EXCEPT", *spared]]
        return self._connections.execute_each(requests)

    def _forget_faults(self) -> None:
        """Clear the history and finish the faults for requests, which the nodes no longer have."""
        for fault in self._request_faults:
            fault.finish()
        self._request_faults, self.history = [], []

    # Seed layers ------------------------------------------------------------------------------------------------------

    def read_changes(self) -> SeedLayer | None:
        """Return what a reset would undo, for `keep_changes`. Return None after a failure, when that is unknown."""
        if self.is_disturbed or self._launcher is None:
            return None
        try:
            replies = self._execute(self.nodes, ["REHEARSE", "CHANGES"])
        except OSError:
            return None
        return SeedLayer([NodeChanges.parse(reply) for (reply,) in replies], self._clock, self._generation)

    def keep_changes(self, since: SeedLayer | None = None) -> SeedLayer | None:
        """Make the changes since the last reset survive later resets, until `drop_changes` is called with the result.

        The pytest plugin does this for the data that a session, module or class fixture writes.

        Args:
            since: An earlier result of `read_changes`, to keep only the changes after it.

        Returns None if nothing has changed, or if a failure has been injected.
        """
        current = self.read_changes()
        if current is None:
            return None
        if since is None or since.generation != current.generation:
            since = SeedLayer([NodeChanges() for _ in self.nodes], self._get_resting_clock())
        is_clock_changed = current.clock != since.clock and self._read_followed_time() is None
        nodes = [now.subtract(earlier) for now, earlier in zip(current.nodes, since.nodes, strict=True)]
        layer = SeedLayer(nodes, current.clock if is_clock_changed else None)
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
            self._are_layers_pinned &= not layer.changes_state

    def _apply_layers(self) -> None:
        """Redo the seed layers on nodes that have just been reset without them, and make resets restore the result."""
        if not self._are_layers_pinned and any(layer.changes_state for layer in self._layers):
            for node, layer in itertools.product(self.nodes, self._layers):
                changes = layer.nodes[node.number]
                requests = [*changes.list_config_requests(), *changes.list_data_requests()]
                for start in range(0, len(requests), _REPLAY_BATCH):
                    self._execute([node], *requests[start : start + _REPLAY_BATCH])
            self._execute(self.nodes, ["REHEARSE", "PIN"])
            self._restore_data()  # Waits for the replicas.
        self._are_layers_pinned = True

    def _restore_volatile_state(self, node: NodeHandle) -> None:
        """Give a restarted `node` the seeded settings, users and scripts, and the faults that have not been used up."""
        for layer in self._layers:
            self._execute([node], *layer.nodes[node.number].list_config_requests())
        self._send_clock_and_faults(node)

    def _send_clock_and_faults(self, node: NodeHandle) -> None:
        """Send `node`, which was killed or paused, the current clock and the faults that have not been used up."""
        pending = [fault.request for fault in self._request_faults if fault.fired < fault.times and self._serves_data(node)]
        self._execute([node], _build_clock_request(self._clock), *pending)

    # The clock --------------------------------------------------------------------------------------------------------

    def advance(self, seconds: float | timedelta) -> None:
        """Move the clock of all nodes forward. When this returns, keys that are due have expired.

        The clock drives key and field TTLs, TIME, stream IDs, idle times and the timeouts of blocked commands. It does
        not affect leases or failure detection. A frozen clock stays frozen.

        Raises: ValueError if `seconds` is negative.

        Example:
            client.set("session", 1, ex=3600)
            server.advance(3601)
            assert client.get("session") is None
        """
        delta_ms = seconds_to_ms(seconds.total_seconds() if isinstance(seconds, timedelta) else seconds)
        self.adjust_clock(lambda clock, system_ms: clock.advance(delta_ms, system_ms), f"advance {delta_ms / 1000} s")

    def set_time(self, when: Moment) -> None:
        """Set the clock of all nodes to `when`, a datetime, Unix time or ISO 8601 string. A frozen clock stays frozen."""
        time_ms = _convert_to_ms(when)
        self.adjust_clock(
            lambda clock, system_ms: clock.move_to(time_ms, system_ms, frozen=bool(clock.frozen_ms)), f"set time to {when}"
        )

    def freeze(self, when: Moment | None = None) -> None:
        """Stop the clock of all nodes, at `when` or at its current time. Blocked commands then wait for `advance`."""
        time_ms = None if when is None else _convert_to_ms(when)
        self.adjust_clock(
            lambda clock, system_ms: clock.move_to(
                clock.read(system_ms) if time_ms is None else time_ms, system_ms, frozen=True
            ),
            "freeze" if when is None else f"freeze at {when}",
        )

    def unfreeze(self) -> None:
        """Let a frozen clock run on from its current time."""
        self.adjust_clock(lambda clock, system_ms: clock.move_to(clock.read(system_ms), system_ms, frozen=False), "unfreeze")

    def time(self) -> float:
        """Return the nodes' Unix time in seconds."""
        return self._clock.read(self._read_system_ms()) / 1000

    def adjust_clock(self, change: Callable[[ClockState, int], ClockState], description: str) -> None:
        """Set the clock to the result of `change`, which receives its current state and the system's Unix time in ms."""
        self._set_clock(change(self._clock, self._read_system_ms()))
        self.history.append(f"clock: {description}")

    def _set_clock(self, state: ClockState) -> None:
        """Put the clock of all running nodes, and of those that start later, into `state`."""
        if state != self._clock:
            self._clock = state
            self._shared_directory.write_clock(state)
            self._execute(self._running_nodes, _build_clock_request(state))

    def _read_followed_time(self) -> MockedTime | None:
        """Return the time that freezegun or time-machine has set, if the servers follow it."""
        return read_mocked_time() if self._follow_time else None

    def _get_resting_clock(self) -> ClockState:
        """Return the clock that applies without a test's own changes: the mocked one, a seed layer's, or the system's."""
        mocked = self._read_followed_time()
        if mocked is None:
            return next((layer.clock for layer in reversed(self._layers) if layer.clock is not None), ClockState())
        system_ms = 0 if mocked.is_frozen else self._read_system_ms()
        # As in fakeredis, a blocking command still returns after its timeout in real time.
        clock = ClockState(real_timeouts=True)
        return clock.move_to(min(max(mocked.time_ms, 0), LATEST_MS), system_ms, frozen=mocked.is_frozen)

    def _follow_mocked_time(self) -> None:
        """Adopt the time that freezegun or time-machine has just set or restored."""
        try:
            self._set_clock(self._get_resting_clock())
        except OSError:  # The library's own state must not depend on a node that the test has shut down.
            self.is_disturbed = True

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
        self.history.append(fault)
        return fault

    def _serves_data(self, node: NodeHandle) -> bool:
        """Return whether `node` holds data. Only Sentinel endpoints do not."""
        return True

    # Reporting --------------------------------------------------------------------------------------------------------

    def report(self) -> str:
        """Return the faults and clock changes since the last reset, and each node's state and last log lines."""
        lines = ["Injected faults:" if self.history else "No faults were injected."]
        lines += [f"  {event}" for event in self.history]
        for node in self.nodes:
            lines.append(f"Node {node.number} at {node.host}:{node.port} ({self.describe_state(node)}):")
            lines += [f"  {line}" for line in self._read_log_tail(node, _REPORT_LOG_LINES)]
        return "\n".join(lines)


def _build_clock_request(state: ClockState) -> Request:
    """Return the command that puts a node's clock into `state`."""
    return ["REHEARSE", "SETCLOCK", state.offset_ms, state.frozen_ms, int(state.real_timeouts)]


def _convert_to_ms(when: Moment) -> int:
    """Return `when` as Unix time in ms.

    Raises: ValueError if it is an invalid string or number.
    """
    if isinstance(when, str):
        when = datetime.fromisoformat(when)
    return seconds_to_ms(when if isinstance(when, int | float) else when.timestamp())
