"""Read the arguments of search commands, and the options that FT.SEARCH, FT.AGGREGATE and FT.EXPLAIN share. No I/O."""

from collections.abc import Iterator

from msgspec import Struct

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.search.text import parse_language
from hashslot.node.settings.config import Config
from hashslot.node.text.numbers import parse_int

DIALECT_MAX, IN_FIELDS_MAX = 4, 1024
SCORERS = frozenset(("BM25STD", "BM25", "TFIDF", "TFIDF.DOCNORM", "DISMAX", "DOCSCORE"))
_UNSUPPORTED_SCORERS = frozenset(("HAMMING", "BM25STD.NORM", "BM25STD.TANH"))


def show(text: bytes) -> str:
    """Return the start of a user's `text` for an error message."""
    return text[:256].decode("utf-8", "surrogateescape")


def refuse_feature(name: str) -> CommandError:
    """Return the error for the feature `name` of Redis's search, which hashslot lacks."""
    return CommandError(f"ERR {name} is not supported by hashslot's search. See docs/compatibility.md")


class ArgumentReader:
    """An iterator over the options of a request, in upper case. `position` is the index of the next argument."""

    __slots__ = ("_args", "_option", "position")

    def __init__(self, args: Args, first: int) -> None:
        """Prepare to read the request `args` from the index `first` on."""
        self._args, self.position, self._option = args, first, b""

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        """Consume the next argument and return it in upper case."""
        if self.position >= len(self._args):
            raise StopIteration
        self._option = self._args[self.position].upper()
        self.position += 1
        return self._option

    def peek(self) -> bytes | None:
        """Return the next argument as it was sent, without consuming it, or None at the end."""
        return self._args[self.position] if self.position < len(self._args) else None

    def accept(self, option: bytes) -> bool:
        """Consume the next argument if it is `option` in any letter case, and return whether it is."""
        is_next = self.position < len(self._args) and self._args[self.position].upper() == option
        self.position += is_next
        return is_next

    def _make_error(self, error: str, reason: str) -> CommandError:
        """Return a CommandError with the text `error`, or by default "Bad arguments for OPTION: `reason`"."""
        return CommandError(error or f"Bad arguments for {show(self._option)}: {reason}")

    def take(self, error: str = "") -> bytes:
        """Consume and return the next argument. Raises: CommandError, with the text `error` if given, at the end."""
        if self.position >= len(self._args):
            raise self._make_error(error, "Expected an argument, but none provided")
        self.position += 1
        return self._args[self.position - 1]

    def take_integer(self, error: str = "", low: int = 0, high: int = 1 << 63) -> int:
        """Consume the next argument, and return it as an integer from `low` to `high`, inclusive.

        Raises: CommandError, with the text `error` if given, if the argument is missing, not an integer or out of range.
        """
        number = parse_int(self.take(error))
        if number is None:
            raise self._make_error(error, "Could not convert argument to expected type")
        if not low <= number <= high:
            raise self._make_error(error, "Value is outside acceptable bounds")
        return number

    def take_list(self, error: str = "") -> Args:
        """Consume a count and that many arguments, and return those. Raises: CommandError if they are not there."""
        end = self.take_integer(error) + self.position
        if end > len(self._args):
            raise self._make_error(error, "Expected an argument, but none provided")
        items, self.position = self._args[self.position : end], end
        return items

    def make_unknown_error(self) -> CommandError:
        """Return the "Unknown argument" error for the option just read. Its position is counted from the query string."""
        index = self.position - 1
        return CommandError(f"Unknown argument `{show(self._args[index])}` at position {index - 2} for <main>")


