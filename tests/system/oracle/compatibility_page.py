"""Generate the command comparison in docs/internals/compatibility.md by querying real servers and our node. Not a test.

    python -m tests.system.oracle.compatibility_page

The requests come from the `TABLES` of the tests in this directory.
"""

import importlib
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from tests.support.harness import Harness
from tests.support.oracle.oracle import Oracle, split_arguments, start_reference_server
from tests.support.oracle.replies import RawConnection, ReplyTree, parse_single_reply
from tests.support.tools import ROOT

PAGE = ROOT / "docs" / "internals" / "compatibility.md"
COMMAND = "python -m tests.system.oracle.compatibility_page"
BEGIN, END = f"<!-- made by: {COMMAND} -->\n", "<!-- until here -->\n"
SERVERS = {"redis": "redis-server", "redis8": "redis-server", "valkey": "valkey-server"}

_RANDOM_COMMANDS = {"HRANDFIELD", "RANDOMKEY", "SPOP", "SRANDMEMBER", "ZRANDMEMBER"}
_TIME_DEPENDENT_COMMANDS = {"XINFO", "XPENDING"}
"""Commands whose replies contain idle times."""


def collect_request_tables() -> list[list[str]]:
    """Return the request lines of every table in this directory's tests. Each table starts from an empty server."""
    tables = []
    for path in sorted(Path(__file__).parent.glob("test_*.py")):
        module_tables = getattr(importlib.import_module(f"{__package__}.{path.stem}"), "TABLES", {})
        tables += [table.splitlines() for table in module_tables.values() if isinstance(table, str)]
    return [[line.strip() for line in table if split_arguments(line)] for table in tables]


def normalize_reply(tree: ReplyTree, mask_integers: bool) -> object:
    """Return a reply in comparable form: arrays are sorted, and integers are hidden if `mask_integers` is set."""
    if isinstance(tree.value, list):
        return tree.kind, sorted((normalize_reply(item, mask_integers) for item in tree.value), key=repr)
    return tree.kind, "a time" if mask_integers and tree.kind == ":" else tree.value


def parse_command_names(reply: ReplyTree) -> set[str]:
    """Return the commands and subcommands in a COMMAND LIST reply, such as "CLIENT KILL"."""
    return {item.value.decode().replace("|", " ").upper() for item in reply.value}


def compare_with_server(kind: str, tables: list[list[str]]) -> str:
    """Run `tables` against one real server and our node, and return that server's row of the Markdown table."""
    with ExitStack() as stack:
        server = stack.enter_context(start_reference_server(kind))
        connection = RawConnection(server.port, 2)
        stack.callback(connection.close)
        info = dict(
            line.split(":", 1) for line in connection.call(b"INFO", b"server").value.decode().splitlines() if ":" in line
        )
        version = info.get("valkey_version") or info["redis_version"]
        name = f"{SERVERS[kind]} {version.rpartition('.')[0]}"
        theirs = parse_command_names(connection.call(b"COMMAND", b"LIST"))
        ours = parse_command_names(parse_single_reply(Harness(clustered=True).wire("COMMAND", "LIST")))
        sent, mismatches = 0, Counter[str]()
        for table in tables:
            oracle = Oracle(server, connection, 2)
            for line in table:
                request = split_arguments(line)
                command = request[0].decode("latin-1").upper()
                there, here = oracle.send_to_both(*request)
                sent += 1
                mask_integers = command in _TIME_DEPENDENT_COMMANDS
                if command in _RANDOM_COMMANDS or normalize_reply(there, mask_integers) == normalize_reply(
                    here, mask_integers
                ):
                    continue
                mismatches[command] += 1
            oracle.restore_server()
    missing = sorted(item for item in theirs - ours if item.split()[0] in {item, *ours})
    cells = (
        name,
        f"{len(theirs & ours)} of {len(theirs)}" + (f" (missing: {', '.join(missing)})" if missing else ""),
        f"{sent - mismatches.total():,} of {sent:,}",
        ", ".join(sorted(command if command in ours else "unknown commands" for command in mismatches)),
    )
    return f"| {' | '.join(cells)} |"


def build_section() -> str:
    """Return the generated section of the page."""
    tables = collect_request_tables()
    lines = [
        f"`{COMMAND}` sends the same requests to real servers and to a node, and writes this table.",
        "",
        "| Server | Core commands and subcommands supported | Identical replies | Commands with a different reply |",
        "|---|---:|---:|---|",
        *(compare_with_server(kind, tables) for kind in SERVERS),
        "",
    ]
    return "\n".join(lines)


def split_page() -> tuple[str, str, str]:
    """Return the text of the page before, inside and after the generated section."""
    before, _, rest = PAGE.read_text(encoding="utf-8").partition(BEGIN)
    generated, _, after = rest.partition(END)
    return before, generated, after


if __name__ == "__main__":
    before, _, after = split_page()
    PAGE.write_text(before + BEGIN + build_section() + END + after, encoding="utf-8")
