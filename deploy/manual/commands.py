"""Generates the list of Redis commands from their metadata and from `differences.toml`."""

import tomllib
from collections.abc import Iterator
from pathlib import Path

from deploy.manual.markup import format_definitions, join_page
from hashslot.node.assembly.node import COMMANDS
from hashslot.node.base.version import MODULES_SINCE, NOT_IN_REDIS, parse_version
from hashslot.node.protocol.registry import Command
from hashslot.testing.control_port import SUBCOMMAND_HELP

_INTRODUCTION = """
# Redis commands

These are the commands that a hashslot node accepts, and how they differ from Redis on purpose. They have the syntax of
Redis's documentation, which `COMMAND DOCS` prints together with a summary.
[hashslot's own](#hashslots-own-commands) come last.

A command that Redis 6.2 lacks follows the first version that has it, which is what [version
emulation](../compatibility.md#emulating-a-redis-version) goes by. The commands of modules count from Redis 8.0, although
Redis Stack had most of them earlier. Other pages list [what is not supported](../compatibility.md#not-supported), and the
[differences that concern no single command](../internals/compatibility.md#deliberate-differences).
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
_DIFFERENCES = Path(__file__).with_name("differences.toml")
_OWN_ORIGIN = "Not in Redis"
_CONTROL_PORT_NOTE = (
    "A test cluster's [control port](../test-other-languages.md#the-control-port) has these subcommands of REHEARSE:"
)
_OLDEST_EMULATED = (6, 2)
_FIRST_VALKEY_ONLY = (9, 0)
"""Redis has no such version, so a command from it or a later one is Valkey's."""


def _describe_origin(command: Command, parent: Command) -> str:
    """Return the first server version that has `command`, or "" if every emulated version has it.

    `parent` is the command itself, unless it is a subcommand.
    """
    redis_since = NOT_IN_REDIS if parent.redis_since == NOT_IN_REDIS else command.redis_since
    version = parse_version(command.since if redis_since in ("", NOT_IN_REDIS) else redis_since)
    if command.is_always_accepted:  # Redis accepted QUIT long before COMMAND listed it.
        version = min(version, parse_version(command.since))
    if redis_since != NOT_IN_REDIS and version < _FIRST_VALKEY_ONLY:
        major, minor = max(version, parse_version(MODULES_SINCE)) if command.group == "module" else version
        return f"Redis {major}.{minor}" if (major, minor) > _OLDEST_EMULATED else ""
    if command.valkey_since:
        return "Only Valkey {}.{}".format(*parse_version(command.valkey_since))
    return _OWN_ORIGIN


def _format_name(command: Command) -> str:
    """Return the name of a command as clients write it, such as CLIENT KILL."""
    return command.name.upper().replace("|", " ")


def _format_names(members: list[tuple[Command, Command]]) -> Iterator[str]:
    """Yield a paragraph of names for each version that has added some of the commands `members`."""
    names_by_origin: dict[str, list[str]] = {}
    for command, parent in members:
        names_by_origin.setdefault(_describe_origin(command, parent), []).append(_format_name(command))
    for origin in sorted(names_by_origin, key=lambda text: (bool(text), not text.startswith("Redis"), len(text), text)):
        label = f"*{origin}:* " if origin else ""
        yield label + ", ".join(names_by_origin[origin])


def _list_commands() -> Iterator[tuple[Command, Command]]:
    """Yield each command and subcommand that clients can send, with its parent, in alphabetical order."""
    by_name = {command.name: command for command in COMMANDS.iter_with_subcommands()}
    for name, command in sorted(by_name.items(), key=lambda item: item[0].split("|")):
        is_only_container = command.subcommands and command.min_args > 1
        if not is_only_container and "._" not in name:
            yield command, by_name[name.partition("|")[0]]


def read_differences() -> list[tuple[list[str], str]]:
    """Return the commands and the text of each deliberate difference."""
    differences = tomllib.loads(_DIFFERENCES.read_text(encoding="utf-8"))
    return [(names.split(", "), " ".join(text.split())) for names, text in differences.items()]


def _describe_own_commands() -> Iterator[str]:
    """Yield the section with the syntax and the summary of each command that neither Redis nor Valkey has."""
    own = [command for command, parent in _list_commands() if _describe_origin(command, parent) == _OWN_ORIGIN]
    yield "## hashslot's own commands"
    yield format_definitions((command.syntax, command.summary) for command in own)
    yield _CONTROL_PORT_NOTE
    yield ", ".join(f"`{syntax}`" for syntax in SUBCOMMAND_HELP)


def render_page() -> str:
    """Return the manual's page that lists the Redis commands and their deliberate differences, as Markdown."""
    groups: dict[str, list[tuple[Command, Command]]] = {heading: [] for heading in _GROUPS.values()}
    for command, parent in _list_commands():
        prefix, dot, _ = command.name.partition(".")
        groups[_GROUPS[prefix if dot else parent.group]].append((command, parent))
    blocks, differences = [], read_differences()
    references: dict[str, str] = {}  # A difference that concerns several groups is printed once.
    for heading, members in groups.items():
        blocks += [f"## {heading}", *_format_names(members)]
        present = {_format_name(each) for member in members for each in member}
        lines = []
        for names, text in differences:
            if own_names := ", ".join(name for name in names if name in present):
                lines.append(f"- **{own_names}.** {references.get(text, text)}")
                references.setdefault(text, f"As for {own_names} [above](#{heading.lower().replace(' ', '-')}).")
        if heading in _OWN_DIFFERENCES:
            lines.append(f"- The page on [{heading.lower()}]({_OWN_DIFFERENCES[heading]}) lists them.")
        if lines:
            blocks += ["Differences:", "\n".join(lines)]
    return join_page(_INTRODUCTION, [*blocks, *_describe_own_commands()])
