"""The modules with a `.pxd` file are compiled on the native engine, and plain Python on the other."""

import inspect
import re
from importlib import import_module

import pytest

from deploy.build_native import list_compiled_modules
from hashslot.cluster.failover.delegated_writes import DelegatedWrites
from hashslot.cluster.synchronous.commits import record_ack
from hashslot.node.native.choice import NATIVE, prefer_compiled
from tests.support.tools import ROOT

NODE_MODULES = [path for path in list_compiled_modules() if ROOT / "node" in path.parents]


@pytest.mark.parametrize("source", NODE_MODULES, ids=lambda path: f"{path.parent.name}.{path.stem}")
def test_module_is_compiled_only_on_the_native_engine(source) -> None:
    module = import_module(".".join(["hashslot", *source.relative_to(ROOT).with_suffix("").parts]))
    assert module.__file__.endswith(".py") != NATIVE


def test_definitions_of_cluster_are_compiled_whenever_they_were_imported() -> None:
    assert inspect.isfunction(prefer_compiled(record_ack)) != NATIVE
    assert inspect.isfunction(prefer_compiled(DelegatedWrites).is_in_time) != NATIVE


@pytest.mark.parametrize("declarations", sorted((ROOT / "node/types").rglob("*.pxd")), ids=lambda path: path.stem)
def test_strings_in_compiled_values_are_readable_for_memory_usage(declarations) -> None:
    assert not re.findall(r"(?m)^    cdef byte(?:s|array) [\w, ]+$", declarations.read_text())
