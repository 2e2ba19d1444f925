"""Seed layers: what a fixture has added to the test servers, recorded so that it can be applied again or taken away."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from hashslot.client.replies import Request
from hashslot.node.state.adjustable_clock import ClockState

_DATA_COMMANDS = (b"FUNCTION", b"FT._SETCATALOG", b"REHEARSE")


@dataclass(slots=True)
class NodeChanges:
    """How one node differs from the state that a reset restores: the parsed reply of REHEARSE CHANGES.

    Attributes:
        time_ms: The node's time when it replied.
        keys: (database, key, DUMP payload or None if deleted, expiry time or 0) for each changed key.
        commands: The commands that redo the changes to settings, users, scripts and functions.
        client_ids: The clients that are connected.
    """

    time_ms: int = 0
    keys: list[tuple[int, bytes, bytes | None, int]] = field(default_factory=list)
    commands: list[tuple[bytes, ...]] = field(default_factory=list)
    client_ids: list[int] = field(default_factory=list)

    @classmethod
    def parse(cls, reply: Sequence[Any]) -> NodeChanges:
        """Convert the reply of REHEARSE CHANGES."""
        time_ms, keys, commands, client_ids = reply
        return cls(time_ms, [*map(tuple, keys)], [*map(tuple, commands)], client_ids)

    def subtract(self, earlier: NodeChanges) -> NodeChanges:
        """Return a copy without the changed keys, commands and client IDs that the record `earlier` already lists."""
        known = {*earlier.keys, *earlier.commands, *earlier.client_ids}
        return NodeChanges(
            self.time_ms,
            [key for key in self.keys if key not in known],
            [command for command in self.commands if command not in known],
            [number for number in self.client_ids if number not in known],
        )

    def forget_data(self) -> None:
        """Forget the changes to keys, functions and indexes, because they have become part of the saved data."""
        self.keys = []
        self.commands = [command for command in self.commands if command[0] not in _DATA_COMMANDS]

    def list_data_requests(self, keeps_expiry: bool) -> Iterator[Request]:
        """Yield the requests that redo the changes to keys, functions and indexes. Unless `keeps_expiry`, TTLs restart."""
        selected = 0
        for database, key, payload, expiry_ms in self.keys:
            if database != selected:
                yield ["SELECT", selected := database]
            ttl_ms = expiry_ms - self.time_ms if expiry_ms and not keeps_expiry else expiry_ms
            yield (
                ["DEL", key]
                if payload is None or (expiry_ms and ttl_ms <= 0)
                else ["RESTORE", key, ttl_ms, payload, "REPLACE", *(["ABSTTL"] if keeps_expiry else [])]
            )
        if selected:
            yield ["SELECT", 0]
        yield from (command for command in self.commands if command[0] in _DATA_COMMANDS)

    def list_config_requests(self) -> list[Request]:
        """Return the recorded commands that change the node's configuration, which is neither replicated nor saved."""
        return [command for command in self.commands if command[0] not in _DATA_COMMANDS]


@dataclass(slots=True, eq=False)
class SeedLayer:
    """The changes of all nodes, in the order of the nodes, and the clock if it was changed.

    Attributes:
        generation: Identifies the state to which the changes are relative. Each restart and `load` begins a new one.
        keeps_expiry: Whether the time was mocked, so that the keys keep their expiry times instead of their TTLs.
    """

    nodes: list[NodeChanges]
    clock: ClockState | None = None
    generation: int = 0
    keeps_expiry: bool = False

    @property
    def changes_state(self) -> bool:
        """Whether these changes of a fixture include keys to restore or commands to repeat on any node."""
        return any(node.keys or node.commands for node in self.nodes)

    @property
    def is_empty(self) -> bool:
        """Whether this layer has nothing to preserve: no keys, commands, clock or connections."""
        return not self.changes_state and self.clock is None and not any(node.client_ids for node in self.nodes)
