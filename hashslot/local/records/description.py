"""Describes a running local cluster, for `hashslot up --json` and for its record in the run directory. No I/O."""

import os
from typing import TYPE_CHECKING, Any

from hashslot.gossip.ids import Address
from hashslot.local.launching.tls_setup import get_client_files
from hashslot.local.records.run_directory import format_url, resolve_log_path

if TYPE_CHECKING:
    from hashslot.health.observed import ObservedNode
    from hashslot.local.launching.cluster_setup import ClusterSetup


def describe_cluster(setup: ClusterSetup, statuses: dict[str, ObservedNode], control: Address | None) -> dict[str, Any]:
    """Return what `hashslot up --json` prints. `control` is the address of the control port, if there is one."""
    first, tls_files = setup.children[0], get_client_files(setup.settings)
    nodes = [
        {
            "host": child.address.ip, "port": child.address.port, "id": child.id, "pid": child.pid,
            "role": "primary" if statuses[child.name].is_primary else "replica",
        }
        for child in setup.children
    ]  # fmt: skip
    return {
        "url": format_url(first.address.ip, first.address.port, bool(tls_files)),
        "host": first.address.ip,
        "port": first.address.port,
        "nodes": nodes,
        "control": None if control is None else {"host": control.ip, "port": control.port},
        "tls": tls_files or None,
        "directory": str(setup.directory),
        "pid": os.getpid(),
    }


def build_cluster_record(setup: ClusterSetup, description: dict[str, Any]) -> dict[str, Any]:
    """Return the record under which the cluster is listed as running: `description` plus its kind and log paths.

    `description` is a result of `describe_cluster`.
    """
    has_logfile = "logfile" in setup.manifest.options
    nodes = [
        node | {"log": resolve_log_path(child.directory, setup.settings.logfile) if has_logfile else child.log_path}
        for node, child in zip(description["nodes"], setup.children, strict=True)
    ]
    kind = "cluster" if setup.is_clustered else "server"
    return description | {"kind": kind, "command": "up", "nodes": nodes}
