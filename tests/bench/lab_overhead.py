"""Measures the lab's overhead and whether its page leaks: `python -m tests.bench.lab_overhead [--minutes 10]`.

First, a lab is attached to a cluster under an external load for alternating 15-second periods; the nodes' CPU time with
and without it gives the overhead. Then Chromium keeps a lab page open under load, and its DOM size and memory are
recorded every minute. Takes about 15 minutes and needs an idle machine.
"""

from __future__ import annotations

import asyncio
import random
import re
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from statistics import median

import click
import psutil

from hashslot.client.asynchronous import AsyncConnectionPool
from hashslot.client.options import ConnectOptions
from hashslot.lab.load import CONNECTIONS_PER_NODE, LoadGenerator
from hashslot.lab.load_spec import parse_load
from tests.support.processes.up import UpProcess
from tests.support.tools import ROOT

LAB = [sys.executable, "-m", "hashslot", "lab", "--no-open"]
SETTLES_S = 3.0


@contextmanager
def generate_load(port: int, load: str) -> Iterator[None]:
    """Send `load` to the cluster from this process for the duration of the context."""
    ends = threading.Event()

    async def run() -> None:
        wires = AsyncConnectionPool(ConnectOptions(), CONNECTIONS_PER_NODE)
        client = LoadGenerator(wires, parse_load(load), random.Random(1))
        client.set_slot_owners({(0, 16_383): ("127.0.0.1", port)})
        client.set_load(client.load)
        while not ends.is_set():
            await asyncio.sleep(0.1)
            client.finish_interval()
        await client.close()
        wires.close()

    thread = threading.Thread(target=asyncio.run, args=(run(),))
    thread.start()
    try:
        yield
    finally:
        ends.set()
        thread.join()


def read_cpu_seconds(pids: list[int]) -> float:
    return sum(sum(psutil.Process(pid).cpu_times()[:2]) for pid in pids)


def measure_cpu_fraction(pids: list[int], seconds: float) -> float:
    """Return the fraction of one CPU that the processes `pids` use together over `seconds`."""
    time.sleep(SETTLES_S)
    before, began = read_cpu_seconds(pids), time.monotonic()
    time.sleep(seconds)
    return (read_cpu_seconds(pids) - before) / (time.monotonic() - began)


def measure_node_overhead(rounds: int, seconds: float, load: str) -> None:
    """Print the nodes' CPU use with and without a lab attached."""
    alone, watched = [], []
    with UpProcess("--cluster-slot-stats-enabled", "yes") as cluster, generate_load(cluster.port, load):
        for _ in range(rounds):
            alone.append(measure_cpu_fraction(cluster.node_pids, seconds))
            with subprocess.Popen([*LAB, "--json", f"127.0.0.1:{cluster.port}"], cwd=ROOT, stdout=subprocess.PIPE) as lab:
                assert lab.stdout is not None
                lab.stdout.readline()
                reading = threading.Thread(target=lab.stdout.read)
                reading.start()
                watched.append(measure_cpu_fraction(cluster.node_pids, seconds))
                lab.terminate()
                reading.join()
    before, more = median(alone), median(watched) - median(alone)
    click.echo(f"load {load}: six nodes take {before:.1%} of a processor, and {more:+.1%} of one while a lab watches them")
    click.echo(f"the lab costs {more / before:.1%} of the cluster's CPU")


def measure_page_growth(minutes: int) -> None:
    """Print the page's size once per minute."""
    from playwright.sync_api import sync_playwright

    with subprocess.Popen(LAB, cwd=ROOT, stdout=subprocess.PIPE, text=True) as lab, sync_playwright() as tool:
        assert lab.stdout is not None
        url = next(found[0] for line in lab.stdout if (found := re.search(r"http://\S+", line)))
        browser = tool.chromium.launch(executable_path=shutil.which("chromium"), args=["--disable-gpu", "--no-sandbox"])
        seen = browser.new_page()
        seen.goto(url)
        seen.locator("#nodes tr").first.wait_for()
        tools = seen.context.new_cdp_session(seen)
        tools.send("Performance.enable")
        for minute in range(minutes + 1):
            tools.send("HeapProfiler.collectGarbage")
            metrics = {one["name"]: one["value"] for one in tools.send("Performance.getMetrics")["metrics"]}
            click.echo(f"minute {minute}: {metrics['Nodes']:,.0f} DOM nodes, {metrics['JSHeapUsedSize'] / 1e6:.2f} MB")
            if minute < minutes:
                seen.wait_for_timeout(60_000)
        browser.close()
        lab.terminate()


@click.command(help=__doc__)
@click.option("--minutes", default=10, show_default=True, help="For the page; 0 leaves it out.")
@click.option("--rounds", default=6, show_default=True, help="With a lab and without; 0 leaves them out.")
@click.option("--seconds", default=15.0, show_default=True, help="Of each half of a round.")
@click.option("--load", default="zipf:1.1,rate=2000", show_default=True)
def main(minutes: int, rounds: int, seconds: float, load: str) -> None:
    if rounds:
        measure_node_overhead(rounds, seconds, load)
    if minutes:
        measure_page_growth(minutes)


if __name__ == "__main__":
    main()
