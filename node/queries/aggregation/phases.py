"""Run a plan on all shards. Fields that no step reads are loaded last, for the rows that LIMIT has kept. No I/O."""

from msgspec.structs import replace

from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.aggregation.pipeline import AggregationTask, Batch, finish_plan
from hashslot.node.queries.aggregation.plan import Arrange, Origin, Plan, Source
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.queries.search import late_loading
from hashslot.node.queries.search.selection import PreparedQuery, gather_from_index
from hashslot.node.search.index import SearchIndex


def run_plan(shard: LocalShard, index: SearchIndex, query: PreparedQuery, plan: Plan) -> Steps[tuple[int, list[Batch]]]:
    """Run the FT.AGGREGATE `plan` on all shards of `index`, and return the total count and the result rows.

    If it is cheaper, the rows are selected first, and their fields are loaded in a second round trip.
    """
    if shard.core.clustered and (late := _list_late_sources(plan)):
        ranking = replace(plan, sources=plan.sources | dict.fromkeys(late, Source(Origin.KEY, b"")))
        for _ in range(late_loading.ATTEMPTS):
            total, batches = yield from _run_phase(shard, index, query, ranking)
            if (yield from _load_columns(shard, index, query, plan, batches)):
                return total, batches
    return (yield from _run_phase(shard, index, query, plan))


def _run_phase(shard: LocalShard, index: SearchIndex, query: PreparedQuery, plan: Plan) -> Steps[tuple[int, list[Batch]]]:
    """Run the FT.AGGREGATE `plan` in one round trip to the shards, and return the total count and the merged rows."""
    return (yield from finish_plan(plan, (yield from gather_from_index(shard, index, AggregationTask(query, plan)))))


def _list_late_sources(plan: Plan) -> list[bytes]:
    """Return the properties that are worth loading in a second round trip, only for the rows that pass the LIMIT.

    The list is empty unless the final rows still hold all properties that were read from the documents. Otherwise a
    document that changes between the two round trips could go unnoticed.
    """
    step = plan.find_merge_step()[1]
    if not isinstance(step, Arrange) or step.count is None or not plan.loaded.issuperset(plan.sources):
        return []
    if not late_loading.is_worth_a_phase(step.offset + step.count):
        return []
    return [
        name for name, each in plan.sources.items() if each.origin in (Origin.FIELD, Origin.ALL_FIELDS) and not each.is_input
    ]


def _load_columns(
    shard: LocalShard, index: SearchIndex, query: PreparedQuery, plan: Plan, batches: list[Batch]
) -> Steps[bool]:
    """Fetch the postponed properties of the rows in `batches` from the shards, and fill them in.

    Until then, those columns hold the documents' keys. Returns False if a document no longer matches, or if a property that
    was read earlier has changed.
    """
    late = _list_late_sources(plan)
    sources = {name: each for name, each in plan.sources.items() if each.origin is not Origin.SCORE}
    loading = replace(plan, sources=sources, steps=[Arrange(names=list(sources))])
    for columns, _ in batches:
        keys = columns[late[0]]
        results = yield from gather_from_index(
            shard, index, AggregationTask(late_loading.restrict_to_keys(query, keys), loading)
        )
        rows = {row[0]: row for result in results for row in result.rows}  # In a cluster, a row's rank is its key.
        if rows.keys() != set(keys):
            return False
        for position, name in enumerate(sources, 1):
            values = [rows[key][position] for key in keys]
            if name not in late and values != columns[name]:
                return False
            columns[name] = values
        yield None
    return True
