"""Read and save the load of each slot for `SlotLayout`, and choose its metric. Performs I/O: sockets and files."""

import sys
from pathlib import Path

from hashslot.admin.balancing.load_sampler import sample_load
from hashslot.admin.balancing.stored_data import ALL_KEYS, measure_stored_data
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.memory_usage import SAMPLE_KEYS
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.replies import AUTH_HINT
from hashslot.formats.output_file import write_output_file
from hashslot.formats.sentences import end_sentence
from hashslot.placement.slot_loads import (
    BYTES,
    COUNTERS,
    CPU,
    KEYS,
    MEMORY,
    METRIC_NOUNS,
    REQUESTS,
    SlotLoads,
    translate_statistics_name,
)
from hashslot.plan.reading.live import is_cluster_node, parse_server_address
from hashslot.plan.reading.slot_statistics import encode_slot_statistics
from hashslot.plan.reading.sources import get_default_connect_options
from hashslot.simulation.keys import KeySource, convert_plan_errors, read_workload
from hashslot.simulation.values import ScenarioError, format_name, normalize_name, resolve_name


def read_slot_loads(source: str, log: str = "", sample_s: float = 0, *, needs_all_keys: bool = False) -> SlotLoads:
    """Return the loads of the file or the server `source`, with the requests in the file `log` if one is given.

    Without a log, a cluster's counters are sampled for `sample_s`. A standalone server has none, and is monitored.

    Raises: ScenarioError if a source cannot be read or understood.
    """
    logged = _sum_source(KeySource(log)) if log else None
    if logged is not None and not logged.has_load(REQUESTS):
        raise ScenarioError(f"{log} has no requests. Record a log with `hashslot cli monitor > FILE`.")
    if Path(source).exists():
        loads = _sum_source(KeySource(source))
    else:
        loads = _measure_server(source, 0 if log else sample_s, ALL_KEYS if needs_all_keys else SAMPLE_KEYS)
    return loads if logged is None else loads.with_counters(logged)


def _measure_server(entry: str, sample_s: float, sample_keys: int) -> SlotLoads:
    """Measure the server at `entry`: HOST:PORT, or a `redis://` or `rediss://` URL with credentials."""
    with convert_plan_errors():
        host, access = parse_server_address(entry, get_default_connect_options())

    def announce() -> None:
        """Say why the command takes a while."""
        print(f"Sampling the load of each slot for {sample_s:g} s ...", file=sys.stderr)

    try:
        if not is_cluster_node(host, access):
            return _sum_source(KeySource(entry if "://" in entry else str(host)))
        with RemoteCluster(host, access) as cluster:
            # The counters come first, because measuring the keys would count as load.
            counters = sample_load(cluster, sample_s, announce)[0] if sample_s else SlotLoads()
            return measure_stored_data(cluster, sample_keys).loads.with_counters(counters)
    except AdminError as error:
        hint = "write redis://:PASSWORD@HOST:PORT, or set HASHSLOT_AUTH"  # `simulate` has no option -a.
        raise ScenarioError(str(error).replace(AUTH_HINT, hint)) from None


def _sum_source(source: KeySource) -> SlotLoads:
    """Return the load of each slot in `source`. Raises: ScenarioError if it has none."""
    workload = read_workload(source)
    loads = workload.build_loads(workload.keys.sum_slots())
    if not loads.costs and not loads.slots:
        raise ScenarioError(f"No keys found in {source.__name__}. Give a MONITOR log, a list of keys or an RDB file.")
    return loads


def save_slot_loads(path: Path, loads: SlotLoads) -> None:
    """Write `loads` to a JSON file that `read_slot_loads` can read.

    Raises: ScenarioError if the file cannot be written.
    """
    try:
        write_output_file(path, [encode_slot_statistics(loads)])
    except OSError as error:
        raise ScenarioError(f"Cannot write {path}: {error.strerror}") from None


def choose_default_metric(loads: SlotLoads) -> str:
    """Return the best metric: CPU time, a log's requests, the memory of a data set without owners, or else keys.

    A partial metric is chosen too, so that it is refused, and no other takes its place unnoticed.
    """
    preferred = (CPU, REQUESTS) if loads.slots else (CPU, REQUESTS, MEMORY)
    return next((metric for metric in preferred if loads.has_load(metric) or loads.is_partial(metric)), KEYS)


def choose_metric(loads: SlotLoads, by: str) -> str:
    """Return the metric that the user calls `by`, or the default of `loads`. Raises: ScenarioError if it is unknown."""
    if not by:
        return choose_default_metric(loads)
    name = translate_statistics_name(format_name(normalize_name(by)))
    known = dict.fromkeys(map(normalize_name, (*METRIC_NOUNS, *loads.costs)))
    metric = format_name(resolve_name(name, list(known), "metric"))
    # A saved file of raw slot statistics has no requests, and their bytes are the nearest metric.
    is_raw = not loads.period_s and BYTES in loads.costs and REQUESTS not in loads.costs
    return BYTES if metric == REQUESTS and is_raw else metric


def list_notes(loads: SlotLoads, metric: str) -> list[str]:
    """Return a sentence that names `metric` with its period, and one for each thing that the source cannot see."""
    metrics = [metric, KEYS, MEMORY]
    if metric == choose_default_metric(loads) and metric not in COUNTERS:
        metrics.append(CPU)  # This says why it is not the default.
    blind_spots = (f"Note: {end_sentence(text)}" for text in loads.list_blind_spots(*metrics))
    return [f"Measure of load: {loads.describe_period(metric)}.", *blind_spots]
