"""What a start reports while it waits."""

from hashslot.health.readiness import explain_not_serving
from hashslot.local.launching.startup import is_worth_reporting
from tests.support.fakes.observed_node import observe_fields


def describe_loading(port, percent):
    return explain_not_serving(observe_fields(port, {"loading": "1", "loading_loaded_perc": percent}))


def test_new_percentage_alone_is_reported_only_every_ten_seconds():
    reported = describe_loading(1, "17.78")
    assert not is_worth_reporting(describe_loading(1, "18.01"), reported, 9)
    assert is_worth_reporting(describe_loading(1, "18.01"), reported, 10)
    assert is_worth_reporting(describe_loading(2, "17.78"), reported, 0)
    assert not is_worth_reporting(reported, reported, 60)
