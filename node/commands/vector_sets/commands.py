"""Vector set commands: similarity search over named vectors, using an HNSW graph.

See https://redis.io/docs/latest/develop/data-types/vector-sets/.
"""

import math
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable
from contextlib import suppress

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.protocol.errors import CommandError, arity_error
from hashslot.node.protocol.registry import KEY_DELETE, KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import NULL_ARRAY, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_double
from hashslot.node.text.vector_filter import OPERATORS_MAX, FilterError, FilterTooLong, compile_filter
from hashslot.node.types.vector_graph import BITS, BYTES, FLOATS, read_int8_range
from hashslot.node.types.vector_set import (
    DEFAULT_EFFORT,
    DEFAULT_WIDTH,
    DIMENSIONS_MAX,
    QUANTIZATION_NAMES,
    WIDTH_MAX,
    WIDTH_MIN,
    VectorElement,
    VectorSet,
    build_projection_matrix,
)

group = CommandGroup("module")

_READ = Flag.READONLY
_FAST_READ = Flag.READONLY | Flag.FAST

_EF_MAX = 1_000_000
_PROJECTION_CELLS_MAX = 1 << 24
_RANDOM_ELEMENTS_MAX = 1 << 23
_DEFAULT_SEARCH_EF = 100
_FILTER_EF_PER_RESULT = 100
"""The default FILTER-EF: how many candidates are tested against the filter for each requested result."""
_BAD_VADD_OPTION = "ERR invalid option after element"
_BAD_VSIM_OPTION = "ERR syntax error in VSIM command"
_NO_VECTOR = "ERR invalid vector specification"
_DECIMAL_CHARACTERS = b"0123456789+-.eE"
_QUANTIZATIONS = {b"NOQUANT": FLOATS, b"Q8": BYTES, b"BIN": BITS}


def _parse_vector(args: Args, index: int) -> tuple[bytes, int]:
    """Parse the FP32 or VALUES vector at `args[index]`. Return it as packed 32-bit floats, and the next argument's index.

    Raises: CommandError if the vector is invalid.
    """
    form = args[index].upper()
    if form == b"FP32" and index + 1 < len(args):
        blob = args[index + 1]
        if not blob or len(blob) % 4 or len(blob) > DIMENSIONS_MAX * 4:
            raise CommandError(_NO_VECTOR)
        return blob, index + 2
    if form != b"VALUES" or index + 1 >= len(args):
        raise CommandError(_NO_VECTOR)
    end = index + 2 + parse_integer(args[index + 1], _NO_VECTOR, 1, DIMENSIONS_MAX)
    if end > len(args):
        raise CommandError(_NO_VECTOR)
    return array("f", _parse_components(args[index + 2 : end])).tobytes(), end


def _parse_components(texts: Args) -> list[float]:
    """Parse the numbers of a VALUES vector. Raises CommandError if one is invalid."""
    if not b"".join(texts).translate(None, _DECIMAL_CHARACTERS):
        with suppress(ValueError):
            numbers = list(map(float, texts))
            # Only a result of infinity or zero can stand for a number that is out of range.
            zeros = {text for text, number in zip(texts, numbers, strict=True) if not number} if 0.0 in numbers else ()
            if math.isfinite(sum(numbers)) and None not in map(parse_double, zeros):
                return numbers
    parsed = [number for text in texts if (number := parse_double(text)) is not None]
    if len(parsed) < len(texts):
        raise CommandError(_NO_VECTOR)
    return parsed


# Writing --------------------------------------------------------------------------------------------------------------


