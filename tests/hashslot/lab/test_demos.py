"""The lab's experiments, clicked in Chromium on real nodes, in the light and the dark theme."""

import re
from collections.abc import Iterator
from typing import Any

import pytest

from tests.hashslot.lab.pages import check_first_screen, open_page, start_lab

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    """One lab for all experiments, because each must work after the others."""
    with start_lab() as found:
        yield found


def start_experiment(page: Any, name: str) -> None:
    page.click(f"[data-experiment={name}] button")
    page.locator(f"[data-experiment={name}].running").wait_for()


def read_result(page: Any) -> list[float]:
    """Wait until the experiment has finished, and return the numbers in its result."""
    page.locator("#progress:not([data-state=running])").wait_for(timeout=240_000)
    text = page.inner_text("#progress")
    print(text)
    assert page.get_attribute("#progress", "data-state") == "finished", text
    check_first_screen(page)
    return [float(number) for number in re.findall(r"\d+(?:\.\d+)?", text.replace(",", ""))]


def test_failover_is_shown_from_cause_to_effect(browser: Any, url: str) -> None:
    with open_page(browser, url, "light") as page:
        start_experiment(page, "failover")
        page.locator(".node.down", has_text="killed").wait_for()
        check_first_screen(page)
        outage_s, _ = read_result(page)
        log = page.inner_text("#events")
        steps = ("experiment: kill", "is promoted", "experiment: restart", "is now a replica")
        positions = [log.index(step) for step in steps]
        assert positions == sorted(positions) and "(FAIL)" in log and "unavailable for" in log and outage_s > 0
        assert page.inner_text("#state") == "All slots served · 6 of 6 nodes up"
        assert page.locator("#figures div", has_text="Keys last migrated").locator("dd").inner_text() == "0"


def test_lagging_replica_loses_writes_only_in_asynchronous_mode(browser: Any, url: str) -> None:
    with open_page(browser, url, "dark") as page:
        start_experiment(page, "lagging-replica")
        page.locator(".link", has_text="out of sync").first.wait_for()
        assert page.get_attribute("[data-switch=sync]", "aria-checked") == "true"
        lost_in_asynchronous_mode, lost_in_synchronous_mode = read_result(page)
        assert lost_in_asynchronous_mode >= 30 and lost_in_synchronous_mode == 0
        assert "All slots stopped meanwhile (cluster-require-full-coverage)" in page.inner_text("#progress")
        assert int(page.inner_text("#lost .value")) >= lost_in_asynchronous_mode
        assert page.get_attribute("[data-switch=sync]", "aria-checked") == "false"


def test_stopped_experiment_undoes_its_faults(browser: Any, url: str) -> None:
    with open_page(browser, url, "light") as page:
        start_experiment(page, "lagging-replica")
        page.locator(".link", has_text="link cut").wait_for()
        page.get_by_role("button", name="Stop").click()
        page.locator("#progress[data-state=stopped]").wait_for()
        page.locator("#state", has_text="All slots served · 6 of 6 nodes up").wait_for()
        assert page.is_disabled("[data-action=heal]")


def test_another_shard_raises_the_hit_rate(browser: Any) -> None:
    """It has a lab of its own, because the new shard stays. Without replicas, that is cheaper."""
    with start_lab("--nodes", "2") as own_url, open_page(browser, own_url, "light") as page:
        start_experiment(page, "another-shard")
        page.locator("#lost .note", has_text="Not checked during evictions").wait_for()
        assert page.is_visible("#hit-rate") and page.is_checked("[name=fill]")
        check_first_screen(page)
        *_, before, shards_before, after, shards_after, keys_before, keys_after = read_result(page)
        assert (shards_before, shards_after) == (2, 3) and 20 < before < after < 80 and keys_before < keys_after
        page.locator("#hit-rate").wait_for(state="hidden")  # The load and the limit have been restored.
        page.locator("#lost .note", has_text="checked writes").wait_for()
        assert page.inner_text("#lost .value") == "0"


def test_hot_spot_is_balanced(browser: Any, url: str) -> None:
    with open_page(browser, url, "dark") as page:
        start_experiment(page, "hot-spot")
        before, after, moved_slots, _ = read_result(page)
        assert before >= 1.8 and after <= 1.4 and 0 < moved_slots <= 100
        assert page.locator("#map .range.narrow").count() > 0
        page.locator("[data-switch=balance][aria-checked=true]").click()
        page.locator("[data-switch=balance][aria-checked=false]").wait_for()


def test_stopped_hot_spot_restores_the_load(browser: Any) -> None:
    with start_lab("--nodes", "2") as own_url, open_page(browser, own_url) as page:
        start_experiment(page, "hot-spot")
        page.locator("#load-note", has_text="hot=").wait_for()
        page.get_by_role("button", name="Stop").click()
        page.locator("#progress[data-state=stopped]").wait_for()
        assert "hot=" not in page.inner_text("#load-note")
        assert page.get_attribute("[data-switch=balance]", "aria-checked") == "false"


def test_failover_ends_if_its_primary_is_brought_back_early(browser: Any) -> None:
    with start_lab("--setting", "cluster-node-timeout=30000") as own_url, open_page(browser, own_url) as page:
        for action, state in (("heal", "stopped"), ("restart", "failed")):
            start_experiment(page, "failover")
            page.locator(".node.down", has_text="killed").click()
            page.click(f"[data-action={action}]")
            page.locator(f"#progress[data-state={state}]").wait_for()
        assert "was started again" in page.inner_text("#progress")
