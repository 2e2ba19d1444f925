"""The parts of `python -m tests.bench pauses`. The module of each part describes its method."""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass

from tests.bench import (
    pauses_discard,
    pauses_event_loop,
    pauses_memory,
    pauses_migration,
    pauses_requests,
)
from tests.bench.pauses_plan import PausePlan, PauseRow
from tests.bench.tables import ResultTable
from tests.support.generators.large_values import LARGE_VALUES


@dataclass(frozen=True)
class PausePart:
    """One table. `cases` are the names that --only accepts. `servers` is the default of --servers, if the part uses it."""

    title: str
    measure: Callable[[PausePlan], Iterator[PauseRow]]
    cases: Collection[str] = ()
    servers: str = ""


PARTS = {
    "requests": PausePart("One request on a large collection", pauses_requests.measure_rows, servers="redis,hashslot"),
    "memory": PausePart(
        "Longest pause with a large dataset, CPU ms", pauses_memory.measure_rows, pauses_memory.DATASETS, "hashslot,valkey"
    ),
    "event-loop": PausePart("Event-loop iterations under load, CPU ms", pauses_event_loop.measure_rows),
    "migration": PausePart("Longest pause while one large value migrates, ms", pauses_migration.measure_rows, LARGE_VALUES),
    "discard": PausePart("Discarding the keys of lost slots", pauses_discard.measure_rows, pauses_discard.CASES),
}


def build_table(title: str, rows: Sequence[PauseRow]) -> ResultTable:
    """Return a table of `rows`, which must have the same headings."""
    cells = [[row.case, *map(_format_result, row.results.values())] for row in rows]
    return ResultTable(title, ["case", *rows[0].results], cells)


def _format_result(value: str | float) -> str:
    if isinstance(value, str):
        return value
    return f"{value:,}" if isinstance(value, int) else f"{value:,.2f}"
