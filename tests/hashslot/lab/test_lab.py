"""End-to-end tests of the lab with real nodes and a real browser. Requires Chromium."""

import http.client
import json
import re
import socket
import subprocess
from pathlib import Path
from typing import Any

import psutil
import pytest
import redis

from tests.hashslot.lab.pages import LAB, LabClient, open_page, start_lab
from tests.support.processes.forked import fork
from tests.support.processes.servers import start
from tests.support.tools import ROOT

pytestmark = pytest.mark.real


def test_page_shows_a_kill_a_failover_and_a_slot_move(browser: Any) -> None:
    with start_lab("--load", "zipf,rate=50") as url, open_page(browser, url) as page:
        events = page.locator("#events")
        assert page.locator("#map .range").count() == 3 and page.locator("#nodes tr").count() == 6
        victim = page.locator(f".node[data-id='{page.input_value('#chosen')}']")

        page.locator("#map").press("End")
        assert re.fullmatch(r"Slot 16383: \d+", page.locator("#map").get_attribute("aria-valuetext"))
        page.fill("[name=key]", "user:{42}:cart")
        page.click("#key-form button")
        page.locator("#key-reply", has_text="Only the hash tag “42” is hashed. Slot 8000").wait_for()
        moved = page.locator("#key-reply li", has_text="MOVED").inner_text()
        assert re.match(r"(\d+, ){4}\d+: MOVED 8000 127.0.0.1:", moved)

        page.click("[data-switch=sync]")
        page.locator(".link.in-sync").nth(2).wait_for()
        page.click("[data-action=kill]")
        page.locator("#command", has_text="kill -9 ").wait_for()
        events.get_by_text("is promoted to primary").wait_for()
        events.get_by_text("unavailable for").first.wait_for()
        victim.get_by_text("killed · FAIL").wait_for()
        page.click("[data-action=restart]")
        victim.get_by_text("replica", exact=True).wait_for()
        page.locator(".link.in-sync").nth(2).wait_for()  # The restarted node is in the current mode.

        page.fill("[name=slots]", "0-199")
        page.locator(".node.leads").nth(1).click()
        page.click("#move-form button")
        page.locator("#command", has_text="hashslot cluster reshard").wait_for()
        events.get_by_text("slots 0-199 (200) moved from").wait_for()
        page.locator("#map .range").nth(3).wait_for()
        assert page.inner_text("#lost .value") == "0"


def run_lab(tmp_path: Path, *args: str, frames: int) -> list[dict[str, Any]]:
    """Run `hashslot lab --json` and return its first `frames` frames."""
    with subprocess.Popen([*LAB, "--json", *args], cwd=ROOT, stdout=subprocess.PIPE, text=True) as lab:
        assert lab.stdout is not None
        found = [json.loads(lab.stdout.readline()) for _ in range(frames)]
        lab.terminate()
        lab.stdout.read()
        assert lab.wait(60) == 0
    return found


