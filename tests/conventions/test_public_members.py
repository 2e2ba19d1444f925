"""A member of a public class is documented or has an underscore, and scenarios use only the public module."""

import ast
import importlib
import inspect
import re
import sys

import pytest

from hashslot import simulate
from tests.support import public_classes
from tests.support.public_classes import SECTIONS, list_documented_members, list_public_members, load_class
from tests.support.tools import ROOT


@pytest.mark.parametrize("name", SECTIONS)
def test_member_without_an_underscore_is_documented(name):
    undocumented = list_public_members(load_class(name)) - list_documented_members(name)
    assert sorted(undocumented) == []


@pytest.mark.parametrize("module_name", ["hashslot", "hashslot.experiment", "hashslot.plan", "hashslot.simulate"])
def test_every_exported_class_is_checked(module_name):
    module = importlib.import_module(module_name)
    classes = {value for name in module.__all__ if inspect.isclass(value := getattr(module, name))}
    assert classes <= set(map(load_class, SECTIONS))


def test_only_headings_attributes_and_the_introduction_document_a_member():
    blocks = [
        "## `A`",
        "It has `port`.",
        "```python\n# `example`\n```",
        "- `seed`: A seed.",
        "| Attribute | Meaning |\n|---|---|\n| `low, high` | Limits. |",
        "### `A.run`",
        "It takes `limit`.",
        "## `B`",
        "### `B.stop`",
    ]
    page = "\n\n".join(blocks)
    assert public_classes.find_documented_names(page, "`A`") == {"port", "low", "high", "run"}


def test_every_name_of_simulate_is_documented():
    page = (ROOT / "docs/api.md").read_text(encoding="utf-8")
    assert [name for name in simulate.__all__ if f"`simulate.{name}`" not in page] == []


def list_scenario_sources():
    """Return the source of each built-in scenario, and of each Python example on the simulator's pages, by its name."""
    sources = {path.name: path.read_text(encoding="utf-8") for path in (ROOT / "hashslot/simulation/ready").glob("[!_]*.py")}
    for page in "docs/simulation.md", "docs/reference/simulation.md":
        blocks = re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(encoding="utf-8"), re.DOTALL)
        sources |= {f"{page}-{number}": block for number, block in enumerate(blocks, 1)}
    return sources


SCENARIOS = list_scenario_sources()


def list_imports(tree):
    """Yield the full name of everything that `tree` imports."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


@pytest.mark.parametrize("name", sorted(SCENARIOS))
def test_scenario_imports_only_from_simulate_and_the_standard_library(name):
    public = {"hashslot.simulate", *(f"hashslot.simulate.{each}" for each in simulate.__all__)}
    imported = set(list_imports(ast.parse(SCENARIOS[name]))) - public
    assert [each for each in imported if each.partition(".")[0] not in sys.stdlib_module_names] == []


@pytest.mark.parametrize("name", sorted(SCENARIOS))
def test_scenario_uses_only_documented_members_of_the_cluster(name):
    attributes = (node for node in ast.walk(ast.parse(SCENARIOS[name])) if isinstance(node, ast.Attribute))
    used = {node.attr for node in attributes if ast.unparse(node.value) == "cluster"}
    assert used <= list_documented_members("hashslot.simulate:Cluster")
