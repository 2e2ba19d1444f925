"""The progress of an atomic move, and its fallback to the classic method."""

from unittest.mock import Mock

from hashslot.admin import slot_mover


def test_classic_move_starts_only_after_the_target_has_cleaned_up_the_failed_import(monkeypatch):
    states = {"source": [None, b"failed"], "target": [b"cleaning-up", b"cleaning-up", b"failed"]}
    unread_at_start = []

    def execute(node, *request):
        state = states[node].pop(0) if request[1] == "GETSLOTMIGRATIONS" else None
        return [[b"name", b"job", b"target_node", b"target", b"state", state]] if state else []

    monkeypatch.setattr(slot_mover.SlotMover, "_move_key_by_key", lambda *_: unread_at_start.append(len(states["target"])))
    mover = slot_mover.SlotMover(Mock(execute=execute), slot_mover.MoveOptions(), Mock(), Mock(stop_requested=False))
    mover.run([Mock(source="source", target="target", ranges=[(1, 2)])])
    assert unread_at_start == [0]


def test_atomic_move_reports_the_keys_of_its_slots(monkeypatch):
    replies = [[], None, *[[[b"name", b"job", b"target_node", b"target", b"state", b"success"]]] * 2]
    cluster, progress = Mock(execute=Mock(side_effect=replies)), Mock()
    monkeypatch.setattr(slot_mover, "choose_protocol", lambda *_: slot_mover.BY_SOURCE)
    monkeypatch.setattr(slot_mover.SlotMover, "_query_slot_owners", lambda *_: ["target"] * 3)
    counts = {"source": {1: 5, 2: 7, 3: 100}, "target": {1: 100}}
    mover = slot_mover.SlotMover(cluster, slot_mover.MoveOptions(), progress, Mock(stop_requested=False), counts)
    mover.run([Mock(source="source", target="target", ranges=[(1, 2)], slots=[1, 2])])
    progress.advance.assert_called_once_with(2, 12)
