"""Run a task on the shards that hold the keys of a query. No I/O."""

from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.queries.tasks import ALL_KEYS, ShardTask, run_task


def gather[T](shard: LocalShard, task: ShardTask[T], only_slot: int | None = None) -> Steps[list[T]]:
    """Run the query `task` on all shards, and return their results, which together cover each key exactly once.

    With `only_slot`, the keys of other slots may be left out. A shard may contribute several results, in any order. No
    other node is contacted if this node serves all the slots.

    Raises: CommandError if the task fails, or some keys cannot be reached.
    """
    if shard.core.cluster is None:
        return [(yield from run_task(shard, task, ALL_KEYS))]
    from hashslot.node.queries.coordinating import gather_from_shards

    return (yield from gather_from_shards(shard, task, only_slot))
