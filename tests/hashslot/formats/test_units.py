"""Every place that recognizes a duration takes the spellings of `parse_duration`."""

import pytest

from hashslot.formats.units import has_time_unit
from hashslot.simulation.values import coerce_parameter


@pytest.mark.parametrize("text", ["500ms", "2 s", "5.s", "2min", "2m", "1H"])
def test_duration_with_a_unit_is_recognized(text: str) -> None:
    assert has_time_unit(text)


@pytest.mark.parametrize("text", ["", "500", "1e3", "1%", "s", "ms", "min", "inf", "nan", "orders"])
def test_bare_number_or_key_has_no_time_unit(text: str) -> None:
    assert not has_time_unit(text)


def test_scenario_parameter_takes_minutes_in_both_spellings() -> None:
    assert [coerce_parameter("node_timeout", text, 15_000) for text in ("1m", "1min")] == [60_000, 60_000]
