"""End-to-end tests of the lab with real nodes and a real browser. Requires Chromium."""

from __future__ import annotations

import http.client
import json
import re
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from hashslot.lab.web import FrameBroadcaster, LabHttpServer
from tests.forked import fork
from tests.lab.test_timeline import FIRST
from tests.servers import start

pytestmark = [pytest.mark.real, pytest.mark.timeout(180)]
ROOT = Path(__file__).parents[2]
ACTIONS = ["kill", "pause", "start", "cut", "heal", "add", "remove", "rebalance", "move", "failover", "load"]
LAB = [sys.executable, "-m", "hashslot", "lab", "--no-open"]


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    """The system's Chromium, driven by Playwright."""
    from playwright.sync_api import sync_playwright

    program = shutil.which("chromium") or shutil.which("google-chrome")
    if program is None:
        pytest.skip("chromium is missing: apt-get install chromium")
    with sync_playwright() as tool:
        flags = ["--disable-gpu", "--disable-background-networking", "--no-sandbox"]
        running = tool.chromium.launch(executable_path=program, args=flags)
        yield running
        running.close()


def open_page(browser: Any, url: str, **options: Any) -> Any:
    page = browser.new_page(**options)
    page.wrong = []
    page.on("pageerror", page.wrong.append)
    page.on("console", lambda message: page.wrong.append(message.text) if message.type == "error" else None)
    page.goto(url)
    page.locator("#nodes tr").first.wait_for()
    return page


