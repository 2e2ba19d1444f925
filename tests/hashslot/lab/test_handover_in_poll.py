"""A poll that sees the source of a move after the handover, and its target before."""

from hashslot.lab.samples import ClusterSample, build_sample
from hashslot.lab.timeline import find_owner_changes
from tests.hashslot.lab.samples import observe_view

SOURCE, TARGET = "a" * 40, "b" * 40
BEFORE, AFTER, DELETED = ("0-99", "100-16383"), ("0-98", "99-16383"), ("0-98", "100-16383")


def poll(previous, source_view, target_view):
    replies = []
    for myself, view in (SOURCE, source_view), (TARGET, target_view):
        lines = [
            f"{node} 127.0.0.1:{port}@1{port} {'myself,' if node == myself else ''}master - 0 0 {port} connected {slots}"
            for node, port, slots in zip((SOURCE, TARGET), (7000, 7001), view, strict=True)
        ]
        replies.append(observe_view("\n".join(lines)))
    return build_sample(previous.at_s + 1, replies, previous)


def test_handover_during_a_poll_is_one_move_and_no_outage():
    before = poll(ClusterSample(0), BEFORE, BEFORE)
    during = poll(before, AFTER, BEFORE)
    assert find_owner_changes(before, during) == {(SOURCE, TARGET): [99]} and not during.unserved_ranges
    assert not find_owner_changes(during, poll(during, AFTER, AFTER))


def test_slot_has_no_owner_if_it_was_deleted_or_stays_unclaimed():
    before = poll(ClusterSample(0), BEFORE, BEFORE)
    assert poll(before, DELETED, BEFORE).unserved_ranges == [(99, 99)]
    assert poll(poll(before, AFTER, BEFORE), AFTER, BEFORE).unserved_ranges == [(99, 99)]
