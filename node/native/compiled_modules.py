"""Import the compiled form of the Python modules that the native engine calls for each request. Performs I/O: files.

A module of `node` or `cluster` with a `.pxd` file beside it is written once, in plain Python. The Python engine imports it
as it is. deploy/build_native.py also compiles it into the native engine's library, or its `.pyx` file if it is a kernel.

The `.pxd` file declares the classes and functions that compiled code uses without a Python call, and their types. Of the
annotations in the module, Cython sees only these:

- `Args`, `Int64`, and a class that the `.pxd` file declares or cimports. A parameter is typed only if it cannot be None.
- For a local variable, also `bytes` and `float`. `bytes` then excludes its subclasses.
"""

import sys
from collections.abc import Collection
from functools import cache
from importlib.machinery import ExtensionFileLoader, ModuleSpec
from importlib.util import module_from_spec, spec_from_file_location
from types import ModuleType

Int64 = int
"""An integer that is a C `int64_t` in compiled code. Storing a larger one raises OverflowError, but arithmetic wraps."""


class _CompiledModuleLoader(ExtensionFileLoader):
    """Loads a module from the library. Many have the same name, so the init functions are also named after the package."""

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Create the module `spec.name`, with the init function that deploy/build_native.py has given it."""
        alias = f"{spec.parent}.{'_'.join(spec.name.split('.')[-2:])}"
        module = super().create_module(ModuleSpec(alias, self, origin=spec.origin))
        module.__name__ = spec.name
        return module


class _CompiledModuleFinder:
    """Finds several extension modules in one library."""

    def __init__(self, names: Collection[str], library: str) -> None:
        """Create an import finder that loads the modules `names` from the shared library at the path `library`."""
        self._names, self._library = names, library

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """Return how to import the module `name` if the library has it, and otherwise None."""
        if name not in self._names:
            return None
        return spec_from_file_location(name, self._library, loader=_CompiledModuleLoader(name, self._library))


def use_compiled_modules(names: Collection[str], library: str) -> None:
    """Make later imports take the modules `names` from the file `library`, instead of from their Python sources."""
    sys.meta_path.insert(0, _CompiledModuleFinder(names, library))


@cache  # Python leaks the state of an extension module that is created again.
def load_compiled_module(name: str, library: str) -> ModuleType:
    """Return the module `name` of the file `library`, even if its Python source has been imported already."""
    if (imported := sys.modules.get(name)) is not None and imported.__file__ == library:
        return imported
    loader = _CompiledModuleLoader(name, library)
    module = module_from_spec(ModuleSpec(name, loader, origin=library))
    loader.exec_module(module)
    return module
