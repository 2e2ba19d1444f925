"""Faults for single requests, which `answer` and `delay` inject."""

import itertools
from collections.abc import Sequence
from typing import Literal, get_args

from hashslot.client.replies import NodeReplyError, Request
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.node.rehearse.rehearse_dir import RehearseDirectory
from hashslot.node.state.adjustable_clock import seconds_to_ms
from hashslot.testing.parts.group import Key, NodeGroup
from hashslot.testing.parts.history import FaultHistory
from hashslot.testing.parts.topology import GroupTopology, NodeName, NodeNames

InjectedFault = Literal["MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "READONLY", "CLOSED", "LOST"]
UNTIL_HEALED = 2**62
"""The `times` of a fault that lasts until `heal` is called."""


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

    def __repr__(self) -> str:
        """Return the fault and its count, as pytest shows them in a failed assertion."""
        limit = "" if self.times == UNTIL_HEALED else f" of {self.times}"
        return f"{self._description} (fired {self.fired}{limit} times)"


class RequestFaults:
    """The faults for single requests since the last reset. `injected` lists them."""

    def __init__(self, group: NodeGroup, topology: GroupTopology, history: FaultHistory) -> None:
        """Create an empty list of faults for the data nodes of `group`."""
        self._group = group
        self._topology = topology
        self._history = history
        self.injected: list[RequestFault] = []
        self._scopes: dict[RequestFault, set[int]] = {}
        """The numbers of the nodes that have each fault which not all nodes have."""
        self._fault_numbers = itertools.count(1)

    def answer(
        self, key: Key, what: str, times: int | None, command: str, to: NodeName | None, on: NodeNames | None
    ) -> RequestFault:
        """Make the next matching requests fail with `what`. `ManagedServers.answer` documents the arguments."""
        if not what:
            raise TypeError('answer() needs `what`, such as "LOST" or the text of an error.')
        arguments = [what] if what in get_args(InjectedFault) else ["ERROR", what]
        if to is not None and what in ("MOVED", "ASK"):
            target = self._topology.find_node(to)
            arguments += ["TO", f"{target.host}:{target.port}"]
        if command:
            arguments += ["COMMAND", command]
        return self.inject(key, times, arguments, on)

    def delay(
        self, key: Key, seconds: float, times: int | None, command: str, on: NodeNames | None, *, trickle: bool
    ) -> RequestFault:
        """Make the next matching requests wait, or their replies `trickle`, for `seconds`, but at least 1 ms."""
        arguments = ["TRICKLE" if trickle else "DELAY", str(max(1, seconds_to_ms(seconds)))]
        if command:
            arguments += ["COMMAND", command]
        return self.inject(key, times, arguments, on)

    def inject(self, key: Key, times: int | None, arguments: Sequence[Key], on: NodeNames | None = None) -> RequestFault:
        """Send `REHEARSE ANSWER key times` with `arguments` to all nodes, so that the fault follows the key in a failover.

        With `on`, only those nodes get the fault, and keep it whatever their roles become.

        Raises: ValueError if the nodes reject the arguments, or a node of `on` is down or has no data.
        """
        nodes = self._select_nodes(on)
        times = UNTIL_HEALED if times is None else times
        name = b"%d" % next(self._fault_numbers)
        request = ["REHEARSE", "ANSWER", key, times, *arguments, "ID", name, "SHARED"]
        try:
            self._group.execute(nodes, request)
        except NodeReplyError as error:
            raise ValueError(str(error).removeprefix("ERR ")) from None
        texts = [text if isinstance(text, str) else text.decode(errors="replace") for text in (key, *arguments)]
        if on is not None:
            texts.append("on " + ", ".join(f"node {node.number}" for node in nodes))
        fault = RequestFault(name, times, request, f"answer {' '.join(texts)}", self._group.shared_directory)
        self.injected.append(fault)
        if on is not None:
            self._scopes[fault] = {node.number for node in nodes}
        self._history.add_event(fault)
        return fault

    def _select_nodes(self, on: NodeNames | None) -> list[NodeHandle]:
        """Return the nodes `on`, or by default all running nodes that have data."""
        available = list(filter(self._topology.serves_data, self._group.running_nodes))
        nodes = available if on is None else self._topology.select_nodes(on)
        for node in nodes:
            if node not in available:
                state = self._group.describe_state(node) if self._topology.serves_data(node) else "a Sentinel endpoint"
                raise ValueError(f"Node {node.number} is {state}. Inject the fault on a running node that has data.")
        return nodes

    def heal(self) -> None:
        """End the faults that have no limit on their requests. No node may be paused."""
        for fault in self.injected:
            if fault.times == UNTIL_HEALED and self._scopes.get(fault) != set():
                self._group.execute(self._select_nodes(None), ["REHEARSE", "CANCEL", fault._name])
                self._scopes[fault] = set()
                self._history.add_event(f"end {fault}")

    def list_pending(self, node: NodeHandle) -> list[Request]:
        """Return the requests that give `node` the faults that have not been used up."""
        if not self._topology.serves_data(node):
            return []
        own = [fault for fault in self.injected if fault not in self._scopes or node.number in self._scopes[fault]]
        return [fault.request for fault in own if fault.fired < fault.times]

    def forget(self) -> None:
        """Record the final count of each injected request fault and stop tracking it, because the nodes have dropped it."""
        for fault in self.injected:
            fault._finish()
        self.injected = []
        self._scopes.clear()
