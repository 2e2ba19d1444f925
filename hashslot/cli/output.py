"""Plain-text output of the command line: tables, the node list and connection hints."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING

import click

from hashslot.gossip.ids import Address
from hashslot.node.engine.choice import FALLBACK_REASON

if TYPE_CHECKING:
    from hashslot.cli.children import ChildNode

_REDIS_PY_TLS_ARGUMENTS = {
    "cacert": "ssl_ca_certs", "cacertdir": "ssl_ca_path", "cert": "ssl_certfile", "key": "ssl_keyfile",
}  # fmt: skip
_COLUMNS = ("node", "role", "slots", "follows", "pid", "id")


def print_nodes_table(children: Sequence[ChildNode], statuses: dict[str, dict[str, str]]) -> None:
    """Print one table row per node. `statuses` holds the CLUSTER INFO and INFO replication fields by node name.

    This uses plain text because a table library would stay in the launcher's memory for as long as the cluster runs.
    """
    rows = [_COLUMNS]
    for child in children:
        status = statuses[child.name]
        role = "primary" if status["role"] == "master" else "replica"
        primary = "" if role == "primary" else f"{status['master_host']}:{status['master_port']}"
        rows.append((child.name, role, status.get("slots", ""), primary, str(child.pid), child.id[:8]))
    click.echo(format_table(rows))


def format_table(rows: Sequence[Sequence[str]]) -> str:
    """Format `rows` of equal length as an aligned table, with the first row as the header."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = [" | ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
    lines.insert(1, "-+-".join("-" * width for width in widths))
    return "\n".join(lines)


def print_connect_hints(address: Address, directory: Path | None, tls_files: dict[str, str]) -> None:
    """Print how to connect to the node at `address` from Python and from the shell, and whether data is persisted.

    `directory` is where the data is stored, or None for a temporary cluster. `tls_files` maps redis-cli's TLS option
    names to file paths, and is empty without TLS.
    """
    host, port = address.ip, address.port
    python = "".join(f', {_REDIS_PY_TLS_ARGUMENTS[name]}="{path}"' for name, path in tls_files.items())
    shell = "".join(f" --{name} {quote(path)}" for name, path in tls_files.items())
    if tls_files:
        python, shell = f", ssl=True{python}", f" --tls{shell}"
    click.echo(f'The cluster is ready. redis-py:  RedisCluster(host="{host}", port={port}{python})')
    click.echo(f"                       shell:     redis-cli -c{shell} -h {host} -p {port}")
    persistence = f"Data is persisted in {directory}." if directory else "Data is deleted on exit. Use --dir to keep it."
    click.echo(persistence)
    if FALLBACK_REASON:
        click.echo(f"Using the Python engine, which is slower than the native engine: {FALLBACK_REASON}.")
    click.echo("Ctrl-C ends all nodes.")