def test_every_action_takes_effect_and_returns_its_command() -> None:
    """Uses the page's HTTP requests directly. The password in the environment is not meant for the lab's nodes."""
    with start_lab("--nodes", "3", "--load", "rate=100", REDISCLI_AUTH="other") as url:
        client = LabClient(url)
        do, until, log = client.do, client.until, client.log

        def states(frame: dict[str, Any]) -> dict[str, str]:
            return {node["id"]: node["state"] for node in frame["nodes"]}

        first = until(lambda frame: True)
        assert not any("responding" in event["text"] for event in first["events"]), (
            "the initial nodes must not produce events"
        )
        a, b, c = states(first)
        assert "--load zipf:1.4,rate=50,split=4" in do("load", load="zipf:1.4,rate=50,split=4")
        assert do("pause", node=b).startswith("kill -STOP ")
        with redis.Redis(port=first["nodes"][0]["name"].rpartition(":")[2]) as source:
            source.execute_command("CLUSTER MIGRATESLOTS", "SLOTSRANGE", 0, 99, "NODE", b)
        until(lambda frame: frame["moving"] == [[0, 99, a, b]])
        assert do("start", node=b).startswith("kill -CONT ")
        until(lambda frame: not frame["moving"] and not frame["figures"]["slots_without_owner"])
        assert do("partition", node=c).count("REHEARSE CUT BUS") == 3
        cut = until(lambda frame: states(frame) == {a: "up", b: "up", c: "failed"})
        assert cut["nodes"][2]["answers"]
        do("heal")
        until(lambda frame: set(states(frame).values()) == {"up"} and not frame["figures"]["slots_without_owner"])
        log.clear()
        assert "hashslot cluster add-shard" in do("add")
        new = next(iter(states(until(lambda frame: len(frame["nodes"]) == 4)).keys() - {a, b, c}))
        assert "hashslot cluster rebalance" in do("rebalance")
        until(lambda frame: {node["slots"] for node in frame["nodes"]} == {4096})
        assert log.index("user action: rebalance") < min(at for at, text in enumerate(log) if "moved from" in text)
        assert not any("responding again" in text for text in log), "a new node has not been away"
        removal = do("remove", node=new)
        assert "hashslot cluster del-node" in removal and not psutil.pid_exists(int(removal.rpartition("kill -9 ")[2]))
        until(lambda frame: states(frame).keys() == {a, b, c})
        assert "unknown action" in do("explode")
        assert "missing a required argument: 'node'" in do("kill") and "no node with the ID" in do("kill", node="x")
        assert "must be 'on' or 'off'" in do("sync", state="maybe") and "not a replica" in do("lag", node=a)
        assert "Unknown experiment 'x'" in do("experiment", name="x")
        do("experiment", name="failover")
        refused = until(lambda frame: frame["experiment"] and frame["experiment"]["state"] != "running")
        assert "needs three primaries and a replica" in refused["experiment"]["text"]
        do("pause", node=a)  # The lab must stop a paused node too.
        client.close()


def test_heal_names_a_node_that_it_cannot_bring_back() -> None:
    with start_lab("--nodes", "1", "--load", "none") as url:
        client = LabClient(url)
        (node,) = client.until(lambda frame: True)["nodes"]
        assert "no fault to end" in client.do("heal")
        with redis.Redis(port=node["name"].rpartition(":")[2]) as direct:
            direct.client_pause(600_000)
        assert f"{node['name']} does not answer for an unknown reason" in client.do("heal")
        client.do("restart", node=node["id"])
        assert "no fault to end" in client.do("heal")
        client.close()


def test_page_opened_late_in_a_replay_gets_the_earlier_events(tmp_path: Path) -> None:
    file = tmp_path / "recorded.jsonl"
    frame = {"t": 1.0, "nodes": [], "slots": [], "events": [{"t": 1.0, "kind": "votes", "text": "first"}]}
    file.write_text(f"{json.dumps(frame)}\n{json.dumps({**frame, 't': 1.1, 'events': []})}\n")
    with subprocess.Popen([*LAB, "--replay", str(file)], cwd=ROOT, stdout=subprocess.PIPE, text=True) as lab:
        assert lab.stdout is not None
        port, token = lab.stdout.readline().strip().rpartition(":")[2].split("/#token=")
        assert "has ended" in lab.stdout.readline()
        link = http.client.HTTPConnection("127.0.0.1", int(port), timeout=30)
        link.request("GET", "/frames", headers={"X-Lab-Token": token})
        first_frame = json.loads(link.getresponse().readline())
        assert (first_frame["t"], first_frame["events"], first_frame["actions"]) == (1.1, frame["events"], [])
        link.close()
        lab.terminate()
        assert lab.wait(60) == 0


