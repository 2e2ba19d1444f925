"""Restore what RDB files hold besides keys: function libraries, search indexes and their dictionaries. Performs I/O."""

import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from itertools import product

from hashslot.admin import display
from hashslot.admin.backup.copy_origin import CopyRefused
from hashslot.admin.backup.source import RestoreSource
from hashslot.admin.remote.connection import AdminConnection, AdminError, ErrorReply, is_unknown_command
from hashslot.admin.remote.primaries import Primaries
from hashslot.admin.restoring.payloads import build_refusal
from hashslot.admin.restoring.tally import quote_key
from hashslot.node.binary.errors import RdbError
from hashslot.node.persistence.encodings.modules import PartReader
from hashslot.node.persistence.records import FunctionRecord, ModuleAux
from hashslot.node.search.definitions import Definitions, IndexDefinition, decode_definitions
from hashslot.node.search.loading import read_catalog

_LIBRARY_NAME = re.compile(rb"#![^\n]*?\s[\"']?name=[\"']?(\w+)", re.IGNORECASE)
_LIBRARY_ERRORS = ("Error compiling", "Error registering", "Engine ", "Function ", "No functions registered")
"""The starts of the errors of FUNCTION LOAD that concern one library, and not the server."""
_UNDEFINED_NAME = b"hashslot_trial_has_passed"


