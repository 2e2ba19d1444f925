"""`hashslot cluster call` and `set-timeout`: run a command on all nodes and print the replies. Performs I/O."""

from collections.abc import Iterator, Sequence
from typing import Any

from hashslot.admin import display
from hashslot.admin.backup.past import format_time
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.options import ConnectOptions
from hashslot.formats.host_port import HostPort
from hashslot.formats.printing import echo
from hashslot.health.observed import ObservedNode
from hashslot.node.text.terminal import escape_text, format_arguments

_NOT_SAVED = "(not saved to a configuration file, so a restart resets it)"


def call_all_nodes(seed: HostPort, options: ConnectOptions, command: Sequence[str], only: str | None) -> bool:
    """Run `command` on all nodes and print each reply. Return whether it succeeded on all of them.

    `only` may be "primaries" or "replicas" to restrict the nodes.

    Raises: AdminError if the seed node is unreachable or no node has that role.
    """
    with RemoteCluster(seed, options) as cluster:
        targets = [
            member
            for member in cluster.observed.members.values()
            if only is None or member.is_primary == (only == "primaries")
        ]
        if not targets:
            raise AdminError(f"the cluster has no {only}")
        replies = cluster.execute_on_each([member.id for member in targets], [command])
        is_slowlog = [token.upper() for token in command[:2]] == ["SLOWLOG", "GET"]
        entries: list[tuple[Any, ...]] = []
        for member in sorted(targets, key=lambda member: (member.host.name, member.host.port)):
            if isinstance(reply := replies[member.id][0], list) and is_slowlog:
                entries += [(member.name, *entry[1:5]) for entry in reply]
            else:
                _print_reply(member, reply)
    if is_slowlog:
        rows = [
            (format_time(time_s), f"{duration_us / 1000:,.1f}", node, format_arguments([client]), format_arguments(args))
            for node, time_s, duration_us, args, client in sorted(entries, key=lambda entry: -entry[2])
        ]
        display.print_table(("time", "ms", "node", "client", "command"), rows, right=("ms",))
    return not any(isinstance(reply, AdminError) for (reply,) in replies.values())


def _print_reply(member: ObservedNode, reply: Any) -> None:
    """Print the name of the node `member` and its `reply`: on one line if the reply is one line, otherwise indented."""
    lines = list(format_reply_lines(reply))
    if len(lines) == 1:
        echo(f"{member.name}: {lines[0]}")
        return
    echo(f"{member.name}:")
    for line in lines:
        echo(f"  {line}")


def format_reply_lines(reply: Any, *, is_item: bool = False) -> Iterator[str]:
    """Yield the lines of `reply` in the style of redis-cli, with array items numbered and nested arrays indented.

    A string that `is_item` of an array, such as a key, stays on one line.
    """
    if isinstance(reply, AdminError):
        yield f"(error) {getattr(reply, 'text', '') or getattr(reply, 'reason', '') or reply}"
    elif reply is None:
        yield "(nil)"
    elif isinstance(reply, list | tuple):
        if not reply:
            yield "(empty)"
        for number, item in enumerate(reply, 1):
            prefix = f"{number}) "
            for index, line in enumerate(format_reply_lines(item, is_item=True)):
                yield (prefix if index == 0 else " " * len(prefix)) + line
    else:
        text = reply.decode("utf-8", "backslashreplace") if isinstance(reply, bytes) else str(reply)
        lines = [text] if is_item else text.splitlines()
        yield from map(escape_text, lines or [""])


def set_node_timeout(seed: HostPort, options: ConnectOptions, milliseconds: int) -> bool:
    """Set `cluster-node-timeout` to `milliseconds` on all nodes of the cluster at `seed`, and print each result.

    Also runs CONFIG REWRITE. Returns whether every node accepted the setting, and saved it if it has a configuration file.
    """
    with RemoteCluster(seed, options) as cluster:
        members = list(cluster.observed.members.values())
        replies = cluster.execute_on_each(
            [member.id for member in members],
            [("CONFIG", "SET", "cluster-node-timeout", milliseconds), ("CONFIG", "REWRITE")],
        )
        all_ok = True
        for member in members:
            set_reply, rewrite_reply = replies[member.id]
            if isinstance(set_reply, AdminError):
                all_ok = False
                display.print_line(f"{member.name}: {next(format_reply_lines(set_reply))}")
            elif not isinstance(rewrite_reply, AdminError):
                display.print_line(f"{member.name}: {milliseconds} ms")
            elif "without a config file" in str(rewrite_reply):
                display.print_line(f"{member.name}: {milliseconds} ms {_NOT_SAVED}")
            else:
                all_ok = False
                reason = next(format_reply_lines(rewrite_reply))
                display.print_line(f"{member.name}: {milliseconds} ms {_NOT_SAVED}: {reason}")
    return all_ok
