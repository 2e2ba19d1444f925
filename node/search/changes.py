"""The effect of each catalog command on the index definitions. Pure functions."""

from collections.abc import Callable

from msgspec.structs import replace

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.search.definitions import Definitions, IndexDefinition
from hashslot.node.search.options import ArgumentReader
from hashslot.node.search.schema import parse_schema
from hashslot.node.search.text import fold_case

INDEXES_MAX = 1024
UNKNOWN_INDEX = "Unknown index name"


def apply_change(definitions: Definitions, args: Args) -> Definitions:
    """Return the definitions after the request `args`, such as FT.CREATE. The argument is not modified.

    Raises: CommandError if the request is invalid.
    """
    return _CHANGES[args[0].upper()](definitions, args)


def resolve_name(definitions: Definitions, name: bytes, error: str = UNKNOWN_INDEX) -> bytes:
    """Return the index that `name`, which may be an alias, stands for. Raises: CommandError with `error` if none."""
    if name in definitions.indexes:
        return name
    if name not in definitions.aliases:
        raise CommandError(error)
    return definitions.aliases[name]


def deletes_documents(args: Args) -> bool:
    """Return whether the request `args` drops an index together with its documents."""
    name, options = args[0].upper(), [option.upper() for option in args[2:3]]
    if name in (b"FT.DROP", b"FT._DROPIFX"):
        return options not in ([b"KEEPDOCS"], [b"_FORCEKEEPDOCS"])
    return name in (b"FT.DROPINDEX", b"FT._DROPINDEXIFX") and options == [b"DD"]


def skips_initial_scan(args: Args) -> bool:
    """Return whether the FT.CREATE, FT.ALTER or FT.SYNUPDATE request `args` has SKIPINITIALSCAN. It must be valid."""
    name = args[0].upper()
    if name in (b"FT.CREATE", b"FT._CREATEIFNX"):
        return b"SKIPINITIALSCAN" in parse_schema(args[2:]).flags
    position = {b"FT.ALTER": 2, b"FT._ALTERIFNX": 2, b"FT.SYNUPDATE": 3}.get(name)
    return position is not None and args[position].upper() == b"SKIPINITIALSCAN"


def _put(definitions: Definitions, name: bytes, definition: IndexDefinition) -> Definitions:
    """Return `definitions` with `definition` as that of the index `name`."""
    return replace(definitions, indexes={**definitions.indexes, name: definition})


def _create(definitions: Definitions, args: Args) -> Definitions:
    """Return the index `definitions` with the index that the FT.CREATE request `args` defines added to them."""
    if args[1] in definitions.indexes:
        raise CommandError("Index already exists")
    if len(definitions.indexes) >= INDEXES_MAX:
        raise CommandError(f"ERR There are {INDEXES_MAX} indexes, which is the limit. Drop one with FT.DROPINDEX")
    parse_schema(args[2:])
    return _put(definitions, args[1], IndexDefinition(tuple(args[2:])))


def _alter(definitions: Definitions, args: Args) -> Definitions:
    """Return the index `definitions` with the fields of the FT.ALTER request `args` added to the named index."""
    name, reader = resolve_name(definitions, args[1]), ArgumentReader(args, 2)
    reader.accept(b"SKIPINITIALSCAN")
    if not reader.accept(b"SCHEMA"):
        raise CommandError("ALTER must be followed by SCHEMA")
    if not reader.accept(b"ADD"):
        raise CommandError("Unknown action passed to ALTER SCHEMA")
    if reader.peek() is None:
        raise CommandError("No fields provided")
    old, added = definitions.indexes[name], args[reader.position :]
    parse_schema([b"SCHEMA", *added])  # Otherwise an option could pass as one of the last existing field.
    parse_schema((*old.arguments, *added))
    return _put(definitions, name, replace(old, arguments=(*old.arguments, *added)))


