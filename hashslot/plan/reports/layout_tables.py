"""The tables of the shards' load and the list of moves, which the terminal report and the web page share. No I/O."""

from collections.abc import Iterator

from hashslot.formats.quantities import format_bytes, format_count
from hashslot.formats.sentences import end_sentence
from hashslot.placement.move_list import describe_effort, format_busiest_slots
from hashslot.placement.slot_loads import METRIC_NOUNS
from hashslot.plan.reports import wording
from hashslot.plan.reports.report import PlanReport, ShardLayout

Columns = dict[str, list[str]]
"""The cells of a table, by their heading."""
_UNBALANCED = "-"


def label_layouts(report: PlanReport) -> dict[str, ShardLayout]:
    """Return the layouts of `report` by their labels, such as "5". The cluster as it is comes first, as in "3 now"."""
    labelled = {} if report.current is None else {f"{report.current.shards} now": report.current}
    return labelled | {str(layout.shards): layout for layout in report.layouts}


def build_tables(report: PlanReport) -> list[Columns]:
    """Return a table of the load with a row for each layout and, if that is not the memory, a second one for that."""
    labelled = label_layouts(report)
    layouts = list(labelled.values())
    load: Columns = {
        "shards": list(labelled),
        "busiest / mean": [f"{layout.busiest_to_mean:.2f}" for layout in layouts],
        "balanced": [f"{each.balanced.busiest_to_mean:.2f}" if each.balanced.moves else _UNBALANCED for each in layouts],
    }
    data = load
    has_second_table = bool(report.memory) and report.metric != "memory"
    if has_second_table:
        data = {"shards": list(labelled), "fullest / mean": [f"{layout.fullest_to_mean:.2f}" for layout in layouts]}
    for metric in wording.list_known_metrics(report):
        table = data if metric in ("keys", "memory") else load
        highest = [max(getattr(shard, metric) for shard in layout.per_shard) for layout in layouts]
        heading = f"{metric} (partial)" if metric in report.partial else metric
        table[heading] = [wording.format_metric(metric, value) for value in highest]
    if has_second_table:
        data["memory when balanced"] = [
            format_bytes(max(shard.memory for shard in layout.balanced.per_shard)) if layout.balanced.moves else _UNBALANCED
            for layout in layouts
        ]
    if len(layouts) > 1:
        moved = ["" if layout.moved is None else wording.describe_moved(report, layout.moved) for layout in layouts]
        data["moved from above" if report.current is None else "moved from now"] = moved
    return [load, data] if has_second_table else [load]


def explain_tables(report: PlanReport) -> Iterator[str]:
    """Yield the sentences that explain the tables of `report`, and why any layout was not balanced."""
    metric = METRIC_NOUNS[report.metric]
    start = "with even slot ranges" if report.current is None else "before"
    yield f"The ratios compare {metric}, {start} and after balancing. Totals are the most on one shard."
    if report.current is not None:
        first = "has the cluster's present slots" if report.tags else "is the cluster as it is"
        yield f"The first row {first}. In the others, all shards have the same number of slots."
    shards_by_problem: dict[str, list[str]] = {}
    for label, layout in label_layouts(report).items():
        if layout.balanced.problem:
            shards_by_problem.setdefault(layout.balanced.problem, []).append(label)
    for problem, labels in shards_by_problem.items():
        yield f"Not balanced ({', '.join(labels)}): {end_sentence(problem)}"
    yield from wording.list_layout_caveats(report)


def choose_layout_to_balance(report: PlanReport) -> ShardLayout | None:
    """Return the layout whose moves the report lists: the cluster as it is, or else the only layout of several shards."""
    layout = report.current or (report.layouts[0] if len(report.layouts) == 1 else None)
    return layout if layout is not None and layout.shards > 1 and layout.balanced.moves is not None else None


def format_moves(report: PlanReport, layout: ShardLayout) -> Iterator[str]:
    """Yield the lines that say which slots should move in `layout`, and how."""
    moves = layout.balanced.moves
    if moves is None or not moves.slots:
        yield "Nothing: the busiest shard is close to the best that whole slots allow."
        return
    if report.current is None:
        yield f"This assumes even slot ranges on {format_count(layout.shards, 'shard')}. Add HOST:PORT for the real ones."
    else:
        yield f"This balances the present {layout.shards} primaries."
    yield from format_busiest_slots(moves, report.metric)
    yield describe_effort(moves)
    yield from moves.commands
