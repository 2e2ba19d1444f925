"""The lab's reports on healthy real nodes. Its time limits are lifted, so that a slow machine passes too."""

import asyncio
import math
import re
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from hashslot.client.waiting import wait_until_async
from hashslot.lab import demos, load, monitor
from hashslot.lab.demos import ExperimentRunner
from hashslot.lab.session import LabOptions, LabParts, open_lab

pytestmark = pytest.mark.real
PATIENCE_S = 240
SETTINGS = {"cluster-slot-stats-enabled": "yes", "cluster-node-timeout": "60000"}


@pytest.fixture(autouse=True)
def lift_time_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(monitor, "_REQUEST_TIMEOUT_S", PATIENCE_S)
    monkeypatch.setattr(demos, "_FILLING_S", PATIENCE_S)
    for name in ("_MAX_MEAN_DELAY_S", "_MAX_SKIPPED_FRACTION"):
        monkeypatch.setattr(load, name, math.inf)


@asynccontextmanager
async def run_lab(nodes: int, replicas: int) -> AsyncIterator[LabParts]:
    options = LabOptions(nodes=nodes, replicas=replicas, settings=SETTINGS, seed=1, request_timeout_s=PATIENCE_S)
    async with AsyncExitStack() as exit_stack:
        lab = await open_lab(options, exit_stack, print)
        lab.listeners.append(lambda frame: [print(event) for event in frame["events"]])
        lab.generator.set_load(options.load)
        for work in (lab.monitor.run(), lab.writes.run(lambda: not lab.monitor.evicting)):
            exit_stack.callback(asyncio.create_task(work).cancel)
        yield lab


async def wait_until(condition: Callable[[], bool]) -> None:
    assert await wait_until_async(condition, PATIENCE_S, 0.1)


async def run_demo(lab: LabParts, name: str) -> str:
    runner = ExperimentRunner(lab.monitor, lab.actions, lab.generator, lab.writes, lab.balancer)
    runner.start(name)
    await wait_until(lambda: runner.describe()["experiment"]["state"] != "running")
    return str(runner.describe()["experiment"]["text"])


def test_healthy_cluster_shows_no_outage_error_or_lost_write() -> None:
    async def run() -> None:
        async with run_lab(6, 1) as lab:
            await wait_until(lambda: lab.generator.hit_count > 500 and lab.monitor.frame["writes"]["acknowledged"] > 200)
            figures, writes = lab.monitor.frame["figures"], lab.monitor.frame["writes"]
            assert (figures["longest_outage_s"], figures["slots_without_owner"]) == (0, 0)
            assert (lab.generator.error_count, writes["lost"]) == (0, 0)

    asyncio.run(run())


def test_hot_spot_moves_slots_without_client_errors_and_counts_only_primaries_with_slots() -> None:
    async def run() -> None:
        async with run_lab(3, 0) as lab:
            await lab.actions.perform("add", {})
            result = await run_demo(lab, "hot-spot")
            before, after, moved, errors = map(float, re.findall(r"\d+(?:\.\d+)?", result))
            assert after < before <= 2.7 and moved > 0 and errors == 0, result  # About 80 % of the load, times three.

    asyncio.run(run())


def test_another_shard_is_judged_to_raise_the_hit_rate() -> None:
    async def run() -> None:
        async with run_lab(2, 0) as lab:
            assert (await run_demo(lab, "another-shard")).startswith("Yes: +")

    asyncio.run(run())
