"""The lab's page in Chromium, fed with frames that need no running nodes."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from hashslot.lab import web
from hashslot.lab.actions import ACTIONS
from hashslot.lab.metrics import LabMetrics
from hashslot.lab.timeline import LabEvent
from hashslot.lab.web import FrameBroadcaster, LabHttpServer
from tests.hashslot.lab.pages import LAPTOP, PHONE, check_first_screen, open_page, start_lab
from tests.hashslot.lab.samples import FIRST, HEALTHY, A, B, C, make_sample, make_stats
from tests.support.tools import ROOT

pytestmark = pytest.mark.real
CLIENT = {"p50": 1.0, "p99": 2.0, "requests": 50, "errors": 1}


class FakeLab:
    """Serves the page, and publishes the frames that a test asks for. Every action fails."""

    def __init__(self) -> None:
        self.metrics, self.t, self.requests = LabMetrics(), 0.0, []
        for at_s in (0, 1):
            self.metrics.on_slot_stats(at_s, 100, 1, 5000 * at_s)
        self.server = LabHttpServer(("127.0.0.1", 0), FrameBroadcaster(), self._get_full_frame, self._handle_post)

    def _get_full_frame(self):
        return self._build_frame(FIRST, [], True) | {"whole": True, "actions": [*ACTIONS, "experiment"]}

    def _handle_post(self, request):
        self.requests.append(request)
        return {"error": "<b>refused</b>"}

    def _build_frame(self, sample, events, with_heat):
        self.metrics.on_sample(sample, sample)
        frame = self.metrics.build_frame(sample, events, with_heat)
        return frame | {"load": {"text": "zipf:1.1"}, "client": CLIENT, "t": self.t}

    def publish(self, sample, events=(), with_heat=False, **fields):
        self.t += 0.2
        timed = [LabEvent(self.t, kind, text) for kind, text in events]
        self.server.frames.publish(self._build_frame(sample, timed, with_heat) | fields)


@contextmanager
def open_fake_lab(browser: Any, color_scheme: str = "light") -> Iterator[tuple[FakeLab, Any]]:
    lab = FakeLab()
    threading.Thread(target=lab.server.serve_forever, args=(0.05,), daemon=True).start()
    try:
        with open_page(
            browser, f"http://127.0.0.1:{lab.server.port}{lab.server.create_single_use_path()}", color_scheme
        ) as page:
            yield lab, page
    finally:
        lab.server.frames.close()
        lab.server.shutdown()
        lab.server.server_close()


def read_node(page: Any, node: str) -> list[str]:
    return page.locator(f".node[data-id='{node}'] > *").all_inner_texts()


@pytest.mark.parametrize("color_scheme", ["light", "dark"])
def test_failure_fits_the_first_screen_and_is_accessible(browser: Any, color_scheme: str) -> None:
    from axe_playwright_python.sync_playwright import Axe

    with open_fake_lab(browser, color_scheme) as (lab, page):
        failed = make_sample(2.0, {**HEALTHY, A: "master,fail - 0 0 1 disconnected 0-9999"}, FIRST, silent=A)
        for lab.t, event in ((20, ("done", "user action: kill 127.0.0.1:7000")), (22, ("failed", "it failed"))):
            lab.publish(FIRST, [event])
        events = [("lost", "12 writes were lost")]
        result = {"name": "failover", "state": "running", "text": "A step that takes three lines to describe. " * 3}
        lab.publish(failed, events, faults={"killed": [A]}, writes={"acknowledged": 1000, "lost": 12}, experiment=result)
        page.locator("#map", has_text="Slots 0–9999 are unserved").wait_for()  # noqa: RUF001
        assert page.inner_text("#state") == "10,000 slots unserved · 2 of 3 nodes up"
        assert read_node(page, A) == ["7000", "primary", "killed · FAIL"]
        assert page.locator(".shard.unserved .node b").all_inner_texts() == ["7000", "7002"]
        assert page.locator("#nodes tr").first.locator("td").all_inner_texts()[3:7] == ["\N{EN DASH}"] * 4
        assert page.locator("#lost dd").all_inner_texts() == ["12", "of 1,000 checked writes"]
        assert sorted(page.locator("#chart .mark text").all_text_contents()) == ["12 lost", "FAIL", "kill"]
        check_first_screen(page)
        for viewport in (LAPTOP, PHONE):
            page.set_viewport_size(viewport)
            found = Axe().run(page)
            assert not found.violations_count, found.generate_report()
            assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")


def test_links_show_lag_in_sync_state_and_partitions(browser: Any) -> None:
    with open_fake_lab(browser) as (lab, page):
        lab.metrics.on_node_stats(1.0, C, make_stats(offset=500, link_status="up"))
        for stats, faults, expected in (
            (make_stats(offset=2000), {}, "async · lag 1.5 kB"),
            (make_stats(sync_mode="active", sync_replica_ids=(C,)), {}, "in sync"),
            (make_stats(sync_mode="active"), {"cut_links": [[A, C]]}, "link cut · out of sync"),
            (make_stats(sync_mode="active", sync_replica_ids=(C,)), {"killed": [A]}, "link down · was in sync"),
            (make_stats(offset=700), {"lagging": [C]}, "lagging · lag 200 B"),
            (make_stats(offset=600), {"partitioned": [A]}, "link cut · lag 100 B"),
        ):
            lab.metrics.on_node_stats(1.0, A, stats)
            lab.publish(FIRST, faults=faults)
            page.locator(".link").get_by_text(expected, exact=True).wait_for()
        assert page.locator(".node.partitioned .detail").all_inner_texts() == ["partitioned"]
        lab.publish(FIRST, client=CLIENT | {"behind": True})
        page.locator("#load-note", has_text="The load generator is behind").wait_for()


def test_selected_slot_and_buttons_follow_the_cluster(browser: Any) -> None:
    with open_fake_lab(browser) as (lab, page):
        page.locator("#map").press("Home")
        assert page.inner_text("#slot") == "Slot 0: 7000"
        promoted = {A: "master,fail - 0 0 1 disconnected", B: HEALTHY[B], C: "master - 0 0 5 connected 0-9999"}
        lab.publish(make_sample(2.0, promoted, FIRST, silent=A), faults={"paused": [A]})
        page.locator("#slot", has_text="Slot 0: 7002").wait_for()
        assert read_node(page, A) == ["7000", "old primary", "paused · FAIL"]
        assert page.locator("[data-action]:enabled").all_inner_texts()[:5] == [
            "Restart",
            "Resume",
            "Heal",
            "Kill",
            "Add node",
        ]
        page.click(f".node[data-id='{B}']")
        page.click(".destructive [data-action=pause]")
        page.get_by_role("alert").get_by_text("<b>refused</b>").wait_for()
        assert lab.requests == [{"action": "pause", "node": B}] and "refused" not in page.inner_text("#command")


def test_zone_can_be_selected_and_a_long_action_shows_its_step(browser: Any) -> None:
    with open_fake_lab(browser) as (lab, page):
        for node, zone in ((A, "zone-1"), (B, "<i>2"), (C, "<i>2")):
            lab.metrics.on_node_stats(1.0, node, make_stats(zone=zone))
        lab.publish(FIRST, faults={"slow": [[A, 50, False]]}, activity="Starting a primary")
        page.locator("#activity", has_text="Starting a primary").wait_for()
        assert read_node(page, A) == ["7000", "primary · zone-1", "slow link +50\N{NO-BREAK SPACE}ms"]
        page.select_option("#chosen", label="all of <i>2")
        assert page.locator(".node[aria-pressed=true] b").all_inner_texts() == ["7002", "7001"]
        assert page.is_disabled("[data-action=remove]") and page.is_enabled("[data-action=lag]")
        page.check("#clients")
        page.click("[data-action=partition]")
        page.get_by_role("alert").get_by_text("refused").wait_for()
        assert lab.requests == [{"action": "partition", "node": "<i>2", "clients": "on"}]
        check_first_screen(page)


def test_recording_of_an_earlier_release_is_displayed(browser: Any) -> None:
    recording = ROOT / "tests/system/released/of_0_2_0_dev1/lab.jsonl"
    with start_lab("--replay", str(recording), "--speed", "2") as url, open_page(browser, url) as page:
        page.locator("#clock", has_text="2 s").wait_for()
        page.locator("#state", has_text="ended").wait_for()
        page.locator("#chart .line").first.wait_for(state="attached")
        assert page.inner_text("#state") == "The replay has ended · All slots served · 3 of 3 nodes up"
        assert page.locator(".shard").count() == page.locator("#map .range").count() == 3
        assert page.is_hidden("#controls") and page.locator("#lost .note").inner_text() == "Not recorded"
        check_first_screen(page)


def test_page_does_not_grow_over_ten_minutes_of_frames(browser: Any) -> None:
    """Each frame carries an event."""
    with open_fake_lab(browser) as (lab, page):
        tools = page.context.new_cdp_session(page)

        def measure_after(first: int, last: int) -> tuple[int, int]:
            for at in range(first, last):
                for at_s in (0, 1):
                    lab.metrics.on_slot_stats(at_s, at, at, at * at_s)
                lab.publish(FIRST, [("failed", f"event {at}")], at % 25 == 0)
                if at % 50 == 49:
                    page.locator("#events").get_by_text(f"event {at}", exact=True).wait_for()
            page.evaluate("() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
            tools.send("HeapProfiler.collectGarbage")
            tools.send("Performance.enable")
            metrics = {one["name"]: one["value"] for one in tools.send("Performance.getMetrics")["metrics"]}
            return metrics["Nodes"], metrics["JSHeapUsedSize"]

        nodes, heap = measure_after(1, 700)
        later_nodes, later_heap = measure_after(700, 3000)
        assert later_nodes <= nodes + 50 and later_heap < heap * 1.2
        assert page.locator("#events li").count() == 200


def test_overload_warning_is_shown_while_the_frames_have_one(browser: Any) -> None:
    with open_fake_lab(browser) as (lab, page):
        lab.publish(FIRST, overload="This machine is too slow")
        page.get_by_text("This machine is too slow").wait_for()
        lab.publish(FIRST)
        page.locator("#overload").wait_for(state="hidden")


@pytest.mark.parametrize("size", [LAPTOP, {"width": 1440, "height": 900}])
def test_overload_warning_leaves_the_chart_visible(browser: Any, size: dict[str, int]) -> None:
    with open_fake_lab(browser) as (lab, page):
        page.set_viewport_size(size)
        lab.publish(FIRST, overload="This machine is too slow. " * 6)
        page.locator("#overload").wait_for()
        chart = page.locator("#chart-part").bounding_box()
        assert page.locator("#overload").bounding_box()["x"] >= chart["x"] + chart["width"]
        check_first_screen(page)


def test_lag_button_beside_the_delay_sends_the_delay(browser: Any) -> None:
    with open_fake_lab(browser) as (lab, page):
        page.select_option("#chosen", C)
        page.fill("#delay", "250")
        page.get_by_role("button", name="Slow apply").click()
        page.get_by_role("alert").get_by_text("refused").wait_for()
        assert lab.requests == [{"action": "lag", "node": C, "ms": "250"}]


def test_delays_are_shown_even_if_they_outlast_the_polls(browser: Any) -> None:
    with open_fake_lab(browser) as (lab, page):
        faults = {"slow": [[A, 1200, True]], "lagging": [C], "lag_ms": [[C, 250]]}
        lab.publish(make_sample(2.0, HEALTHY, FIRST, silent=A), faults=faults)
        page.locator(".node", has_text="slow +1200").wait_for()
        assert page.locator("#nodes td:nth-child(2)").all_inner_texts() == ["slow +1200\xa0ms", "lagging +250\xa0ms", "up"]
        assert page.locator(".node.down").count() == 0 and page.is_enabled("[data-action=slow]")


def test_load_form_keeps_the_rate_max_and_is_named_when_there_is_no_load(browser: Any) -> None:
    with open_fake_lab(browser) as (lab, page):
        lab.publish(FIRST, load={"text": "none", "rate": 0})
        page.locator("#load-note", has_text="Raise Requests/s").wait_for()
        lab.publish(FIRST, load={"text": "zipf:1.1,rate=max", "rate": 500, "is_paced": False})
        page.locator("#load-note", has_text="rate=max").wait_for()
        page.fill("[name=skew]", "2")
        page.click("#load-form button")
        page.get_by_role("alert").get_by_text("refused").wait_for()
        assert lab.requests == [{"action": "load", "load": "rate=max,skew=2"}]


def test_dead_node_without_slots_is_no_shard_and_can_be_removed(browser: Any) -> None:
    with open_fake_lab(browser) as (lab, page):
        lab.metrics = LabMetrics()  # The lab has not seen the failover.
        promoted = {A: "master,fail - 0 0 1 disconnected", B: HEALTHY[B], C: "master - 0 0 5 connected 0-9999"}
        lab.publish(make_sample(2.0, promoted, FIRST, silent=A))
        page.locator(".shard", has_text="No shard").locator(".node").click()
        assert page.is_enabled("[data-action=remove]")


def test_spaces_separate_the_slots_to_move(browser: Any) -> None:
    with open_fake_lab(browser) as (lab, page):
        page.fill("[name=slots]", " 10 20, 30 - 40")
        page.click("#move-form button")
        page.get_by_role("alert").get_by_text("refused").wait_for()
        assert lab.requests[0]["slots"] == "10,20,30-40"


def test_silent_lab_is_reported_until_it_sends_a_frame(browser: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(web, "_KEEPALIVE_S", 600)
    with open_fake_lab(browser) as (lab, page):
        page.locator(".disconnected #state", has_text="The lab is not responding").wait_for()
        lab.publish(FIRST)
        page.locator("body:not(.disconnected) #state", has_text="All slots served").wait_for()


def test_focus_stays_among_the_actions_when_its_button_is_disabled(browser: Any) -> None:
    with open_fake_lab(browser) as (lab, page):
        page.focus("[data-action=kill]")
        lab.publish(FIRST, faults={"killed": [A]})
        page.locator("#chosen:focus").wait_for()


def test_idle_shards_have_no_share_and_a_range_names_its_shards_total(browser: Any) -> None:
    with open_fake_lab(browser) as (lab, page):
        split = {**HEALTHY, A: "master - 0 0 1 connected 0-9999 16383", B: "master - 0 0 2 connected 10000-16382"}
        lab.publish(make_sample(2.0, split, FIRST), load={"text": "none"})
        page.locator("#map", has_text="10,000 of 10,001 slots").wait_for()
        assert page.locator(".shard-title span").all_inner_texts() == ["idle", "idle"]


def test_page_forgets_the_result_and_the_command_of_an_earlier_lab(browser: Any) -> None:
    with open_fake_lab(browser) as (lab, page):
        lab.publish(FIRST, experiment={"name": "failover", "state": "finished", "text": "Done.", "command": "kill -9 1"})
        page.locator("#command", has_text="kill").wait_for()
        lab.server.token = "another"
        page.evaluate("location.hash = 'token=another'")
        lab.server.frames.close()
        page.locator("#command", has_text="The equivalent command").wait_for()
        assert page.inner_text("#progress").startswith("Run an experiment.")