class _VaddRequest:
    """A parsed VADD request. `reduced_dimensions` is 0 without REDUCE, `ef` is EF, and `max_links` is M."""

    def __init__(self, args: Args) -> None:
        """Parse a VADD request: its vector, the element's name, and the quantization, index and attribute options.

        Raises: CommandError if the vector or an option is invalid.
        """
        index, self.reduced_dimensions = 2, 0
        if args[2].upper() == b"REDUCE":
            self.reduced_dimensions = parse_integer(args[3], _NO_VECTOR, 1)
            index = 4
        self.vector, index = _parse_vector(args, index)
        self.dimensions = len(self.vector) // 4
        if self.reduced_dimensions > self.dimensions:
            raise CommandError(_NO_VECTOR)
        if index >= len(args):
            raise arity_error("vadd")
        self.element = args[index]
        self.ef, self.max_links, self.quantization = DEFAULT_EFFORT, DEFAULT_WIDTH, BYTES
        self.attributes: bytes | None = None
        options = OptionReader(args, index + 1)
        for option in options:
            if option in _QUANTIZATIONS:
                self.quantization = _QUANTIZATIONS[option]
            elif option == b"EF":
                self.ef = parse_integer(options.next_value(_BAD_VADD_OPTION), "ERR invalid EF", 1, _EF_MAX)
            elif option == b"M":
                self.max_links = parse_integer(options.next_value(_BAD_VADD_OPTION), "ERR invalid M", WIDTH_MIN, WIDTH_MAX)
            elif option == b"SETATTR":
                self.attributes = options.next_value(_BAD_VADD_OPTION)
            elif option != b"CAS":  # CAS only controls threading in Redis, so it is ignored.
                raise CommandError(_BAD_VADD_OPTION)

    def create_set(self) -> VectorSet:
        """Return an empty vector set with the dimensions, quantization and HNSW link count (M) that this VADD asks for.

        With REDUCE, the set also gets a matrix that projects its vectors to fewer dimensions.

        Raises: CommandError if that matrix would be too large.
        """
        if not self.reduced_dimensions:
            return VectorSet(self.quantization, self.dimensions, self.max_links)
        if self.reduced_dimensions * self.dimensions > _PROJECTION_CELLS_MAX:
            raise CommandError(
                f"ERR REDUCE times the vector's dimensions exceeds {_PROJECTION_CELLS_MAX}. Use fewer dimensions"
            )
        return VectorSet(
            self.quantization,
            self.reduced_dimensions,
            self.max_links,
            build_projection_matrix(self.reduced_dimensions, self.dimensions),
        )

    def check_compatible(self, vector_set: VectorSet) -> None:
        """Raise CommandError unless this VADD request matches the parameters of the existing `vector_set`.

        The quantization, the HNSW link count (M), the dimensions and the use of REDUCE must agree.
        """
        if vector_set.quantization != self.quantization:
            raise CommandError("ERR asked quantization mismatch with existing vector set")
        if vector_set.max_links != self.max_links:
            raise CommandError("ERR asked M value mismatch with existing vector set")
        if vector_set.dimensions != (self.reduced_dimensions if vector_set.matrix else self.dimensions):
            raise _dimension_mismatch_error(self.dimensions, vector_set)
        if self.reduced_dimensions and not vector_set.matrix:
            raise CommandError("ERR cannot add projection to existing set without projection")


def _dimension_mismatch_error(dimensions: int, vector_set: VectorSet) -> CommandError:
    """Return the error for a vector with `dimensions` components, which is not what `vector_set` expects."""
    return CommandError(f"ERR Vector dimension mismatch - got {dimensions} but set has {vector_set.dimensions}")


def _project_vector(vector_set: VectorSet, vector: bytes) -> bytes:
    """Apply the set's REDUCE projection to `vector`, or return it unchanged if the set has none.

    Raises: CommandError if the vector's dimensions are not those of the projection's input.
    """
    if not vector_set.matrix:
        return vector
    if len(vector) != vector_set.input_dimensions * 4:
        raise CommandError(
            f"ERR Input dimension mismatch for projection - got {len(vector) // 4} but projection expects "
            f"{vector_set.input_dimensions}"
        )
    return vector_set.project(vector)


