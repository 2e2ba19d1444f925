"""With the real redis_exporter and Prometheus, every dashboard query returns data, and every alert fires for its fault."""

import json
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest

from hashslot import Cluster
from tests.support.admin_tool import run
from tests.support.faults.disks import SmallDisk
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.up import COMMAND, UpProcess
from tests.support.tools import ROOT, skip_or_fail

pytestmark = pytest.mark.real
METRICS = ROOT / "deploy" / "metrics"
PANELS = json.loads((METRICS / "dashboard.json").read_text())["panels"]
QUERIES = {(panel["title"], target["expr"]) for panel in PANELS for target in panel["targets"]}
EMPTY_WITHOUT_LIMIT = ("redis_memory_max_bytes > 0",)
"""Queries that return data only if `maxmemory` is set."""


def program(name: str) -> str:
    found = shutil.which(name)
    if found is None:
        skip_or_fail(f"{name} is missing: apt-get install prometheus prometheus-redis-exporter")
    return found


@contextmanager
def scrape(directory: Path, ports: Sequence[int]) -> Iterator[str]:
    """Yield the URL of a Prometheus that uses the profile's configuration with only the addresses and times changed."""
    exporter, port = free_port(), free_port()
    text = (METRICS / "prometheus.yml").read_text()
    text = re.sub(r"node-(\d):\d+", lambda found: f"127.0.0.1:{ports[int(found[1])]}", text)
    text = text.replace("redis-exporter:9121", f"127.0.0.1:{exporter}")
    (directory / "prometheus.yml").write_text(text.replace("interval: 5s", "interval: 1s\n  evaluation_interval: 500ms"))
    (directory / "alerts.yml").write_text((METRICS / "alerts.yml").read_text().replace("for: 1m", "for: 1s"))
    with ExitStack() as exit_stack:
        for command in (
            [program("prometheus-redis-exporter"), "-redis.addr=", f"-web.listen-address=127.0.0.1:{exporter}"],
            [program("prometheus"), f"--config.file={directory}/prometheus.yml", f"--storage.tsdb.path={directory}/data",
             f"--web.listen-address=127.0.0.1:{port}"],
        ):  # fmt: skip
            process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            exit_stack.callback(process.wait)
            exit_stack.callback(process.terminate)
        url = f"http://127.0.0.1:{port}"
        has_data = "min(count_over_time(redis_up[1m])) >= 4 and sum(redis_up) == 6"
        until(lambda: query_prometheus(url, has_data), "scraped by Prometheus", 60, interval_s=0.1)
        yield url


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with Cluster() as cluster:
        client = cluster.get_client()
        for number in range(100):
            client.set(f"key:{number}", number)
        with scrape(tmp_path_factory.mktemp("metrics"), cluster.ports) as url:
            yield url


def query_prometheus(url: str, query: str) -> list[Any]:
    """Return the result of a Prometheus query, or an empty list while Prometheus is starting."""
    query = query.replace("$__rate_interval", "1m").replace("$__range", "15m")
    try:
        with urlopen(f"{url}/api/v1/query?{urlencode({'query': query})}", timeout=10) as reply:
            results = json.load(reply)
    except ConnectionError:
        return []
    except OSError as error:
        if "refused" in str(error) or "503" in str(error):
            return []
        raise AssertionError(f"{query}: {error}") from None
    result: list[Any] = results["data"]["result"]
    return result


def test_every_dashboard_query_returns_data(prometheus: str) -> None:
    empty = {
        query for query in QUERIES if not query_prometheus(prometheus, query[1]) and query[1] not in EMPTY_WITHOUT_LIMIT
    }
    assert not empty


def test_dashboard_values_match_the_cluster(prometheus: str) -> None:
    results = {
        title: query_prometheus(prometheus, query)[0]["value"][1]
        for title, query in QUERIES
        if "redis_memory_max" not in query
    }
    assert (results["Cluster"], results["Nodes up"], results["Slots served"]) == ("1", "6", "16384")
    assert (results["Total keys"], results["Failovers"]) == ("100", "0")


