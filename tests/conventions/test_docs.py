"""In the documentation, code blocks parse, commands are tested and links resolve."""

import ast
import re
import shlex
import tomllib
from pathlib import Path

import pytest

from tests.support.manual import PAGES, RUN_ELSEWHERE, USER_PAGES, blocks, read_page, shell_blocks, shell_lines
from tests.support.tools import ROOT

for_every_page = pytest.mark.parametrize("page", PAGES)


def list_anchors(page: Path) -> set[str]:
    """Return the link anchors of a page's headings."""
    headings = re.findall(r"^#+ (.*)$", page.read_text(encoding="utf-8"), re.M)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


@for_every_page
def test_python_parses(page: str) -> None:
    for code in blocks(page, "python", "py"):
        ast.parse(code)


@for_every_page
def test_shell_parses(page: str) -> None:
    for line in shell_lines(page):
        assert shlex.split(line, comments=True)


@pytest.mark.parametrize("page", sorted({*USER_PAGES, *RUN_ELSEWHERE}))
def test_every_shell_block_is_run_by_a_test(page: str) -> None:
    """`tests/system/manual` runs the blocks that have no marker."""
    runners = RUN_ELSEWHERE.get(page, {})
    assert {block.marker for block in shell_blocks(page)} - {""} == runners.keys(), "Update RUN_ELSEWHERE."
    for marker, path in runners.items():
        reads_marker = rf'"{marker}"|commands?:? {marker}\b'
        assert re.search(reads_marker, (ROOT / path).read_text(encoding="utf-8")), f"{path} does not run {marker!r}"


@pytest.mark.parametrize(("marker", "page"), [("compose", "docs/containers.md")])
def test_readme_repeats_the_command_that_is_run_from_another_page(marker: str, page: str) -> None:
    (block,) = (block for block in shell_blocks("README.md") if block.marker == marker)
    assert block in shell_blocks(page)


@for_every_page
def test_links_and_anchors_exist(page: str) -> None:
    for target in re.findall(r"\]\(([^)\s]+)\)", read_page(page)):
        if "://" in target:
            continue
        name, _, anchor = target.partition("#")
        path = (PAGES[page].parent / name).resolve() if name else PAGES[page]
        assert path.exists(), target
        assert not anchor or anchor in list_anchors(path), target


@for_every_page
def test_extras_that_are_installed_exist(page: str) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    named = {name for group in re.findall(r"\.\[([\w,-]+)\]", read_page(page)) for name in group.split(",")}
    assert named <= set(project["optional-dependencies"]), named


def test_the_readme_shows_how_to_start_and_use_it() -> None:
    assert list(blocks("README.md", "python"))
    assert len(shell_lines("README.md")) >= 2


def is_linked_from_its_index(page: str) -> bool:
    if page.startswith("docs/internals/"):
        return f"({page}" in read_page("ARCHITECTURE.md")
    if page == "docs/README.md":
        return f"({page}" in read_page("README.md")
    return f"({page.removeprefix('docs/')}" in read_page("docs/README.md")


def test_every_page_is_linked_from_its_index() -> None:
    missing = [page for page in PAGES if page.startswith("docs/") and not is_linked_from_its_index(page)]
    assert missing == []
