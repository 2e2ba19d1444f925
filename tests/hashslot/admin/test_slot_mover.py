"""The progress of an atomic move, and its failure."""

from unittest.mock import Mock

import pytest

from hashslot.admin.moves import classic_move, slot_mover
from hashslot.admin.remote.connection import AdminError, ErrorReply
from tests.support.fakes.waiting_clock import WaitingClock

MOVE = Mock(source="source", target="target", ranges=[(1, 2)])


def observe(*synchronous):
    """Return an observed cluster of the two nodes of `MOVE`, of which those named are synchronous."""
    states = {node: "active" if node in synchronous else "" for node in ("source", "target")}
    return Mock(members={node: Mock(sync_state=state, has_aof_error=False) for node, state in states.items()})


@pytest.mark.parametrize("synchronous", ["source", "target", None])
def test_failed_atomic_move_is_not_retried_key_by_key(synchronous, monkeypatch):
    failed = [[b"name", b"job", b"target_node", b"target", b"state", b"failed"]]
    cluster = Mock(execute=Mock(side_effect=[[], None, failed, failed]), observed=observe(synchronous))
    cluster.refresh.return_value = cluster.observed
    monkeypatch.setattr(slot_mover.SlotMover, "_move_key_by_key", move_key_by_key := Mock())
    mover = slot_mover.SlotMover(cluster, slot_mover.MoveOptions(), Mock(), Mock(stop_requested=False))
    risk = "can lose synchronous writes" if synchronous else "loses the keys if the target fails"
    with pytest.raises(AdminError, match=rf"no slots were moved.*--method classic.*{risk}"):
        mover.run([MOVE])
    move_key_by_key.assert_not_called()


def test_failed_atomic_move_names_a_dead_target_instead_of_advising_another_method():
    failed = [[b"name", b"job", b"target_node", b"target", b"state", b"failed"]]
    cluster = Mock(execute=Mock(side_effect=[[], None, failed, failed]), observed=observe())
    cluster.refresh.return_value = Mock(members={"target": Mock(is_reachable=False)})
    mover = slot_mover.SlotMover(cluster, slot_mover.MoveOptions("atomic"), Mock(), Mock(stop_requested=False))
    with pytest.raises(AdminError, match="does not answer any more"):
        mover.run([MOVE])


def test_synchronous_shard_without_an_atomic_protocol_moves_key_by_key_only_on_request():
    cluster = Mock(supports_subcommand=lambda *_: False, observed=observe("source"))
    with pytest.raises(AdminError, match=r"share no atomic migration protocol.*can lose synchronous writes"):
        slot_mover.choose_protocol(cluster, MOVE, "auto")
    assert slot_mover.choose_protocol(cluster, MOVE, "classic") == slot_mover.CLASSIC
    cluster.observed = observe()
    assert slot_mover.choose_protocol(cluster, MOVE, "auto") == slot_mover.CLASSIC


@pytest.mark.parametrize(
    ("servers", "protocol"),
    [
        (("redis 8.8.0", "redis 8.4.0"), slot_mover.BY_TARGET),
        (("hashslot 0.7.0", "hashslot 0.7.0"), slot_mover.BY_TARGET),
        (("hashslot 0.7.0", "redis 8.8.0"), slot_mover.CLASSIC),
        (("redis 8.8.0", "hashslot 0.7.0"), slot_mover.CLASSIC),
    ],
)
def test_redis_and_hashslot_share_the_commands_of_an_import_but_no_protocol(servers, protocol):
    cluster = Mock(supports_subcommand=lambda node, name: name == "migration", observed=observe())
    cluster.observed.members["source"].server, cluster.observed.members["target"].server = servers
    assert slot_mover.choose_protocol(cluster, MOVE, "auto") == protocol


def test_failure_is_reported_only_after_the_target_has_cleaned_up_the_import():
    states = {"source": [None, b"failed"], "target": [b"cleaning-up", b"cleaning-up", b"failed"]}

    def execute(node, *request):
        state = states[node].pop(0) if request[1] == "GETSLOTMIGRATIONS" else None
        return [[b"name", b"job", b"target_node", b"target", b"state", state]] if state else []

    cluster = Mock(execute=execute, observed=observe())
    cluster.refresh.return_value = cluster.observed
    mover = slot_mover.SlotMover(cluster, slot_mover.MoveOptions(), Mock(), Mock(stop_requested=False))
    with pytest.raises(AdminError, match="no slots were moved"):
        mover.run([MOVE])
    assert not states["target"]


def test_atomic_move_reports_the_keys_of_its_slots(monkeypatch):
    replies = [[], None, *[[[b"name", b"job", b"target_node", b"target", b"state", b"success"]]] * 2]
    cluster, progress = Mock(execute=Mock(side_effect=replies)), Mock()
    monkeypatch.setattr(slot_mover, "choose_protocol", lambda *_: slot_mover.BY_SOURCE)
    monkeypatch.setattr(slot_mover.SlotMover, "_query_slot_owners", lambda *_: ["target"] * 3)
    counts = {"source": {1: 5, 2: 7, 3: 100}, "target": {1: 100}}
    mover = slot_mover.SlotMover(cluster, slot_mover.MoveOptions(), progress, Mock(stop_requested=False), counts)
    mover.run([Mock(source="source", target="target", ranges=[(1, 2)], slots=[1, 2])])
    progress.advance.assert_called_once_with(2, 12)


def test_setslot_is_repeated_for_a_while_if_a_replica_has_not_confirmed_it(monkeypatch):
    WaitingClock(monkeypatch)
    refusal = ErrorReply("target", (), "NOREPLICAS Not enough good replicas to write.")
    connection = Mock(execute_many=Mock(side_effect=[[b"OK", refusal], [b"OK"]]))
    classic_move.send_setslot(connection, [1, 2], "NODE", "target")
    connection.execute_many.assert_called_with([("CLUSTER", "SETSLOT", 2, "NODE", "target")])
    with pytest.raises(ErrorReply, match="NOREPLICAS"):
        classic_move.send_setslot(Mock(execute_many=Mock(return_value=[refusal])), [1], "STABLE")


def test_final_refusal_of_setslot_is_reported_ahead_of_a_temporary_one():
    refusals = [ErrorReply("source", (), text) for text in ("NOREPLICAS", "Please use SETSLOT only with masters.")]
    with pytest.raises(ErrorReply, match="only with masters"):
        classic_move.send_setslot(Mock(execute_many=Mock(return_value=refusals)), [1, 2], "NODE", "target")
