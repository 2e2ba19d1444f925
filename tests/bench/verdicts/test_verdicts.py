"""The benchmark of verdicts runs, and never takes an error for a verdict."""

import pytest

from tests.bench.verdicts.cells import Cell
from tests.bench.verdicts.judging import Verdict, judge_cell
from tests.bench.verdicts.sessions import measure_cells

CELLS = (
    Cell("double-write", "plain", "standalone", "broken"),
    Cell("double-write", "plain", "standalone", "correct"),
    Cell("fail-open", "asyncio", "standalone-retry-pipeline", "broken"),
)
FAILURE = {"summary": "1 of 6 runs failed.", "gaps": [], "entries": [], "runs": {"failed": 1}, "has_failed": True}


@pytest.mark.real
def test_each_cell_of_a_sample_gets_a_verdict(tmp_path):
    judgements = measure_cells(CELLS, tmp_path)
    assert tuple(judgements) == CELLS
    assert [each.reason for each in judgements.values() if each.verdict is Verdict.ERROR] == []


@pytest.mark.parametrize(
    "record",
    [
        {},
        {"is_red": True, "exploration": FAILURE, "error": "The test's teardown failed."},
        {"is_red": True, "exploration": FAILURE | {"runs": {}}},
        {"is_red": True, "exploration": FAILURE | {"has_failed": False}},
        {"is_red": True, "exploration": FAILURE | {"summary": "The test failed in a run without faults."}},
        {"is_red": True, "exploration": FAILURE | {"entries": [["failure", "", "Fault:   None. If the test passes"]]}},
    ],
)
def test_cell_is_an_error_unless_faults_decided_its_result(record):
    assert judge_cell(CELLS[0], record).verdict is Verdict.ERROR
