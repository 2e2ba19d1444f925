"""Parse the arguments of FT.AGGREGATE. No I/O."""

from msgspec import Struct

from hashslot.node.protocol.errors import CommandError
from hashslot.node.queries.aggregation.cursors import READ_COUNT_DEFAULT
from hashslot.node.queries.aggregation.plan import ALL_FIELDS, ROWS_MAX, Apply, Arrange, Filter, Group, Reduction, SortKey
from hashslot.node.queries.aggregation.reducers import REDUCERS
from hashslot.node.search.options import ArgumentReader, QueryOptions, read_query_option
from hashslot.node.search.values import describe
from hashslot.node.settings.config import Config
from hashslot.node.text.numbers import parse_double, parse_int

STEPS_MAX = 128
ARGUMENTS_MAX = 4096
SORT_KEYS_MAX = 8
GROUP_COLUMNS_MAX = 64
"""The most properties and reducers of one GROUPBY."""
SAMPLE_SIZE_MAX = 1000

_SORTED_COUNT_DEFAULT = 10
_COUNT_MAX = 1 << 60
_MISSING_ARGUMENT = "Bad arguments for {}: Expected an argument, but none provided"


class Load(Struct, frozen=True):
    """LOAD: the path of each property, by its name."""

    paths: dict[bytes, bytes]


class AggregateRequest(Struct):
    """The arguments of FT.AGGREGATE. `cursor_count` is None without WITHCURSOR."""

    options: QueryOptions
    steps: list[Load | Apply | Filter | Arrange | Group] = []
    adds_scores: bool = False
    cursor_count: int | None = None
    idle_ms: int = _COUNT_MAX
    largest_limit: int = 0
    largest_offset: int = 0


def parse_request(args: list[bytes], options: QueryOptions) -> AggregateRequest:
    """Parse the FT.AGGREGATE request `args`, and store the options that FT.SEARCH has too in `options`.

    Raises: CommandError if it is malformed or exceeds a limit.
    """
    if len(args) > ARGUMENTS_MAX:
        raise CommandError(f"FT.AGGREGATE is limited to {ARGUMENTS_MAX} arguments")
    request, reader = AggregateRequest(options), ArgumentReader(args, 3)
    for option in reader:
        if option == b"LOAD":
            request.steps.append(_read_load(reader))
        elif option in (b"APPLY", b"FILTER"):
            text = reader.take(_MISSING_ARGUMENT.format("APPLY/FILTER"))
            request.steps.append(Filter(text) if option == b"FILTER" else Apply(text, _read_alias(reader, text)))
        elif option == b"GROUPBY":
            request.steps.append(_read_group(reader))
        elif option == b"SORTBY":
            _read_sort(reader, request)
        elif option == b"LIMIT":
            _read_limit(reader, request)
        elif option == b"WITHCURSOR":
            _read_cursor_options(reader, request)
        elif option == b"ADDSCORES":
            request.adds_scores = True
        elif option not in (b"WITHCOUNT", b"WITHOUTCOUNT") and not read_query_option(option, reader, options):
            raise reader.make_unknown_error()
        if len(request.steps) > STEPS_MAX:
            raise CommandError(f"FT.AGGREGATE is limited to {STEPS_MAX} steps")
    return request


def apply_result_limits(request: AggregateRequest, config: Config) -> int:
    """Cap each SORTBY of `request` at `search-max-aggregate-results`. Return the row limit of a reply without cursor.

    Raises: CommandError if a LIMIT exceeds a lowered setting. As in Redis, `search-max-search-results` limits the offset.
    """
    rows_max, offset_max = config.search_max_aggregate_results, config.search_max_search_results
    is_lowered = 0 <= rows_max < ROWS_MAX
    if is_lowered and request.largest_limit > rows_max:
        raise CommandError(f"LIMIT exceeds maximum of {rows_max}")
    if 0 <= offset_max < min(request.largest_offset, ROWS_MAX):
        raise CommandError(f"OFFSET exceeds maximum of {offset_max}")
    if not is_lowered:
        return ROWS_MAX
    for step in request.steps:
        if isinstance(step, Arrange) and step.keys and step.count:
            step.count = min(step.count, max(0, rows_max - step.offset))
    return rows_max


def _read_alias(reader: ArgumentReader, default: bytes) -> bytes:
    """Read `AS name` if it is next, and return the name, or else `default`."""
    name = reader.take("AS needs argument") if reader.accept(b"AS") else default
    if name == ALL_FIELDS:
        raise CommandError("The name of a property cannot be empty")
    return name


def _read_load(reader: ArgumentReader) -> Load:
    """Parse the arguments of FT.AGGREGATE's LOAD, and return a `Load` step that maps each property name to its path."""
    if reader.accept(b"*"):
        return Load({ALL_FIELDS: ALL_FIELDS})
    arguments = reader.take_list("Bad arguments for LOAD: Expected number of fields or `*`")[::-1]
    paths: dict[bytes, bytes] = {}
    while arguments:
        name = path = arguments.pop().removeprefix(b"@")
        if arguments and arguments[-1].upper() == b"AS":
            if len(arguments) < 2:
                raise CommandError("LOAD path AS name - must be accompanied with NAME")
            _, name = arguments.pop(), arguments.pop()
        if name != ALL_FIELDS:
            paths.setdefault(name, path)
    return Load(paths)


def _find_arrange(request: AggregateRequest) -> Arrange:
    """Return the sort-and-limit step of `request` that follows its last GROUPBY, appending one if there is none."""
    for step in reversed(request.steps):
        if isinstance(step, Arrange):
            return step
        if isinstance(step, Group):
            break
    request.steps.append(arrange := Arrange())
    return arrange


