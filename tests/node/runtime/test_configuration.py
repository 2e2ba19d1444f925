"""The defaults that depend on a node's other settings."""

import pytest

from hashslot.node.runtime.configuration import read_config


@pytest.mark.parametrize(
    ("options", "policy"),
    [("", "everysec"), ("--sync-eligible yes", "always"), ("--sync-eligible yes --appendfsync everysec", "everysec")],
)
def test_synchronous_node_fsyncs_every_write_unless_another_policy_is_chosen(options, policy):
    assert read_config(f"--cluster-enabled yes --appendonly yes {options}".split()).appendfsync == policy
