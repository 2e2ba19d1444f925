"""Logs of requests with known contents."""

from hashslot.experiments.metrics import CpuTimeline, CpuUse, RunObservations
from hashslot.experiments.phases import TimeSpan
from hashslot.experiments.results import summarize_run
from hashslot.lab.request_log import RequestLog, RequestRecord

GROUPS = [("p1",), ("p2",)]
"""Slot 0 is on p1, and slot 1 on p2."""
METADATA = {"server_version": "Valkey 9.1.0", "machine": "a laptop", "cores": 2}


def request(due_s, latency_s=0.001, *, slot=0, is_read=False, **fields):
    return RequestRecord(slot, is_read, due_s, due_s, due_s + latency_s, **{"node": ("host", slot), **fields})


def make_load(*, paused=(0, 0), dead=(0, 0), interval_s=0.01):
    """Return ten seconds of writes to both slots. Slot 0 replies after the span `paused`, and fails within `dead`."""
    records = []
    for tick in range(round(10 / interval_s)):
        due_s = round(tick * interval_s, 6)
        records.append(request(due_s, slot=1))
        if due_s in TimeSpan(*paused):
            records.append(request(due_s, paused[1] - due_s))
        elif due_s in TimeSpan(*dead):
            records.append(request(due_s, 1.0, is_served=False, has_failed=True, node=None))
        else:
            records.append(request(due_s))
    return records


def use_cpu(generator_cores, *node_cores):
    """Return the CPU use of processes that have kept these shares of a core busy for ten seconds."""
    use = CpuUse(nodes=[CpuTimeline() for _ in node_cores])
    for timeline, cores in zip([use.generator, *use.nodes], [generator_cores, *node_cores], strict=True):
        timeline.add(0, 0)
        timeline.add(10, 10 * cores)
    return use


def summarize(records, events=(), seed=1, parameters=(), **observed):
    observations = RunObservations(TimeSpan(0, 10), RequestLog(records), GROUPS, list(events), **observed)
    return summarize_run(
        observations, {"server": "valkey", "wait": 0, "node_cpu": 0, "settle": 250, **dict(parameters)}, seed, METADATA
    )
