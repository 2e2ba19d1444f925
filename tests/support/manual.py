"""The pages of the manual, and the code blocks and commands in them.

Every shell block of a user page runs in CI. `tests/system/manual` runs it, unless it has a marker such as
`<!-- command: start -->` on the line above. `RUN_ELSEWHERE` then names the test that does.
A block under a marker such as `<!-- file: shop.py -->` is a file that the reader saves, and that later commands can use.
"""

import re
from collections.abc import Iterator
from textwrap import dedent
from typing import NamedTuple

from tests.support.tools import ROOT

_PATHS = (*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), ROOT / "deploy" / "README.md")
PAGES = {path.relative_to(ROOT).as_posix(): path for path in _PATHS}
_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.M | re.S)
SHELL = ("sh", "bash", "shell", "console")
_MARKED_BLOCK = re.compile(r"^(?:<!-- (commands?|file): (\S+) -->\n)?( *)```(\w*)\n(.*?)^\3```$", re.M | re.S)

USER_PAGES = sorted(page for page in PAGES if re.fullmatch(r"README\.md|docs/(?!internals/).+", page))
SIMULATION_PAGES = ["docs/simulation.md", "docs/reference/simulation.md"]
TUTORIALS = [page for page in USER_PAGES if page.startswith("docs/tutorials/")]

RUN_ELSEWHERE = {
    "README.md": {
        "start": "tests/system/packaging/test_readme.py",
        "test": ".ci/first",
        "compose": "tests/deploy/containers/compose.py",
        "measure": "tests/hashslot/experiments/test_runner.py",
    },
    "docs/containers.md": {
        "compose": "tests/deploy/containers/compose.py",
        **dict.fromkeys(
            ("add-shard", "del-shard", "upgrade", "accept-password", "finish-password", "backups", "restore-backup"),
            "tests/deploy/containers/test_compose_changes.py",
        ),
        "server-image": "tests/deploy/containers/conftest.py",
        **dict.fromkeys(("image", "volume", "rehearse"), "tests/deploy/containers/test_documented_examples.py"),
    },
    "docs/existing-suite.md": {"install": "tests/hashslot/testing/test_documented_examples.py"},
    "docs/experiments.md": {"measure": "tests/hashslot/experiments/test_runner.py"},
    "docs/install.md": {"install": "tests/system/packaging/test_readme.py"},
    "docs/kubernetes.md": dict.fromkeys(
        ("install", "check", "restart", "replace-volume", "scale", "add-nodes", "backup"),
        "tests/deploy/kubernetes/test_kubernetes.py",
    ),
    "docs/moving-in.md": dict.fromkeys(
        ("plan", "test", "start", "check", "follow", "switch"), "tests/system/manual/test_moving_in.py"
    ),
    "docs/outgrowing.md": dict.fromkeys(("end-sync", "outgrow"), "tests/system/interop/test_rolling_replacement.py"),
    "docs/plan.md": dict.fromkeys(("record", "plan", "tag", "replay"), "tests/hashslot/plan/test_documentation.py"),
    "docs/recovery.md": {
        **dict.fromkeys(("history", "undo", "restore"), "tests/system/manual/test_undo.py"),
        **dict.fromkeys(("history-in-compose", "undo-in-compose"), "tests/deploy/containers/test_compose_changes.py"),
    },
    "docs/running.md": dict.fromkeys(("host", "join-hosts"), "tests/system/manual/test_three_hosts.py"),
    "docs/scripts.md": {"debugger": "tests/system/clients/test_documented_sessions.py"},
    **{page: {"plot": "tests/hashslot/simulation/test_documentation.py"} for page in SIMULATION_PAGES},
    "docs/test-other-languages.md": {"detach": "tests/hashslot/testing/test_documented_examples.py"},
    "docs/testing.md": {"options": "tests/hashslot/testing/test_documented_examples.py"},
    **{page: {"install": "tests/system/packaging/test_readme.py"} for page in TUTORIALS},
}
"""For each page, the markers of its shell blocks, and the file that runs each of them as printed."""

REDIS_PROGRAM = r"(redis|valkey)-(cli|server|sentinel|benchmark|check-\w+)\b"
ABOUT_REDIS_PROGRAMS = {("docs/outgrowing.md", "outgrow"), ("docs/scripts.md", "debugger")}
"""The page and marker of the only shell blocks that may need a program of Redis or Valkey."""


class ShellBlock(NamedTuple):
    """A block of commands. In the language `console`, each follows a prompt and is followed by its output."""

    marker: str
    language: str
    text: str


class SavedFile(NamedTuple):
    """A block that the reader saves under `name`, in the current directory."""

    name: str
    text: str


def read_page(page: str) -> str:
    return PAGES[page].read_text(encoding="utf-8")


def blocks(page: str, *languages: str) -> Iterator[str]:
    return (found[2] for found in _BLOCK.finditer(read_page(page)) if found[1] in languages)


def list_steps(page: str) -> list[ShellBlock | SavedFile]:
    """Return the shell blocks of a page and the files that its reader saves, in order."""
    return [
        SavedFile(marker, dedent(text)) if kind == "file" else ShellBlock(marker, language, dedent(text))
        for kind, marker, _, language, text in _MARKED_BLOCK.findall(read_page(page))
        if kind == "file" or language in SHELL
    ]


def shell_blocks(page: str) -> list[ShellBlock]:
    """Return the shell blocks of a page in order, including those inside lists."""
    return [step for step in list_steps(page) if isinstance(step, ShellBlock)]


def shell_lines(page: str) -> list[str]:
    """Return the lines of a page's shell blocks, without prompts and comments, and with continuation lines joined."""
    lines = [
        line.strip().removeprefix("$ ")
        for block in shell_blocks(page)
        for line in block.text.replace("\\\n", " ").splitlines()
        if block.language != "console" or line.startswith("$ ")
    ]
    return [line for line in lines if line and not line.startswith("#")]
