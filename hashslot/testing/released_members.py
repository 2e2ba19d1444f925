"""The members of the test servers that earlier versions had, and that the manual does not document."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any, TypeVar, cast

from hashslot.local.remote_control.launcher_process import LauncherChannel
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.node.state.adjustable_clock import ClockState
from hashslot.testing.parts.assembly import ServerParts
from hashslot.testing.parts.group import Key
from hashslot.testing.parts.request_faults import RequestFault

if TYPE_CHECKING:
    from hashslot.testing.exploration.injection import ExplorationTarget

ClassT = TypeVar("ClassT", bound=type)


def add_released_members(servers_class: ClassT) -> ClassT:
    """Give `ManagedServers` the members of `_ReleasedMembers`. Type checkers and editors do not offer them."""
    aliases = {name: member for name, member in vars(_ReleasedMembers).items() if not name.startswith("_")}

    def list_members(servers: object) -> list[str]:
        """Return the members of `servers` for `dir`, without the aliases."""
        return [name for name in object.__dir__(servers) if name not in aliases]

    for name, member in (aliases | {"__dir__": list_members}).items():
        setattr(servers_class, name, member)
    return servers_class


class _ReleasedMembers:
    """Compatibility aliases, each of which forwards to a part."""

    _parts: ServerParts
    _closing: ExitStack
    _attach: Callable[..., None]

    def attach(self, launcher: LauncherChannel, *, may_have_clients: bool = False) -> None:
        self._attach(launcher, may_have_clients=may_have_clients)

    @property
    def closing(self) -> ExitStack:
        return self._closing

    @property
    def starts(self) -> int:
        return self._parts.group.starts

    def refresh_nodes(self) -> None:
        self._parts.group.refresh_nodes()

    def describe_state(self, node: NodeHandle) -> str:
        return self._parts.group.describe_state(self._parts.topology.find_node(node))

    @property
    def is_disturbed(self) -> bool:
        return self._parts.history.is_disturbed

    @is_disturbed.setter
    def is_disturbed(self, is_disturbed: bool) -> None:
        self._parts.history.is_disturbed = is_disturbed

    @property
    def history(self) -> list[object]:
        return self._parts.history.events

    def has_had_commands(self) -> bool:
        return self._parts.reporter.has_had_commands()

    def adjust_clock(self, change: Callable[[ClockState, int], ClockState], description: str) -> None:
        self._parts.clock.adjust(change, description)

    def inject_fault(self, key: Key, times: int, arguments: Sequence[Key]) -> RequestFault:
        return self._parts.request_faults.inject(key, times, arguments)

    @property
    def exploration_target(self) -> ExplorationTarget:
        from hashslot.testing.exploration.injection import ExplorationTarget

        return ExplorationTarget.from_servers(cast(Any, self))
