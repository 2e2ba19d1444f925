"""FUNCTION and FCALL: function libraries, which are saved and replicated as part of the dataset."""

from collections.abc import Iterable
from typing import Any

from msgspec import Struct

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import Reply
from hashslot.node.scripts.runner import ScriptRunner
from hashslot.node.scripts.source import ScriptFlag, parse_flags, parse_library_header
from hashslot.node.state.client import Client
from hashslot.node.text.numbers import parse_int


class LibraryFunction(Struct, eq=False):
    """A function registered by a library. `flag_names` are the flags that it declared, as Redis names them."""

    name: bytes
    body: Any
    """Keeps the compiled function alive."""
    index: int
    description: bytes | None
    flag_names: list[str]
    flags: ScriptFlag | None
    is_short: bool = False
    """Like `Script.is_short`, but never true: it can call any function of its library."""


class Library(Struct, eq=False):
    """A loaded library. `code` is its source as given to FUNCTION LOAD, and `vm_bytes` its Lua memory."""

    name: str
    code: bytes
    functions: list[LibraryFunction]
    vm_bytes: int


class LibrarySet:
    """A set of libraries whose function names are unique, ignoring case."""

    def __init__(self, libraries: Iterable[Library] = ()) -> None:
        """Create a set of the given function `libraries`. Raises CommandError if two define the same function name."""
        self.libraries: dict[str, Library] = {}
        self.functions: dict[bytes, LibraryFunction] = {}
        self.source_bytes = self.vm_bytes = 0
        for library in libraries:
            self.add(library)

    def add(self, library: Library) -> None:
        """Add `library` and its functions, in place of any library of that name.

        Raises: CommandError, without changing anything, if another library has one of its function names.
        """
        old = self.libraries.get(library.name)
        replaced = set() if old is None else {function.name.lower() for function in old.functions}
        for function in library.functions:
            if function.name.lower() in self.functions and function.name.lower() not in replaced:
                raise CommandError(f"ERR Function {function.name.decode()} already exists")
        if old is not None:
            self.remove(old.name)
        self.libraries[library.name] = library
        self.source_bytes += len(library.code)
        self.vm_bytes += library.vm_bytes
        for function in library.functions:
            self.functions[function.name.lower()] = function

    def remove(self, name: str) -> None:
        """Remove the library called `name`, which must exist, and its functions."""
        library = self.libraries.pop(name)
        self.source_bytes -= len(library.code)
        self.vm_bytes -= library.vm_bytes
        for function in library.functions:
            self.functions.pop(function.name.lower(), None)


class Libraries:
    """The function libraries of a node."""

    def __init__(self, runner: ScriptRunner) -> None:
        """Create a node's empty store of function libraries (FUNCTION LOAD), which `runner` compiles and runs."""
        self._runner = runner
        self._library_set = LibrarySet()
        self.functions = self._library_set.functions
        """The functions by lower-case name. The native engine holds this dict, so it is never replaced."""

    @property
    def by_name(self) -> dict[str, Library]:
        """The libraries by name, in the order in which they were loaded."""
        return self._library_set.libraries

    @property
    def functions_count(self) -> int:
        """The number of functions in all libraries."""
        return len(self.functions)

    @property
    def source_bytes(self) -> int:
        """The size of the sources of all libraries."""
        return self._library_set.source_bytes

    @property
    def vm_bytes(self) -> int:
        """The part of Lua's memory that the libraries took when they were loaded (INFO used_memory_vm_functions)."""
        return min(self._library_set.vm_bytes, self._runner.memory_used)

    def load(self, code: bytes, *, replace: bool) -> str:
        """Load a library from its source (FUNCTION LOAD) and return its name. `replace` allows overwriting one of that
        name.

        Raises: CommandError, without changing anything, if the library is invalid or a name is taken.
        """
        name, _ = parse_library_header(code)
        if name in self.by_name and not replace:
            raise CommandError(f"ERR Library '{name}' already exists")
        self._library_set.add(self._compile_library(code))
        return name

    def _compile_library(self, code: bytes, *, is_stored: bool = False) -> Library:
        """Run the library source `code` and return the library with the functions that it registered.

        Raises: CommandError if the code is invalid or registers no function.
        """
        name, text = parse_library_header(code)
        functions = []
        registered, vm_bytes = self._runner.load_library(text, is_stored=is_stored)
        for function_name, body, index, description, flag_text in registered:
            flag_names = flag_text.decode().split()
            flags = parse_flags(flag_names, "unknown flag given: ")
            description_text = description if isinstance(description, bytes) and description else None
            functions.append(LibraryFunction(function_name, body, index, description_text, flag_names, flags))
        if not functions:
            raise CommandError("ERR No functions registered")
        return Library(name, code, functions, vm_bytes)

    def delete(self, name: str) -> None:
        """Delete the library called `name` (FUNCTION DELETE).

        Raises: CommandError if it does not exist.
        """
        if name not in self.by_name:
            raise CommandError("ERR Library not found")
        self._library_set.remove(name)

    def clear(self) -> None:
        """Delete all libraries (FUNCTION FLUSH)."""
        self.replace_all(LibrarySet())
        self._runner.collect_garbage()

    def run(self, client: Client, args: Args, *, read_only: bool) -> Reply:
        """Run the function that the FCALL request `args` names, and return its reply. `read_only` is true for FCALL_RO.

        Raises: CommandError if the function does not exist, the number of keys is invalid, or the function fails.
        """
        function = self.functions.get(args[1].lower())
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

    # Saving and loading -----------------------------------------------------------------------------------------------

    def list_sources(self) -> list[bytes]:
        """Return the source of each library, for an RDB file, a replica or FUNCTION DUMP."""
        return [library.code for library in self.by_name.values()]

    def compile_all(self, sources: Iterable[bytes], *, is_stored: bool = False) -> LibrarySet:
        """Compile the function library `sources` and return them as a set, which `replace_all` can then install.

        The sources come from RDB data (`is_stored`) or from FUNCTION RESTORE.

        Raises: CommandError if one cannot be loaded.
        """
        return LibrarySet(self._compile_library(source, is_stored=is_stored) for source in sources)

    def replace_all(self, library_set: LibrarySet) -> None:
        """Replace the node's libraries with `library_set`."""
        self._library_set.libraries = library_set.libraries
        self._library_set.source_bytes = library_set.source_bytes
        self._library_set.vm_bytes = library_set.vm_bytes
        self.functions.clear()
        self.functions.update(library_set.functions)

    def restore(self, sources: Iterable[bytes], policy: bytes) -> None:
        """Install the libraries in `sources` (FUNCTION RESTORE). `policy` is append, replace or flush.

        Raises: CommandError, without changing anything, if a library is invalid or names collide.
        """
        new = self.compile_all(sources)
        if policy == b"flush":
            self.replace_all(new)
            return
        existing = dict(self.by_name)
        for name in new.libraries:
            if name in existing:
                if policy == b"append":
                    raise CommandError(f"ERR Library {name} already exists")
                del existing[name]
        self.replace_all(LibrarySet([*existing.values(), *new.libraries.values()]))
