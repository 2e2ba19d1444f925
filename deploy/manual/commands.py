"""Generates the list of Redis commands from their metadata and from the table of deliberate differences."""

from __future__ import annotations

import re
from collections.abc import Iterator

from deploy.manual.markup import DOCS, escape_text, format_code, format_table, join_page
from hashslot.node.assembly.node import COMMANDS
from hashslot.node.base.version import MODULES_SINCE, NOT_IN_REDIS, Since, expand_since, parse_version
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.registry import Command

_INTRODUCTION = """
# Redis commands

These are the commands that a hashslot node accepts. The column "Since" names the first version of Redis that has the
command, which is what [version emulation](../compatibility.md#emulating-a-redis-version) goes by. Commands that Redis
lacks are marked as such. The commands of JSON, search, time series and the probabilistic types count from Redis 8.0,
although Redis Stack had most of them earlier.

Below a group's table are the deliberate differences from Redis in that group's commands. [Compatibility with Redis and
Valkey](../compatibility.md) lists what is not supported. The [full list of
differences](../internals/compatibility.md#deliberate-differences) also has those that concern no single command.
"""
_GROUPS = {
    "string": "Strings", "hash": "Hashes", "list": "Lists", "set": "Sets", "sorted-set": "Sorted sets", "stream": "Streams",
    "array": "Arrays", "bitmap": "Bitmaps", "hyperloglog": "HyperLogLog", "geo": "Geospatial indexes", "generic": "Keys",
    "transactions": "Transactions", "scripting": "Scripts and functions", "pubsub": "Pub/sub", "connection": "Connections",
    "server": "Server", "cluster": "Cluster", "json": "JSON", "ft": "Search", "ts": "Time series",
    "timeseries": "Time series", "module": "Vector sets", "bf": "Bloom filters", "cf": "Cuckoo filters",
    "cms": "Count-min sketches", "topk": "Top-k", "tdigest": "T-digests",
}  # fmt: skip
"""The heading for a command's prefix, such as `json` in JSON.GET, or else for its group."""
_OWN_DIFFERENCES = {"Search": "../search.md", "Time series": "../time-series.md"}
_DIFFERENCES = DOCS / "internals/compatibility.md"
_FIRST_VALKEY_ONLY = (9, 0)
"""Redis has no such version, so a command from it or a later one is Valkey's."""


def _describe_origin(command: Command, parent: Command) -> str:
    """Return the first server version that has `command`. `parent` is the command itself, unless it is a subcommand."""
    redis_since = NOT_IN_REDIS if parent.redis_since == NOT_IN_REDIS else command.redis_since
    version = parse_version(command.since if redis_since in ("", NOT_IN_REDIS) else redis_since)
    if command.is_always_accepted:  # Redis accepted QUIT long before COMMAND listed it.
        version = min(version, parse_version(command.since))
    if redis_since != NOT_IN_REDIS and version < _FIRST_VALKEY_ONLY:
        major, minor = max(version, parse_version(MODULES_SINCE)) if command.group == "module" else version
        return f"{major}.{minor}{_format_valkey_suffix(command.valkey_since)}"
    return f"Not in Redis{_format_valkey_suffix(command.valkey_since)}"


def _describe_since(since: Since) -> str:
    """Return the first server versions that have an option."""
    first = expand_since(since)
    redis = "not in Redis" if first.redis == NOT_IN_REDIS else "since {}.{}".format(*parse_version(first.redis))
    return redis + _format_valkey_suffix(first.valkey)


def _format_valkey_suffix(release: str) -> str:
    """Return the text that names Valkey's `release` after a Redis version, or "" if `release` is empty."""
    return "; Valkey {}.{}".format(*parse_version(release)) if release else ""


def _format_tokens(change: NewOptions, command: Command) -> str:
    """Return the options that `change` has added to `command`, with commas unless they are one phrase, like NO ONE."""
    return change.tokens if change.tokens in command.syntax else ", ".join(change.tokens.split())


def _describe_command(command: Command, parent: Command) -> tuple[str, str, str]:
    """Return the table row of a command."""
    notes = [
        f"{_format_tokens(change, command)}: {_describe_since(change.since)}."
        for change in command.changes
        if isinstance(change, NewOptions)
    ]
    if command.deprecated_since:
        notes.append("Deprecated.")
    return format_code(command.syntax), _describe_origin(command, parent), escape_text(" ".join([command.summary, *notes]))


def _list_commands() -> Iterator[tuple[Command, Command]]:
    """Yield each command and subcommand that clients can send, with its parent, in alphabetical order."""
    by_name = {command.name: command for command in COMMANDS.iter_with_subcommands()}
    for name, command in sorted(by_name.items(), key=lambda item: item[0].split("|")):
        is_only_container = command.subcommands and command.min_args > 1
        if not is_only_container and "._" not in name:
            yield command, by_name[name.partition("|")[0]]


def read_differences() -> list[tuple[list[str], str]]:
    """Return the commands and the text of each deliberate difference that names commands, with links for this page."""
    table = _DIFFERENCES.read_text(encoding="utf-8").partition("## Deliberate differences")[2].partition("\n## ")[0]
    rows = re.findall(r"^\| [^|]+ \| ([A-Z][A-Z .,_-]+) \| (.+) \|$", table, re.M)
    return [(names.split(", "), re.sub(r"\]\((?!\.\./|http)", "](../internals/", text)) for names, text in rows]


def render_page() -> str:
    """Return the manual's page that lists the Redis commands and their deliberate differences, as Markdown."""
    groups: dict[str, list[tuple[Command, Command]]] = {heading: [] for heading in _GROUPS.values()}
    for command, parent in _list_commands():
        prefix, dot, _ = command.name.partition(".")
        groups[_GROUPS[prefix if dot else parent.group]].append((command, parent))
    blocks, differences = [], read_differences()
    for heading, members in groups.items():
        rows = (_describe_command(*member) for member in members)
        blocks += [f"## {heading}", format_table(("Command", "Since", "Description"), rows)]
        present = {each.name.upper().replace("|", " ") for member in members for each in member}
        named = (([name for name in names if name in present], text) for names, text in differences)
        lines = [f"- **{', '.join(names)}.** {text}" for names, text in named if names]
        if heading in _OWN_DIFFERENCES:
            lines.append(f"- The page on [{heading.lower()}]({_OWN_DIFFERENCES[heading]}) lists them.")
        if lines:
            blocks += ["Differences:", "\n".join(lines)]
    return join_page(_INTRODUCTION, blocks)
