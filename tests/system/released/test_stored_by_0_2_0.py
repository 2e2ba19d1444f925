"""A cluster directory with indexes, suggestions, time series and zones, written by version 0.2.0, still opens.

`hashslot up --nodes 4 --replicas 1 --zones 2 --port 19337 --dir cluster` received `contents.SEARCH_AND_SERIES`, an atomic
migration of the slot of `{b}`, and SIGTERM. `replies.json` has its replies to `contents.SEARCH_AND_SERIES_QUERIES`.
"""

import json
import shlex
import shutil
from pathlib import Path

import pytest
import redis

from tests.support.processes.up import UpProcess
from tests.system.released.contents import SEARCH_AND_SERIES_QUERIES

pytestmark = pytest.mark.real

STORED = Path(__file__).with_name("of_0_2_0")
PORTS = range(19337, 19341)


def call(request, port=PORTS[0]):
    with redis.Redis(port=port, protocol=2, decode_responses=True) as client:
        client.response_callbacks.clear()
        try:
            return client.execute_command(*shlex.split(request))
        except redis.exceptions.MovedError as moved:
            return call(request, moved.port)


@pytest.mark.parametrize("removed", ["dump.rdb", "appendonlydir"])
def test_cluster_starts_with_its_indexes_series_and_zones(tmp_path, removed):
    directory = shutil.copytree(STORED / "cluster", tmp_path / "cluster", ignore=shutil.ignore_patterns(removed))
    expected = json.loads((STORED / "replies.json").read_text(encoding="utf-8"))
    for _ in range(2):  # The second start reads what this version has added to the files.
        with UpProcess("--dir", str(directory), nodes=4, port=PORTS[0]):
            for port in PORTS:
                assert [call(query, port) for query in SEARCH_AND_SERIES_QUERIES] == expected["queries"]
            assert [call("CONFIG GET availability-zone", port)[1] for port in PORTS] == expected["zones"]
