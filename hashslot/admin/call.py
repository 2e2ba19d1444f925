"""`hashslot cluster call` and `set-timeout`: one command to all nodes at once, and their replies readable. I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import click

from hashslot.admin import display
from hashslot.admin.connection import AdminError, ConnectOptions
from hashslot.admin.remote_cluster import RemoteCluster, reply_to_text
from hashslot.cluster.admin.observed import HostPort, ObservedNode


def call_all_nodes(entry: HostPort, access: ConnectOptions, words: Sequence[str], only: str | None) -> bool:
    """Send the command to all nodes (only: "primaries" or "replicas") and print each reply. Whether all took it."""
    with RemoteCluster(entry, access) as running:
        asked = [one for one in running.observed.members.values() if only is None or one.is_primary == (only == "primaries")]
        if not asked:
            raise AdminError(f"the cluster has no {only}")
        replies = running.execute_on_each([one.id for one in asked], [words])
        good = True
        for one in sorted(asked, key=lambda one: (one.host.name, one.host.port)):
            reply = replies[one.id][0]
            good = good and not isinstance(reply, AdminError)
            _print_reply(one, reply)
    return good


def _print_reply(member: ObservedNode, reply: Any) -> None:
    lines = list(format_reply_lines(reply))
    if len(lines) == 1:
        click.echo(f"{member.name}: {lines[0]}")
        return
    click.echo(f"{member.name}:")
    for line in lines:
        click.echo(f"  {line}")


def format_reply_lines(reply: Any) -> Iterator[str]:
    """The lines of a reply, nested arrays indented."""
    if isinstance(reply, AdminError):
        yield f"(error) {getattr(reply, 'text', '') or getattr(reply, 'reason', '') or reply}"
    elif reply is None:
        yield "(nil)"
    elif isinstance(reply, list | tuple):
        if not reply:
            yield "(empty)"
        for number, item in enumerate(reply, 1):
            mark = f"{number}) "
            for place, line in enumerate(format_reply_lines(item)):
                yield (mark if place == 0 else " " * len(mark)) + line
    else:
        yield from reply_to_text(reply).splitlines() or [""]


def set_node_timeout(entry: HostPort, access: ConnectOptions, milliseconds: int) -> bool:
    """CONFIG SET cluster-node-timeout everywhere, and CONFIG REWRITE. Whether all took it."""
    with RemoteCluster(entry, access) as running:
        members = list(running.observed.members.values())
        replies = running.execute_on_each(
            [one.id for one in members],
            [("CONFIG", "SET", "cluster-node-timeout", milliseconds), ("CONFIG", "REWRITE")],
        )
        good = True
        for one in members:
            done, kept = replies[one.id]
            if isinstance(done, AdminError):
                good = False
                display.print_line(f"{one.name}: {next(format_reply_lines(done))}")
            else:
                where = " (not in a file: it has none, so a restart forgets it)" if isinstance(kept, AdminError) else ""
                display.print_line(f"{one.name}: {milliseconds} ms{where}")
    return good