class QueryOptions(Struct, omit_defaults=True):
    """A query, and the options that decide which documents match it and how they are scored.

    Attributes:
        index: The name or alias of the index.
        slop: How many other words may stand between those of an intersection; -1 for any number.
        filters: The arguments of each FILTER and GEOFILTER option, as (field, the other arguments).
        prefix_length_min: The `search-min-prefix` of the node that received the query, so that all shards use the same.
    """

    index: bytes
    query: bytes
    dialect: int
    timeout_ms: int
    scorer: str
    params: dict[bytes, bytes] | None = None
    is_verbatim: bool = False
    keeps_stop_words: bool = False
    language: str = ""
    slop: int = -1
    is_in_order: bool = False
    in_fields: list[bytes] | None = None
    in_keys: list[bytes] | None = None
    filters: list[tuple[bytes, list[bytes]]] | None = None
    prefix_length_min: int = 2


def create_query_options(config: Config, args: Args) -> QueryOptions:
    """Return the default options for the request `args`, whose first two arguments are an index and a query."""
    scorer = config.search_default_scorer.upper()
    return QueryOptions(
        args[1],
        args[2],
        config.search_default_dialect,
        config.search_timeout,
        scorer,
        prefix_length_min=config.search_min_prefix,
    )


def read_query_option(option: bytes, reader: ArgumentReader, options: QueryOptions) -> bool:
    """Parse an `option` that FT.SEARCH and FT.AGGREGATE share, reading its arguments from `reader` into `options`.

    Returns True, or False without reading anything if it is not such an option.

    Raises: CommandError if its arguments are invalid.
    """
    if option == b"DIALECT":
        error = f"DIALECT requires a non negative integer >=1 and <= {DIALECT_MAX}"
        options.dialect = reader.take_integer(error, 1, DIALECT_MAX)
    elif option == b"PARAMS":
        if options.params is not None:
            raise CommandError("Multiple PARAMS are not allowed. Parameters can be defined only once")
        options.params = _pair_params(reader.take_list())
    elif option == b"SCORER":
        options.scorer = _parse_scorer(reader.take())
    elif option == b"VERBATIM":
        options.is_verbatim = True
    elif option == b"NOSTOPWORDS":
        options.keeps_stop_words = True
    elif option == b"TIMEOUT":
        options.timeout_ms = reader.take_integer("TIMEOUT requires a non negative integer")
    elif option == b"SLOP":
        options.slop = reader.take_integer(low=-1)
    elif option == b"INORDER":
        options.is_in_order = True
    elif option == b"LANGUAGE":
        options.language = parse_language(reader.take(), "No such language")
    elif option == b"INFIELDS":
        options.in_fields = reader.take_list() or None
        if len(options.in_fields or ()) > IN_FIELDS_MAX:
            raise CommandError(f"ERR INFIELDS takes at most {IN_FIELDS_MAX} fields")
    elif option == b"INKEYS":
        options.in_keys = reader.take_list()
    elif option == b"EXPANDER":
        if (name := reader.take().upper()) not in (b"DEFAULT", b"SYNONYM", b"SBSTEM"):
            raise refuse_feature(f"EXPANDER {show(name)}")
    elif option == b"FORMAT":
        if (name := reader.take().upper()) != b"STRING":
            raise refuse_feature(f"FORMAT {show(name)}")
    else:
        return False
    return True


def _pair_params(items: Args) -> dict[bytes, bytes]:
    """Return the values of PARAMS by name. Raises: CommandError if `items` are not pairs, or repeat a name."""
    if not items or len(items) % 2:
        raise CommandError("Parameters must be specified in PARAM VALUE pairs")
    params: dict[bytes, bytes] = {}
    for name, value in zip(items[::2], items[1::2], strict=True):
        if name in params:
            raise CommandError(f"Duplicate parameter `{show(name)}`")
        params[name] = value
    return params


def _parse_scorer(name: bytes) -> str:
    """Return the scorer called `name`. Raises: CommandError if there is none."""
    scorer = show(name)
    if scorer in _UNSUPPORTED_SCORERS:
        raise refuse_feature(f"SCORER {scorer}")
    if scorer not in SCORERS:
        raise CommandError(f"No such scorer {scorer}")
    return scorer
