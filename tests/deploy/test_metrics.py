"""The `metrics` compose profile: every dashboard query returns data from redis_exporter and Prometheus on six nodes."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest

from hashslot import Cluster
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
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


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The URL of a Prometheus that uses the profile's configuration with only the addresses changed."""
    directory = tmp_path_factory.mktemp("metrics")
    exporter, port = free_port(), free_port()
    with Cluster() as cluster, ExitStack() as exit_stack:
        client = cluster.get_client()
        for number in range(100):
            client.set(f"key:{number}", number)
        text = (METRICS / "prometheus.yml").read_text()
        text = re.sub(r"node-(\d):\d+", lambda found: f"127.0.0.1:{cluster.ports[int(found[1])]}", text)
        text = text.replace("redis-exporter:9121", f"127.0.0.1:{exporter}").replace("interval: 5s", "interval: 500ms")
        (directory / "prometheus.yml").write_text(text)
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
