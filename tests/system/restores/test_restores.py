"""A few fixed seeds of the generated test, and proof that its judge notices a wrong result."""

import pytest

from tests.system.restores import model
from tests.system.restores.runs import play
from tests.system.restores.world import Standalone, World

pytestmark = pytest.mark.real


@pytest.mark.parametrize("seed", [*range(15), 53446404])  # The last sets the clock back after a change of epoch.
def test_commands_harm_nothing_and_succeed_exactly_if_the_target_equals_the_model(seed, tmp_path):
    assert play(seed, tmp_path).commands


@pytest.mark.parametrize(
    "change", ["SET extra 1", "DEL a", "APPEND a 1", "EXPIRE a 9000", "FUNCTION FLUSH", "FT.DROPINDEX docs"]
)
def test_judge_notices_each_kind_of_difference(tmp_path, change):
    with World(1, tmp_path) as world:
        application = model.Application(world.random, servers := Standalone(world, "hashslot"))
        application.write(100)
        application.set(b"a", b"1")
        application.change_index()
        while not application.data.libraries:
            application.change_library()
        model.require_equal_on_success(0, application.data, servers.primaries)
        servers.send_to_first(*change.split())
        with pytest.raises(model.Finding):
            model.require_equal_on_success(0, application.data, servers.primaries)
