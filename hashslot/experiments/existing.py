"""Experiments on a cluster that is already running: looks at it first, and removes a run's keys. Performs I/O: the lab."""

import secrets
import sys
from collections.abc import Callable, Iterable
from contextlib import AsyncExitStack
from itertools import islice

from msgspec import Struct

from hashslot.admin.remote.connection import apply_url_options
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address
from hashslot.client.waiting import wait_until_async
from hashslot.formats.addresses import explain_refused_database, parse_address
from hashslot.formats.host_port import HostPort
from hashslot.formats.quantities import format_count
from hashslot.lab.load import LoadGenerator
from hashslot.lab.load_spec import LoadSpec
from hashslot.lab.monitor import ClusterMonitor, ClusterNotFoundError
from hashslot.lab.own_nodes import ActionError
from hashslot.lab.session import LabOptions, open_lab
from hashslot.local.remote_control.server_programs import ServerProgram
from hashslot.simulation.values import ScenarioError

KEY_PREFIX = "hashslot-experiment:"
_USUAL_NODE_TIMEOUT_S = 15.0
"""Assumed if the login may not use CONFIG GET."""
_SERVER_NAMES = {"hashslot": "hashslot", "valkey": "Valkey"}
_DELETE_BATCH_KEYS = 2000
_DELETE_TIMEOUT_S = 20.0
_DELETE_RETRY_S = 0.2


class ExistingCluster(Struct, frozen=True):
    """A running cluster, as it was before the first run.

    Attributes:
        shards: The HOST:PORT of each shard's nodes, as `list_shards` orders them.
        free_bytes: For each shard that has `maxmemory`, the memory that is left, and its share of the slots.
    """

    entry: Address
    access: ConnectOptions
    server: ServerProgram
    shards: list[list[str]]
    node_timeout_ms: int
    free_bytes: list[tuple[int, float]] = []

    def __str__(self) -> str:
        """Return the address that the user has given, without a login."""
        return str(HostPort(*self.entry))


def choose_key_prefix() -> str:
    """Return a prefix for the keys of one run, which no other keys have."""
    return f"{KEY_PREFIX}{secrets.token_hex(4)}:"


def list_shards(monitor: ClusterMonitor) -> list[list[str]]:
    """Return the IDs of each primary and its responding replicas. Shards are in the order of their first slots."""
    nodes = monitor.sample.nodes
    responding = sorted((node for node in nodes if nodes[node].is_reachable), key=lambda node: nodes[node].name)
    primaries = dict.fromkeys(owner for _, _, owner in monitor.sample.ranges if owner)
    return [[primary, *(node for node in responding if nodes[node].entry.primary == primary)] for primary in primaries]


async def survey_cluster(text: str, access: ConnectOptions) -> ExistingCluster:
    """Return the cluster of the node at the address or URL `text`, without changing it. A URL overrides `access`.

    Raises: ScenarioError if the address is invalid, or the cluster cannot be reached or lacks slots.
    """
    try:
        address = parse_address(text)
    except ValueError as error:
        raise ScenarioError(f"Invalid cluster: {error}.") from None
    if address.database:
        raise ScenarioError(f"Invalid cluster: {explain_refused_database(address.database)}.")
    access = apply_url_options(address, access)
    entry = address.host, address.port
    async with AsyncExitStack() as exit_stack:
        try:
            lab = await open_lab(LabOptions(entry, access=access), exit_stack, lambda _: None)
        except ClusterNotFoundError as error:
            advice = "" if error.has_own_remedy else " Check the address and the TLS options."
            raise ScenarioError(error.problem + advice) from None
        nodes = {node["id"]: node for node in lab.monitor.frame["nodes"]}
        if silent := [node for node in nodes.values() if node["slots"] and not node["answers"]]:
            causes = [lab.monitor.errors.get(lab.monitor.get_address(node["id"]), node["name"]) for node in silent]
            raise ScenarioError(f"No reply from {'; '.join(causes)}. This machine must reach every primary at that address.")
        if lab.monitor.frame["unserved"]:
            raise ScenarioError(f"The cluster does not serve all slots. Run `hashslot cluster check {HostPort(*entry)}`.")
        try:
            node_timeout_s = await lab.actions.fetch_node_timeout_s()
        except ActionError:
            node_timeout_s = _USUAL_NODE_TIMEOUT_S
        shards = [[nodes[node] for node in shard] for shard in list_shards(lab.monitor)]
    kind, _, version = shards[0][0]["server"].partition(" ")
    if not version:
        raise ScenarioError("The nodes do not answer INFO. Use a login that may run it.")
    slot_count = sum(primary["slots"] for primary, *_ in shards)
    return ExistingCluster(
        entry,
        access,
        ServerProgram(_SERVER_NAMES.get(kind, "Redis"), version),
        [[node["name"] for node in shard] for shard in shards],
        round(1000 * node_timeout_s),
        [(each["maxmemory"] - each["memory"], each["slots"] / slot_count) for each, *_ in shards if each["maxmemory"]],
    )


async def remove_keys(
    generator: LoadGenerator, keys: Iterable[str | bytes], prefix: str, show: Callable[[str], None]
) -> None:
    """End the load of `generator`, and delete `keys`, which begin with `prefix`. Warn if some remain.

    Keys whose shard is down are retried for a while at the end.
    """
    generator.set_load(LoadSpec(rate=0))
    await generator.wait_until_idle()  # A write that is still in flight would bring its key back.
    requests = (("DEL", key) for key in keys)
    unserved = []
    count = 0
    while batch := list(islice(requests, _DELETE_BATCH_KEYS)):
        show(f"deleting keys: {count:,}")
        unserved += await generator.execute(batch)
        count += len(batch)

    async def retry_batch() -> bool:
        """Send some of the `unserved` requests again, and return whether none is left."""
        unserved[:] = [*unserved[_DELETE_BATCH_KEYS:], *await generator.execute(unserved[:_DELETE_BATCH_KEYS])]
        return not unserved

    if unserved and not await wait_until_async(retry_batch, _DELETE_TIMEOUT_S, _DELETE_RETRY_S):
        count_text = format_count(len(unserved), "key")
        print(f"Warning: {count_text} with the prefix {prefix} may remain, and will expire in an hour.", file=sys.stderr)
