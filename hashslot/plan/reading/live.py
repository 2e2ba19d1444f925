"""Read the workload of a running server or cluster, without changing it. Performs I/O: sockets and temporary files.

MONITOR's output goes to a temporary file per primary and is parsed afterwards, because a server buffers whatever a slow
monitor has not read. The keys are measured after that, so that those commands are not in the log.
"""

import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing
from functools import partial
from threading import Event
from typing import IO

from msgspec.structs import replace

from hashslot.admin.balancing.stored_data import ALL_KEYS, measure_stored_data
from hashslot.admin.remote.connection import AdminConnection, AdminError, ErrorReply, open_connection, resolve_address
from hashslot.admin.remote.databases import parse_keyspace
from hashslot.admin.remote.memory_usage import measure_keys
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import NodeReplyError, parse_info_fields
from hashslot.cluster.slots import key_slot
from hashslot.formats.host_port import HostPort
from hashslot.formats.input_file import BLOCK_BYTES
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.placement.slot_loads import DATA_METRICS, KEYS, MEMORY, BlindSpot, SlotLoads
from hashslot.plan.reading.files import split_lines
from hashslot.plan.reading.monitor_log import parse_monitor_log
from hashslot.plan.records import PlanError, SourceRecord, StoredKey

_POLL_S = 0.1
_SCAN_COUNT = 500
_MIN_SCAN_S = 2.0
_SAMPLED_KEYS_PER_S = 25_000


def parse_server_address(text: str, options: ConnectOptions) -> tuple[HostPort, ConnectOptions]:
    """Return the server that `text` names, and `options` with its login and TLS: HOST:PORT, or a redis:// or rediss:// URL.

    Raises: PlanError if it is invalid.
    """
    try:
        return resolve_address(text, options)
    except ValueError as error:
        raise PlanError(f"{error}. Give a file, HOST:PORT, redis://HOST:PORT or rediss://HOST:PORT.") from None


def is_cluster_node(host: HostPort, options: ConnectOptions) -> bool:
    """Return whether the server at `host` is in cluster mode.

    Raises: AdminError if it does not answer.
    """
    with closing(AdminConnection(host, options)) as connection:
        return parse_info_fields(connection.execute("INFO", "cluster")).get("cluster_enabled") == "1"


def read_server(
    host: HostPort,
    options: ConnectOptions,
    monitor_s: float,
    on_progress: Callable[[float | None], None],
    *,
    needs_all_keys: bool,
) -> Iterator[SourceRecord]:
    """Yield the requests that the server at `host`, or the primaries of its cluster, serve in `monitor_s`, then the keys.

    The longer `monitor_s` is, the more keys are measured. With `needs_all_keys`, all those of a cluster are, up to a limit.
    The last records have the totals of the others.

    Raises: PlanError if a server does not answer, or refuses MONITOR.
    """
    try:
        hosts, is_cluster = [host], is_cluster_node(host, options)
        if is_cluster:
            with RemoteCluster(host, options) as cluster:
                hosts = [cluster.observed.members[node].host for node, owned in cluster.observed.slots.items() if owned]
        with ExitStack() as stack:
            logs = {each: stack.enter_context(tempfile.TemporaryFile()) for each in hosts if monitor_s}
            _record_all(logs, options, monitor_s, on_progress)
            on_progress(None)
            for log in logs.values():
                log.seek(0)
                yield from parse_monitor_log(split_lines(iter(partial(log.read, BLOCK_BYTES), b"")), [])
        yield SlotLoads(period_s=monitor_s)
        limit_s = max(monitor_s, _MIN_SCAN_S)
        sample_keys = ALL_KEYS if needs_all_keys else round(_SAMPLED_KEYS_PER_S * limit_s)
        try:
            yield from _sample_cluster(host, options, sample_keys) if is_cluster else _scan_keys(host, options, limit_s)
        except ErrorReply as error:
            yield SlotLoads(
                blind_spots=(BlindSpot(DATA_METRICS, f"the keys were not measured, because {error}", is_partial=True),)
            )
    except AdminError as error:
        raise PlanError(str(error).removeprefix(f"{host}: ")) from None