def test_valkey_cluster_can_be_watched_recorded_and_replayed(tmp_path: Path) -> None:
    with start("valkey", tmp_path, "--cluster-enabled", "yes") as real:
        real.client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16_383)
        real.until(lambda: b"state:ok" in real.client.execute_command("CLUSTER", "INFO"), "whole")
        real.client.set("a", 1)
        file = tmp_path / "recorded.jsonl"
        found = run_lab(tmp_path, f"127.0.0.1:{real.port}", "--record", str(file), frames=8)
        assert real.client.dbsize() == 1
    node = found[-1]["nodes"][0]
    assert (node["state"], node["slots"], node["keys"]) == ("up", 16_384, 1) and node["server"].startswith("valkey 9")
    assert found[-1]["figures"]["bus_bytes"] == 0 and found[-1]["load"]["text"] == "none"
    replayed = run_lab(tmp_path, "--replay", str(file), "--speed", "5", frames=3)
    assert replayed[1]["nodes"] == found[0]["nodes"]


def test_invalid_arguments_give_one_line_errors(tmp_path: Path) -> None:
    broken = tmp_path / "broken.jsonl"
    broken.write_text('{"t": 1}\n')
    for args, message in (
        (["127.0.0.1:1"], "127.0.0.1:1 is not responding or is not a cluster node (127.0.0.1:1: "),
        (["--load", "fast"], "Invalid --load 'fast'"),
        (["--load", "file=none.log"], "none.log: there is no such file"),
        (["--load", "keys=none.txt"], "none.txt"),
        (["127.0.0.1:1", "--load", f"file={broken}"], "Pass --allow-changes"),
        (["--record", str(broken)], "--record would overwrite"),
        (["--record", str(tmp_path / "none" / "run.jsonl")], "Choose another file with --record"),
        (["--replay", str(broken)], "line 1: not a valid frame. Create recordings with `hashslot lab --record`"),
    ):
        running = fork(["lab", "--json", *args], tmp_path / "said")
        assert running.wait() == 2
        assert message in (said := (tmp_path / "said").read_text()) and "Starting" not in said


def test_port_of_the_page_is_named_if_it_is_in_use(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        assert fork(["lab", "--nodes", "1", "--page", address], tmp_path / "said").wait() == 2
    assert re.search(f"Cannot listen on {address}: .* --page", (tmp_path / "said").read_text())


@pytest.mark.parametrize("login", [[], ["-a", "wrong"]])
def test_missing_or_wrong_password_is_named(tmp_path: Path, login: list[str]) -> None:
    with start("valkey", tmp_path, "--cluster-enabled", "yes") as real:
        real.client.config_set("requirepass", "secret")
        assert fork(["lab", "--json", f"127.0.0.1:{real.port}", *login], tmp_path / "said").wait() == 2
    assert "password with -a" in (said := (tmp_path / "said").read_text()) and "without an address" not in said


def test_lab_stays_usable_while_its_nodes_die() -> None:
    with start_lab("--nodes", "3", "--load", "none") as url:
        client = LabClient(url)
        a, b, c = (node["id"] for node in client.until(lambda frame: True)["nodes"])
        assert "REHEARSE SLOW 1200" in client.do("slow", node=a, ms="1200")
        assert "REHEARSE SLOW 10" in client.do("slow", node=a, ms="10")
        client.until(lambda frame: frame["faults"]["slow"] == [[a, 10, True]] and not frame["unserved"])
        client.do("add")
        (new,) = {node["id"] for node in client.until(lambda frame: len(frame["nodes"]) == 4)["nodes"]} - {a, b, c}
        client.do("kill", node=new)
        client.until(lambda frame: any(node["id"] == new and not node["answers"] for node in frame["nodes"]))
        assert "hashslot cluster forget" in client.do("remove", node=new)
        client.until(lambda frame: len(frame["nodes"]) == 3)
        client.do("kill", node=f"{a},{b}")
        client.until(lambda frame: any("no replica can be elected" in text for text in client.log))
        assert "still owns" in client.do("remove", node=a)
        client.do("kill", node=c)
        client.until(lambda frame: not any(node["answers"] for node in frame["nodes"]))
        assert "--load zipf:1.1,rate=120" in client.do("load", load="rate=120")
        client.close()
