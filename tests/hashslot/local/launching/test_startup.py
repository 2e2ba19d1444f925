"""What a start reports while it waits."""

from hashslot.health.node_status import explain_not_serving
from hashslot.local.launching.startup import is_worth_reporting


def describe_loading(name, percent):
    return explain_not_serving(name, {"loading": "1", "loading_loaded_perc": percent, "role": "master"})


def test_new_percentage_alone_is_reported_only_every_ten_seconds():
    reported = describe_loading("h:1", "17.78")
    assert not is_worth_reporting(describe_loading("h:1", "18.01"), reported, 9)
    assert is_worth_reporting(describe_loading("h:1", "18.01"), reported, 10)
    assert is_worth_reporting(describe_loading("h:2", "17.78"), reported, 0)
    assert not is_worth_reporting(reported, reported, 60)