def _record_all(
    logs: Mapping[HostPort, IO[bytes]],
    options: ConnectOptions,
    monitor_s: float,
    on_progress: Callable[[float | None], None],
) -> None:
    """Write the MONITOR output of each server to its file in `logs`, all at once, for `monitor_s`."""
    stop, began_s = Event(), time.monotonic()
    with ThreadPoolExecutor(len(logs) or 1) as pool:
        recordings = [pool.submit(_record, host, options, log, stop) for host, log in logs.items()]
        try:
            while recordings and (elapsed_s := time.monotonic() - began_s) < monitor_s:
                on_progress(elapsed_s / monitor_s)
                if wait(recordings, min(_POLL_S, monitor_s - elapsed_s)).done:
                    break
        finally:
            stop.set()
    for recording in recordings:
        recording.result()


def _record(host: HostPort, options: ConnectOptions, log: IO[bytes], stop: Event) -> None:
    """Write the MONITOR output of the server at `host` to `log`, until `stop` is set.

    Raises: AdminError if the server refuses MONITOR, or the connection fails.
    """
    try:
        with closing(open_connection(host, options)) as connection:
            connection.log_in(options.credentials)
            connection.take_admin_name()
            connection.send([["MONITOR"]])
            connection.receive(1)
            while not stop.is_set():
                log.writelines(line + b"\n" for line in connection.receive_pushed(_POLL_S))
    except NodeReplyError as error:
        raise AdminError(f"{host} refused MONITOR: {error}. To measure only its keys, pass --for 0.") from None
    except OSError as error:
        raise AdminError(f"{host}: MONITOR failed: {error}") from None


def _sample_cluster(host: HostPort, options: ConnectOptions, sample_keys: int) -> Iterator[StoredKey | SlotLoads]:
    """Yield a sample of about `sample_keys` keys from all slots, and then the totals of the others."""
    with RemoteCluster(host, options) as cluster:
        data = measure_stored_data(cluster, sample_keys, needs_names=True)
    unnamed = {metric: list(row) for metric, row in data.loads.costs.items()}
    for sample in data.samples:
        unnamed[KEYS][sample.slot] -= len(sample.sizes)
        unnamed[MEMORY][sample.slot] -= sum(sample.sizes.values())
        yield from (StoredKey(sample.database, key, size) for key, size in sample.sizes.items())
    costs = {metric: [max(0, cost) for cost in row] for metric, row in unnamed.items()}
    yield replace(data.loads, costs=costs)


def _scan_keys(host: HostPort, options: ConnectOptions, limit_s: float) -> Iterator[StoredKey | SlotLoads]:
    """Yield the keys of a standalone server. After about `limit_s`, yield an estimate of the others.

    Such a server scans in the order of a hash, so its first keys are a sample of all.
    """
    with closing(AdminConnection(host, options)) as connection:
        databases = parse_keyspace(connection.execute("INFO", "keyspace"))
        for database, total in sorted(databases.items()):
            deadline_s = time.monotonic() + limit_s / len(databases)
            counts, sizes, cursor = [0] * SLOT_COUNT, [0] * SLOT_COUNT, b""
            while cursor != b"0" and (not cursor or time.monotonic() < deadline_s):
                cursor, keys = connection.execute("SCAN", cursor or 0, "COUNT", _SCAN_COUNT, database=database)
                for key, size in zip(keys, measure_keys(connection, keys, database), strict=True):
                    slot = key_slot(key)
                    counts[slot] += 1
                    sizes[slot] += size
                    yield StoredKey(database, key, size)
            if cursor != b"0" and 0 < sum(counts) < total:
                yield _estimate_unmeasured(counts, sizes, total)


def _estimate_unmeasured(counts: list[int], sizes: list[int], total: int) -> SlotLoads:
    """Return the keys and memory of the rest of `total` keys, from the `counts` and `sizes` of a sample in each slot."""
    measured = sum(counts)
    factor = total / measured - 1
    costs = {KEYS: [count * factor for count in counts], MEMORY: [size * factor for size in sizes]}
    text = f"memory is estimated from {measured:,} of {total:,} keys. A longer --for measures more"
    return SlotLoads(costs, blind_spots=(BlindSpot(DATA_METRICS, text),))
