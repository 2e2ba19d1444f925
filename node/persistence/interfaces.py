"""Protocols for what persistence needs from higher layers. For type checkers only: see `node/engine/interfaces.py`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Protocol

from hashslot.node.clients import interfaces
from hashslot.node.engine.interfaces import ReplicationHooks
from hashslot.node.engine.registry import Args
from hashslot.node.persistence.rdb_saver import RdbSaver


class Node(interfaces.Node, Protocol):
    """The node whose data is saved and loaded."""

    last_save_ms: int
    load_progress: LoadProgress | None
    rdb_saver: RdbSaver

    @property
    def libraries(self) -> FunctionLibraryStore: ...
    @property
    def replication(self) -> ReplicationHistory: ...

    def update_next_field_expiry(self) -> None: ...


class LoadProgress(Protocol):
    """A load in progress, from an RDB file or an AOF."""

    def info(self, now_ms: int) -> dict[str, object]: ...


class FunctionLibraryStore(Protocol):
    """The function libraries, which are saved with the data. Implemented in `scripts/libraries.py`."""

    def list_sources(self) -> list[bytes]: ...
    def compile_all(self, codes: Iterable[bytes]) -> Any: ...
    def replace_all(self, shelf: Any) -> None: ...


class ReplicationHistory(ReplicationHooks, Protocol):
    """The replication position that is saved with the data. Implemented in `replication/state.py`."""

    offset_is_meaningful: bool
    server_version: str

    @property
    def is_replica(self) -> bool: ...

    def feed(self, database: int, args: Args) -> None: ...
    def flush(self) -> None: ...
    def position(self) -> tuple[int, str, int] | None: ...
    def restore_position(self, replid: str, offset: int, database: int, age_ms: int, *, as_replica: bool) -> None: ...
