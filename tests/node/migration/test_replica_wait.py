"""An import waits for its replicas no longer than it must."""

from unittest.mock import Mock

import pytest

from tests.support.harness import Harness


def test_import_waits_for_the_offset_with_which_a_replica_answers_its_getack(monkeypatch: pytest.MonkeyPatch) -> None:
    redis = Harness(clustered=True)
    node, has_reached, done = redis.node, Mock(return_value=False), Mock()
    node.replication.open_backlog()
    node.run(redis.connect(), [b"PSYNC", b"?", b"-1"])
    redis.run("SET", "k", "v")
    node.replication.flush()
    written = node.replication.offset
    monkeypatch.setattr(node.migrations._durability, "_have_candidates_reached", has_reached)
    redis.io.timers.clear()
    node.migrations._durability.call_when_stored(Mock(tracking=False), done)
    redis.io.timers.pop()()
    assert has_reached.call_args.args[0] == written < node.replication.offset
    assert not redis.io.timers and not done.called
    has_reached.return_value = True
    node.reply_gate.acknowledge(7, written)
    redis.io.timers.pop()()
    done.assert_called_once()