def _read_sort(reader: ArgumentReader, request: AggregateRequest) -> None:
    """Parse the arguments of FT.AGGREGATE's SORTBY from `reader`, and add the sort to `request`.

    Without MAX or LIMIT, only ten rows remain, as in Redis.
    """
    arrange = _find_arrange(request)
    if arrange.keys:
        raise CommandError("Multiple SORTBY steps are not allowed. Sort multiple fields in a single step")
    request.steps = [*(step for step in request.steps if step is not arrange), arrange]  # LIMIT may have come first.
    for argument in reader.take_list():
        if argument.startswith(b"@"):
            arrange.keys.append(SortKey(argument[1:]))
        elif argument.upper() in (b"ASC", b"DESC") and arrange.keys:
            arrange.keys[-1] = SortKey(arrange.keys[-1].name, argument.upper() == b"DESC")
        else:
            raise CommandError(f"MISSING ASC or DESC after sort field ({describe(argument)})")
    if len(arrange.keys) > SORT_KEYS_MAX:
        raise CommandError(f"Cannot sort by more than {SORT_KEYS_MAX} fields")
    if reader.accept(b"MAX"):
        arrange.count = reader.take_integer("Bad arguments for MAX: Expected a number", high=_COUNT_MAX) or arrange.count
    if arrange.count is None:
        arrange.count = _SORTED_COUNT_DEFAULT


def _read_limit(reader: ArgumentReader, request: AggregateRequest) -> None:
    """Parse the offset and count of FT.AGGREGATE's LIMIT from `reader` into `request`."""
    offset, count = [parse_int(reader.take("LIMIT requires two arguments")) for _ in range(2)]
    if offset is None or count is None or offset < 0 or count < 0:
        raise CommandError("LIMIT needs two numeric arguments")
    arrange = _find_arrange(request)
    arrange.offset, arrange.count = min(offset, _COUNT_MAX), min(count, _COUNT_MAX)
    request.largest_limit = max(request.largest_limit, count)
    request.largest_offset = max(request.largest_offset, offset)


def _read_cursor_options(reader: ArgumentReader, request: AggregateRequest) -> None:
    """Parse the COUNT and MAXIDLE options of FT.AGGREGATE's WITHCURSOR from `reader` into `request`."""
    request.cursor_count = READ_COUNT_DEFAULT
    while (reader.peek() or b"").upper() in (b"COUNT", b"MAXIDLE"):
        if next(reader) == b"COUNT":
            request.cursor_count = reader.take_integer(low=1)
        else:
            request.idle_ms = reader.take_integer(low=1)


def _read_group(reader: ArgumentReader) -> Group:
    """Parse the arguments of FT.AGGREGATE's GROUPBY, including its REDUCE clauses, and return them as a `Group` step."""
    properties = reader.take_list()
    for name in properties:
        if not name.startswith(b"@"):
            text = describe(name)
            raise CommandError(f"Bad arguments for GROUPBY: Unknown property `{text}`. Did you mean `@{text}`?")
    group = Group([name[1:] for name in dict.fromkeys(properties)], [])
    while reader.accept(b"REDUCE"):
        function = reader.take(_MISSING_ARGUMENT.format("REDUCE"))
        arguments = [
            argument.removeprefix(b"@") for argument in reader.take_list(_MISSING_ARGUMENT.format(describe(function)))
        ]
        name = _read_alias(reader, (b"__generated_alias" + function + b",".join(arguments)).lower())
        if name in group.names or any(name == other.name for other in group.reductions):
            raise CommandError(f"Property `{describe(name)}` specified more than once")
        group.reductions.append(_parse_reduction(describe(function), arguments, name))
        if len(group.reductions) > GROUP_COLUMNS_MAX:
            break
    if len(group.names) + len(group.reductions) > GROUP_COLUMNS_MAX:
        raise CommandError(f"GROUPBY is limited to {GROUP_COLUMNS_MAX} properties and reducers")
    return group


def _parse_reduction(given_function: str, arguments: list[bytes], name: bytes) -> Reduction:
    """Parse the clause `REDUCE given_function ... AS name` with its `arguments`, and return it as a `Reduction`."""
    function = given_function.upper()
    if function not in REDUCERS:
        raise CommandError(f"No such reducer: {given_function}")
    if function == "COUNT":
        if arguments:
            raise CommandError("Count accepts 0 values only")
        return Reduction(function, name)
    has_parameter = function in ("QUANTILE", "RANDOM_SAMPLE")
    if len(arguments) < 1 + has_parameter:
        raise CommandError(f"Missing arguments for {given_function}")
    source, *rest = arguments
    if function == "FIRST_VALUE" and rest:
        direction = [argument.upper() for argument in rest[2:]]
        if len(rest) < 2 or rest[0].upper() != b"BY" or direction not in ([], [b"ASC"], [b"DESC"]):
            raise CommandError(f"Bad arguments for {given_function}: Expected BY, a property, and ASC or DESC")
        return Reduction(function, name, source, order=SortKey(rest[1], direction == [b"DESC"]))
    parameter = parse_double(rest[0]) if has_parameter else 0.0
    if parameter is None:
        raise CommandError(f"Bad arguments for {given_function}: Could not convert argument to expected type")
    if function == "QUANTILE" and not 0 <= parameter <= 1:
        raise CommandError("Percentage must be between 0.0 and 1.0")
    if not 0 <= parameter <= SAMPLE_SIZE_MAX:
        raise CommandError("Sample size too large")
    return Reduction(function, name, source, parameter)
