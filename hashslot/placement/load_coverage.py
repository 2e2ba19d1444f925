"""Decide whether CLUSTER SLOT-STATS accounts for a node's load, by comparing it with INFO commandstats.

Redis and Valkey charge no slot for a script without flags, or for the commands in it. A plan from their statistics would
leave the scripts where they are, or move the wrong slots.
"""

from collections.abc import Mapping

from msgspec import Struct

from hashslot.gossip.ids import NodeId

MAX_MISSED_SHARE = 0.25
"""The statistics may miss this part of a node's load, or of the mean load if that is higher."""


class CommandTimes(Struct, frozen=True):
    """The time that a node has spent in commands with keys, in microseconds."""

    slots_us: int
    """According to the statistics of its slots."""
    scripts_us: int
    """In scripts and functions, including their commands."""
    commands_us: int
    """In all other commands, whether a client or a script has called them."""
    charges_scripts: bool = False
    """Whether the server is known to charge every script to its slot."""

    def __sub__(self, earlier: CommandTimes) -> CommandTimes:
        return CommandTimes(
            self.slots_us - earlier.slots_us,
            self.scripts_us - earlier.scripts_us,
            self.commands_us - earlier.commands_us,
            self.charges_scripts,
        )

    @property
    def missed_us(self) -> int:
        """An estimate of the command time that CLUSTER SLOT-STATS has not counted for any slot.

        The commands inside a script count in both `scripts_us` and `commands_us`, so the estimate starts from the larger of
        the two and not from their sum. If the slots' total does not exceed `commands_us`, and the node is not known to
        count scripts, all of `scripts_us` is taken as missed: a script takes longer than its commands.
        """
        if not self.charges_scripts and self.slots_us <= self.commands_us:
            return max(self.scripts_us, self.commands_us - self.slots_us)
        return max(0, max(self.scripts_us, self.commands_us) - self.slots_us)


def find_unmeasured_node(times: Mapping[NodeId, CommandTimes]) -> NodeId | None:
    """Return a node whose slot statistics miss much of its load, or None. `times` covers the same period on all nodes."""
    loads_us = {node: spent.slots_us + spent.missed_us for node, spent in times.items()}
    mean_us = sum(loads_us.values()) / max(1, len(times))
    unmeasured = (node for node in times if times[node].missed_us > MAX_MISSED_SHARE * max(loads_us[node], mean_us))
    return max(unmeasured, key=lambda node: times[node].missed_us, default=None)
