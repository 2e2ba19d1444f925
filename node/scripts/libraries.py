"""FUNCTION and FCALL: libraries of functions, which are a part of the data: saved, and told to replicas."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec import Struct

from hashslot.node.engine.client import Client
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args
from hashslot.node.engine.resp import Reply
from hashslot.node.scripts.runner import ScriptRunner
from hashslot.node.scripts.source import ScriptFlag, parse_flags, parse_library_header
from hashslot.node.text.numbers import parse_int


class LibraryFunction(Struct, eq=False):
    """A function of a library. flags: what it has declared, as Redis names it."""

    name: bytes
    body: Any
    description: bytes | None
    flag_names: list[str]
    flags: ScriptFlag | None
    is_loop_free: bool = False


class Library(Struct, eq=False):
    """code: as it was given to FUNCTION LOAD."""

    name: str
    code: bytes
    functions: list[LibraryFunction]


class LibrarySet:
    """Libraries that can be together: no two have a function of the same name, in whatever case."""

    def __init__(self, libraries: Iterable[Library] = ()) -> None:
        self.libraries: dict[str, Library] = {}
        self.functions: dict[bytes, LibraryFunction] = {}
        for library in libraries:
            self.add(library)

    def add(self, library: Library) -> None:
        """CommandError, and nothing changed, when a function's name is taken."""
        for function in library.functions:
            if function.name.lower() in self.functions:
                raise CommandError(f"ERR Function {function.name.decode()} already exists")
        self.libraries[library.name] = library
        for function in library.functions:
            self.functions[function.name.lower()] = function


class Libraries:
    """The libraries of a node."""

    def __init__(self, runner: ScriptRunner) -> None:
        self._runner = runner
        self._library_set = LibrarySet()

    @property
    def by_name(self) -> dict[str, Library]:
        """In the order in which they were loaded."""
        return self._library_set.libraries

    @property
    def functions_count(self) -> int:
        """Of all libraries."""
        return len(self._library_set.functions)

    def load(self, code: bytes, *, replace: bool) -> str:
        """FUNCTION LOAD: returns the library's name. CommandError, and nothing changed, when it can not be loaded."""
        name, _ = parse_library_header(code)
        if name in self.by_name and not replace:
            raise CommandError(f"ERR Library '{name}' already exists")
        shelf = LibrarySet(one for one in self.by_name.values() if one.name != name)
        shelf.add(self._compile_library(code))
        self._library_set = shelf
        return name

    def _compile_library(self, code: bytes) -> Library:
        name, text = parse_library_header(code)
        loaded = self._runner.load_library(text)
        if not loaded[0]:
            doing = "compiling function" if loaded[1] else "registering functions"
            raise CommandError(f"ERR Error {doing}: {loaded[2].decode('utf-8', 'surrogateescape')}")
        functions = []
        for at in range(1, len(loaded), 4):
            flag_names = loaded[at + 3].decode().split()
            flags = parse_flags(flag_names, "unknown flag given: ")
            functions.append(LibraryFunction(loaded[at], loaded[at + 1], loaded[at + 2] or None, flag_names, flags))
        if not functions:
            raise CommandError("ERR No functions registered")
        return Library(name, code, functions)

    def delete(self, name: str) -> None:
        """FUNCTION DELETE. CommandError when there is none."""
        if name not in self.by_name:
            raise CommandError("ERR Library not found")
        self._library_set = LibrarySet(one for one in self.by_name.values() if one.name != name)

    def clear(self) -> None:
        """FUNCTION FLUSH."""
        self._library_set = LibrarySet()
        self._runner.collect_garbage()

    def run(self, client: Client, args: Args, *, read_only: bool) -> Reply:
        """FCALL. args: the whole request."""
        function = self._library_set.functions.get(args[1].lower())
        if function is None:
            raise CommandError("ERR Function not found")
        count = parse_int(args[2])
        if count is None:
            raise CommandError("ERR Bad number of keys provided")
        if count > len(args) - 3:
            raise CommandError("ERR Number of keys can't be greater than number of args")
        if count < 0:
            raise CommandError("ERR Number of keys can't be negative")
        return self._runner.run(client, function, count, args, read_only=read_only)

    # As data ------------------------------------------------------------------------------------------------------

    def list_sources(self) -> list[bytes]:
        """What a file, a replica or FUNCTION DUMP holds of them."""
        return [library.code for library in self.by_name.values()]

    def compile_all(self, codes: Iterable[bytes]) -> LibrarySet:
        """Libraries from a file, a primary or a payload, for `take`. CommandError when one can not be loaded."""
        return LibrarySet(map(self._compile_library, codes))

    def replace_all(self, shelf: LibrarySet) -> None:
        """From here on these are the node's libraries."""
        self._library_set = shelf

    def restore(self, codes: Iterable[bytes], policy: bytes) -> None:
        """FUNCTION RESTORE. policy: append, replace or flush. CommandError, and nothing changed, when names collide."""
        new = self.compile_all(codes)
        if policy == b"flush":
            self._library_set = new
            return
        kept = dict(self.by_name)
        for name in new.libraries:
            if name in kept:
                if policy == b"append":
                    raise CommandError(f"ERR Library {name} already exists")
                del kept[name]
        self._library_set = LibrarySet([*kept.values(), *new.libraries.values()])