@group.command(
    "VADD key [REDUCE dim] <FP32 | VALUES> vector element [CAS] [NOQUANT | BIN | Q8] [EF build-exploration-factor] "
    "[SETATTR attributes] [M numlinks]",
    arity=-5,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=KEY_UPDATE,
    since="8.0.0",
    summary="Adds an element with a vector to a vector set, or replaces the element's vector.",
    complexity="O(log(N)) for N elements.",
)
def vadd(ctx: Context, args: Args) -> Reply:
    """Run VADD: add an element with its vector, or replace its vector. Reply with true if the element is new.

    A missing vector set is created.
    """
    request = _VaddRequest(args)
    key = args[1]
    vector_set = ctx.write_as(key, VectorSet)
    if vector_set is None:
        vector_set = request.create_set()
        ctx.set(key, vector_set)
    else:
        request.check_compatible(vector_set)
    added = vector_set.add(request.element, _project_vector(vector_set, request.vector), request.ef)
    if request.attributes is not None:
        vector_set.set_attributes(request.element, request.attributes)
    ctx.modified("vadd", key)
    return added


@group.command(
    "VREM key element",
    arity=3,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    since="8.0.0",
    summary="Removes an element from a vector set. Removing the last element deletes the key.",
)
def vrem(ctx: Context, args: Args) -> Reply:
    """Run VREM: remove an element from a vector set, and reply with whether it existed. An emptied set is deleted."""
    key = args[1]
    vector_set = ctx.write_as(key, VectorSet)
    if vector_set is None or not vector_set.remove(args[2]):
        return False
    if not len(vector_set):
        ctx.discard(key)
    ctx.modified("vrem", key)
    return True


@group.command(
    "VSETATTR key element json",
    arity=4,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_UPDATE,
    since="8.0.0",
    summary="Sets the JSON attributes of an element, for use in filters. An empty string removes them.",
)
def vsetattr(ctx: Context, args: Args) -> Reply:
    """Run VSETATTR: set an element's JSON attributes (empty removes them). Reply with whether the element exists."""
    vector_set = ctx.write_as(args[1], VectorSet)
    if vector_set is None or not vector_set.set_attributes(args[2], args[3]):
        return False
    ctx.modified("vsetattr", args[1])
    return True


# Searching ------------------------------------------------------------------------------------------------------------


class _VsimOptions:
    """The parsed options of VSIM. `ef` and `filter_ef` are 0 for their defaults, and `exact` is the TRUTH option."""

    def __init__(self, args: Args, index: int) -> None:
        """Parse the search options of VSIM (COUNT, FILTER, WITHSCORES and so on) from `args[index]` on into attributes.

        Raises: CommandError if an option is invalid.
        """
        self.count, self.ef, self.filter_ef, self.max_distance = 10, 0, 0, 2.0
        self.with_scores = self.with_attributes = self.exact = False
        self.attribute_filter: Callable[[bytes], bool] | None = None
        options = OptionReader(args, index)
        for option in options:
            if option == b"WITHSCORES":
                self.with_scores = True
            elif option == b"WITHATTRIBS":
                self.with_attributes = True
            elif option == b"TRUTH":
                self.exact = True
            elif option != b"NOTHREAD":
                self._parse_value_option(option, options.next_value(_BAD_VSIM_OPTION))

    def _parse_value_option(self, option: bytes, value: bytes) -> None:
        """Validate and store the `value` of one VSIM option: COUNT, EF, FILTER-EF, EPSILON or FILTER.

        Raises: CommandError if the option is unknown or its value is invalid.
        """
        if option == b"COUNT":
            self.count = parse_integer(value, "ERR invalid COUNT", 1)
        elif option == b"EF":
            self.ef = parse_integer(value, "ERR invalid EF", 1, _EF_MAX)
        elif option == b"FILTER-EF":
            self.filter_ef = parse_integer(value, "ERR invalid FILTER-EF", 1)
        elif option == b"EPSILON":
            max_distance = parse_double(value)
            if max_distance is None or max_distance <= 0:
                raise CommandError("ERR invalid EPSILON")
            self.max_distance = max_distance
        elif option == b"FILTER":
            try:
                self.attribute_filter = compile_filter(value.decode("utf-8", "surrogateescape"))
            except FilterTooLong:
                raise CommandError(f"ERR the FILTER expression has more than {OPERATORS_MAX} operators. Use `in`") from None
            except FilterError as error:
                raise CommandError(f"ERR syntax error in FILTER expression near: {error.near}") from None
        else:
            raise CommandError(_BAD_VSIM_OPTION)

    def find_nearest(self, vector_set: VectorSet, vector: bytes) -> list[tuple[float, VectorElement]]:
        """Search `vector_set`, and return up to COUNT (distance, element) pairs nearest to `vector`, nearest first.

        Elements whose attributes fail the FILTER expression, or that are further away than EPSILON allows, are left
        out.
        """
        count = min(self.count, len(vector_set))
        attribute_filter = self.attribute_filter
        nearest = vector_set.search(
            vector,
            count,
            max(count, self.ef or _DEFAULT_SEARCH_EF),
            None if attribute_filter is None else lambda node: attribute_filter(node.attributes),
            self.filter_ef or self.count * _FILTER_EF_PER_RESULT,
            self.exact,
        )
        return [(distance, node) for distance, node in nearest if distance / 2 <= self.max_distance]


