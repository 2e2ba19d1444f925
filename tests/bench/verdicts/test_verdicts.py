"""The gate is right on a sample of the benchmark of verdicts, which never takes an error for a verdict."""

from itertools import combinations

import pytest

from tests.bench.verdicts.cells import BUGS, list_all_cells, list_covering_cells, list_sample_cells
from tests.bench.verdicts.clients import CLIENTS
from tests.bench.verdicts.hosts import HOSTS
from tests.bench.verdicts.judging import Verdict, judge_cell
from tests.bench.verdicts.sessions import measure_cells

DIMENSIONS = BUGS, list(HOSTS), list(CLIENTS)
# On a busy machine, a cluster client can be too slow for enough retries while the fault lasts.
SAMPLE = [
    cell._replace(client="standalone") if cell.bug == "busy-retry" else cell for cell in list_sample_cells(*DIMENSIONS)
]
FAILURE = {"summary": "1 of 6 runs failed.", "gaps": [], "entries": [], "runs": {"failed": 1}, "has_failed": True}


@pytest.mark.real
def test_gate_finds_each_broken_form_of_the_sample_and_fails_no_correct_one(tmp_path):
    judgements = measure_cells(SAMPLE, tmp_path)
    assert list(judgements) == SAMPLE
    assert {cell: each for cell, each in judgements.items() if each.verdict not in (Verdict.FOUND, Verdict.GREEN)} == {}


def test_default_cells_have_each_pair_of_a_bug_a_host_and_a_client():
    def collect_pairs(cells):
        return {pair for cell in cells for pair in combinations(cell, 2)}

    assert collect_pairs(list_covering_cells(*DIMENSIONS)) == collect_pairs(list_all_cells(*DIMENSIONS))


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
    assert judge_cell(SAMPLE[0], record).verdict is Verdict.ERROR
