"""The modules with a `.pxd` file are compiled on the native engine, and plain Python on the other."""

from __future__ import annotations

import inspect
from importlib import import_module

import pytest

from deploy.build_native import list_compiled_modules
from hashslot.node.native.choice import NATIVE
from tests.support.tools import ROOT


@pytest.mark.parametrize("source", list_compiled_modules(), ids=lambda path: path.stem)
def test_declared_class_has_native_methods_only_on_the_native_engine(source) -> None:
    module = import_module(".".join(["hashslot", *source.relative_to(ROOT).with_suffix("").parts]))
    class_name = source.with_suffix(".pxd").read_text().partition("cdef class ")[2].replace("(", ":").partition(":")[0]
    is_native = any(map(inspect.ismethoddescriptor, vars(getattr(module, class_name)).values()))
    assert is_native == NATIVE
