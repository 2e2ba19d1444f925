"""The Python form of a module that the native engine has compiled."""

from functools import cache
from importlib.util import module_from_spec, spec_from_file_location
from types import ModuleType

from tests.support.tools import ROOT


@cache
def load_python_source(name: str) -> ModuleType:
    """Run the `.py` file of the module `name`, without replacing the imported module."""
    spec = spec_from_file_location(name, ROOT.joinpath(*name.split(".")).with_suffix(".py"))
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
