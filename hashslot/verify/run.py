"""One run of `hashslot verify`: start or find a cluster, record a history, and check it. Performs I/O: sockets."""

import asyncio
import secrets
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack

from msgspec import Struct

from hashslot.client.asynchronous import AsyncConnection, NoReplyError
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import AUTH_HINT, MISSING_PASSWORD, Address
from hashslot.formats.host_port import HostPort
from hashslot.health.observed import OBSERVATION_REQUESTS, observe_node
from hashslot.local.remote_control.local_cluster import LocalCluster
from hashslot.verify.checker import check_history, find_unverified_keys
from hashslot.verify.faults import FaultRunner
from hashslot.verify.history import Outcome
from hashslot.verify.report import VerifyReport
from hashslot.verify.workload import Workload

KEY_PREFIX = "hashslot-verify:"
_FINAL_READ_TIMEOUT_S = 60.0
_PROGRESS_INTERVAL_S = 0.2

ShowProgress = Callable[[str, float], None]
"""Receives a description of the current step, and the seconds for which the clients have run."""


class VerifyError(Exception):
    """The cluster could not be checked. The message gives the reason and a remedy."""


class VerifyOptions(Struct, frozen=True):
    """The command's options. `entry` is a node of an existing cluster, or None to start one and inject `faults` into it."""

    entry: Address | None
    access: ConnectOptions
    duration_s: float
    clients: int
    rate: int
    seed: int
    faults: Sequence[str]
    nodes: int
    replicas: int | None
    settings: Mapping[str, str]


async def run_verification(options: VerifyOptions, stop: asyncio.Event, show_progress: ShowProgress) -> VerifyReport:
    """Run the clients for the requested time, or until the caller sets `stop`, and return the checked result.

    Raises: VerifyError if the cluster is unreachable or acknowledges no write. NotStarted if the local cluster
        cannot be started or controlled.
    """
    async with AsyncExitStack() as cleanup:
        access = ConnectOptions(password=options.settings.get("requirepass", ""))
        cluster = LocalCluster(access=access)
        if options.entry is None:
            show_progress(f"Starting {options.nodes} nodes", 0)
            cleanup.push_async_callback(cluster.aclose)
            await cluster.start(options.nodes, options.replicas, 0, {"appendonly": "yes", **options.settings})
            addresses = [node.address for node in cluster.nodes]
        else:
            addresses, access = await _discover_nodes(options.entry, options.access), options.access

        prefix = f"{KEY_PREFIX}{secrets.token_hex(4)}:"
        workload = Workload(addresses, access, prefix, options.clients, options.seed)
        cleanup.callback(workload.close)
        injector = FaultRunner(cluster, access, workload, options.seed)
        await _record_history(options, workload, injector, stop, show_progress)
        duration_s = workload.elapsed_s
        if not any(operation.is_write and operation.outcome is Outcome.OK for operation in workload.history):
            reason = workload.errors.most_common(1)[0][0] if workload.errors else "the run was too short"
            raise VerifyError(f"No write was acknowledged: {reason}. Check that you can write keys under {KEY_PREFIX}*.")

        show_progress("Reading the final state", options.duration_s)
        await workload.read_all_keys(_FINAL_READ_TIMEOUT_S)
        leftover_count = 0 if options.entry is None else await workload.delete_all_keys(options.access.timeout_s)

    history = workload.history
    show_progress(f"Checking {len(history):,} operations", options.duration_s)
    violations, unverified = check_history(history), find_unverified_keys(history)
    return VerifyReport(options.seed, duration_s, prefix, history, injector.timeline, violations, unverified, leftover_count)


async def _record_history(
    options: VerifyOptions, workload: Workload, injector: FaultRunner, stop: asyncio.Event, show_progress: ShowProgress
) -> None:
    """Run the clients and the faults until the time is up or `stop` is set, and the last fault has been undone."""
    stop_clients = asyncio.Event()
    clients = asyncio.create_task(workload.run(options.rate, stop_clients))
    faults = asyncio.create_task(injector.run(options.faults, stop) if options.faults else stop.wait())
    timer = asyncio.get_running_loop().call_later(options.duration_s, stop.set)
    try:
        while not faults.done() and not clients.done():
            last_step = f"; {injector.timeline[-1].text}" if injector.timeline else ""
            show_progress(f"{len(workload.history):,} operations{last_step}", workload.elapsed_s)
            await asyncio.wait([faults], timeout=_PROGRESS_INTERVAL_S)
        if faults.done():
            faults.result()
    finally:
        timer.cancel()
        faults.cancel()
        stop_clients.set()
        await clients


async def _discover_nodes(entry: Address, access: ConnectOptions) -> list[Address]:
    """Return the addresses of the cluster that `entry` belongs to, or only `entry` if it is a standalone server.

    Raises: VerifyError if `entry` is unreachable or rejects the login.
    """
    connection = AsyncConnection(entry, access)
    try:
        seed = observe_node(HostPort(*entry), await connection.execute_all(OBSERVATION_REQUESTS, access.timeout_s))
    except NoReplyError as error:
        advice = "" if AUTH_HINT in str(error) else " Check the address and the TLS options."
        raise VerifyError(f"Cannot use {error}.{advice}") from None
    finally:
        connection.close()
    if seed.error == MISSING_PASSWORD:
        raise VerifyError(f"Cannot use {seed.name}: {seed.error}.")
    for node in seed.known_nodes.values():  # A user who may not run CLUSTER NODES sees none.
        access.add_announced_name((node.host, node.port), node.hostname)
    return [entry, *((node.host, node.port) for node in seed.known_nodes.values() if node.id != seed.id and node.host)]
