"""Writes what docs/compatibility.md says of commands: it asks real servers and our node, and compares. Not a test.

    python -m tests.oracle.page

The requests are the tables of the tests in this folder.
"""

from __future__ import annotations

import importlib
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from tests.commands.harness import Harness
from tests.oracle.oracle import Oracle, split_arguments, start_reference_server
from tests.oracle.replies import RawConnection, ReplyTree, parse_single_reply

PAGE = Path(__file__).parents[2] / "docs" / "compatibility.md"
COMMAND = "python -m tests.oracle.compatibility_page"
BEGIN, END = f"<!-- made by: {COMMAND} -->\n", "<!-- until here -->\n"
SERVERS = {"redis": "redis-server", "redis8": "redis-server", "valkey": "valkey-server"}

_RANDOM_COMMANDS = {"HRANDFIELD", "RANDOMKEY", "SPOP", "SRANDMEMBER", "ZRANDMEMBER"}
_TIME_DEPENDENT_COMMANDS = {"XINFO", "XPENDING"}
"""They tell for how long somebody has been silent."""
_REPLY_CHARS_MAX, _CONTEXT_CHARS = 60, 20
"""Characters of a reply that are shown, and of those how many before the difference."""


def collect_request_tables() -> list[list[str]]:
    """Each table of the tests here: lines that are sent one after the other to an empty server."""
    tables = []
    for path in sorted(Path(__file__).parent.glob("test_*.py")):
        found = getattr(importlib.import_module(f"{__package__}.{path.stem}"), "TABLES", {})
        tables += [table.splitlines() for table in found.values() if isinstance(table, str)]
    return [[line.strip() for line in table if split_arguments(line)] for table in tables]


def normalize_reply(tree: ReplyTree, timed: bool) -> object:
    """What two servers must agree on: not the order of sets, nor times."""
    if isinstance(tree.value, list):
        return tree.kind, sorted((normalize_reply(item, timed) for item in tree.value), key=repr)
    return tree.kind, "a time" if timed and tree.kind == ":" else tree.value


def format_reply(tree: ReplyTree, timed: bool) -> str:
    """A reply for people."""
    if isinstance(tree.value, list):
        return "[" + ", ".join(format_reply(item, timed) for item in tree.value) + "]"
    if timed and tree.kind == ":":
        return "N"
    return tree.value.decode("utf-8", "backslashreplace") if isinstance(tree.value, bytes) else "nil"


def format_difference_cells(request: str, there: ReplyTree, here: ReplyTree, timed: bool) -> str:
    """Three cells of a table. Long replies are shown from where they differ."""
    texts = format_reply(there, timed), format_reply(here, timed)
    same = next((at for at, (one, other) in enumerate(zip(*texts, strict=False)) if one != other), 0)
    begin = 0 if max(map(len, texts)) <= _REPLY_CHARS_MAX else max(0, same - _CONTEXT_CHARS)
    found = [("..." if begin else "") + text[begin : begin + _REPLY_CHARS_MAX] for text in texts]
    found = [part + ("..." if len(text) > begin + _REPLY_CHARS_MAX else "") for part, text in zip(found, texts, strict=True)]
    return " | ".join(f"`{cell}`".replace("|", "\\|") for cell in (request, *found))


def parse_command_names(reply: ReplyTree) -> set[str]:
    """The commands and subcommands in a reply to COMMAND LIST."""
    return {item.value.decode().replace("|", " ").upper() for item in reply.value}


def compare_with_server(kind: str, tables: list[list[str]]) -> tuple[str, str, list[str]]:
    """A server's line in the table, what is missing here, and a line for each command that answers otherwise."""
    with ExitStack() as stack:
        server = stack.enter_context(start_reference_server(kind))
        wire = RawConnection(server.port, 2)
        stack.callback(wire.close)
        told = dict(line.split(":", 1) for line in wire.call(b"INFO", b"server").value.decode().splitlines() if ":" in line)
        version = told.get("valkey_version") or told["redis_version"]
        name = f"{SERVERS[kind]} {version.rpartition('.')[0]}"
        theirs = parse_command_names(wire.call(b"COMMAND", b"LIST"))
        ours = parse_command_names(parse_single_reply(Harness(clustered=True).wire("COMMAND", "LIST")))
        sent, other, examples = 0, Counter[str](), dict[str, str]()
        for table in tables:
            judge = Oracle(server, wire, 2)
            for line in table:
                request = split_arguments(line)
                command = request[0].decode("latin-1").upper()
                there, here = judge.send_to_both(*request)
                sent += 1
                timed = command in _TIME_DEPENDENT_COMMANDS
                if command in _RANDOM_COMMANDS or normalize_reply(there, timed) == normalize_reply(here, timed):
                    continue
                other[command] += 1
                examples.setdefault(command, format_difference_cells(line.partition(" #")[0], there, here, timed))
            judge.restore_server()
    missing = sorted(one for one in theirs - ours if one.split()[0] in {one, *ours})
    row = f"| {name} | {len(theirs & ours)} of {len(theirs)} | {sent - other.total():,} of {sent:,} |"
    return row, f"| {name} | {', '.join(missing) or 'none'} |", [f"| {name} | {examples[one]} |" for one in sorted(examples)]


def build_section() -> str:
    """What belongs on the page."""
    tables = collect_request_tables()
    compared = [compare_with_server(kind, tables) for kind in SERVERS]
    lines = [
        f"Made by `{COMMAND}`, which sends the same requests to real servers and to a node:", "",
        "| beside | commands and subcommands that are here | replies that are the same |", "|---|---:|---:|",
        *(row for row, _, _ in compared), "",
        "Where servers differ, Redis 7.2 is the model. Of each command that is answered otherwise, the first request:", "",
        "| beside | request | there | here |", "|---|---|---|---|", *(line for _, _, found in compared for line in found),
        "", "| beside | not here |", "|---|---|", *(missing for _, missing, _ in compared), "",
    ]  # fmt: skip
    return "\n".join(lines)


def split_page() -> tuple[str, str, str]:
    """The page before, in and behind what is made here."""
    before, _, rest = PAGE.read_text(encoding="utf-8").partition(BEGIN)
    made, _, behind = rest.partition(END)
    return before, made, behind


if __name__ == "__main__":
    before, _, behind = split_page()
    PAGE.write_text(before + BEGIN + build_section() + END + behind, encoding="utf-8")
