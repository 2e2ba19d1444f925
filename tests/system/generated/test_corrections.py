"""Corrected commands are left out during a rolling upgrade, and only then."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from tests.support.simulated.hosts import Host
from tests.system.generated.corrections import find_omitted_commands
from tests.system.generated.requests import generate_unit


@pytest.mark.parametrize(
    ("checkout", "compares_events", "expected"),
    [
        ("../earlier", True, set()),
        ("../earlier", False, {b"LMOVEM"}),
        ("", True, {b"ARLASTITEMS", b"LMOVEM"}),
        ("", False, {b"ARLASTITEMS", b"LMOVEM"}),
    ],
)
def test_corrected_command_is_generated_unless_an_earlier_version_could_contradict_the_oracle(
    checkout: str, compares_events: bool, expected: set[bytes]
) -> None:
    upgraded = Host("node0", "127.0.0.1", 1, Path("node0"))
    last = Host("node1", "127.0.0.1", 2, Path("node1"), checkout=checkout)
    omitted = find_omitted_commands([upgraded, last], compares_events=compares_events)
    random = Random(0)
    units = [generate_unit(random, b"tag", omitted) for _ in range(5000)]
    names = {command[0] for unit in units for command in unit.commands or unit.requests}
    assert names & {b"ARLASTITEMS", b"LMOVEM"} == expected
