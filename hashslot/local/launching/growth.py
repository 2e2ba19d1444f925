"""Adds the nodes of a larger `hashslot up --nodes` to the running cluster. Performs I/O: processes."""

import subprocess

from msgspec.structs import replace

from hashslot.local.errors import LaunchError
from hashslot.local.launching import tls_setup
from hashslot.local.launching.cluster_setup import ClusterSetup
from hashslot.local.launching.node_options import format_arguments
from hashslot.node.base.subprocesses import build_hashslot_command
from hashslot.node.text.terminal import format_command


def join_new_nodes(setup: ClusterSetup) -> None:
    """Add the nodes that were started for a larger `--nodes` to the running cluster, and rebalance the slots.

    The new nodes become primaries and replicas in the cluster's existing ratio.

    Raises: LaunchError if a `hashslot cluster` command fails.
    """
    joining = [child for child in setup.children if child.is_joining]
    entry = next(child for child in setup.children if not child.is_joining)
    shard_size = setup.manifest.replicas + 1
    shard_count = len(joining) // shard_size
    in_new_shards = joining[: shard_count * shard_size]
    for index in range(shard_count):
        shard = in_new_shards[index::shard_count]  # As `plan_zones` expects: the primaries first, then replicas in turn.
        _run_admin_command(setup, "add-shard", entry.name, *(child.name for child in shard), "--slots", "0")
    if shard_count:
        _run_admin_command(setup, "rebalance", entry.name, "--use-empty-primaries")
    for child in joining[len(in_new_shards) :]:
        _run_admin_command(setup, "add-node", child.name, entry.name, "--replica")
    for child in joining:
        child.is_joining = False
        child.id = setup.observe(child.address).id
    setup.manifest = replace(setup.manifest, nodes=len(setup.children), last_line=setup.last_line)
    setup.save_manifest()


def _run_admin_command(setup: ClusterSetup, *args: str) -> None:
    """Run `hashslot cluster` with `args`, showing its output.

    It runs as a subprocess, because its imports would otherwise stay in the launcher's memory for as long as the
    cluster runs.

    Raises: LaunchError if the command fails.
    """
    user, password = setup.credentials
    files = tls_setup.get_client_files(setup.settings)
    access_args = [*(["--user", user] if user else []), *(["--tls", *format_arguments(files)] if files else [])]
    command, environment = build_hashslot_command(["cluster", *args, "--yes", *access_args])
    environment["HASHSLOT_AUTH"] = password
    if subprocess.run(command, env=environment, check=False).returncode:
        raise LaunchError(f"Cannot add the new nodes: `hashslot cluster {format_command(*args)}` failed.")
