"""The SETSLOT NODE commands that wait for a handover of their slot (`cluster/ownership/handovers.py`). No I/O.

A pipeline of SETSLOTs for different slots runs on meanwhile, so that its handovers share their messages and saves.
"""

from typing import NamedTuple

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.ownership import setslot
from hashslot.cluster.ownership.setslot import SetSlotRequest
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.protocol.resp import OK
from hashslot.node.text.numbers import parse_int

SETSLOT_TIMEOUT_MS = 2000
"""How long SETSLOT waits for other nodes if it has no TIMEOUT option, as in Valkey."""


class _Wait(NamedTuple):
    """One waiting command. A `deadline_ms` of 0 means none."""

    request: SetSlotRequest
    deadline_ms: int
    reply: Deferred


class HandoverWaits:
    """The waiting commands, by client and slot."""

    def __init__(self) -> None:
        """Create an empty registry of the CLUSTER SETSLOT NODE commands that wait for a slot handover."""
        self._waits: dict[int, dict[int, _Wait]] = {}

    def __bool__(self) -> bool:
        """Return whether any CLUSTER SETSLOT NODE command is waiting for its slot's change of owner."""
        return bool(self._waits)

    def add(self, client_id: int, request: SetSlotRequest, deadline_ms: int) -> Deferred:
        """Make the CLUSTER SETSLOT NODE `request` wait until its slot's handover ends, and return its deferred reply."""
        reply = Deferred()
        self._waits.setdefault(client_id, {})[request.slot] = _Wait(request, deadline_ms, reply)
        return reply

    def limit_waits(self, client_id: int, deadline_ms: int) -> None:
        """Make the waiting commands of the client `client_id` time out at `deadline_ms` at the latest."""
        waits = self._waits.get(client_id, {})
        for slot, wait in waits.items():
            waits[slot] = wait._replace(deadline_ms=min(wait.deadline_ms or deadline_ms, deadline_ms))

    def must_postpone(self, client_id: int, command: Command, args: Args) -> bool:
        """Return whether a request must wait, because an earlier CLUSTER SETSLOT NODE of its client has not finished.

        Only a SETSLOT for another slot may run meanwhile.
        """
        waits = self._waits.get(client_id)
        return waits is not None and (command.name != "cluster|setslot" or parse_int(args[2]) in waits)

    def answer_ended(self, cluster: ClusterMachine, now_ms: int) -> bool:
        """Reply to each waiting CLUSTER SETSLOT NODE whose change of slot owner has been saved or has timed out.

        Returns whether any command got a reply.
        """
        awaited_bits, ended = setslot.get_awaited_bits(cluster), list[_Wait]()
        for client_id, waits in list(self._waits.items()):
            slots = [slot for slot, wait in waits.items() if not awaited_bits >> slot & 1 or 0 < wait.deadline_ms <= now_ms]
            ended += map(waits.pop, slots)
            if not waits:
                del self._waits[client_id]
        for request, _, reply in ended:
            is_last = not any(request.slot in waits for waits in self._waits.values())
            error = setslot.end_wait(cluster, request, is_last=is_last)
            reply.resolve(CommandError(error) if error else OK)
        return bool(ended)
