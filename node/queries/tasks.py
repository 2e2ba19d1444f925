"""The tasks of a query, which each shard runs on its own keys. No I/O."""

from typing import Any, ClassVar, Protocol

from msgspec import Struct

from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.local_shard import LocalShard


class KeyScope(Struct, frozen=True):
    """The keys for which a shard answers. Together, the scopes of a query hold each key of the cluster once.

    Attributes:
        slots: One byte per slot, which is 1 if the slot's keys are included. None includes every key of the database.
        excluded: Keys of those slots that another shard has answered for.
        may_postpone: The task may raise `TaskPostponed`.
    """

    slots: bytes | None = None
    excluded: frozenset[bytes] = frozenset()
    may_postpone: bool = False


ALL_KEYS = KeyScope()


class TaskPostponed(Exception):
    """A task would wait for a long time. Its coordinator sends it again, so that it holds no connection meanwhile."""


class TaskRestarted(Exception):
    """A task must begin again, because another index has taken the place of the one that it was reading."""


class ShardTask[Result](Protocol):
    """The part of a query that runs where the keys are. It is a `Struct`, so that it can be sent to another node.

    It may be repeated, so it must be idempotent. Its class must be listed in `commands/search/internal.py`.
    It must not depend on the client, which has been authorized already.
    """

    result_type: ClassVar[Any]
    """The type of its result, for decoding it with msgspec."""

    def run(self, shard: LocalShard, scope: KeyScope) -> Steps[Result]:
        """Return the result for the keys of `shard` that are in `scope`.

        Raises: CommandError, which becomes the reply to the query.
        """


def run_task[T](shard: LocalShard, task: ShardTask[T], scope: KeyScope) -> Steps[T]:
    """Run the query `task` on the local keys in `scope`, and return its result. Retry whenever it raises TaskRestarted."""
    while True:
        try:
            return (yield from task.run(shard, scope))
        except TaskRestarted:
            continue
