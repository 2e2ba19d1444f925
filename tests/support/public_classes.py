"""The public classes, their members, and which of those the manual's API reference documents."""

import ast
import importlib
import inspect
import re
import textwrap
from annotationlib import Format

from tests.support.tools import ROOT

_SERVERS = "Shared members"
SECTIONS = {
    "hashslot:Cluster": ("`Cluster`", _SERVERS),
    "hashslot:Server": ("`Server`", _SERVERS),
    "hashslot:SentinelGroup": ("`SentinelGroup`", _SERVERS),
    "hashslot:NodeHandle": ("`NodeHandle`",),
    "hashslot:RequestFault": ("`RequestFault`",),
    "hashslot:NotStarted": ("`NotStarted`",),
    "hashslot:ExplorationError": ("`ExplorationError`",),
    "hashslot.containers:HashslotClusterContainer": ("`HashslotClusterContainer`",),
    "hashslot.experiment:Report": ("`experiment.Report`", "`simulate.Report`"),
    "hashslot.plan.reports.report:PlanReport": ("`PlanReport`",),
    "hashslot.plan:PlanError": ("`plan.PlanError`",),
    "hashslot.simulate:Cluster": ("`simulate.Cluster`",),
    "hashslot.simulate:KeySource": ("`simulate.KeySource`",),
    "hashslot.simulate:Report": ("`simulate.Report`",),
    "hashslot.simulate:ScenarioError": ("`simulate.ScenarioError`",),
    "hashslot.simulate:SlotLayout": ("`simulate.SlotLayout`",),
}
"""Each public class, and the headings of its sections in docs/api.md."""


def load_class(name):
    """Return the class that a key of `SECTIONS` names."""
    module_name, _, class_name = name.partition(":")
    return getattr(importlib.import_module(module_name), class_name)


def is_ours(cls):
    return cls.__module__.partition(".")[0] in ("hashslot", "node", "cluster", "gossip")


def list_public_members(cls):
    """Return the members without an underscore that `cls` and its bases in this project define."""
    return {name for base in filter(is_ours, cls.__mro__) for name in _list_members(base) if not name.startswith("_")}


def _list_members(cls):
    """Return the names that a class defines, including the attributes that its methods assign."""
    tree = ast.parse(textwrap.dedent(inspect.getsource(cls)))
    assigned = {
        node.attr
        for node in ast.walk(tree)
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and ast.unparse(node.value) == "self"
    }
    return {*vars(cls), *inspect.get_annotations(cls, format=Format.STRING), *assigned}


def list_documented_members(name):
    """Return the names that the API reference documents for the class `name`, a key of `SECTIONS`."""
    page = (ROOT / "docs" / "api.md").read_text(encoding="utf-8")
    return {member for heading in SECTIONS[name] for member in find_documented_names(page, heading)}


def find_documented_names(page, heading):
    """Return the names in the section `heading`: those of its subsections, and those that its introduction marks as code.

    Signatures, examples and the list of the constructor's arguments do not count.
    """
    text = re.sub(r"```.*?```", "", page, flags=re.DOTALL)
    text = re.sub(r"^- `.*\n", "", text, flags=re.MULTILINE)
    start = re.search(rf"^(#+) {re.escape(heading)}$", text, re.MULTILINE)
    section = re.split(rf"^#{{1,{len(start[1])}}} ", text[start.end() :], maxsplit=1, flags=re.MULTILINE)[0]
    introduction = section.partition("\n#")[0]
    mentioned = {name for names in re.findall(r"`([\w, ]+)`", introduction) for name in names.split(", ")}
    return mentioned | set(re.findall(r"^#+ `(?:\w+\.)*(\w+)`$", section, re.MULTILINE))
