"""A report can be pickled, whatever the source of its scenario."""

import pickle
from pathlib import Path
from typing import Any

import pytest

from hashslot import simulate

FILES = {
    "mine.py": "def scenario(cluster):\n    cluster.run('200ms')\n",
    "mine.toml": 'lasts = "2s"\n[[faults]]\nat = "100ms"\nkill = "p1"\n',
}


@pytest.mark.parametrize("scenario", ["failover", *FILES, lambda cluster, hook=lambda: None: cluster.run("200ms")])
def test_report_survives_pickling(scenario: Any, tmp_path: Path) -> None:
    if scenario in FILES:
        path = tmp_path / scenario
        path.write_text(FILES[scenario])
        scenario = path
    report = simulate.run(scenario, node_timeout="300ms")
    restored = pickle.loads(pickle.dumps(report))
    assert restored.runs == report.runs
    assert (restored.svg(), restored.json_lines(), restored.table()) == (report.svg(), report.json_lines(), report.table())
