"""Files written by an earlier release still load completely.

The files in `of_0_1_0` were written by version 0.1.0 on the Python engine. `hashslot node --port 19306` received
`contents.STANDALONE` and SAVE. `hashslot up --nodes 4 --replicas 1 --port 19307 --dir cluster --save "3600 1"` received
`contents.CLUSTER` and Ctrl-C. The files are unmodified; logs and lock files were left out.
"""

import shutil
from pathlib import Path

import pytest
import redis

from hashslot.cluster.startup.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.local.launching import cluster_dir
from hashslot.node.protocol.errors import CommandError
from hashslot.node.settings.config import Config
from tests.support.harness import Harness
from tests.support.processes.up import UpProcess
from tests.support.simulated.world import WorldNode, load
from tests.system.released.contents import CLUSTER, EXTRA_QUERIES, STANDALONE

STORED = Path(__file__).with_name("of_0_1_0")
UNORDERED = ("table", "hashtable", "bloom", "cuckoo", "count-min", "top-k", "t-digest", "stream")
"""Keys whose DUMP may differ in element order or in stored access times."""


def run_or_error_text(redis: Harness | WorldNode, *args: object) -> object:
    try:
        return redis.run(*args)
    except CommandError as error:
        return error.text


def test_old_rdb_file_with_every_type_loads(tmp_path: Path) -> None:
    path = Path(shutil.copy(STORED / "dump.rdb", tmp_path))
    today, stored = Harness(), load(path)
    for request in STANDALONE:
        today.run(*request)
    for database in (3, 0):
        today.run("SELECT", database)
        stored.run("SELECT", database)
        keys = sorted(today.run("KEYS", "*"))  # type: ignore[arg-type]
        assert sorted(stored.run("KEYS", "*")) == keys  # type: ignore[arg-type]
        for key in keys:  # type: ignore[attr-defined]
            questions = [("TYPE", key), ("PEXPIRETIME", key)]
            questions += [("OBJECT", "ENCODING", key)] if today.run("TYPE", key) != "string" else []
            questions += [] if key.decode("latin-1") in UNORDERED else [("DUMP", key)]
            for question in [*questions, *EXTRA_QUERIES.get(key.decode("latin-1"), [])]:
                assert run_or_error_text(stored, *question) == run_or_error_text(today, *question), question
    assert dict(stored.node.databases[0].get_mapping(b"table")[b"table"].as_mapping()) == {
        b"field:%d" % number: b"%d" % (number % 10) for number in range(600)
    }
    assert path.read_bytes() == (STORED / "dump.rdb").read_bytes()


@pytest.mark.parametrize("port", range(19307, 19311))
def test_old_nodes_conf_parses_and_round_trips(port: int) -> None:
    data = (STORED / "cluster" / str(port) / "nodes.conf").read_bytes()
    state = parse_nodes_conf(data)
    assert len(state.nodes) == 4 and parse_nodes_conf(format_nodes_conf(state)) == state


def test_old_cluster_json_loads(tmp_path: Path) -> None:
    directory = Path(shutil.copytree(STORED / "cluster", tmp_path / "cluster"))
    manifest = cluster_dir.read_manifest(directory)
    assert manifest is not None
    assert (manifest.nodes, manifest.replicas, manifest.port, manifest.options.arguments) == (4, 1, 19307, []), (
        "options were not noted"
    )
    members = cluster_dir.load_membership(directory, manifest, Config())
    assert members is not None and [one.address.port for one in members.local] == [19307, 19308, 19309, 19310]
    assert not members.recreated_dirs and sum(one.slot_count for one in members.local) == 16384


@pytest.mark.real
def test_old_cluster_directory_starts_with_its_data(tmp_path: Path) -> None:
    directory = Path(shutil.copytree(STORED / "cluster", tmp_path / "cluster"))
    with UpProcess("--dir", str(directory), nodes=4, port=19307):
        client = redis.RedisCluster(host="127.0.0.1", port=19307)
        assert [client.get(key) for _, key, _ in CLUSTER] == [str(value).encode() for _, _, value in CLUSTER]
        assert client.dbsize(target_nodes=redis.RedisCluster.PRIMARIES) == len(CLUSTER)
        client.close()
