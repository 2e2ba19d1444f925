"""Run a task on the shards that hold the keys of a query. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine.errors import CommandError
from hashslot.node.queries.tasks import ALL_KEYS, ShardTask, Steps, T

if TYPE_CHECKING:
    from hashslot.node.runtime.node import Node


def gather(node: Node, task: ShardTask[T], only_slot: int | None = None) -> Steps[list[T]]:
    """Return results of `task` that together cover each key once. With `only_slot`, other slots' keys may be left out.

    Raises: CommandError if the task fails, or some keys cannot be reached.
    """
    if node.cluster is not None:
        raise CommandError("ERR This command is not supported in cluster mode")
    return [(yield from task.run(node, ALL_KEYS))]
