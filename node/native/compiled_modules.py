"""Import the compiled form of the Python modules that the native engine calls for each request. Performs I/O: files.

A module of `node` or `cluster` with a `.pxd` file beside it is written once, in plain Python. The Python engine imports it
as it is. deploy/build_native.py also compiles it with the types in the `.pxd` file, into the native engine's library.
"""

from __future__ import annotations

import sys
from collections.abc import Collection
from functools import cache
from importlib.machinery import ExtensionFileLoader, ModuleSpec
from importlib.util import module_from_spec, spec_from_file_location
from types import ModuleType


class _CompiledModuleFinder:
    """Finds several extension modules in one library."""

    def __init__(self, names: Collection[str], library: str) -> None:
        """Create an import finder that loads the modules `names` from the shared library at the path `library`."""
        self._names, self._library = names, library

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """Return how to import the module `name` if the library has it, and otherwise None."""
        if name not in self._names:
            return None
        return spec_from_file_location(name, self._library, loader=ExtensionFileLoader(name, self._library))


def use_compiled_modules(names: Collection[str], library: str) -> None:
    """Make later imports take the modules `names` from the file `library`, instead of from their Python sources."""
    sys.meta_path.insert(0, _CompiledModuleFinder(names, library))


@cache  # Python leaks the state of an extension module that is created again.
def load_compiled_module(name: str, library: str) -> ModuleType:
    """Return the module `name` of the file `library`, even if its Python source has been imported already."""
    if (imported := sys.modules.get(name)) is not None and imported.__file__ == library:
        return imported
    loader = ExtensionFileLoader(name, library)
    module = module_from_spec(ModuleSpec(name, loader, origin=library))
    loader.exec_module(module)
    return module
