"""A synchronous cluster's directory, written by version 0.4.0 after both kinds of migration, opens with all its keys.

It is from `hashslot up --sync --cluster-node-timeout 3000 --port 19383 --dir cluster` on the Python engine, whose first
three nodes are the primaries A, B and C. It received `contents.MIGRATED_STRINGS` and `MIGRATED_STREAM`, and A's shard
rewrote its AOFs. Then:

1. {b} moved atomically from A to B, {f} key by key to C, and {j} key by key to B and atomically back.
2. C took {w} with CLUSTER SETSLOT NODE alone, so A saved those keys as a discarded set.
3. Each tag's key `new` was set to "moved", and all processes got SIGKILL at once.

Logs and locks were left out. `discarded.json` is the output of `hashslot cluster list-discarded --json` before the kill.
"""

import json
import shutil
from pathlib import Path

import pytest
import redis

from hashslot.cluster.slots import key_slot
from hashslot.cluster.startup.nodes_conf import parse_nodes_conf
from tests.support.admin_tool import run
from tests.support.processes.polling import until
from tests.support.processes.up import UpProcess
from tests.system.released.contents import MIGRATED_STRINGS, MIGRATED_TAGS
from tests.system.released.migrated import has_one_copy_per_shard, has_values

STORED = Path(__file__).with_name("of_0_4_0")
PORTS = range(19383, 19389)
ADDRESS = f"127.0.0.1:{PORTS[0]}"
A, B, C = range(3)
SHARDS = {"b": B, "f": C, "j": A, "w": C}
HANDOVER_NUMBERS = {"b": 1, "f": 2, "j": 3}


def read_handover_numbers(directory, port):
    """Return the handover number of each migrated tag in the nodes.conf of the node on `port`."""
    records = parse_nodes_conf((directory / str(port) / "nodes.conf").read_bytes()).handovers
    slots = {tag: key_slot(tag.encode()) for tag in HANDOVER_NUMBERS}
    return {tag: record.number for tag, slot in slots.items() for record in records if record.first <= slot <= record.last}


def find_owner(client, tag):
    """Return the port of the primary that serves `tag`."""
    client.nodes_manager.initialize()
    return client.get_node_from_key(tag).port


def has_full_in_sync_sets(cluster):
    for port in PORTS:
        with cluster.connect(port) as client:
            info = client.info("replication")
        assert info["sync_state"] in ("active", "in-sync") and info["sync_replicas"] == 1, info
    return True


def check_cluster(cluster, client, strings, shards):
    """Assert that the cluster is synchronous, has only `strings` and the stream, and serves each tag from its shard."""
    until(lambda: has_values(client, strings), "serving every key", 30, details=cluster.text)
    until(lambda: has_one_copy_per_shard(cluster, len(strings) + 1), "rid of other copies", 30)
    until(lambda: has_full_in_sync_sets(cluster), "in sync", 30)
    assert {tag: (find_owner(client, tag) - PORTS[0]) % 3 for tag in shards} == shards


def restore_discarded_set():
    """Assert that the set is listed as it was, then restore and dismiss it."""
    (stored,) = json.loads((STORED / "discarded.json").read_text(encoding="utf-8"))["discarded"]
    (listed,) = json.loads(run("list-discarded", ADDRESS, "--json").output)["discarded"]
    assert {name: listed[name] for name in stored} == stored
    run("restore-discarded", ADDRESS, "--yes")
    run("dismiss-discarded", ADDRESS, "--yes")


def migrate_atomically(cluster, tag, source_port, target_port):
    slot = key_slot(tag.encode())
    with cluster.connect(source_port) as source, cluster.connect(target_port) as target:
        target_id = target.execute_command("CLUSTER", "MYID")
        source.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target_id)
        until(lambda: target.exists(f"{{{tag}}}:new"), "migrated", 30, details=cluster.text)


def connect():
    return until(lambda: redis.RedisCluster("127.0.0.1", PORTS[0], decode_responses=True), "connected", 30)


@pytest.mark.parametrize("port", PORTS)
def test_stored_handover_numbers_are_read(port):
    assert read_handover_numbers(STORED / "cluster", port) == HANDOVER_NUMBERS


@pytest.mark.real
def test_cluster_serves_every_key_restores_its_discarded_set_and_migrates_again(tmp_path):
    directory = shutil.copytree(STORED / "cluster", tmp_path / "cluster")
    written_later = {f"{{{tag}}}:new": "moved" for tag in MIGRATED_TAGS}
    kept = {key: value for key, value in MIGRATED_STRINGS.items() if not key.startswith("{w}")}
    with UpProcess("--dir", str(directory), port=PORTS[0]) as cluster, connect() as client:
        check_cluster(cluster, client, kept | written_later, SHARDS)
        restore_discarded_set()
        migrate_atomically(cluster, "j", find_owner(client, "j"), find_owner(client, "f"))
        for key in written_later:
            until(lambda key=key: client.set(key, "upgraded"), "writable", 30)
        run("check", ADDRESS, "--wait", 30)

    # The second start reads what this version has made of the files.
    with UpProcess("--dir", str(directory), port=PORTS[0]) as cluster, connect() as client:
        check_cluster(cluster, client, MIGRATED_STRINGS | dict.fromkeys(written_later, "upgraded"), SHARDS | {"j": C})
        numbers = read_handover_numbers(directory, find_owner(client, "j"))
        assert numbers["j"] > HANDOVER_NUMBERS["j"]
        assert (numbers["b"], numbers["f"]) == (HANDOVER_NUMBERS["b"], HANDOVER_NUMBERS["f"])
        run("check", ADDRESS, "--wait", 30)
