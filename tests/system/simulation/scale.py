"""Measure how the bus scales: `python -m tests.system.simulation.scale [--nodes 6,100,300,1000] [--timeout-ms 2000]`.

For each size, this reports the messages and encoded bytes that a healthy node sends per second, their CPU cost, and the
time until all nodes mark a primary as failed, both when it is killed (its connections close) and when it falls silent
(they stay open).

Every node runs the real state machine, and the network delivers every message within 3 ms. The simulation uses one
core: 1,000 nodes take ten minutes and 6 GB with `--settles-ms 100 --watched-ms 500 --no-silent`, and more without those
options.
"""

import gc
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import click
from rich.console import Console
from rich.table import Table

from hashslot.cluster import events
from hashslot.gossip.codec import decode, encode
from hashslot.gossip.messages import Message, Ping
from hashslot.simulation.network import NetworkFaults
from hashslot.simulation.nodes import TICK_MS, SimNode
from tests.support.checked_world import CheckedWorld
from tests.support.simulated.worlds import is_seen_by_all_as

SECOND_MS = 1000
SAMPLES = 10
"""The number of nodes whose message sizes and CPU time are measured."""


@dataclass(slots=True)
class BusMeasurement:
    """The results for one cluster size.

    `messages`, `size` and `cpu_ms` are per healthy node and second, and `tick_ms` is the CPU time of the longest tick.
    `killed_ms` and `silent_ms` are the times until all nodes know of the failure. `wall_s` and `run_cpu_s` cover the
    whole measurement.
    """

    nodes: int
    timeout_ms: int
    messages: float = 0
    size: float = 0
    entries: float = 0
    cpu_ms: float = 0
    tick_ms: float = 0
    killed_ms: int = 0
    silent_ms: int = 0
    wall_s: float = 0
    run_cpu_s: float = 0


class BusMeter:
    """Measures one node's CPU time for decoding, handling and encoding frames, like `ClusterBus` without sockets."""

    def __init__(self, node: SimNode) -> None:
        self.messages = self.size = self.entries = self.cpu_ns = self.tick_ns = 0
        self._node = node
        self._step = node.step
        self._encoded: tuple[Message, bytes] | None = None
        node.step = self.step  # type: ignore[method-assign]

    def stop(self) -> None:
        self._node.step = self._step  # type: ignore[method-assign]

    def step(self, event: events.Event) -> None:
        """Replace the node's own `step`, timing it together with the codec."""
        node = self._node
        if not node.running or node.paused_events is not None:
            return self._step(event)
        frame = encode(event.message) if isinstance(event, events.MessageReceived) else None
        now_ms = node.now_ms
        began_ns = time.process_time_ns()
        if isinstance(event, events.MessageReceived) and frame is not None:
            event = events.MessageReceived(event.link, decode(frame))
        effects = node.cluster.step(event, now_ms)
        for effect in effects:
            if isinstance(effect, events.SendMessage):
                self._encode(effect.message)
        spent_ns = time.process_time_ns() - began_ns
        self.cpu_ns += spent_ns
        if isinstance(event, events.Tick):
            self.tick_ns = max(self.tick_ns, spent_ns)
        node.apply_effects(effects, event)

    def _encode(self, message: Message) -> None:
        if self._encoded is None or self._encoded[0] is not message:
            self._encoded = (message, encode(message))
        self.messages += 1
        self.size += len(self._encoded[1])
        self.entries += len(message.gossip) if isinstance(message, Ping) else 0


