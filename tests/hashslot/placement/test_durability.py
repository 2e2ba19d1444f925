"""The settings that a node needs beside synchronous primaries."""

import pytest

from hashslot.placement.durability import (
    DURABILITY_SETTINGS,
    NodeDurability,
    format_settings,
    list_missing_settings,
    list_needed_settings,
)


def build(values):
    return NodeDurability(dict(zip(DURABILITY_SETTINGS, values.split(), strict=True)))


@pytest.mark.parametrize(
    ("primaries", "node", "missing"),
    [
        (["no -1 0 yes always"], "no -1 0 no no", ""),
        (["yes 0 0 yes always"], "no -1 0 no no", ""),
        (["yes -1 0 no always", "no -1 0 no no"], "no -1 0 no no", "sync-eligible yes"),
        (["yes -1 0 yes always", "yes -1 0 yes everysec"], "yes -1 0 no no", "appendonly yes"),
        (["yes -1 0 yes always"], "yes 0 0 yes everysec", "appendfsync always target-sync-replicas -1"),
        (["yes -1 1 no no"], "yes -1 0 no no", "min-sync-replicas 1"),
        (["yes -1 1 no no"], "yes 2 2 yes always", ""),
    ],
)
def test_node_must_be_as_safe_as_the_weakest_synchronous_primary(primaries, node, missing):
    needed = list_needed_settings([build(values) for values in primaries])
    assert format_settings(list_missing_settings(needed, build(node))) == missing
