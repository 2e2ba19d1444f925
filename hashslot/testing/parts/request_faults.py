"""Faults for single requests, which `answer` and `delay` inject."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Literal, get_args

from hashslot.client.replies import NodeReplyError, Request
from hashslot.local.messages import NodeHandle
from hashslot.node.rehearse.rehearse_dir import RehearseDirectory
from hashslot.node.state.adjustable_clock import seconds_to_ms
from hashslot.testing.parts.group import Key, NodeGroup
from hashslot.testing.parts.history import FaultHistory
from hashslot.testing.parts.topology import GroupTopology, NodeName

InjectedFault = Literal["MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "READONLY", "CLOSED", "LOST"]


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
        self.times = times
        self.request = request
        self._name = name
        self._description = description
        self._counts = counts
        self._final_count: int | None = None

    @property
    def fired(self) -> int:
        """How many requests it has affected so far."""
        return min(self.times, self._counts.count_matches(self._name)) if self._final_count is None else self._final_count

    def _finish(self) -> None:
        """Store how often this fault has fired and stop counting, because the nodes are being reset or stopped."""
        self._final_count = self.fired
        self._counts.remove_matches(self._name)

    finish = _finish
    """Compatibility alias."""

    def __repr__(self) -> str:
        """Return the fault and its count, as pytest shows them in a failed assertion."""
        return f"{self._description} (fired {self.fired} of {self.times} times)"


class RequestFaults:
    """The faults for single requests since the last reset. `injected` lists them."""

    def __init__(self, group: NodeGroup, topology: GroupTopology, history: FaultHistory) -> None:
        """Create an empty list of faults for the data nodes of `group`."""
        self._group = group
        self._topology = topology
        self._history = history
        self.injected: list[RequestFault] = []
        self._fault_numbers = itertools.count(1)

    def answer(self, key: Key, what: str, times: int, command: str, to: NodeName | None) -> RequestFault:
        """Make the next matching requests fail with `what`. `ManagedServers.answer` documents the arguments."""
        if not what:
            raise TypeError('answer() needs `what`, such as "LOST" or the text of an error.')
        arguments = [what] if what in get_args(InjectedFault) else ["ERROR", what]
        if to is not None and what in ("MOVED", "ASK"):
            target = self._topology.find_node(to)
            arguments += ["TO", f"{target.host}:{target.port}"]
        if command:
            arguments += ["COMMAND", command]
        return self.inject(key, times, arguments)

    def delay(self, key: Key, seconds: float, times: int, command: str) -> RequestFault:
        """Make the next matching requests wait for `seconds`, but at least 1 ms."""
        arguments = ["DELAY", str(max(1, seconds_to_ms(seconds)))]
        if command:
            arguments += ["COMMAND", command]
        return self.inject(key, times, arguments)

    def inject(self, key: Key, times: int, arguments: Sequence[Key]) -> RequestFault:
        """Send `REHEARSE ANSWER key times` with `arguments` to all nodes, so that the fault follows the key in a failover.

        Raises: ValueError if the nodes reject the arguments.
        """
        name = b"%d" % next(self._fault_numbers)
        request = ["REHEARSE", "ANSWER", key, times, *arguments, "ID", name, "SHARED"]
        try:
            self._group.execute(filter(self._topology.serves_data, self._group.running_nodes), request)
        except NodeReplyError as error:
            raise ValueError(str(error).removeprefix("ERR ")) from None
        texts = [text if isinstance(text, str) else text.decode(errors="replace") for text in (key, *arguments)]
        fault = RequestFault(name, times, request, f"answer {' '.join(texts)}", self._group.shared_directory)
        self.injected.append(fault)
        self._history.add_event(fault)
        return fault

    def list_pending(self, node: NodeHandle) -> list[Request]:
        """Return the requests that give `node` the faults that have not been used up."""
        if not self._topology.serves_data(node):
            return []
        return [fault.request for fault in self.injected if fault.fired < fault.times]

    def forget(self) -> None:
        """Record the final count of each injected request fault and stop tracking it, because the nodes have dropped it."""
        for fault in self.injected:
            fault._finish()
        self.injected = []