class DefinitionRestorer:
    """Restores the libraries and indexes of `source`, which has been read. All methods may raise AdminError.

    Attributes:
        libraries: The source of each library, by name.
        search: The indexes that the target can take, and their aliases.
        unsupported: Descriptions of what it cannot take.
        conflicts: Descriptions of the libraries and indexes that it has, and that may differ from those of `source`.
    """

    def __init__(self, source: RestoreSource, primaries: Primaries) -> None:
        self._primaries = primaries
        self.unsupported: list[str] = []
        self.conflicts: list[str] = []
        self.libraries: dict[bytes, bytes] = {}
        self._takes_only_keys = bool(source.selection.patterns)
        if self._takes_only_keys:
            source = RestoreSource([], source.fingerprint)
        self.search = self._read_indexes(source)
        self._read_libraries(source)
        self._existing_libraries = {server: self._list_libraries(server) for server in primaries.connections}
        self._try_libraries()
        self._existing_indexes = self._list_existing_indexes()
        self.conflicts += [f"the search index {quote_key(name)}" for name in self._existing_indexes]
        self.conflicts += [
            f"another version of the function library {quote_key(name)}"
            for name, code in self.libraries.items()
            if any(existing.get(name, code) != code for existing in self._existing_libraries.values())
        ]
        self._dictionaries = self._read_dictionaries(source)
        for name in sorted({name for file in source.files for name in file.skipped_modules}):
            self.unsupported.append(f"the data that the module type {name} keeps outside keys, because no command loads it")

    def _read_dictionaries(self, source: RestoreSource) -> dict[bytes, set[bytes]]:
        """Return the terms of each dictionary of FT.DICTADD, or add them all to `unsupported` if the target has none."""
        dictionaries: defaultdict[bytes, set[bytes]] = defaultdict(set)
        for file in (file for file in source.files if file.dictionary_parts):
            try:
                for name, terms in _parse_dictionaries(PartReader(file.dictionary_parts)):
                    dictionaries[name].update(terms)
            except RdbError as error:
                self.unsupported.append(f"the dictionaries of {file.path}, because {error}")
        if dictionaries:
            (reply,) = self._search_server.execute_many([("FT.DICTDUMP", min(dictionaries))])
            if is_unknown_command(reply):
                reason = f"{self._search_server.host} lacks FT.DICTADD"
                self.unsupported += [f"the dictionary {quote_key(name)}, because {reason}" for name in dictionaries]
                return {}
        return dictionaries

    def _read_libraries(self, source: RestoreSource) -> None:
        """Collect the function libraries from all RDB files of `source`.

        Each shard has its own copy, so the copies may differ. The first is kept, and others that differ are reported in
        `unsupported`.
        """
        for file in source.files:
            for code in (record.code for record in file.other_records if isinstance(record, FunctionRecord)):
                name = match[1] if (match := _LIBRARY_NAME.match(code)) else code
                if self.libraries.setdefault(name, code) != code:
                    self.unsupported.append(
                        f"the function library {quote_key(name)} of {file.path}, because an earlier file has another version"
                    )

    def _read_indexes(self, source: RestoreSource) -> Definitions:
        """Return the search indexes and aliases to restore from `source`.

        For a backup, these are the newest version that any of its files has. For plain RDB files, those of all files are
        merged.
        """
        found: list[tuple[int, Definitions]] = []
        for file in source.files:
            for record in file.other_records:
                try:
                    catalog = read_catalog(record)
                except RdbError as error:
                    raise AdminError(f"{file.path} cannot be read: {error}") from None
                if catalog is not None:
                    found.append((catalog.version, definitions := decode_definitions(catalog.data)))
                    if isinstance(record, ModuleAux) and record.parts[:1] not in ([], [len(definitions.indexes)]):
                        self.unsupported.append(f"some search indexes of {file.path}, because hashslot cannot read them")
        found.sort(key=lambda each: each[0])
        chosen = [definitions for _, definitions in (found[-1:] if source.is_whole else found)]
        return Definitions(
            {name: index for each in chosen for name, index in each.indexes.items()},
            {alias: name for each in chosen for alias, name in each.aliases.items()},
        )

    def _list_libraries(self, server: AdminConnection) -> dict[bytes, bytes]:
        """Return `_fetch_libraries`, or {} if the source has none. Without functions, all are moved to `unsupported`."""
        if (libraries := _fetch_libraries(server) if self.libraries else {}) is None:
            for name in list(self.libraries):
                self._leave_out_library(name, f"{server.host} has no FUNCTION command")
        return libraries or {}

    def _try_libraries(self) -> None:
        """Move the Lua libraries that a primary cannot run to `unsupported`, without loading any."""
        for server in self._primaries.connections:
            for name, code in list(self.libraries.items()):
                if code.lower().startswith(b"#!lua "):
                    (reply,) = server.execute_many([("FUNCTION", "LOAD", _build_trial_library(code))])
                    if _is_library_error(reply) and _UNDEFINED_NAME.decode() not in reply.text:
                        self._leave_out_library(name, f"{server.host} cannot load it ({reply.text})")

    def _leave_out_library(self, name: bytes, reason: str) -> None:
        """Move the library `name` to `unsupported`."""
        del self.libraries[name]
        self.unsupported.append(f"the function library {quote_key(name)}, because {reason}")

    @property
    def _search_server(self) -> AdminConnection:
        """The connection on which FT.* commands are sent. One server is enough, because they apply to its whole cluster."""
        return self._primaries.find_owner(b"")

    def _list_existing_indexes(self) -> list[bytes]:
        """Return the names of the indexes to restore that already exist on the target.

        If the target has no search commands, all indexes are moved from `search` to `unsupported`.
        """
        if (existing := self._search_server.execute_if_known("FT._LIST") if self.search.indexes else []) is None:
            reason = f"{self._search_server.host} has no search commands"
            self.unsupported += [f"the search index {quote_key(name)}, because {reason}" for name in self.search.indexes]
            self.search, existing = Definitions(), []
        return [name for name in self.search.indexes if name in existing]

    def list_removals(self, *, keeps_indexes: bool = False) -> list[tuple[AdminConnection, list[bytes]]]:
        """Return the requests that delete the target's indexes, and its libraries that differ from the source's."""
        indexes = None if keeps_indexes else self._search_server.execute_if_known("FT._LIST")
        removals = [(self._search_server, [b"FT.DROPINDEX", name]) for name in indexes or ()]
        for server in () if self._takes_only_keys else self._primaries.connections:
            others = [name for name, code in (_fetch_libraries(server) or {}).items() if self.libraries.get(name) != code]
            removals += [(server, [b"FUNCTION", b"DELETE", name]) for name in others]
        return removals

    def install(self, *, replaces: bool, is_resuming: bool, skips_unsupported: bool) -> None:
        """Load the libraries and create the indexes. Those that exist stay, unless `replaces` is set.

        With `is_resuming`, an existing index may still lack its synonyms and aliases. A server may still refuse a library,
        as when another one has a function of the same name. That is an error, unless the restore `skips_unsupported`.
        """
        for server, existing in self._existing_libraries.items():
            for name, code in list(self.libraries.items()):
                if name not in existing or (replaces and existing[name] != code):
                    try:
                        server.execute("FUNCTION", "LOAD", "REPLACE", code)
                    except ErrorReply as error:
                        if not _is_library_error(error):
                            raise build_refusal(server, f"the function library {quote_key(name)}", error) from None
                        self._leave_out_library(name, f"{server.host} cannot load it ({error.text})")
                        display.print_line(f"Cannot restore {self.unsupported[-1]}.")
        if self.unsupported and not skips_unsupported:
            raise CopyRefused(f"the target has refused {self.unsupported[-1]}. Pass --skip-unsupported to accept that")
        for name, index in self.search.indexes.items():
            exists = name in self._existing_indexes
            if exists and replaces:
                self._search_server.execute("FT.DROPINDEX", name)
            if replaces or not exists:
                self._search_server.execute("FT.CREATE", name, *index.arguments)
            if replaces or is_resuming or not exists:
                self._complete_index(name, index, replaces=replaces)
        for server, (name, terms) in product(self._primaries.connections, self._dictionaries.items()):
            server.execute("FT.DICTADD", name, *sorted(terms))

    def _complete_index(self, name: bytes, index: IndexDefinition, *, replaces: bool) -> None:
        """Add the synonyms and aliases of the index `name`. An alias that exists is moved only if `replaces` is set."""
        terms_by_group = defaultdict(list)
        for term, groups in index.synonyms.items():
            for group in groups:
                terms_by_group[group].append(term)
        for group, terms in terms_by_group.items():
            self._search_server.execute("FT.SYNUPDATE", name, group, *terms)
        for alias in (alias for alias, target in self.search.aliases.items() if target == name):
            if replaces or not self._has_index(alias):
                self._search_server.execute("FT.ALIASUPDATE", alias, name)

    def _has_index(self, name: bytes) -> bool:
        """Return whether the target has an index or an alias called `name`."""
        with suppress(ErrorReply):
            self._search_server.execute("FT.INFO", name)
            return True
        return False


