"""The definitions of all indexes, and their stored form. An index is a function of its definition and the keys. No I/O.

A definition is kept as the arguments of FT.CREATE, so the stored form does not depend on the classes that interpret it.
"""

from collections.abc import Iterator

from msgspec import DecodeError, Struct, msgpack

from hashslot.node.text.quoting import quote_bytes


class IndexDefinition(Struct, frozen=True, omit_defaults=True):
    """`arguments` are those of FT.CREATE after the name. `synonyms` has the IDs of each term's synonym groups."""

    arguments: tuple[bytes, ...]
    synonyms: dict[bytes, tuple[bytes, ...]] = {}

    def is_continued_by(self, other: IndexDefinition | None) -> bool:
        """Return whether `other` is this definition, or could result from it by FT.ALTER and FT.SYNUPDATE."""
        return other is not None and other.arguments[: len(self.arguments)] == self.arguments


class Definitions(Struct, frozen=True, omit_defaults=True):
    """The indexes by name, and the index name that each alias stands for."""

    indexes: dict[bytes, IndexDefinition] = {}
    aliases: dict[bytes, bytes] = {}


def encode_definitions(definitions: Definitions) -> bytes:
    """Return `definitions` as MessagePack, or b"" if there is no index."""
    return msgpack.encode(definitions) if definitions.indexes else b""


def decode_definitions(data: bytes) -> Definitions:
    """Return the definitions that `encode_definitions` has encoded as `data`.

    Raises: ValueError if `data` is malformed.
    """
    try:
        return msgpack.decode(data, type=Definitions) if data else Definitions()
    except DecodeError as error:
        raise ValueError(f"the index definitions are malformed: {error}") from None


def describe_dropped_indexes(old: Definitions, new: Definitions) -> Iterator[str]:
    """Yield the FT.CREATE command, as redis-cli reads it, of each index of `old` that `new` neither keeps nor extends."""
    for name, definition in old.indexes.items():
        if not definition.is_continued_by(new.indexes.get(name)):
            quoted = [
                argument if argument.isalnum() else quote_bytes(argument) for argument in (name, *definition.arguments)
            ]
            yield b" ".join([b"FT.CREATE", *quoted]).decode()
