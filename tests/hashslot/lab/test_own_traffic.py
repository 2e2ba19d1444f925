"""A lab with zones that replays a log, driven through the page's HTTP requests."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import redis

from hashslot.node.access.launcher_login import CONTROL_USER
from tests.hashslot.lab.pages import LabClient, start_lab
from tests.support.processes.servers import start

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A lab whose log has 30 INCRs per second, and one FLUSHALL and one cross-slot request in each pass."""
    directory = tmp_path_factory.mktemp("replay")
    with start("redis", directory, in_place=True) as server:
        server.client.set("from-rdb", "kept")
        server.client.save()
    requests = ['"FLUSHALL"', '"MGET" "a" "b"', *(f'"INCR" "n:{number}"' for number in range(30))]
    requests.insert(2, '"MSET" "u,1,a" "x" "u,1,b" "y"')
    lines = [f"{1_700_000_000 + at / 32:.6f} [0 127.0.0.1:5000] {request}\n" for at, request in enumerate(requests)]
    (directory / "Shop.log").write_text("".join(lines))
    load = [str(directory / "Shop.log"), "--load", f"rdb={directory / 'dump.rdb'}", "--tag", "u,{*},*"]
    with start_lab("--shards", "3", "--zones", "3", *load, "--cluster-node-timeout", "1000") as found:
        yield found


@pytest.fixture
def lab(url: str) -> Iterator[LabClient]:
    with closing(LabClient(url)) as client:
        client.until(shows_all_nodes_up)
        yield client
        client.do("heal")


def shows_all_nodes_up(frame: dict[str, Any]) -> bool:
    are_linked = find_nodes(frame, role="replica", link="up") == find_nodes(frame, role="replica")
    return not frame["unserved"] and are_linked and find_nodes(frame, state="up") == frame["nodes"]


def find_nodes(frame: dict[str, Any], **fields: object) -> list[dict[str, Any]]:
    return [node for node in frame["nodes"] if fields.items() <= node.items()]


def connect(node: dict[str, Any]) -> redis.Redis:
    return redis.Redis(port=int(node["name"].rpartition(":")[2]))


def test_replay_starts_from_the_rdb_file_counts_rejections_and_skips_flushall(lab: LabClient) -> None:
    frame = lab.until(lambda frame: frame["log"]["passes"] >= 2 and frame["client"].get("requests"))
    log, text = frame["log"], frame["load"]["text"]
    assert log["keys_loaded"] == 1 and log["skipped"] >= 2 and list(log["rejected"]) == ["cross-slot"]
    assert sum("line 2 of the log was rejected (cross-slot): MGET on a, b." in event for event in lab.log) == 1
    assert not any("`" in event for event in lab.log)
    lab.until(lambda frame: frame["client"]["errors"] and frame["client"]["errors_in_all"] >= 2)
    assert log["rejected"]["cross-slot"] <= log["passes"] + 1, "the tag keeps the MSET in one slot"
    with redis.RedisCluster.from_url(f"redis://{frame['nodes'][0]['name']}") as client:
        assert client.get("from-rdb") == b"kept" and int(client.get("n:0")) >= 2
        assert client.mget("u,{1},a", "u,{1},b") == [b"x", b"y"]
    lab.do("load", load=f"{text},speed=2")
    assert lab.until(lambda frame: frame["load"]["replay"]["speed"] == 2)["log"]["passes"] >= log["passes"]
    for load in ("file=other.log", "keys=mine.py:function"):
        assert "only on the command line" in lab.do("load", load=load)


def test_lagging_replica_stays_linked_and_slow_node_delays_clients(lab: LabClient) -> None:
    frame = lab.until(lambda frame: True)
    replica = find_nodes(frame, role="replica")[0]
    assert lab.do("lag", node=replica["id"]).endswith("REHEARSE LAG 1")
    lab.until(lambda frame: find_nodes(frame, id=replica["id"], link="up", state="up")[0]["lag"] > 1000)
    assert lab.do("slow-link", node=replica["id"], ms="20").endswith("REHEARSE SLOW 20 PEERS")
    assert lab.do("slow-link", node=replica["id"], ms="0.03s").endswith("REHEARSE SLOW 30 PEERS")
    assert lab.do("slow-link", node=replica["id"], ms="20ms").endswith("REHEARSE SLOW 20 PEERS")
    assert "from 1 to 2,000" in lab.do("slow", node=replica["follows"], ms="1e9")
    lab.do("slow", node=replica["follows"], ms="60")
    lab.until(lambda frame: (frame["client"]["p99_1s"] or 0) >= 60 and len(frame["faults"]["slow"]) == 2)
    lab.do("heal")
    lab.until(lambda frame: not any(frame["faults"].values()) and find_nodes(frame, id=replica["id"])[0]["lag"] < 1000)


@pytest.mark.parametrize("action", [{"action": "kill"}, {"action": "partition", "clients": "on"}])
def test_cluster_survives_the_loss_of_a_zone_and_heal_brings_it_back(lab: LabClient, action: dict[str, str]) -> None:
    frame = lab.until(lambda frame: True)
    zone = next(f"zone-{n}" for n in (1, 2, 3) if len(find_nodes(frame, role="primary", zone=f"zone-{n}")) == 1)
    lab.do(**action, node=zone)
    lab.until(lambda frame: len(find_nodes(frame, zone=zone, state="failed", answers=False)) == 2 and not frame["unserved"])
    lab.do("heal")
    lab.until(shows_all_nodes_up)


def test_heal_reaches_a_partitioned_node_that_has_closed_the_connection_of_the_lab(lab: LabClient) -> None:
    replica = find_nodes(lab.until(lambda frame: True), role="replica")[0]
    with connect(replica) as client:
        (secret_file,) = client.config_get("launcher-secret-file").values()
        client.auth(Path(secret_file).read_text(), CONTROL_USER)
        lab.do("partition", node=replica["id"], clients="on")
        assert client.client_kill_filter(_type="normal", skipme=True)
    assert lab.do("heal").count("REHEARSE CUT BUS") == 6
    with connect(replica) as client:
        assert client.ping()


def test_switch_for_full_coverage_reaches_a_restarted_node_and_a_new_shard_in_two_zones(lab: LabClient) -> None:
    known = {node["id"] for node in lab.until(lambda frame: True)["nodes"]}
    assert lab.do("full-coverage", state="off").count("cluster-require-full-coverage no") == 6
    assert "hashslot cluster add-shard" in lab.do("add-shard")
    lab.until(lambda frame: frame["activity"].startswith("Joining the cluster: 127.0.0.1:"))
    frame = lab.until(lambda frame: len(find_nodes(frame, role="replica", link="up")) == 4)
    primary, replica = sorted((node for node in frame["nodes"] if node["id"] not in known), key=lambda node: node["role"])
    assert replica["follows"] == primary["id"] and len({"", primary["zone"], replica["zone"]}) == 3
    assert lab.do("restart", node=replica["id"]).startswith("kill -9 ")
    for node in (primary, replica):
        with connect(node) as client:
            assert list(client.config_get("cluster-require-full-coverage").values()) == ["no"]
