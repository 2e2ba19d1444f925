"""What the requests of one run show when they are compared with those of another."""

from types import SimpleNamespace

import pytest

from hashslot.node.rehearse.trace import RequestOutcome
from hashslot.testing.exploration.points import RequestSequence
from hashslot.testing.exploration.recording import Request


def write_keys(keys):
    arrivals = [SimpleNamespace(command="set", key=key.encode()) for key in keys.split()]
    return RequestSequence([Request(*item, outcome=RequestOutcome.WROTE) for item in enumerate(arrivals)], ())


@pytest.mark.parametrize(
    ("made", "usual", "index"),
    [
        ("a", "a b", 1),
        ("b", "a b", 0),
        ("a c", "a b c", 1),
        ("a", "a a", 1),
        ("order:7", "order:3 queue", 1),
        ("", "a b", None),
        ("b a", "a b", None),
    ],
)
def test_missing_write_is_found_wherever_the_run_has_left_it_out(made, usual, index):
    missing = write_keys(made).find_missing_write(write_keys(usual))
    assert (missing and missing.index) == index
