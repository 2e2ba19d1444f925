"""Turns the records of a cell's test into a verdict, and verdicts into a table. No I/O."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from enum import Enum
from typing import Any, NamedTuple

from tests.bench.verdicts.cells import Cell

_FAILED_WITHOUT_FAULTS = re.compile(
    r"fail\w* (in a run )?without faults|^Fault: +None|exploration of the test stopped", re.M
)


class Verdict(Enum):
    """The gate's verdict on a cell."""

    FOUND = "found"
    MISSED = "MISSED"
    GREEN = "green"
    FALSELY_RED = "FALSELY RED"
    ERROR = "ERROR"


class Judgement(NamedTuple):
    """A verdict, with the exploration's summary or the error."""

    verdict: Verdict
    reason: str


def judge_cell(cell: Cell, record: Mapping[str, Any]) -> Judgement:
    """Return the verdict on `cell`. `record` has all fields that `recorder.py` has written about it."""
    if "error" in record:
        return Judgement(Verdict.ERROR, record["error"])
    exploration = record.get("exploration")
    if exploration is None:
        return Judgement(Verdict.ERROR, "The test was not explored.")
    for text in (exploration["summary"], *exploration["gaps"], *(text for _, _, text, *_ in exploration["entries"])):
        if _FAILED_WITHOUT_FAULTS.search(text):
            return Judgement(Verdict.ERROR, text)
    reason = " ".join([exploration["summary"], *exploration["gaps"][:1]])
    if not any(exploration["runs"].values()):
        return Judgement(Verdict.ERROR, f"No fault was tried. {reason}")
    if not record.get("is_red"):
        return Judgement(Verdict.MISSED if cell.form == "broken" else Verdict.GREEN, reason)
    if not exploration["has_failed"]:
        return Judgement(Verdict.ERROR, f"The test failed without a finding. {reason}")
    return Judgement(Verdict.FOUND if cell.form == "broken" else Verdict.FALSELY_RED, reason)


def format_table(judgements: Mapping[Cell, Judgement]) -> Iterator[str]:
    """Yield a Markdown table with a row for both forms of each combination, then the errors and the totals."""
    pairs = {
        cell: (judgement.verdict, judgements[cell._replace(form="correct")].verdict)
        for cell, judgement in judgements.items()
        if cell.form == "broken"
    }
    rows = [("Bug", "Host", "Client", "Broken form", "Correct form")]
    rows += [(cell.bug, cell.host, cell.client, broken.value, correct.value) for cell, (broken, correct) in pairs.items()]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    rows.insert(1, tuple("-" * width for width in widths))
    for row in rows:
        yield f"| {' | '.join(map(str.ljust, row, widths, strict=False))} |"
    yield ""
    for cell, judgement in judgements.items():
        if judgement.verdict is Verdict.ERROR:
            yield f"Error in {cell.name}: {judgement.reason}"
    counts = Counter(judgement.verdict for judgement in judgements.values())
    total = len(pairs)
    found = counts[Verdict.FOUND]
    yield f"Broken forms: {found} of {total} found ({100 * found // total} %), and {counts[Verdict.MISSED]} missed."
    yield f"Correct forms: {counts[Verdict.FALSELY_RED]} of {total} falsely red, and {counts[Verdict.GREEN]} green."
    # If the correct form is red too, the broken form may be red for the same wrong reason.
    yield f"Both forms right: {list(pairs.values()).count((Verdict.FOUND, Verdict.GREEN))} of {total}."
    yield f"Errors: {counts[Verdict.ERROR]}."
