"""A TOML scenario from the manual of an earlier version still runs."""

from hashslot import simulate
from tests.system.released.versions import get_directory


def test_scenario_of_0_2_0_dev1_runs() -> None:
    (row,) = simulate.run(get_directory("0.2.0.dev1") / "scenarios" / "two_faults.toml", node_timeout="500ms").rows()
    assert row["without_owner_ms"] > 500