def _fetch_libraries(server: AdminConnection) -> dict[bytes, bytes] | None:
    """Return the code of each function library on `server` by name, or None if it has no functions."""
    if (replies := server.execute_if_known("FUNCTION", "LIST", "WITHCODE")) is None:
        return None
    libraries = [dict(zip(reply[::2], reply[1::2], strict=True)) for reply in replies]
    return {library[b"library_name"]: library[b"library_code"] for library in libraries}


def _build_trial_library(code: bytes) -> bytes:
    """Return a library that runs the Lua library `code` and then fails, so that a server tries it and keeps nothing."""
    body = code.partition(b"\n")[2]
    return b"#!lua name=hashslot_trial\n(function(...) %b\nend)(); %b()" % (body, _UNDEFINED_NAME)


def _is_library_error(reply: object) -> bool:
    """Return whether `reply` to FUNCTION LOAD says that the server cannot take that library."""
    return isinstance(reply, ErrorReply) and reply.text.startswith(_LIBRARY_ERRORS)


def _parse_dictionaries(reader: PartReader) -> Iterator[tuple[bytes, list[bytes]]]:
    """Yield the name and terms of each dictionary that has any. Strings end in a zero byte. Raises: RdbError."""
    for _ in range(reader.read_integer(0, sys.maxsize)):
        name = reader.read_string()[:-1]
        scored = [(reader.read_string(), reader.read_double()) for _ in range(reader.read_integer(0, sys.maxsize))]
        if scored:
            yield name, [term[:-1] for term, _score in scored]
    reader.expect_end()