def list_alerts(url: str, selector: str = 'alertstate="firing"') -> set[tuple[str, int]]:
    """Return the name, without its prefix, and the node's port of each alert."""
    labels = [result["metric"] for result in query_prometheus(url, f"ALERTS{{{selector}}}")]
    return {(each["alertname"].removeprefix("Hashslot"), int(each["instance"].rpartition(":")[2])) for each in labels}


def test_no_alert_is_pending_or_firing_on_a_healthy_cluster(prometheus: str) -> None:
    assert len(query_prometheus(prometheus, "redis_cluster_synced_replicas == 1")) == 3
    assert list_alerts(prometheus, "") == set()


@pytest.mark.parametrize("mode", [("--async",), ()], ids=["asynchronous", "synchronous"])
def test_each_alert_fires_during_its_fault_and_ends_with_it(tmp_path: Path, mode: tuple[str, ...]) -> None:
    if os.geteuid():
        skip_or_fail("mounting a small disk needs root")
    directory = str(tmp_path / "disk" / "cluster")
    options = ("--dir", directory, "--cluster-node-timeout", "3000", *mode)
    with SmallDisk(tmp_path / "disk") as disk, UpProcess(*options) as cluster, scrape(tmp_path, cluster.ports) as url:
        primary, other, _, replica, *_ = cluster.ports

        def expect(*alerts: tuple[str, int], is_complete: bool = True) -> None:
            def is_as_expected() -> bool:
                return list_alerts(url) == set(alerts) if is_complete else list_alerts(url) >= set(alerts)

            until(is_as_expected, f"alerting {alerts}", 60, interval_s=0.2, details=lambda: str(list_alerts(url)))

        assert list_alerts(url, "") == set()
        os.kill(cluster.pid_of(replica), signal.SIGKILL)
        expect(("NodeDown", replica), ("RedundancyLost", primary))

        with cluster.connect(primary) as client:
            client.set("{06S}", "the replica lacks this")
        os.kill(cluster.pid_of(primary), signal.SIGKILL)
        expect(("NodeDown", primary), ("ShardWaiting", other), is_complete=False)
        subprocess.run([*COMMAND, "up", "--dir", directory], check=True, capture_output=True)
        expect()

        with cluster.connect(other) as client:
            claim = client.pipeline(transaction=False)
            for request in (("DELSLOTS", 0), ("ADDSLOTS", 0), ("BUMPEPOCH",)):
                claim.execute_command("CLUSTER", *request)
            claim.execute()
        expect(("KeysDiscarded", primary), is_complete=False)
        run("dismiss-discarded", primary, "--yes")
        expect()

        with cluster.connect(other) as client:
            client.config_set("aof-retention-max-size", 1)
            client.bgrewriteaof()
            expect(("UndoWindowShort", other))
            client.config_set("aof-retention", 1)
            expect()

        snapshot = Path(directory, str(other), "dump.rdb")
        snapshot.unlink(missing_ok=True)
        snapshot.mkdir()
        with cluster.connect(other) as client:
            client.config_set("save", "3600 1")
            client.bgsave()
            expect(("SnapshotFailing", other), ("WritesRefused", other))
            snapshot.rmdir()
            client.bgsave()
            expect()

        if mode:  # Synchronous nodes exit when they cannot save nodes.conf, which is the first alert's case.
            return
        disk.fill()
        with cluster.connect(other) as client:
            client.connection_pool.get_connection().send_command("SET", "{06S}", bytes(100_000))  # The reply may wait.
            expect(("AofFailing", other), is_complete=False)
            disk.free()
            expect()

        shutil.rmtree(Path(directory, str(replica)))
        expect(("DirectoryDeleted", replica), is_complete=False)
