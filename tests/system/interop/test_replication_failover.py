"""The FAILOVER command with Redis and Valkey: the same replies as redis-server 7.0, and no lost writes
in either direction.
"""

import threading
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.support.processes.servers import ServerProcess, start
from tests.system.interop.replicas import content, fill, follow

pytestmark = pytest.mark.real

OPTIONS = ("--repl-diskless-sync-delay", "0", "--repl-backlog-size", "10mb")
PAIRS = [("hashslot", "hashslot"), ("hashslot", "redis"), ("redis", "hashslot"), ("hashslot", "valkey"),
         ("valkey", "hashslot")]  # fmt: skip


def reply_or_error(client: Any, *args: Any) -> str:
    """Run a command and return its reply as text, or its error with a leading `-`."""
    try:
        reply = client.execute_command(*args)
    except redis.ResponseError as error:
        return f"-{error}"
    return reply.decode() if isinstance(reply, bytes) else str(reply)


def state(server: ServerProcess) -> str:
    return str(server.info()["master_failover_state"])


class CounterWriter(threading.Thread):
    """Increments one key as fast as possible, and records the last acknowledged value."""

    def __init__(self, server: ServerProcess) -> None:
        super().__init__()
        self.server, self.acknowledged, self.ended, self.refused = server, 0, threading.Event(), ""

    def run(self) -> None:
        client = self.server.connect()
        while not self.ended.is_set():
            try:
                self.acknowledged = client.incr("count")
            except redis.RedisError as error:
                self.refused = str(error)
                return


@pytest.mark.parametrize("kinds", PAIRS, ids=["-to-".join(pair) for pair in PAIRS])
def test_failover_swaps_roles_without_losing_writes(kinds: tuple[str, str], tmp_path: Path) -> None:
    with start(kinds[0], tmp_path, *OPTIONS) as primary, start(kinds[1], tmp_path, *OPTIONS) as replica:
        fill(primary.client, 200)
        follow(replica, primary)
        replica.until_in_sync()
        replica.until_caught_up(primary)
        primary.until(lambda: primary.client.info("replication")["slave0"]["state"] == "online", "aware of its replica")
        assert state(primary) == "no-failover"
        writer = CounterWriter(primary)
        writer.start()
        try:
            primary.until(lambda: writer.acknowledged > 100, "written to")
            assert reply_or_error(primary.client, "FAILOVER", "TO", "127.0.0.1", replica.port, "TIMEOUT", 10_000) in (
                "OK",
                "True",
            )
            replica.until(lambda: replica.info()["role"] == "master", "primary")
            primary.until_in_sync()
            writer.join(10)
        finally:
            writer.ended.set()
        assert not writer.is_alive()
        assert "read only" in writer.refused
        assert int(replica.client.get("count")) == writer.acknowledged
        assert state(primary) == state(replica) == "no-failover"
        assert replica.info("stats")["sync_full"] == 0 and replica.info("stats")["sync_partial_ok"] == 1
        replica.client.set("after", "the failover")
        primary.until_caught_up(replica)
        assert content(primary) == content(replica)


def collect_failover_replies(server: ServerProcess, replica: ServerProcess) -> list[str]:
    """Return the replies to FAILOVER before, during and after a failover."""
    client = server.client
    replies = [
        reply_or_error(client, "FAILOVER", *args)
        for args in (
            (), ("ABORT",), ("TIMEOUT", 0), ("TIMEOUT", "x"), ("TO", "a"), ("TO", "a", "b"), ("TO", "a", 1), ("FORCE",),
            ("WHAT",), ("ABORT", "FORCE"), ("TIMEOUT", 5, "TIMEOUT", 6), ("TO", "a", 1, "FORCE"),
        )
    ]  # fmt: skip
    replies += [reply_or_error(client, "PSYNC", "?", -1, "FAILOVER"), reply_or_error(client, "PSYNC", "x", "y", "FAILOVER")]
    follow(replica, server)
    replica.until_in_sync()
    replica.until_caught_up(server)
    replies.append(reply_or_error(replica.client, "FAILOVER"))
    replies.append(reply_or_error(replica.client, "PSYNC", "0" * 40, 1, "FAILOVER"))
    replies += [
        reply_or_error(client, "FAILOVER", *args)
        for args in (("TO", "127.0.0.1", 1), ("FORCE",), ("TO", "127.0.0.1", replica.port, "FORCE"))
    ]
    replica.kill(19)  # SIGSTOP, so that it cannot catch up.
    try:
        client.set("k", "only here")
        replies += [reply_or_error(client, "FAILOVER", "TIMEOUT", 60_000), state(server)]
        replies += [
            reply_or_error(client, "FAILOVER"),
            reply_or_error(client, "REPLICAOF", "127.0.0.1", 1),
            reply_or_error(client, "GET", "k"),
        ]
        replies += [reply_or_error(client, "FAILOVER", "ABORT"), state(server), reply_or_error(client, "SET", "k", "v")]
        replies += [reply_or_error(client, "FAILOVER", "TIMEOUT", 300)]
        server.until(lambda: state(server) == "no-failover", "given up")
        replies += [reply_or_error(client, "SET", "k", "v"), str(server.info()["role"])]
    finally:
        replica.kill(18)
    return replies


def test_failover_replies_match_redis(tmp_path: Path) -> None:
    replies = []
    for kind in ("redis", "hashslot"):
        with start(kind, tmp_path, *OPTIONS) as server, start(kind, tmp_path, *OPTIONS) as replica:
            replies.append([line.replace("True", "OK") for line in collect_failover_replies(server, replica)])
    assert replies[1] == replies[0]
    assert "waiting-for-sync" in replies[0]


@pytest.mark.parametrize("kind", ["redis", "hashslot"])
def test_force_proceeds_after_the_timeout_and_abort_restores_the_primary(kind: str, tmp_path: Path) -> None:
    """The target is suspended.

    After the timeout this node replicates it and gets no answer, and ABORT makes it a primary again.
    """
    with start("hashslot", tmp_path, *OPTIONS) as primary, start(kind, tmp_path, *OPTIONS) as replica:
        follow(replica, primary)
        replica.until_in_sync()
        replica.until_caught_up(primary)
        replica.kill(19)
        try:
            primary.client.set("k", "v")
            assert (
                reply_or_error(primary.client, "FAILOVER", "TO", "127.0.0.1", replica.port, "FORCE", "TIMEOUT", 300) == "OK"
            )
            primary.until(lambda: state(primary) == "failover-in-progress", "on its way")
            assert primary.info()["role"] == "slave"
            assert reply_or_error(primary.client, "FAILOVER", "ABORT") == "OK"
            assert primary.info()["role"] == "master" and state(primary) == "no-failover"
            primary.client.set("k", "v2")
        finally:
            replica.kill(18)
        replica.until(lambda: replica.info()["role"] in ("slave", "master"), "awake")