def build_connected_cluster(count: int, *, timeout_ms: int, seed: int) -> tuple[CheckedWorld, list[SimNode]]:
    """Return a fully connected cluster of `count` nodes, about a third of them primaries, on a faultless network.

    The nodes connect one after another, each to all peers at once. A node does not probe a known peer that connects to
    it, which halves the startup traffic of a thousand nodes.
    """
    world = CheckedWorld(seed, timeout_ms=timeout_ms, checks_owners=False)
    world.network.faultless = True
    original_faults, world.network.faults = world.network.faults, NetworkFaults(delay_ms=(0, 0))
    nodes = world.start_planned_cluster(count, 2 if count >= 9 else 1)
    for node in nodes:
        node.step(events.Tick())
        world.run(0)
    world.network.faults = original_faults
    world.run(4 * TICK_MS)
    some = nodes[:: max(1, count // SAMPLES)]
    assert world.has_converged(some), "the cluster has not converged"
    assert all(link.opened for node in some for link in node.cluster.gossip.links.values())
    assert all(len(node.cluster.gossip.links) == 2 * count - 2 for node in some), "a node is not connected"
    return world, nodes


def measure(
    count: int,
    *,
    timeout_ms: int = 2000,
    seed: int = 1,
    settles_ms: int | None = None,
    watched_ms: int | None = None,
    silent: bool = True,
    on_progress: Callable[[str], None] = lambda text: None,
) -> BusMeasurement:
    """Run `count` healthy nodes, then kill a primary and, if `silent` is true, silence another. Return the measurements.

    `on_progress` receives status messages.

    Raises: AssertionError if a failure is not known everywhere within two node timeouts.
    """
    began, began_cpu = time.monotonic(), time.process_time()
    result = BusMeasurement(count, timeout_ms)
    world, nodes = build_connected_cluster(count, timeout_ms=timeout_ms, seed=seed)
    on_progress(
        f"{count} nodes are connected after {time.monotonic() - began:.0f} s, CPU {time.process_time() - began_cpu:.0f} s"
    )
    world.run(timeout_ms if settles_ms is None else settles_ms)
    watched_ms = watched_ms or timeout_ms
    meters = [BusMeter(node) for node in nodes[:: max(1, count // SAMPLES)]]
    before = count_sent_messages(nodes)
    world.run(watched_ms)
    seconds = watched_ms / SECOND_MS
    result.messages = (count_sent_messages(nodes) - before) / count / seconds
    for meter in meters:
        meter.stop()
    seen = max(1, sum(meter.messages for meter in meters))
    result.size = result.messages * sum(meter.size for meter in meters) / seen
    result.entries = sum(meter.entries for meter in meters) / seen
    result.cpu_ms = sum(meter.cpu_ns for meter in meters) / len(meters) / seconds / 1e6
    result.tick_ms = max(meter.tick_ns for meter in meters) / 1e6
    on_progress(f"in health: {result}")
    nodes[0].kill()
    result.killed_ms = world.run_until(
        lambda: is_seen_by_all_as(world, nodes[0], "fail"), 2 * timeout_ms, "a death known everywhere"
    )
    on_progress(f"killed: {result.killed_ms} ms, CPU {time.process_time() - began_cpu:.0f} s")
    if silent and count >= 9:
        nodes[1].pause()
        result.silent_ms = world.run_until(
            lambda: is_seen_by_all_as(world, nodes[1], "fail"), 2 * timeout_ms, "silence seen by all"
        )
    result.wall_s = time.monotonic() - began
    result.run_cpu_s = time.process_time() - began_cpu
    CheckedWorld.instances.remove(world)
    return result


def count_sent_messages(nodes: Sequence[SimNode]) -> int:
    """Return the total number of messages that `nodes` have sent."""
    return sum(sum(node.cluster.outbox.sent.values()) for node in nodes)


def _format_bytes(size: float) -> str:
    return f"{size / 1000:.1f} kB" if size < 1_000_000 else f"{size / 1_000_000:.2f} MB"


@click.command(help=__doc__)
@click.option("--nodes", default="6,30,100,300,1000", show_default=True)
@click.option("--timeout-ms", default=2000, show_default=True)
@click.option("--settles-ms", type=int, help="Time to wait after all nodes have connected; by default one timeout.")
@click.option("--watched-ms", type=int, help="Time to count messages in the healthy cluster; by default one timeout.")
@click.option("--silent/--no-silent", default=True, show_default=True, help="Also make one node stop responding.")
@click.option("--seed", default=1, show_default=True)
def main(nodes: str, timeout_ms: int, settles_ms: int | None, watched_ms: int | None, silent: bool, seed: int) -> None:
    gc.disable()  # Millions of long-lived objects: collecting would take longer than the simulation.
    table = Table(title=f"The bus, node timeout {timeout_ms} ms")
    for head in (
        "nodes",
        "messages a node and s",
        "bytes a node and s",
        "entries a message",
        "CPU a node and s",
        "longest tick",
        "killed: failed everywhere",
        "silent: failed everywhere",
        "took",
    ):
        table.add_column(head, justify="right")
    console = Console()
    for count in (int(result) for result in nodes.split(",")):
        gc.collect()
        result = measure(
            count,
            timeout_ms=timeout_ms,
            settles_ms=settles_ms,
            watched_ms=watched_ms,
            seed=seed,
            silent=silent,
            on_progress=lambda text: print(text, file=sys.stderr, flush=True),
        )
        table.add_row(
            str(count),
            f"{result.messages:.1f}",
            _format_bytes(result.size),
            f"{result.entries:.1f}",
            f"{result.cpu_ms:.1f} ms",
            f"{result.tick_ms:.1f} ms",
            f"{result.killed_ms} ms",
            f"{result.silent_ms} ms" if result.silent_ms else "",
            f"{result.wall_s:.0f} s, CPU {result.run_cpu_s:.0f} s",
        )
    console.print(table)


if __name__ == "__main__":
    main()