@group.command(
    "VSIM key <ELE | FP32 | VALUES> vector_or_element [WITHSCORES] [WITHATTRIBS] [COUNT count] [EPSILON max_distance] "
    "[EF search-exploration-factor] [FILTER expression] [FILTER-EF max-filtering-effort] [TRUTH] [NOTHREAD]",
    arity=-4,
    flags=_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Finds the elements whose vectors are most similar to a given vector or element.",
    complexity="O(log(N)) for N elements.",
)
def vsim(ctx: Context, args: Args) -> Reply:
    """Run VSIM: reply with the elements most similar to a given vector or element, most similar first.

    The scores of WITHSCORES run from 1 (same) to 0 (opposite).
    """
    vector_set = ctx.read_as(args[1], VectorSet)
    if vector_set is None:
        return []
    if args[2].upper() == b"ELE":
        node = vector_set.find(args[3])
        if node is None:
            raise CommandError("ERR element not found in set")
        vector, index = array("f", vector_set.dequantize(node)).tobytes(), 4
    else:
        vector, index = _parse_vector(args, 2)
        if len(vector) != vector_set.dimensions * 4:
            vector = _project_vector(vector_set, vector)
    if len(vector) != vector_set.dimensions * 4:
        raise _dimension_mismatch_error(len(vector) // 4, vector_set)
    options = _VsimOptions(args, index)
    nearest = options.find_nearest(vector_set, vector_set.quantize(vector)[0])
    if not options.with_scores and not options.with_attributes:
        return [node.name for _, node in nearest]
    if not options.with_attributes:
        return {node.name: 1 - distance / 2 for distance, node in nearest}
    if not options.with_scores:
        return {node.name: node.attributes or None for _, node in nearest}
    if ctx.client.protocol == 2:
        return [item for distance, node in nearest for item in (node.name, 1 - distance / 2, node.attributes or None)]
    return {node.name: [1 - distance / 2, node.attributes or None] for distance, node in nearest}


# Reading --------------------------------------------------------------------------------------------------------------


def _lookup_element(ctx: Context, args: Args) -> tuple[VectorSet, VectorElement] | None:
    """Return the vector set at the key `args[1]` and its element named `args[2]`, or None if either is missing."""
    vector_set = ctx.read_as(args[1], VectorSet)
    node = None if vector_set is None else vector_set.find(args[2])
    return None if vector_set is None or node is None else (vector_set, node)


@group.command(
    "VCARD key",
    arity=2,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Counts the elements of a vector set.",
)
def vcard(ctx: Context, args: Args) -> Reply:
    """Run VCARD: reply with the number of elements in a vector set, or 0 if the key is missing."""
    vector_set = ctx.read_as(args[1], VectorSet)
    return 0 if vector_set is None else len(vector_set)


@group.command(
    "VDIM key",
    arity=2,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Reports the number of dimensions of the vectors in a vector set.",
)
def vdim(ctx: Context, args: Args) -> Reply:
    """Run VDIM: reply with the number of dimensions of a vector set's vectors. A missing key is an error."""
    vector_set = ctx.read_as(args[1], VectorSet)
    if vector_set is None:
        raise CommandError("ERR key does not exist")
    return vector_set.dimensions


@group.command(
    "VEMB key element [RAW]",
    arity=-3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Reads the approximate vector of an element or, with RAW, its stored representation.",
    complexity="O(N) for N numbers.",
)
def vemb(ctx: Context, args: Args) -> Reply:
    """Run VEMB: reply with an element's vector as floats (approximate if quantized), or nil if it is missing.

    With RAW, reply with the quantization's name, the stored bytes, the norm and, for 8-bit quantization, the range.
    """
    if len(args) > 3 and any(option.upper() != b"RAW" for option in args[3:]):
        raise CommandError("ERR invalid option")
    lookup = _lookup_element(ctx, args)
    if lookup is None:
        return None
    vector_set, node = lookup
    if len(args) == 3:
        return vector_set.dequantize(node)
    vector = vector_set.graph.vector(node.id)
    if vector_set.quantization != BYTES:
        return [QUANTIZATION_NAMES[vector_set.quantization], vector, node.norm]
    return [
        QUANTIZATION_NAMES[BYTES],
        vector[: vector_set.dimensions],
        node.norm,
        read_int8_range(vector, vector_set.dimensions),
    ]


@group.command(
    "VGETATTR key element",
    arity=3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Reads the JSON attributes of an element.",
)
def vgetattr(ctx: Context, args: Args) -> Reply:
    """Run VGETATTR: reply with an element's JSON attributes, or nil if it has none or does not exist."""
    lookup = _lookup_element(ctx, args)
    return None if lookup is None else lookup[1].attributes or None


@group.command(
    "VINFO key",
    arity=2,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Reports the parameters and size of a vector set.",
    complexity="O(N) for N elements.",
)
def vinfo(ctx: Context, args: Args) -> Reply:
    """Run VINFO: reply with a map of a vector set's parameters and size, or nil if the key is missing."""
    vector_set = ctx.read_as(args[1], VectorSet)
    if vector_set is None:
        return NULL_ARRAY
    return {
        "quant-type": QUANTIZATION_NAMES[vector_set.quantization],
        "hnsw-m": vector_set.max_links,
        "vector-dim": vector_set.dimensions,
        "projection-input-dim": vector_set.input_dimensions,
        "size": len(vector_set),
        "max-level": vector_set.max_level,
        "attributes-count": vector_set.attribute_count,
        "vset-uid": vector_set.uid,
        "hnsw-max-node-uid": vector_set.last_id,
    }


@group.command(
    "VISMEMBER key element",
    arity=3,
    flags=_READ,
    keys=KEY_READ,
    since="8.2.0",
    summary="Tests whether a vector set contains an element.",
)
def vismember(ctx: Context, args: Args) -> Reply:
    """Run VISMEMBER: reply with whether the vector set contains the element."""
    vector_set = ctx.read_as(args[1], VectorSet)
    return vector_set is not None and args[2] in vector_set.id_by_name


@group.command(
    "VLINKS key element [WITHSCORES]",
    arity=-3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Lists an element's neighbors in each layer of the HNSW graph, from the top layer down.",
)
def vlinks(ctx: Context, args: Args) -> Reply:
    """Run VLINKS: reply with an element's neighbors in each layer of the HNSW search graph, top layer first.

    WITHSCORES adds each neighbor's similarity. A missing element gives nil.
    """
    if len(args) > 4 or (len(args) == 4 and args[3].upper() != b"WITHSCORES"):
        raise arity_error("vlinks")
    lookup = _lookup_element(ctx, args)
    if lookup is None:
        return None
    vector_set, node = lookup
    layers = vector_set.graph.links(node.id)[::-1]
    names = [[neighbor.name for neighbor in vector_set.by_id.list_values(links)] for links in layers]
    if len(args) == 3:
        return names
    vector = vector_set.graph.vector(node.id)
    layer_distances = [vector_set.graph.distances(vector, links) for links in layers]
    return [
        {name: 1 - distance / 2 for name, distance in zip(layer_names, distances, strict=True)}
        for layer_names, distances in zip(names, layer_distances, strict=True)
    ]


@group.command(
    "VRANDMEMBER key [count]",
    arity=-2,
    flags=_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Picks random elements of a vector set without removing them.",
    complexity="O(N) for N returned elements.",
)
def vrandmember(ctx: Context, args: Args) -> Reply:
    """Run VRANDMEMBER: reply with one random element name of a vector set, or with a list if a count is given.

    A positive count gives distinct elements, and a negative count allows repeats.
    """
    if len(args) > 3:
        raise arity_error("vrandmember")
    count = 1
    if len(args) == 3:
        count = parse_integer(args[2], "ERR COUNT value is not an integer")
        if not count:
            return []
    vector_set = ctx.read_as(args[1], VectorSet)
    random = ctx.random
    if vector_set is None:
        return None if len(args) == 2 else []
    if len(args) == 2:
        return vector_set.sample_name(random)
    if count < -_RANDOM_ELEMENTS_MAX:
        raise CommandError("ERR value is out of range")
    if count < -len(vector_set):
        names = list(vector_set.id_by_name)
        return [names[random.randrange(len(names))] for _ in range(-count)]
    if count < 0:
        return [vector_set.sample_name(random) for _ in range(-count)]
    if count * 2 >= len(vector_set):
        names = list(vector_set.id_by_name)
        start = random.randrange(len(names))
        return (names[start:] + names[:start])[:count]
    chosen: dict[bytes, None] = {}
    while len(chosen) < count:
        chosen[vector_set.sample_name(random)] = None
    return list(chosen)


def _check_range_bound(text: bytes, which: str) -> bytes:
    """Return `text` if it is a valid VRANGE bound: `-`, `+`, `[name` or `(name`.

    Raises: CommandError otherwise. `which` is "start" or "end", for the message.
    """
    if text in (b"-", b"+") or (len(text) > 1 and text[:1] in (b"[", b"(")):
        return text
    raise CommandError(f"ERR invalid {which} range format")


@group.command(
    "VRANGE key start end [count]",
    arity=-4,
    flags=_READ,
    keys=KEY_READ,
    since="8.4.0",
    summary="Lists the elements of a vector set in a lexicographic range.",
    complexity="O(log(N)+M) for N elements, M of them in the range. The first call after a change costs more.",
)
def vrange(ctx: Context, args: Args) -> Reply:
    """Run VRANGE: reply with a vector set's element names in a lexicographic range, up to an optional count."""
    if len(args) > 5:
        raise arity_error("vrange")
    count = -1 if len(args) == 4 else parse_integer(args[4], "ERR invalid COUNT value")
    start, end = _check_range_bound(args[2], "start"), _check_range_bound(args[3], "end")
    if start == b"+" or end == b"-":
        raise CommandError("ERR '-' can only be used as first argument, '+' only as second")
    vector_set = ctx.read_as(args[1], VectorSet)
    if vector_set is None:
        return []
    names = vector_set.get_sorted_names()
    first = 0 if start == b"-" else (bisect_left if start[:1] == b"[" else bisect_right)(names, start[1:])
    last = len(names) if end == b"+" else (bisect_right if end[:1] == b"[" else bisect_left)(names, end[1:])
    return names[first : last if count < 0 else min(last, first + count)]
