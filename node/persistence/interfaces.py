"""What lies above persistence, as far as it is used here. For type checkers only: see `node/engine/above.py`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Protocol

from hashslot.node.clients import interfaces
from hashslot.node.engine.interfaces import Stream
from hashslot.node.engine.registry import Args
from hashslot.node.persistence.rdb_saver import Saving


class Node(interfaces.Node, Protocol):
    """The node whose data is saved and loaded."""

    last_save_ms: int
    loading: Progress | None
    saving: Saving

    @property
    def libraries(self) -> Functions: ...
    @property
    def replication(self) -> History: ...

    def note_field_deadlines(self) -> None: ...


class Progress(Protocol):
    """The data on its way in, from whatever file."""

    def info(self, now_ms: int) -> dict[str, object]: ...


class Functions(Protocol):
    """`scripts/libraries.py`: libraries of functions, which are a part of the data."""

    def codes(self) -> list[bytes]: ...
    def read(self, codes: Iterable[bytes]) -> Any: ...
    def take(self, shelf: Any) -> None: ...


class History(Stream, Protocol):
    """`replication/state.py`: the history that the data is a point of."""

    counted: bool
    server_version: str

    @property
    def is_replica(self) -> bool: ...

    def feed(self, database: int, args: Args) -> None: ...
    def flush(self) -> None: ...
    def place(self) -> tuple[int, str, int] | None: ...
    def resume(self, replid: str, offset: int, database: int, age_ms: int, *, as_replica: bool) -> None: ...
