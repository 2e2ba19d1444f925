"""An import waits for its replicas no longer than it must."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from tests.support.harness import Harness


def test_import_waits_for_the_offset_with_which_a_replica_answers_its_getack(monkeypatch: pytest.MonkeyPatch) -> None:
    redis = Harness(clustered=True)
    node, poll = redis.node, Mock()
    node.replication.open_backlog()
    node.run(redis.connect(), [b"PSYNC", b"?", b"-1"])
    redis.run("SET", "k", "v")
    node.replication.flush()
    written = node.replication.offset
    monkeypatch.setattr(node.migrations, "_poll_replicas", poll)
    node.migrations._wait_for_replicas(Mock())
    assert poll.call_args.args[1] == written < node.replication.offset
