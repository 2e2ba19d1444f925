"""Commands: vector sets, names that are found by how near their vectors are (https://redis.io/docs/latest/develop/data-types/vector-sets/)."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable

from hashslot.node.commands.probabilistic.common import parse_int_or_raise
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import CommandError, arity_error
from hashslot.node.engine.registry import KEY_DELETE, KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.engine.resp import NULL_ARRAY, Reply
from hashslot.node.text.numbers import parse_double
from hashslot.node.text.vector_filter import FilterError, compile_filter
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
_DEFAULT_SEARCH_EF = 100
_FILTER_EF_PER_RESULT = 100
"""So many names for each one wanted are asked whether they pass a filter."""
_NO_VECTOR = "ERR invalid vector specification"
_QUANTIZATIONS = {b"NOQUANT": FLOATS, b"Q8": BYTES, b"BIN": BITS}


def _parse_vector(args: Args, at: int) -> tuple[bytes, int]:
    """The floats that stand at `args[at]`, as FP32 or VALUES, and where the next argument is."""
    form = args[at].upper()
    if form == b"FP32" and at + 1 < len(args):
        given = args[at + 1]
        if not given or len(given) % 4 or len(given) > DIMENSIONS_MAX * 4:
            raise CommandError(_NO_VECTOR)
        return given, at + 2
    if form != b"VALUES" or at + 1 >= len(args):
        raise CommandError(_NO_VECTOR)
    end = at + 2 + parse_int_or_raise(args[at + 1], _NO_VECTOR, 1, DIMENSIONS_MAX)
    numbers = array("f")
    for text in args[at + 2 : end]:
        number = parse_double(text)
        if number is None:
            raise CommandError(_NO_VECTOR)
        numbers.append(number)
    if end > len(args):
        raise CommandError(_NO_VECTOR)
    return numbers.tobytes(), end


# Writing --------------------------------------------------------------------------------------------------------------


class _VaddRequest:
    """What VADD asks for."""

    def __init__(self, args: Args) -> None:
        at, self.reduced_dimensions = 2, 0
        if args[2].upper() == b"REDUCE":
            self.reduced_dimensions = parse_int_or_raise(args[3], _NO_VECTOR, 1)
            at = 4
        self.vector, at = _parse_vector(args, at)
        self.dimensions = len(self.vector) // 4
        if self.reduced_dimensions > self.dimensions:
            raise CommandError(_NO_VECTOR)
        if at >= len(args):
            raise arity_error("vadd")
        self.element = args[at]
        self.ef, self.max_links, self.quantization = DEFAULT_EFFORT, DEFAULT_WIDTH, BYTES
        self.attributes: bytes | None = None
        at += 1
        while at < len(args):
            word, value = args[at].upper(), args[at + 1] if at + 1 < len(args) else None
            at += 1
            if word in _QUANTIZATIONS:
                self.quantization = _QUANTIZATIONS[word]
            elif word != b"CAS":  # That is about threads.
                if value is None or word not in (b"EF", b"M", b"SETATTR"):
                    raise CommandError("ERR invalid option after element")
                at += 1
                if word == b"EF":
                    self.ef = parse_int_or_raise(value, "ERR invalid EF", 1, _EF_MAX)
                elif word == b"M":
                    self.max_links = parse_int_or_raise(value, "ERR invalid M", WIDTH_MIN, WIDTH_MAX)
                else:
                    self.attributes = value

    def create_set(self) -> VectorSet:
        """A new set for the vector."""
        if not self.reduced_dimensions:
            return VectorSet(self.quantization, self.dimensions, self.max_links)
        return VectorSet(
            self.quantization,
            self.reduced_dimensions,
            self.max_links,
            build_projection_matrix(self.reduced_dimensions, self.dimensions),
        )

    def check_compatible(self, found: VectorSet) -> None:
        """CommandError when the vector does not fit into the set that is there."""
        if found.quantization != self.quantization:
            raise CommandError("ERR asked quantization mismatch with existing vector set")
        if found.max_links != self.max_links:
            raise CommandError("ERR asked M value mismatch with existing vector set")
        if found.dimensions != (self.reduced_dimensions if found.matrix else self.dimensions):
            raise _dimension_mismatch_error(self.dimensions, found)
        if self.reduced_dimensions and not found.matrix:
            raise CommandError("ERR cannot add projection to existing set without projection")


def _dimension_mismatch_error(given: int, found: VectorSet) -> CommandError:
    return CommandError(f"ERR Vector dimension mismatch - got {given} but set has {found.dimensions}")


def _project_vector(found: VectorSet, given: bytes) -> bytes:
    """The vector as the set has them. CommandError when it has not the numbers that are expected."""
    if not found.matrix:
        return given
    if len(given) != found.input_dimensions * 4:
        raise CommandError(
            f"ERR Input dimension mismatch for projection - got {len(given) // 4} but projection expects "
            f"{found.input_dimensions}"
        )
    return found.project(given)


@group.command(
    "VADD key [REDUCE dim] <FP32 | VALUES> vector element [CAS] [NOQUANT | BIN | Q8] [EF build-exploration-factor] "
    "[SETATTR attributes] [M numlinks]",
    arity=-5,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=KEY_UPDATE,
    since="8.0.0",
    summary="Gives a name in a vector set a vector.",
    complexity="O(log(N)) for N names.",
)
def vadd(ctx: Context, args: Args) -> Reply:
    asked = _VaddRequest(args)
    key = args[1]
    found = ctx.write_as(key, VectorSet)
    if found is None:
        found = asked.create_set()
        ctx.set(key, found)
    else:
        asked.check_compatible(found)
    added = found.add(asked.element, _project_vector(found, asked.vector), asked.ef)
    if asked.attributes is not None:
        found.set_attributes(asked.element, asked.attributes)
    ctx.modified("vadd", key)
    return added


@group.command(
    "VREM key element",
    arity=3,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    since="8.0.0",
    summary="Removes a name from a vector set; when the last one goes, so does the key.",
)
def vrem(ctx: Context, args: Args) -> Reply:
    key = args[1]
    found = ctx.write_as(key, VectorSet)
    if found is None or not found.remove(args[2]):
        return False
    if not len(found):
        ctx.discard(key)
    ctx.modified("vrem", key)
    return True


@group.command(
    "VSETATTR key element json",
    arity=4,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_UPDATE,
    since="8.0.0",
    summary="Gives a name attributes for filters to ask for; an empty text takes them away.",
)
def vsetattr(ctx: Context, args: Args) -> Reply:
    found = ctx.write_as(args[1], VectorSet)
    if found is None or not found.set_attributes(args[2], args[3]):
        return False
    ctx.modified("vsetattr", args[1])
    return True


# Searching ------------------------------------------------------------------------------------------------------------


class _VsimOptions:
    """What VSIM asks for behind the vector."""

    def __init__(self, args: Args, at: int) -> None:
        self.count, self.ef, self.filter_ef, self.max_distance = 10, 0, 0, 2.0
        self.with_scores = self.with_attributes = self.exact = False
        self.attribute_filter: Callable[[bytes], bool] | None = None
        while at < len(args):
            word = args[at].upper()
            at += 1
            if word == b"WITHSCORES":
                self.with_scores = True
            elif word == b"WITHATTRIBS":
                self.with_attributes = True
            elif word == b"TRUTH":
                self.exact = True
            elif word != b"NOTHREAD":
                if at >= len(args):
                    raise CommandError("ERR syntax error in VSIM command")
                self._parse_value_option(word, args[at])
                at += 1

    def _parse_value_option(self, word: bytes, value: bytes) -> None:
        if word == b"COUNT":
            self.count = parse_int_or_raise(value, "ERR invalid COUNT", 1)
        elif word == b"EF":
            self.ef = parse_int_or_raise(value, "ERR invalid EF", 1, _EF_MAX)
        elif word == b"FILTER-EF":
            self.filter_ef = parse_int_or_raise(value, "ERR invalid FILTER-EF", 1)
        elif word == b"EPSILON":
            farthest = parse_double(value)
            if farthest is None or farthest <= 0:
                raise CommandError("ERR invalid EPSILON")
            self.max_distance = farthest
        elif word == b"FILTER":
            try:
                self.attribute_filter = compile_filter(value.decode("utf-8", "surrogateescape"))
            except FilterError as error:
                raise CommandError(f"ERR syntax error in FILTER expression near: {error.near}") from None
        else:
            raise CommandError("ERR syntax error in VSIM command")

    def find_nearest(self, found: VectorSet, vector: bytes) -> list[tuple[float, VectorElement]]:
        """Who is near enough, the nearest first."""
        count = min(self.count, len(found))
        asks = self.attribute_filter
        near = found.search(
            vector,
            count,
            max(count, self.ef or _DEFAULT_SEARCH_EF),
            None if asks is None else lambda node: asks(node.attributes),
            self.filter_ef or self.count * _FILTER_EF_PER_RESULT,
            self.exact,
        )
        return [(distance, node) for distance, node in near if distance / 2 <= self.max_distance]


@group.command(
    "VSIM key <ELE | FP32 | VALUES> vector_or_element [WITHSCORES] [WITHATTRIBS] [COUNT count] [EPSILON max_distance] "
    "[EF search-exploration-factor] [FILTER expression] [FILTER-EF max-filtering-effort] [TRUTH] [NOTHREAD]",
    arity=-4,
    flags=_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Finds the names whose vectors are nearest to a vector, or to that of a name.",
    complexity="O(log(N)) for N names.",
)
def vsim(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], VectorSet)
    if found is None:
        return []
    if args[2].upper() == b"ELE":
        node = found.by_name.get(args[3])
        if node is None:
            raise CommandError("ERR element not found in set")
        given, at = array("f", found.dequantize(node)).tobytes(), 4
    else:
        given, at = _parse_vector(args, 2)
        if len(given) != found.dimensions * 4:
            given = _project_vector(found, given)
    if len(given) != found.dimensions * 4:
        raise _dimension_mismatch_error(len(given) // 4, found)
    search = _VsimOptions(args, at)
    near = search.find_nearest(found, found.quantize(given)[0])
    if not search.with_scores and not search.with_attributes:
        return [node.name for _, node in near]
    if not search.with_attributes:
        return {node.name: 1 - distance / 2 for distance, node in near}
    if not search.with_scores:
        return {node.name: node.attributes or None for _, node in near}
    if ctx.client.protocol == 2:
        return [one for distance, node in near for one in (node.name, 1 - distance / 2, node.attributes or None)]
    return {node.name: [1 - distance / 2, node.attributes or None] for distance, node in near}


# Reading --------------------------------------------------------------------------------------------------------------


def _lookup_element(ctx: Context, args: Args) -> tuple[VectorSet, VectorElement] | None:
    """The name that a request asks for, in its set."""
    found = ctx.read_as(args[1], VectorSet)
    node = None if found is None else found.by_name.get(args[2])
    return None if found is None or node is None else (found, node)


@group.command(
    "VCARD key",
    arity=2,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Counts the names in a vector set.",
)
def vcard(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], VectorSet)
    return 0 if found is None else len(found)


@group.command(
    "VDIM key",
    arity=2,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Tells how many numbers each vector has.",
)
def vdim(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], VectorSet)
    if found is None:
        raise CommandError("ERR key does not exist")
    return found.dimensions


@group.command(
    "VEMB key element [RAW]",
    arity=-3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Gives about the vector that a name was given, or with RAW what is kept of it.",
    complexity="O(N) for N numbers.",
)
def vemb(ctx: Context, args: Args) -> Reply:
    if any(word.upper() != b"RAW" for word in args[3:]):
        raise CommandError("ERR invalid option")
    asked = _lookup_element(ctx, args)
    if asked is None:
        return None
    found, node = asked
    if len(args) == 3:
        return list(found.dequantize(node))
    vector = found.graph.vector(node.id)
    if found.quantization != BYTES:
        return [QUANTIZATION_NAMES[found.quantization], vector, node.norm]
    return [QUANTIZATION_NAMES[BYTES], vector[: found.dimensions], node.norm, read_int8_range(vector, found.dimensions)]


@group.command(
    "VGETATTR key element",
    arity=3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Reads the attributes of a name.",
)
def vgetattr(ctx: Context, args: Args) -> Reply:
    asked = _lookup_element(ctx, args)
    return None if asked is None else asked[1].attributes or None


@group.command(
    "VINFO key",
    arity=2,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Tells how a vector set is made.",
    complexity="O(N) for N names.",
)
def vinfo(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], VectorSet)
    if found is None:
        return NULL_ARRAY
    return {
        "quant-type": QUANTIZATION_NAMES[found.quantization],
        "hnsw-m": found.max_links,
        "vector-dim": found.dimensions,
        "projection-input-dim": found.input_dimensions,
        "size": len(found),
        "max-level": found.max_level,
        "attributes-count": sum(1 for node in found.by_id.values() if node.attributes),
        "vset-uid": found.uid,
        "hnsw-max-node-uid": found.last_id,
    }


@group.command(
    "VISMEMBER key element",
    arity=3,
    flags=_READ,
    keys=KEY_READ,
    since="8.2.0",
    summary="Tells whether a name is in a vector set.",
)
def vismember(ctx: Context, args: Args) -> Reply:
    return _lookup_element(ctx, args) is not None


@group.command(
    "VLINKS key element [WITHSCORES]",
    arity=-3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Shows which names one is linked with, layer by layer from the top.",
)
def vlinks(ctx: Context, args: Args) -> Reply:
    if len(args) > 4 or (len(args) == 4 and args[3].upper() != b"WITHSCORES"):
        raise arity_error("vlinks")
    asked = _lookup_element(ctx, args)
    if asked is None:
        return None
    found, node = asked
    layers = found.graph.links(node.id)[::-1]
    names = [[found.by_id[one].name for one in links] for links in layers]
    if len(args) == 3:
        return names
    vector = found.graph.vector(node.id)
    away = [found.graph.distances(vector, links) for links in layers]
    return [
        {name: 1 - distance / 2 for name, distance in zip(some, distances, strict=True)}
        for some, distances in zip(names, away, strict=True)
    ]


@group.command(
    "VRANDMEMBER key [count]",
    arity=-2,
    flags=_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Draws random names from a vector set, which keeps them.",
    complexity="O(N) for N names drawn.",
)
def vrandmember(ctx: Context, args: Args) -> Reply:
    if len(args) > 3:
        raise arity_error("vrandmember")
    count = 1
    if len(args) == 3:
        count = parse_int_or_raise(args[2], "ERR COUNT value is not an integer", -(1 << 63))
        if not count:
            return []
    found = ctx.read_as(args[1], VectorSet)
    random = ctx.node.random
    if found is None:
        return None if len(args) == 2 else []
    if len(args) == 2:
        return found.sample_name(random)
    if count < 0:
        return [found.sample_name(random) for _ in range(-count)]
    if count * 2 >= len(found):
        names = list(found.by_name)
        start = random.randrange(len(names))
        return (names[start:] + names[:start])[:count]
    drawn: dict[bytes, None] = {}
    while len(drawn) < count:
        drawn[found.sample_name(random)] = None
    return list(drawn)


def _check_range_bound(text: bytes, which: str) -> bytes:
    if text in (b"-", b"+") or (len(text) > 1 and text[:1] in (b"[", b"(")):
        return text
    raise CommandError(f"ERR invalid {which} range format")


@group.command(
    "VRANGE key start end [count]",
    arity=-4,
    flags=_READ,
    keys=KEY_READ,
    since="8.4.0",
    summary="Lists names in order, from one to another.",
    complexity="O(log(N)+M) for N names and M in the range; more for the first after a change.",
)
def vrange(ctx: Context, args: Args) -> Reply:
    if len(args) > 5:
        raise arity_error("vrange")
    count = -1 if len(args) == 4 else parse_int_or_raise(args[4], "ERR invalid COUNT value", -(1 << 63))
    start, end = _check_range_bound(args[2], "start"), _check_range_bound(args[3], "end")
    if start == b"+" or end == b"-":
        raise CommandError("ERR '-' can only be used as first argument, '+' only as second")
    found = ctx.read_as(args[1], VectorSet)
    if found is None:
        return []
    names = found.get_sorted_names()
    first = 0 if start == b"-" else (bisect_left if start[:1] == b"[" else bisect_right)(names, start[1:])
    last = len(names) if end == b"+" else (bisect_right if end[:1] == b"[" else bisect_left)(names, end[1:])
    return names[first : last if count < 0 else min(last, first + count)]
