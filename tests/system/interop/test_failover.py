"""Failovers between hashslot, redis-server 7.0 and valkey-server 9.1 processes, as candidates, voters and old primaries.

These run in real time. They poll with a deadline instead of sleeping for a fixed time.
"""

import signal
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
import redis

from tests.support.processes.cluster import ProcessCluster, key_in_shard
from tests.support.processes.polling import until
from tests.system.interop.failover_checks import KEYS, check_failover, check_manual_failover, count_missing, fill, role

pytestmark = pytest.mark.real

TIMEOUT_MS = 1000


# A cluster of all three servers ---------------------------------------------------------------------------------------

OURS_0, VALKEY_1, REDIS_2, VALKEY_OF_0, OURS_OF_1, OURS_OF_2 = range(6)


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    with ProcessCluster(
        tmp_path_factory.mktemp("mixed"),
        ["hashslot", "valkey", "redis", "valkey", "hashslot", "hashslot"],
        timeout_ms=TIMEOUT_MS,
    ) as cluster:
        yield cluster


def test_real_primaries_vote_for_our_replica(mixed: ProcessCluster) -> None:
    """One of the three voters is dead, so the votes of both hashslot and redis-server are needed."""
    check_failover(mixed, VALKEY_1, OURS_OF_1, 1)
    granted = mixed.nodes[REDIS_2].log_text()
    assert f"Failover auth granted to {mixed.ids[OURS_OF_1]}" in granted


def test_our_primaries_vote_for_a_real_replica(mixed: ProcessCluster) -> None:
    check_failover(mixed, OURS_0, VALKEY_OF_0, 0)
    assert f"Failover auth granted to {mixed.ids[VALKEY_OF_0]}" in mixed.nodes[OURS_OF_1].log_text()


def test_a_manual_failover_to_ours_from_a_real_primary_and_back(mixed: ProcessCluster) -> None:
    check_manual_failover(mixed, OURS_OF_2, 2)
    check_manual_failover(mixed, REDIS_2, 2)
    assert "Manual failover timed out" not in mixed.nodes[OURS_OF_2].log_text() + mixed.nodes[REDIS_2].log_text()


def test_force_and_takeover_failovers_succeed(mixed: ProcessCluster) -> None:
    check_manual_failover(mixed, OURS_OF_2, 2, "FORCE")
    check_manual_failover(mixed, REDIS_2, 2, "TAKEOVER")
    check_manual_failover(mixed, OURS_OF_2, 2, "TAKEOVER")


@pytest.mark.parametrize(
    "command",
    [
        ("FAILOVER",),
        ("FAILOVER", "FORCE"),
        ("FAILOVER", "SOON"),
        ("FAILOVER", "agreed"),
    ],
)
def test_cluster_failover_on_a_primary_gives_the_same_error_on_all_servers(
    mixed: ProcessCluster, command: tuple[str, ...]
) -> None:
    answers = []
    primaries = [node for node in mixed.servers if node.info()["role"] == "master"]
    for node in primaries:
        with pytest.raises(redis.ResponseError) as error:
            node.client.execute_command("CLUSTER", *command)
        answers.append(str(error.value).rstrip("."))
    assert len(primaries) == 3 and len(set(answers)) == 1, answers


# Fast restarts without data -------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def pairs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """Three shards, as primary/replica: hashslot/hashslot, hashslot/Valkey and Valkey/hashslot."""
    with ProcessCluster(
        tmp_path_factory.mktemp("pairs"),
        ["hashslot", "hashslot", "valkey", "hashslot", "valkey", "hashslot"],
        timeout_ms=2500,
    ) as cluster:
        yield cluster


@pytest.mark.parametrize("shard", [0, 1, 2], ids=["hashslot-hashslot", "hashslot-valkey", "valkey-hashslot"])
def test_a_primary_that_restarts_empty_wipes_no_replica(pairs: ProcessCluster, shard: int) -> None:
    """A primary with 10,000 acknowledged keys is killed, and restarts empty before any node marks it as failed."""
    successor = shard + 3
    keys = fill(pairs, shard, shard)
    pairs.nodes[shard].kill(signal.SIGKILL)
    pairs.restart(shard)
    until(lambda: role(pairs, successor) == "master", "the replica has taken over", 20)
    until(lambda: pairs.nodes[shard].info().get("master_link_status") == "up", "the old one replicates it", 20)
    assert count_missing(pairs, successor, keys) == 0
    pairs.nodes[shard].client.execute_command("READONLY")
    assert pairs.nodes[shard].client.dbsize() == pairs.nodes[successor].client.dbsize() >= KEYS


def test_writes_during_a_manual_failover_are_neither_lost_nor_refused(pairs: ProcessCluster) -> None:
    """A counter that is incremented throughout the failovers ends up with every acknowledged increment."""
    with ExitStack() as stack:
        client: Any = stack.enter_context(redis.cluster.RedisCluster(host="127.0.0.1", port=pairs.nodes[0].port))
        key = key_in_shard(0, KEYS + 5)
        done = 0
        for _ in range(4):
            replica = 3 if role(pairs, 0) == "master" else 0
            pairs.nodes[replica].client.execute_command("CLUSTER", "FAILOVER")
            while role(pairs, replica) != "master":
                done += 1
                assert client.incr(key) == done
            until(lambda: pairs.is_healthy(0) and pairs.is_healthy(3), "well", 20)
        assert int(client.get(key)) == done
        assert pairs.execute(1, "CLUSTER", "INFO").split()[0] == b"cluster_state:ok"
