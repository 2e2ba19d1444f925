"""Whether a cluster on this machine is usable, and what it waits for, in words. I/O: asks the nodes."""

from __future__ import annotations

import socket
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from hashslot.cli.cluster_dir import StoredMember
from hashslot.cli.probe import StatusProbe
from hashslot.gossip.ids import Address
from hashslot.gossip.messages import SLOT_COUNT

if TYPE_CHECKING:
    import ssl

StatusFields = dict[str, str]


def format_address(address: Address) -> str:
    """An address as people write it."""
    return f"[{address.ip}]:{address.port}" if ":" in address.ip else f"{address.ip}:{address.port}"


class ReadinessCheck:
    """Asks the nodes until each says that it is ready. here: nodes that were started; elsewhere: other members. login: as
    for `Probe`."""

    def __init__(
        self,
        here: Sequence[Address],
        elsewhere: Sequence[StoredMember],
        login: Sequence[str],
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._waiting = {format_address(one): StatusProbe(one.ip, one.port, login, tls) for one in here}
        self._external_owners = [one for one in elsewhere if one.slot_count]
        self.statuses: dict[str, StatusFields] = {}
        """What INFO and CLUSTER INFO say, of the nodes that are ready."""
        self.is_waiting_for_external_node = False
        """It is for somebody else to start what is missing."""

    def find_blocker(self) -> str:
        """What is in the way; "" when the cluster is usable. Asks one node after the other: the others are hardly further
        than the first that is not ready, and need the processor more than questions."""
        for owner in list(self._external_owners):
            if not _is_listening(owner.address) and self._still_owns_slots(owner):
                self.is_waiting_for_external_node = True
                return f"{format_address(owner.address)} owns {owner.slot_count:,} slots and is not running: start it, it is not kept here"
            self._external_owners.remove(owner)
        self.is_waiting_for_external_node = False
        for name, probe in list(self._waiting.items()):
            facts = probe.fetch_status()
            if reason := _explain_not_ready(name, facts):
                return reason
            self.statuses[name] = facts
            probe.close()
            del self._waiting[name]
        return ""

    def _still_owns_slots(self, owner: StoredMember) -> bool:
        """Whether nobody has taken the place of a member that is not running, as far as the others know."""
        for probe in self._waiting.values():
            if facts := probe.fetch_status():
                lines = [line.split() for line in facts["nodes"].splitlines()]
                return any(words[0] == owner.id and len(words) > 8 for words in lines)
        return True


def _is_listening(address: Address) -> bool:
    try:
        socket.create_connection((address.ip, address.port), 1.0).close()
    except OSError:
        return False
    return True


def _explain_not_ready(name: str, facts: StatusFields) -> str:
    """Why this node is not ready; "" when it is."""
    if not facts:
        return f"{name} does not answer yet"
    if "refusal" in facts:
        needed = "give a masteruser and masterauth that may run CLUSTER and INFO"
        return f"{name} does not say how it is ({facts['refusal']}): {needed}"
    if facts.get("loading") == "1":
        return f"{name} is loading its data ({facts.get('loading_loaded_perc', '?')} %)"
    if facts.get("cluster_state", "ok") != "ok":
        for where, slots in _find_failing_owners(facts["nodes"]):
            back = "it takes that back when it has answered for a while"
            return f"{name} takes {where}, which owns {slots:,} slots, for failed; {back}"
        missing = SLOT_COUNT - int(facts.get("cluster_slots_assigned", SLOT_COUNT))
        if missing:
            return f"{missing:,} slots have no owner: `hashslot cluster fix {name}` gives them to somebody"
        return f"{name} has not heard from the other nodes yet"
    if facts.get("role") == "slave" and facts.get("master_link_status") != "up":
        return f"{name} gets the data of {facts.get('master_host')}:{facts.get('master_port')}"
    return ""


def _find_failing_owners(nodes: str) -> Iterator[tuple[str, int]]:
    """Owners of slots that are taken for failed, and how many they own: from CLUSTER NODES."""
    for words in map(str.split, nodes.splitlines()):
        if len(words) > 8 and words[2].split(",")[-1].rstrip("?") == "fail":
            ranges = [word.split("-") for word in words[8:] if not word.startswith("[")]
            yield words[1].partition("@")[0], sum(int(one[-1]) - int(one[0]) + 1 for one in ranges)
