"""A cluster with AOFs loses no acknowledged write when all nodes are killed at once."""

import threading
from functools import partial
from pathlib import Path

import psutil
import pytest
import redis
from redis.cluster import RedisCluster
from redis.exceptions import RedisClusterException

from tests.support.processes.polling import until
from tests.support.processes.up import UpProcess

WRITERS = 4


def write_until_disconnected(port: int, number: int, acknowledged: dict[str, int]) -> None:
    """Set keys across the cluster until it goes down, recording each acknowledged value."""
    count = max(acknowledged.values(), default=0)
    with RedisCluster(host="127.0.0.1", port=port, socket_timeout=5) as client:
        try:
            while True:
                count += 1
                client.set(f"{number}:{count % 500}", count)
                acknowledged[f"{number}:{count % 500}"] = count
        except redis.RedisError, RedisClusterException, OSError:
            return


def all_acknowledged_beyond(acknowledged: list[dict[str, int]], minimum: int) -> bool:
    return all(max(values.values(), default=0) > minimum for values in acknowledged)


@pytest.mark.real
def test_acknowledged_writes_survive_killing_all_nodes(tmp_path: Path) -> None:
    """Uses the defaults of `hashslot up --dir`, three times in a row."""
    acknowledged: list[dict[str, int]] = [{} for _ in range(WRITERS)]
    port = None
    for round_number in range(3):
        with UpProcess("--dir", str(tmp_path / "cluster"), port=port) as cluster:
            port = cluster.port
            with RedisCluster(host="127.0.0.1", port=port) as client:
                for known in acknowledged:
                    for key, value in known.items():
                        found = client.get(key)
                        assert found is not None and int(found) >= value, (
                            f"start {round_number}: {key} is {found}, not {value}"
                        )
            if round_number == 2:
                assert cluster.finish() == 0
                return
            threads = [
                threading.Thread(target=write_until_disconnected, args=(port, at, acknowledged[at])) for at in range(WRITERS)
            ]
            for thread in threads:
                thread.start()
            until(partial(all_acknowledged_beyond, acknowledged, 150 * (round_number + 1)), "written")
            launcher = psutil.Process(cluster.process.pid)
            for process in [launcher, *launcher.children(recursive=True)]:
                process.suspend()
            for process in [*launcher.children(recursive=True), launcher]:
                process.kill()
            for thread in threads:
                thread.join()