def _drop(definitions: Definitions, args: Args) -> Definitions:
    """Return the index `definitions` without the index that FT.DROPINDEX or FT.DROP names in `args`, and its aliases."""
    dropped = resolve_name(definitions, args[1], "Unknown Index name")
    if len(args) > 3 or (len(args) == 3 and args[2].upper() not in (b"DD", b"KEEPDOCS", b"_FORCEKEEPDOCS", b"")):
        raise CommandError("Unknown argument")
    return Definitions(
        {name: definition for name, definition in definitions.indexes.items() if name != dropped},
        {alias: name for alias, name in definitions.aliases.items() if name != dropped},
    )


def _update_alias(definitions: Definitions, args: Args) -> Definitions:
    """Return the index `definitions` with the alias `args[1]` pointing to the index `args[2]` (FT.ALIASUPDATE)."""
    if args[2] not in definitions.indexes:
        raise CommandError("Unknown index name (or name is an alias itself)")
    return replace(definitions, aliases={**definitions.aliases, args[1]: args[2]})


def _add_alias(definitions: Definitions, args: Args) -> Definitions:
    """Return the index `definitions` with the new alias of the FT.ALIASADD request `args`. Fails if the alias exists."""
    changed = _update_alias(definitions, args)
    if args[1] in definitions.aliases:
        raise CommandError("Alias already exists")
    return changed


def _delete_alias(definitions: Definitions, args: Args) -> Definitions:
    """Return the index `definitions` without the alias that the FT.ALIASDEL request `args` names."""
    if args[1] not in definitions.aliases:
        raise CommandError("Alias does not exist")
    return replace(definitions, aliases={alias: name for alias, name in definitions.aliases.items() if alias != args[1]})


def _update_synonyms(definitions: Definitions, args: Args) -> Definitions:
    """Return the index `definitions` with the words of the FT.SYNUPDATE request `args` added to their synonym group."""
    name, group = resolve_name(definitions, args[1]), args[2]
    synonyms = dict(definitions.indexes[name].synonyms)
    for word in map(fold_case, args[3 + skips_initial_scan(args) :]):
        if group not in synonyms.get(word, ()):
            synonyms[word] = (*synonyms.get(word, ()), group)
    return _put(definitions, name, replace(definitions.indexes[name], synonyms=synonyms))


_Change = Callable[[Definitions, Args], Definitions]


def _unless_done(change: _Change, error: str) -> _Change:
    """Wrap the function `change` so that it leaves the index definitions unchanged where it would fail with `error`.

    Redis sends such idempotent commands, like FT._CREATEIFNX, to its replicas.
    """

    def apply(definitions: Definitions, args: Args) -> Definitions:
        """Apply the request `args` to the index `definitions`. Return them unchanged if its error means "already done"."""
        try:
            return change(definitions, args)
        except CommandError as failure:
            if not failure.text.startswith(error):
                raise
            return definitions

    return apply


_CHANGES: dict[bytes, _Change] = {
    b"FT.CREATE": _create,
    b"FT.ALTER": _alter,
    b"FT.DROPINDEX": _drop,
    b"FT.DROP": _drop,
    b"FT.ALIASADD": _add_alias,
    b"FT.ALIASUPDATE": _update_alias,
    b"FT.ALIASDEL": _delete_alias,
    b"FT.SYNUPDATE": _update_synonyms,
    b"FT._CREATEIFNX": _unless_done(_create, "Index already exists"),
    b"FT._ALTERIFNX": _unless_done(_alter, "Duplicate field"),
    b"FT._DROPINDEXIFX": _unless_done(_drop, "Unknown Index name"),
    b"FT._DROPIFX": _unless_done(_drop, "Unknown Index name"),
    b"FT._ALIASADDIFNX": _unless_done(_add_alias, "Alias already exists"),
    b"FT._ALIASDELIFX": _unless_done(_delete_alias, "Alias does not exist"),
}
