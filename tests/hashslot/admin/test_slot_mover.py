"""The fallback from an atomic move to the classic method."""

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
