"""Plain-text output of the command line: the node list and connection hints."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from hashslot.cluster.slots import format_range
from hashslot.formats.addresses import REDIS_PY_ARGUMENTS
from hashslot.formats.printing import echo
from hashslot.formats.tables import format_table
from hashslot.gossip.ids import Address
from hashslot.local.launching.node_options import saves_on_stop
from hashslot.local.launching.tls_setup import get_client_files
from hashslot.local.spec.kept_cluster import describe_promise
from hashslot.node.native.choice import FALLBACK_REASON
from hashslot.node.runtime.configuration import read_config
from hashslot.node.text.terminal import format_command

if TYPE_CHECKING:
    from hashslot.health.observed import ObservedNode
    from hashslot.local.launching.children import ChildNode
    from hashslot.local.launching.cluster_setup import ClusterSetup
    from hashslot.node.settings.config import Config

_COLUMNS = ("node", "role", "slots", "follows", "pid", "id")


def print_nodes_table(children: Sequence[ChildNode], statuses: dict[str, ObservedNode]) -> None:
    """Print one table row per node. `statuses` holds the nodes' states by name."""
    rows = []
    for child in children:
        node = statuses[child.name]
        role, slots = "primary" if node.is_primary else "replica", " ".join(map(format_range, node.entry.slots))
        rows.append((child.name, role, slots, node.primary_address, str(child.pid), child.id[:8]))
    echo(format_table(_COLUMNS, rows))


def print_connect_hints(
    setup: ClusterSetup, statuses: dict[str, ObservedNode], control: Address | None, health: str, reason: str
) -> None:
    """Print the `health` with its `reason`, how to connect, where the `control` port is, and which data is kept.

    `statuses` is as for `print_nodes_table`.
    """
    host, port = setup.children[0].address.ip, setup.children[0].address.port
    tls_files = get_client_files(setup.settings)
    python = "".join(
        f", {REDIS_PY_ARGUMENTS[name]}={json.dumps(path, ensure_ascii=False)}" for name, path in tls_files.items()
    )
    shell = "".join(f" --{name} {format_command(path)}" for name, path in tls_files.items())
    if tls_files:
        python, shell = f", ssl=True{python}", f" --tls{shell}"
    if setup.settings.requirepass:
        python += ", password=PASSWORD"
        shell += " --askpass"
    ready, client = ("cluster", "RedisCluster") if setup.is_clustered else ("server", "Redis")
    opening = "To connect:" if reason else f"The {ready} is ready."
    if reason:
        advice = f"See `hashslot cluster check {setup.children[0].name}`." if setup.is_clustered else "See its log."
        echo(f"The {ready} is running, but its health is {health}: {reason}. {advice}")
    echo(f'{opening} redis-py:  {client}(host="{host}", port={port}{python})')
    echo(f"{'':{len(opening) + 1}} shell:     hashslot cli{shell} -h {host} -p {port}")
    if control is not None:
        echo(f"Faults, the clock and the reset: hashslot cli{shell} -h {control.ip} -p {control.port} REHEARSE HELP")
    if setup.is_persistent:
        config = read_config(setup.build_node_arguments(setup.children[0]))
        echo(describe_persistence(config, setup.directory))
        if config.appendonly and not any(child.is_left_running for child in setup.children):  # Those keep their settings.
            is_active = all(node.sync_state == "active" for node in statuses.values() if node.entry.slots)
            echo(describe_promise(config, is_active=is_active))
        if sum(bool(node.entry.slots) for node in statuses.values()) < 3 and setup.manifest.replicas:
            echo("Note: a replica replaces a failed primary by itself only with --shards 3 or more.")
    else:
        echo("Data is deleted on exit." + (" Use --dir to keep it." if setup.is_clustered else ""))
    if FALLBACK_REASON:
        echo(f"Using the Python engine, which is slower than the native engine: {FALLBACK_REASON}.")


def describe_persistence(config: Config, directory: Path) -> str:
    """Return which data survives in `directory` if its nodes run with `config`."""
    if config.appendonly:
        return f"Data is persisted in {directory}."
    if saves_on_stop(config):
        return f"Only snapshots are saved in {directory} (appendonly no). A crash loses the writes since the last one."
    return (
        "Warning: data is NOT persisted, because appendonly is no and a stop saves no snapshot. The next start has only the "
        "keys of an earlier snapshot. To keep the data, run `hashslot restart --setting appendonly=yes`."
    )
