"""Makes a running node independent of its installed files. Performs I/O: files and imports.

An upgrade replaces the files of a server that keeps running. Redis is one executable, which stays mapped. A node imports
parts such as search and Lua on first use, and would then find no file, or one of another version. So it reads all its
modules before it starts, and imports them from memory. That is also faster than Python's search for each file.
"""

import marshal
import os
import struct
import sys
from contextlib import suppress
from functools import cache
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import MAGIC_NUMBER, cache_from_source
from types import CodeType, ModuleType

from hashslot.node.base.subprocesses import IMPORT_ROOT

PACKAGES = ("hashslot.node", "hashslot.cluster", "hashslot.gossip")
LIBRARIES = ("crcmod", "greenlet", "lupa.lua51", "orjson", "re2", "Stemmer", "xxhash")
"""The libraries that those packages import on first use. They are extension modules, which only a file can supply."""
_LUA_DIRECTORY = os.path.join(IMPORT_ROOT, "hashslot", "node", "scripts", "lua")
_PYC_HEADER = struct.Struct("<4sIII")
"""The magic number, the flags, and the source's modification time and size (PEP 552)."""


@cache
def pin_installation() -> None:
    """Read hashslot's modules and Lua files into memory, and import its libraries, so that an upgrade cannot affect them.

    This covers all that a node in this process, or in a fork of it, may later need from the installed files.
    """
    if not os.path.isdir(_LUA_DIRECTORY):  # A zip archive or a frozen program, which has its own importer.
        return
    finder = PinnedModules()
    for package in PACKAGES:
        finder.add_package(package, os.path.join(IMPORT_ROOT, *package.split(".")), import_module(package))
    sys.meta_path.insert(sys.meta_path.index(PathFinder), finder)
    for name in os.listdir(_LUA_DIRECTORY):
        if name.endswith(".lua"):
            read_lua_file(name)
    for library in LIBRARIES:
        with suppress(ImportError):  # The commands that need it report that.
            import_module(library)


@cache
def read_lua_file(name: str) -> bytes:
    """Return the file `name` of `scripts/lua`, as it was when it was first read."""
    with open(os.path.join(_LUA_DIRECTORY, name), "rb") as file:
        return file.read()


class PinnedModules:
    """A finder for `sys.meta_path`, which supplies modules as they were when they were added."""

    def __init__(self) -> None:
        """Create an import finder that serves modules from memory. It has none until `add_package` is called."""
        self._specs: dict[str, ModuleSpec] = {}

    def add_package(self, package: str, directory: str, imported: ModuleType | None = None) -> None:
        """Read the code of `package` and its subpackages from `directory` into memory, for later imports.

        Modules that are already imported are skipped. `imported` is the package's module object, if it has been imported.
        """
        entries = {entry.name: entry for entry in os.scandir(directory)}
        if "__init__.py" not in entries:
            return
        pyc_prefix, _, pyc_suffix = cache_from_source(entries["__init__.py"].path).rpartition("__init__")
        modules = _find_imported_modules(imported) if imported else {}
        for file_name, entry in entries.items():
            stem, _, extension = file_name.partition(".")
            name = package if stem == "__init__" else f"{package}.{stem}"
            if entry.is_dir() and file_name.isidentifier() and file_name != "__pycache__":
                self.add_package(name, entry.path, modules.get(name))
            elif extension == "py" and name not in modules:
                pyc_path = pyc_prefix + stem + pyc_suffix
                try:
                    loader = _PinnedLoader(name, entry.path, pyc_path)
                except OSError, SyntaxError:  # It may be a stray file. Otherwise, importing it reports the error.
                    continue
                self._specs[name] = spec = ModuleSpec(name, loader, origin=entry.path)
                spec.has_location, spec.cached = True, pyc_path
                spec.submodule_search_locations = [directory] if name == package else None

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """Return how to import the module `name` if it has been added, and otherwise None."""
        return self._specs.get(name)


class _PinnedLoader(SourceFileLoader):
    """Holds the code of one module until it has been imported."""

    def __init__(self, name: str, path: str, pyc_path: str) -> None:
        """Create an import loader that reads the code of the module `name` now, and keeps it in memory.

        The code comes from `pyc_path` if that is up to date. Otherwise Python loads or compiles the source `path`.
        """
        super().__init__(name, path)
        self._code = _read_bytecode(path, pyc_path) or super().get_code(name)

    def get_code(self, fullname: str) -> CodeType | None:
        """Return the module's code. Only a reload reads the file again."""
        if isinstance(self._code, memoryview):
            code: CodeType = marshal.loads(self._code)
            # The files may have moved since they were compiled, and tracebacks need their present path.
            return code if code.co_filename == self.path else _replace_file_name(code, self.path)
        return self._code or super().get_code(fullname)

    def exec_module(self, module: ModuleType) -> None:
        """Execute the preloaded code to initialize `module`, and free that code if it succeeds."""
        super().exec_module(module)
        self._code = None


def _find_imported_modules(package: ModuleType) -> dict[str, ModuleType]:
    """Return `package` and the modules among its attributes, by name. An import makes each submodule such an attribute."""
    return {value.__name__: value for value in (package, *vars(package).values()) if isinstance(value, ModuleType)}


def _replace_file_name(code: CodeType, path: str) -> CodeType:
    """Return a copy of `code` in which it and all its functions and classes come from the file `path`."""
    constants = [_replace_file_name(each, path) if isinstance(each, CodeType) else each for each in code.co_consts]
    return code.replace(co_filename=path, co_consts=tuple(constants))


def _read_bytecode(path: str, pyc_path: str) -> memoryview | None:
    """Return the marshalled code in `pyc_path`, or None unless its header has the time and size of the source `path`."""
    try:
        source = os.stat(path)
        with open(pyc_path, "rb", buffering=0) as file:
            data = file.readall()
    except OSError:
        return None
    header = _PYC_HEADER.pack(MAGIC_NUMBER, 0, int(source.st_mtime) & 0xFFFFFFFF, source.st_size)
    return memoryview(data)[len(header) :] if data.startswith(header) else None
