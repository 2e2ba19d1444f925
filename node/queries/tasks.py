"""The parts of a query: generators that can pause, and tasks that each shard runs on its own keys. No I/O."""

from __future__ import annotations

from collections.abc import Generator
from typing import TYPE_CHECKING, Any, ClassVar, Protocol, TypeVar

from msgspec import Struct

from hashslot.node.engine.deferred import Deferred

if TYPE_CHECKING:
    from hashslot.node.runtime.node import Node

T = TypeVar("T")
Result_co = TypeVar("Result_co", covariant=True)

Steps = Generator[Deferred | None, None, T]
"""Work that returns a `T`. It yields None where it may be suspended, at least once a millisecond, and a `Deferred` to wait
for that. Any key may change while it is suspended."""


class KeyScope(Struct, frozen=True):
    """The keys for which a shard answers. Together, the scopes of a query hold each key of the cluster once.

    Attributes:
        slots: One byte per slot, which is 1 if the slot's keys are included. None includes every key of the database.
        excluded: Keys of those slots that another shard has answered for.
    """

    slots: bytes | None = None
    excluded: frozenset[bytes] = frozenset()


ALL_KEYS = KeyScope()

TASK_MODULES: dict[str, str] = {
    "AggregationTask": "hashslot.node.search.aggregation.pipeline",
    "StatisticsTask": "hashslot.node.search.selection",
    "SearchTask": "hashslot.node.search.search",
    "UsageTask": "hashslot.node.search.reports",
    "TagsTask": "hashslot.node.search.reports",
    "DeleteDocuments": "hashslot.node.search.deletion",
    "FindSeries": "hashslot.node.commands.time_series.queries",
}
"""The module of each class of `ShardTask`, by the class's name. Another node can have only these run."""


class ShardTask(Protocol[Result_co]):
    """The part of a query that runs where the keys are. It is a `Struct`, so that it can be sent to another node.

    It may be repeated, so it must be idempotent. Its class must be listed in `TASK_MODULES`.
    It must not depend on the client, which has been authorized already.
    """

    result_type: ClassVar[Any]
    """The type of its result, for decoding it with msgspec."""

    def run(self, node: Node, scope: KeyScope) -> Steps[Result_co]:
        """Return the result for the keys of `node` that are in `scope`.

        Raises: CommandError, which becomes the reply to the query.
        """
