"""With the real redis_exporter and Prometheus, every dashboard query returns data, and every alert fires for its fault."""

import json
import os
import re
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
import redis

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
        skip_or_fail(f"{name} is missing: apt-get install prometheus prometheus-redis-exporter prometheus-node-exporter")
    return found


@contextmanager
def serve_discovery(port: int) -> Iterator[int]:
    """Yield the port of a stand-in for /discover-cluster-nodes, which Debian's redis_exporter is too old to have.

    As that endpoint does, it lists the address in each line of CLUSTER NODES, here of the node at `port`.
    """

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            with redis.Redis(port=port, retry=None) as client:
                body = json.dumps([{"targets": [f"redis://{each}" for each in client.cluster("NODES")], "labels": {}}])
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(body.encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@contextmanager
def scrape(directory: Path, ports: Sequence[int]) -> Iterator[str]:
    """Yield the URL of a Prometheus that uses the profile's configuration with only the addresses and times changed.

    Its rules see the backups in `directory`, and of the disks only one that is mounted there.
    """
    exporter, machine, port = free_port(), free_port(), free_port()
    run("backup", ports[0], directory / "backups", "--keep", 1)
    with ExitStack() as exit_stack:
        text = (METRICS / "prometheus.yml").read_text()
        text = re.sub(r"node-(\d):\d+", lambda found: f"127.0.0.1:{ports[int(found[1])]}", text)
        text = re.sub(r"regex: '.*?'", r"regex: '.*:(\\d+)'", text).replace("node-$2$3", "127.0.0.1")
        text = text.replace("redis-exporter:9121/", f"127.0.0.1:{exit_stack.enter_context(serve_discovery(ports[2]))}/")
        text = text.replace("redis-exporter:9121", f"127.0.0.1:{exporter}").replace("interval: 30s", "interval: 1s")
        text = text.replace("machine-exporter:9100", f"127.0.0.1:{machine}")
        (directory / "prometheus.yml").write_text(text.replace("interval: 5s", "interval: 1s\n  evaluation_interval: 500ms"))
        rules = re.sub(r"for: \dm", "for: 1s", (METRICS / "alerts.yml").read_text())
        (directory / "alerts.yml").write_text(rules.replace("avail_bytes{", f'avail_bytes{{mountpoint="{directory}/disk",'))
        for command in (
            [program("prometheus-redis-exporter"), "-redis.addr=", f"-web.listen-address=127.0.0.1:{exporter}"],
            [program("prometheus-node-exporter"), "--collector.disable-defaults", "--collector.meminfo",
             "--collector.textfile", f"--collector.textfile.directory={directory}/backups", "--collector.filesystem",
             f"--web.listen-address=127.0.0.1:{machine}"],
            [program("prometheus"), f"--config.file={directory}/prometheus.yml", f"--storage.tsdb.path={directory}/data",
             f"--web.listen-address=127.0.0.1:{port}"],
        ):  # fmt: skip
            process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            exit_stack.callback(process.wait)
            exit_stack.callback(process.terminate)
        url = f"http://127.0.0.1:{port}"
        has_data = "min(count_over_time(redis_up[1m])) >= 6 and sum(redis_up) == 6"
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
    """Return the name, without its prefix, and the port of each alert. That is 0 unless it is a node's."""
    labels = [result["metric"] for result in query_prometheus(url, f"ALERTS{{{selector}}}")]
    ports = [int(each["instance"].rpartition(":")[2]) if each.get("job") == "hashslot" else 0 for each in labels]
    return {(each["alertname"].removeprefix("Hashslot"), port) for each, port in zip(labels, ports, strict=True)}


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

        with cluster.connect(other) as client:
            client.config_set("maxmemory", int(client.info("memory")["used_memory"] * 1.1))
            expect(("MaxmemoryNear", other), is_complete=False)
            client.config_set("maxmemory", 0)
        (tmp_path / "backups" / "backup.prom").write_text(f"hashslot_backup_timestamp_seconds {time.time() - 14 * 3600}\n")
        expect(("BackupOld", 0))
        run("backup", other, tmp_path / "backups", "--keep", 1)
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
            expect(("AofFailing", other), ("DiskLow", 0), is_complete=False)
            disk.free()
            expect()

        shutil.rmtree(Path(directory, str(replica)))
        expect(("DirectoryDeleted", replica), is_complete=False)


def test_dashboard_follows_an_added_shard_and_counts_one_failover(tmp_path: Path) -> None:
    def read_panel(title: str) -> list[str]:
        return [each["value"][1] for each in query_prometheus(url, dict(QUERIES)[title])]

    directory = str(tmp_path / "cluster")
    with UpProcess("--dir", directory) as cluster, scrape(tmp_path, cluster.ports) as url:
        with redis.RedisCluster("127.0.0.1", cluster.ports[0]) as client:
            client.mset_nonatomic({f"key:{number}": number for number in range(100)})
        subprocess.run([*COMMAND, "scale", "--dir", directory, "--shards", "4", "--yes"], check=True, capture_output=True)
        until(lambda: (read_panel("Nodes up"), read_panel("Total keys")) == (["8"], ["100"]), "discovered", 60)
        assert read_panel("Failovers") == ["0"]
        run("failover", cluster.ports[0], f"127.0.0.1:{cluster.ports[3]}", "--yes")
        until(lambda: read_panel("Failovers") == ["1"], "counted", 60, details=lambda: str(read_panel("Failovers")))


def test_rules_notice_missing_targets_and_low_memory(tmp_path: Path) -> None:
    series = {
        'up{job="hashslot", instance="a"}': 1,
        'redis_cluster_known_nodes{job="hashslot", instance="a"}': 2,
        'node_memory_MemAvailable_bytes{job="hashslot-machine"}': 9,
        'node_memory_MemTotal_bytes{job="hashslot-machine"}': 100,
        'kube_cronjob_status_last_successful_time{cronjob="hashslot-backup"}': 0,
    }
    firing = [{"labels": f'{{alertname="Hashslot{name}"}}', "value": 1} for name in ("NodeNotMonitored", "MemoryLow")]
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": f"{value}+0x9"} for name, value in series.items()],
        "promql_expr_test": [{"expr": "sum by (alertname) (ALERTS)", "eval_time": "8m", "exp_samples": firing}],
    }
    (path := tmp_path / "test.yml").write_text(json.dumps({"rule_files": [str(METRICS / "alerts.yml")], "tests": [test]}))
    subprocess.run([program("promtool"), "test", "rules", path], check=True)


def test_discovered_address_gets_the_name_of_its_compose_service() -> None:
    regex = re.search(r"regex: '(.*?)'", (METRICS / "prometheus.yml").read_text())[1]
    addresses = ("node-3:7003", "redis://172.18.0.9:7006", "redis://172.18.0.2:7012")
    names = [re.fullmatch(regex, each).expand(r"node-\2\3:\1") for each in addresses]
    assert names == ["node-3:7003", "node-6:7006", "node-12:7012"]
