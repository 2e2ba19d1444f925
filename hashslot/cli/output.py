"""What commands print in plain text: tables, the nodes of a cluster and how to connect to it."""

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


def print_nodes_table(children: Sequence[ChildNode], facts: dict[str, dict[str, str]]) -> None:
    """One line a node. facts: fields of CLUSTER INFO and INFO replication by node name.

    In plain text: what draws finer tables would stay in the launcher's memory for as long as the cluster runs.
    """
    rows = [_COLUMNS]
    for child in children:
        seen = facts[child.name]
        role = "primary" if seen["role"] == "master" else "replica"
        follows = "" if role == "primary" else f"{seen['master_host']}:{seen['master_port']}"
        rows.append((child.name, role, seen.get("slots", ""), follows, str(child.pid), child.id[:8]))
    click.echo(format_table(rows))


def format_table(rows: Sequence[Sequence[str]]) -> str:
    """Rows of the same length below each other, the first one as headings."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = [" | ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
    lines.insert(1, "-+-".join("-" * width for width in widths))
    return "\n".join(lines)


def print_connect_hints(address: Address, folder: Path | None, files: dict[str, str]) -> None:
    """How to use the cluster from Python and from the shell. address: of any node. files: for TLS, by redis-cli's names."""
    host, port = address.ip, address.port
    python = "".join(f', {_REDIS_PY_TLS_ARGUMENTS[name]}="{path}"' for name, path in files.items())
    shell = "".join(f" --{name} {quote(path)}" for name, path in files.items())
    if files:
        python, shell = f", ssl=True{python}", f" --tls{shell}"
    click.echo(f'The cluster is ready. redis-py:  RedisCluster(host="{host}", port={port}{python})')
    click.echo(f"                       shell:     redis-cli -c{shell} -h {host} -p {port}")
    kept = f"Its state is kept in {folder}." if folder else "Nothing is kept: give --dir to keep it."
    click.echo(kept)
    if FALLBACK_REASON:
        click.echo(f"Plain Python serves it, slower than the native engine: {FALLBACK_REASON}.")
    click.echo("Ctrl-C ends all nodes.")
