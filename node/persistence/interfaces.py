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
    def libraries(self) -> FunctionLibraryStore:
        """The node's Lua function libraries (FUNCTION LOAD), which are saved and loaded with the data."""

    @property
    def replication(self) -> ReplicationHistory:
        """The node's replication state, whose ID and offset are saved in the RDB file and restored from it."""

    def update_next_field_expiry(self) -> None:
        """Recompute the earliest time at which any hash field expires. Call this after loading data."""


class LoadProgress(Protocol):
    """A load in progress, from an RDB file or an AOF."""

    def info(self, now_ms: int) -> dict[str, object]:
        """Return the `loading_*` fields of INFO persistence, such as bytes loaded and time left, as of
        Unix time `now_ms`.
        """


class FunctionLibraryStore(Protocol):
    """The function libraries, which are saved with the data. Implemented in `scripts/libraries.py`."""

    def list_sources(self) -> list[bytes]:
        """Return the Lua source of each loaded function library."""

    def compile_all(self, codes: Iterable[bytes]) -> Any:
        """Compile the function libraries with the sources `codes`, and return them for `replace_all` to install.

        Raises: CommandError if one cannot be loaded.
        """

    def replace_all(self, shelf: Any) -> None:
        """Replace all of the node's function libraries with `shelf`, a result of `compile_all`."""


class ReplicationHistory(ReplicationHooks, Protocol):
    """The replication position that is saved with the data. Implemented in `replication/state.py`."""

    offset_is_meaningful: bool
    server_version: str

    @property
    def is_replica(self) -> bool:
        """Whether this node is a replica, even if its link to the primary is down."""

    def feed(self, database: int, args: Args) -> None:
        """Append the command `args`, which modified database number `database`, to the replication stream."""

    def flush(self) -> None:
        """Pass the buffered bytes of the replication stream to the backlog, the replicas and the AOF."""

    def position(self) -> tuple[int, str, int] | None:
        """Return (selected database, replication ID, offset) for saving with the data, or None if there is no backlog."""

    def restore_position(self, replid: str, offset: int, database: int, age_ms: int, *, as_replica: bool) -> None:
        """Restore the replication ID, offset and selected database from a file that was written `age_ms` ago.

        With `as_replica`, the node will ask its primary to continue from there. Otherwise it takes a new ID and keeps
        `replid` as its previous one, so that its replicas can resync partially.
        """
