"""What lies above replication, as far as it is used here. For type checkers only: see `node/engine/above.py`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from hashslot.cluster.slots import SlotRange
from hashslot.gossip.ids import NodeId
from hashslot.node.clients.blocking import Blocking
from hashslot.node.clients.tracking import Tracking
from hashslot.node.engine.client import Client
from hashslot.node.engine.interfaces import Holding
from hashslot.node.persistence import interfaces


class Node(interfaces.Node, Protocol):
    """The node that follows another, or is followed."""

    blocking: Blocking
    myself: Client
    tracking: Tracking

    @property
    def closing(self) -> Closing: ...
    @property
    def migrations(self) -> Imports: ...

    def forget_client(self, client: Client) -> None: ...
    def new_client(self) -> Client: ...
    def pause_for_failover(self, until_ms: int) -> None: ...


class Closing(Protocol):
    """`program/closing.py`: whether the process is about to end."""

    ended: bool

    @property
    def left_ms(self) -> int: ...
    @property
    def waits(self) -> bool: ...


class Imports(Holding, Protocol):
    """`migration/jobs.py`: slots that the primary is taking, of which replicas are told too."""

    def establish(self, client: Client, name: str, source: NodeId | None, ranges: Sequence[SlotRange]) -> None: ...
    def resynced(self) -> None: ...
    def tell_again(self) -> None: ...


class Recorder(Protocol):
    """`aof/appending.py`: keeps the stream on disk."""

    @property
    def is_behind(self) -> bool: ...
    @property
    def is_full(self) -> bool: ...
    def record(self, data: bytes) -> None: ...
    def data_goes(self) -> None: ...
    def data_came(self) -> None: ...
