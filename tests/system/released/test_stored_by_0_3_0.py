"""Cluster directories that version 0.3.0 wrote during and just after slot migrations still open, with all their keys.

Each is from `hashslot up --cluster-node-timeout 3000 --port PORT --dir DIRECTORY`, whose first three nodes are the primaries
A, B and C. It received `contents.MIGRATED_STRINGS` and `MIGRATED_STREAM`, and then all its processes got
SIGKILL at once. Logs, locks and temporary files were left out.

| Directory | State |
|---|---|
| migrated | {b} has moved atomically from A to B, {f} key by key to C, and {j} key by key to B and atomically back. |
| migrated_sync | The same, with `--sync`. |
| open_slots | {b} and {f} as above. Half of {s} is on C. {n} is on B, but only A got SETSLOT NODE. C has an fsync marker. |
| importing | {b} is moving atomically to B, whose replica has just recorded the import. |
| granted | A has just saved its grant of {b}, and has not sent it. |
| accepted | B has just saved its takeover of {b}, and has not announced it. |

These moves have no handover numbers, so they end as in Redis and Valkey. {n} has no owner until `fix` gives it one, and in
`accepted` A saves its copy of {b} when B claims the slot.

The marker was added afterwards, with the function that a node calls. `lab.jsonl` is the first second of
`hashslot lab --nodes 3 --load rate=100,keys=20 --record lab.jsonl`.
"""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Lock

import pytest
import redis

from hashslot.cluster.slots import key_slot
from tests.support.admin_tool import run
from tests.support.processes.polling import until
from tests.support.processes.up import UpProcess
from tests.system.released.contents import MIGRATED_STRINGS, MIGRATED_TAGS
from tests.system.released.migrated import has_one_copy_per_shard, has_values
from tests.system.released.recordings import check_replay

STORED = Path(__file__).with_name("of_0_3_0")
A, B, C = range(3)
DIRECTORIES = {
    "migrated": (19347, {"b": B, "f": C, "j": A}, [b" taken ", b"RESTORE-CHUNK"]),
    "migrated_sync": (19353, {"b": B, "f": C, "j": A}, [b" taken ", b" sync ", b"RESTORE-CHUNK"]),
    "open_slots": (19359, {"b": B, "f": C, "n": B, "s": C}, [b" taken ", b" unclaimed ", b"->-", b"-<-", b".fsync-failed"]),
    "importing": (19365, {}, [b" receiving ", b" mirrored "]),
    "granted": (19371, {}, [b" granted "]),
    "accepted": (19377, {}, [b" granted ", b" accepted ", b"RESTORE-CHUNK"]),
}
"""Each one's first port, the shards in which completed moves must end, and what makes its files worth keeping."""
_TOOL_LOCK = Lock()


@pytest.mark.parametrize("name", DIRECTORIES)
def test_stored_files_have_the_states_that_they_stand_for(name):
    files = [path for path in (STORED / name).rglob("*") if path.is_file()]
    stored = b"".join(path.name.encode() + path.read_bytes() for path in files)
    assert [text for text in DIRECTORIES[name][2] if text not in stored] == []


@pytest.fixture(scope="module")
def outcomes(tmp_path_factory):
    """Check all directories at the same time, because a restarted cluster spends most of its start waiting."""
    parent = tmp_path_factory.mktemp("stored")
    with ThreadPoolExecutor(len(DIRECTORIES)) as pool:
        return {name: pool.submit(check_directory, name, parent / name) for name in DIRECTORIES}


@pytest.mark.real
@pytest.mark.parametrize("name", DIRECTORIES)
def test_cluster_serves_every_key_from_one_owner(outcomes, name):
    outcomes[name].result()


def check_directory(name, directory):
    """Start a copy of the stored cluster `name` in `directory` twice, and check its keys, owners and health."""
    port, shards, _ = DIRECTORIES[name]
    shutil.copytree(STORED / name, directory)
    expected = dict(MIGRATED_STRINGS)
    for start in range(2):  # The second start reads what this version has made of the files.
        with (
            UpProcess("--dir", str(directory), port=port) as cluster,
            until(lambda: redis.RedisCluster("127.0.0.1", port, decode_responses=True), "connected", 30) as client,
        ):
            if name == "open_slots" and not start:
                owned = {key: value for key, value in expected.items() if not key.startswith("{n}")}
                until(lambda owned=owned: has_values(client, owned), "serving the owned keys", 30, details=cluster.text)
                run_alone("fix", f"127.0.0.1:{port}", "--yes")
            until(lambda: has_values(client, expected), "serving every key", 30, details=cluster.text)
            until(lambda: has_one_copy_per_shard(cluster, len(expected) + 1), "rid of other copies", 30)
            if name == "accepted" and not start:
                sets = json.loads(run_alone("list-discarded", f"127.0.0.1:{port}", "--json").output)["discarded"]
                assert all(each["slots"] == [[key_slot(b"b")] * 2] for each in sets), sets
                run_alone("dismiss-discarded", f"127.0.0.1:{port}", "--yes")
            until(lambda: run_alone("check", f"127.0.0.1:{port}"), "healthy", 30, interval_s=0.5)
            client.nodes_manager.initialize()
            owners = {tag: client.nodes_manager.get_node_from_slot(key_slot(tag.encode())).port for tag in shards}
            assert {tag: (owner - port) % 3 for tag, owner in owners.items()} == shards
            for tag in MIGRATED_TAGS:
                expected[f"{{{tag}}}:new"] = str(start)
                until(lambda tag=tag, start=start: client.set(f"{{{tag}}}:new", start), "writable", 30)
            assert has_values(client, expected)


def run_alone(*args):
    """Run `hashslot cluster` in one thread at a time, because capturing its output replaces `sys.stdout`."""
    with _TOOL_LOCK:
        return run(*args)


@pytest.mark.real
def test_lab_recording_replays_every_frame():
    assert len(check_replay(STORED / "lab.jsonl")) == 5