def read_slot_colors(page: Any) -> list[tuple[int, ...]]:
    """Return the colors of slots 0, 8191 and 16383 on the map."""
    page.evaluate("() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
    script = """() => [[0, 0], [127, 63], [127, 127]].map(([x, y]) =>
        [...document.getElementById("map").getContext("2d").getImageData(x, y, 1, 1).data])"""
    return [tuple(one) for one in page.evaluate(script)]


def test_page_shows_a_kill_a_failover_and_a_slot_move(browser: Any) -> None:
    with subprocess.Popen([*LAB, "--load", "zipf,rate=50"], cwd=ROOT, stdout=subprocess.PIPE, text=True) as lab:
        try:
            assert lab.stdout is not None
            url = next(found[0] for line in lab.stdout if (found := re.search(r"http://\S+", line)))
            page = open_page(browser, url)
            events = page.locator("#events")
            assert len(set(read_slot_colors(page))) == 3 and page.locator("#nodes tr").count() == 6
            victim = page.locator("#chosen").input_value()

            page.locator("#map").focus()
            page.keyboard.press("End")
            assert re.fullmatch(r"Slot 16383: \d+", page.locator("#map").get_attribute("aria-valuetext"))
            page.fill("[name=key]", "user:{42}:cart")
            page.click("#key-form button")
            page.locator("#key-reply", has_text="Only the hash tag “42” is hashed. Slot 8000").wait_for()
            moved = page.locator("#key-reply li", has_text="MOVED").inner_text()
            assert re.match(r"(\d+, ){4}\d+: MOVED 8000 127.0.0.1:", moved)

            page.click("[data-action=kill]")
            page.locator("#command", has_text="kill -9 ").wait_for()
            events.get_by_text("is promoted to primary").wait_for(timeout=60_000)
            events.get_by_text("unavailable for").first.wait_for(timeout=60_000)
            page.locator(f"tr[data-id='{victim}']", has_text="failed").wait_for()
            page.click("[data-action=start]")
            page.locator(f"tr[data-id='{victim}']", has_text="replica of").wait_for(timeout=60_000)

            before = read_slot_colors(page)
            page.fill("[name=slots]", "0-199")
            page.select_option("#move-form select", index=1)
            page.click("#move-form button")
            page.locator("#command", has_text="hashslot cluster reshard").wait_for(timeout=60_000)
            events.get_by_text("slots 0-199 (200) moved from").or_(
                events.get_by_text("slots 0-199 (200) migrating")
            ).first.wait_for()
            assert read_slot_colors(page)[1:] == before[1:] or len(set(read_slot_colors(page))) >= 2
            assert not page.wrong
        finally:
            lab.terminate()
            assert lab.wait(60) == 0


def test_page_does_not_grow_over_ten_minutes_of_frames(browser: Any) -> None:
    """Each frame carries an event. Also runs an accessibility check."""
    from axe_playwright_python.sync_playwright import Axe

    from hashslot.lab.metrics import LabMetrics
    from hashslot.lab.timeline import LabEvent

    figures = LabMetrics()
    client = {"p50": 1.0, "p99": 2.0, "requests": 50, "errors": 1}
    load = {"load": {"text": "zipf"}, "client": client}

    def frame(at: int) -> dict[str, Any]:
        figures.on_slot_stats(at, at, None)
        return figures.build_frame(FIRST, [LabEvent(at / 5, "votes", f"event {at}")], at % 15 == 0) | load | {"t": at / 5}

    site = LabHttpServer(
        ("127.0.0.1", 0), "", FrameBroadcaster(), lambda: frame(0) | {"whole": True, "actions": ACTIONS}, lambda asked: {}
    )
    threading.Thread(target=site.serve_forever, args=(0.05,), daemon=True).start()
    try:
        page = open_page(browser, f"http://127.0.0.1:{site.port}/", color_scheme="dark")
        tools = page.context.new_cdp_session(page)

        def size(first: int, last: int) -> tuple[int, int]:
            for at in range(first, last):
                site.frames.publish(frame(at))
                if at % 50 == 49:
                    page.locator("#events").get_by_text(f"event {at}", exact=True).wait_for()
            tools.send("HeapProfiler.collectGarbage")
            tools.send("Performance.enable")
            metrics = {one["name"]: one["value"] for one in tools.send("Performance.getMetrics")["metrics"]}
            return metrics["Nodes"], metrics["JSHeapUsedSize"]

        nodes, heap = size(1, 700)
        later_nodes, later_heap = size(700, 3000)
        assert later_nodes <= nodes + 50 and later_heap < heap * 1.2
        assert page.locator("#events li").count() == 200 and not page.wrong
        for width, scheme in ((1280, "dark"), (360, "light")):
            page.set_viewport_size({"width": width, "height": 740})
            page.emulate_media(color_scheme=scheme)
            assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
            found = Axe().run(page)
            assert not found.violations_count, found.generate_report()
    finally:
        site.frames.close()
        site.shutdown()
        site.server_close()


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
    """Uses the page's HTTP requests directly, without a browser."""
    command = [*LAB, "--nodes", "3", "--load", "rate=100"]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as lab:
        try:
            assert lab.stdout is not None
            port = next(int(found[1]) for line in lab.stdout if (found := re.search(r"http://127.0.0.1:(\d+)", line)))
            headers = {"X-Lab-Token": "none"}
            stream = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
            stream.request("GET", "/frames", headers=headers)
            frames = map(json.loads, stream.getresponse())

            def do(action: str, **more: str) -> str:
                link = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
                link.request("POST", "/ask", json.dumps({"action": action, **more}), headers)
                reply = json.loads(link.getresponse().read())
                link.close()
                return str(reply.get("command") or reply)

            def until(holds: Callable[[dict[str, Any]], Any]) -> dict[str, Any]:
                return next(frame for frame in frames if "t" in frame and holds(frame))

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
            assert do("cut", node=c).count("REHEARSE CUT BUS") == 3
            cut = until(lambda frame: states(frame) == {a: "up", b: "up", c: "failed"})
            assert cut["nodes"][2]["answers"]
            do("heal")
            until(lambda frame: set(states(frame).values()) == {"up"} and not frame["figures"]["slots_without_owner"])
            assert "hashslot cluster add-node" in do("add")
            new = next(iter(states(until(lambda frame: len(frame["nodes"]) == 4)).keys() - {a, b, c}))
            assert "hashslot cluster rebalance" in do("rebalance")
            until(lambda frame: {node["slots"] for node in frame["nodes"]} == {4096})
            assert "hashslot cluster del-node" in do("remove", node=new)
            until(lambda frame: states(frame).keys() == {a, b, c})
            assert "unknown action" in do("explode")
            do("pause", node=a)
            stream.close()
        finally:
            lab.terminate()
            assert lab.wait(30) == 0, "a paused node must stop too"


def test_page_opened_late_in_a_replay_gets_the_earlier_events(tmp_path: Path) -> None:
    file = tmp_path / "recorded.jsonl"
    frame = {"t": 1.0, "nodes": [], "slots": [], "events": [{"t": 1.0, "kind": "votes", "text": "first"}]}
    file.write_text(f"{json.dumps(frame)}\n{json.dumps({**frame, 't': 1.1, 'events': []})}\n")
    with subprocess.Popen([*LAB, "--replay", str(file)], cwd=ROOT, stdout=subprocess.PIPE, text=True) as lab:
        assert lab.stdout is not None
        port = int(lab.stdout.readline().rpartition(":")[2].strip("/\n"))
        assert "has ended" in lab.stdout.readline()
        link = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
        link.request("GET", "/frames", headers={"X-Lab-Token": "none"})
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
        (["--replay", str(broken)], "line 1: not a valid frame. Create recordings with `hashslot lab --record`"),
    ):
        running = fork(["lab", "--json", *args], tmp_path / "said")
        assert running.wait() == 2
        assert message in (tmp_path / "said").read_text()
