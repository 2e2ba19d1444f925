"""Whether slot statistics account for a node's load."""

import pytest

from hashslot.placement.load_coverage import CommandTimes, find_unmeasured_node

PLAIN = CommandTimes(slots_us=1000, scripts_us=0, commands_us=1000)


@pytest.mark.parametrize(
    ("times", "is_unmeasured"),
    [
        pytest.param(PLAIN, False, id="no scripts"),
        pytest.param(CommandTimes(0, 0, 0), False, id="idle"),
        pytest.param(CommandTimes(1000, 5000, 2000), True, id="uncharged scripts dominate"),
        pytest.param(CommandTimes(1000, 600, 1100), True, id="uncharged scripts take less time than commands"),
        pytest.param(CommandTimes(1000, 100, 1050), False, id="few uncharged scripts"),
        pytest.param(CommandTimes(0, 100, 50), False, id="only scripts, on a nearly idle node"),
        pytest.param(CommandTimes(6000, 5000, 5500), False, id="charged scripts, whose commands count twice"),
        pytest.param(CommandTimes(6000, 5000, 6001, charges_scripts=True), False, id="hashslot, with rounding"),
        pytest.param(CommandTimes(1000, 5000, 1000, charges_scripts=True), True, id="hashslot, scripts without keys"),
    ],
)
def test_node_is_unmeasured_if_no_slot_is_charged_for_much_of_its_load(times: CommandTimes, is_unmeasured: bool) -> None:
    assert find_unmeasured_node({"a": PLAIN, "b": times, "c": PLAIN}) == ("b" if is_unmeasured else None)
