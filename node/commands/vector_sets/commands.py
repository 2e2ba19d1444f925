"""Commands: vector sets, names that are found by how near their vectors are (https://redis.io/docs/latest/develop/data-types/vector-sets/)."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable

from hashslot.node.commands.probabilistic.common import integer_or
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import CommandError, wrong_arity
from hashslot.node.engine.registry import KEY_DELETE, KEY_READ, KEY_UPDATE, Args, Flag, Group
from hashslot.node.engine.resp import NULL_ARRAY, Reply
from hashslot.node.text.numbers import parse_double
from hashslot.node.text.vector_filter import FilterError, condition
from hashslot.node.types.vector_graph import BITS, BYTES, FLOATS, largest
from hashslot.node.types.vector_set import (
    DEFAULT_EFFORT,
    DEFAULT_WIDTH,
    DIMENSIONS_MAX,
    NAMES,
    WIDTH_MAX,
    WIDTH_MIN,
    Node,
    VectorSet,
    projection,
)

group = Group("module")

_READ = Flag.READONLY
_FAST_READ = Flag.READONLY | Flag.FAST

_EFFORT_MAX = 1_000_000
_SEARCH_EFFORT = 100
_TRIES = 100
"""So many names for each one wanted are asked whether they pass a filter."""
_NO_VECTOR = "ERR invalid vector specification"
_KINDS = {b"NOQUANT": FLOATS, b"Q8": BYTES, b"BIN": BITS}


def _vector(args: Args, at: int) -> tuple[bytes, int]:
    """The floats that stand at `args[at]`, as FP32 or VALUES, and where the next argument is."""
    form = args[at].upper()
    if form == b"FP32" and at + 1 < len(args):
        given = args[at + 1]
        if not given or len(given) % 4 or len(given) > DIMENSIONS_MAX * 4:
            raise CommandError(_NO_VECTOR)
        return given, at + 2
    if form != b"VALUES" or at + 1 >= len(args):
        raise CommandError(_NO_VECTOR)
    end = at + 2 + integer_or(args[at + 1], _NO_VECTOR, 1, DIMENSIONS_MAX)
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


class _Adding:
    """What VADD asks for."""

    def __init__(self, args: Args) -> None:
        at, self.reduced = 2, 0
        if args[2].upper() == b"REDUCE":
            self.reduced = integer_or(args[3], _NO_VECTOR, 1)
            at = 4
        self.given, at = _vector(args, at)
        self.dimensions = len(self.given) // 4
        if self.reduced > self.dimensions:
            raise CommandError(_NO_VECTOR)
        if at >= len(args):
            raise wrong_arity("vadd")
        self.name = args[at]
        self.effort, self.width, self.kind = DEFAULT_EFFORT, DEFAULT_WIDTH, BYTES
        self.attributes: bytes | None = None
        at += 1
        while at < len(args):
            word, value = args[at].upper(), args[at + 1] if at + 1 < len(args) else None
            at += 1
            if word in _KINDS:
                self.kind = _KINDS[word]
            elif word != b"CAS":  # That is about threads.
                if value is None or word not in (b"EF", b"M", b"SETATTR"):
                    raise CommandError("ERR invalid option after element")
                at += 1
                if word == b"EF":
                    self.effort = integer_or(value, "ERR invalid EF", 1, _EFFORT_MAX)
                elif word == b"M":
                    self.width = integer_or(value, "ERR invalid M", WIDTH_MIN, WIDTH_MAX)
                else:
                    self.attributes = value

    def create(self) -> VectorSet:
        """A new set for the vector."""
        if not self.reduced:
            return VectorSet(self.kind, self.dimensions, self.width)
        return VectorSet(self.kind, self.reduced, self.width, projection(self.reduced, self.dimensions))

    def check(self, found: VectorSet) -> None:
        """CommandError when the vector does not fit into the set that is there."""
        if found.kind != self.kind:
            raise CommandError("ERR asked quantization mismatch with existing vector set")
        if found.width != self.width:
            raise CommandError("ERR asked M value mismatch with existing vector set")
        if found.dimensions != (self.reduced if found.matrix else self.dimensions):
            raise _other_dimensions(self.dimensions, found)
        if self.reduced and not found.matrix:
            raise CommandError("ERR cannot add projection to existing set without projection")


def _other_dimensions(given: int, found: VectorSet) -> CommandError:
    return CommandError(f"ERR Vector dimension mismatch - got {given} but set has {found.dimensions}")


def _projected(found: VectorSet, given: bytes) -> bytes:
    """The vector as the set has them. CommandError when it has not the numbers that are expected."""
    if not found.matrix:
        return given
    if len(given) != found.dimensions_given * 4:
        raise CommandError(
            f"ERR Input dimension mismatch for projection - got {len(given) // 4} but projection expects "
            f"{found.dimensions_given}"
        )
    return found.projected(given)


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
    asked = _Adding(args)
    key = args[1]
    found = ctx.write_as(key, VectorSet)
    if found is None:
        found = asked.create()
        ctx.set(key, found)
    else:
        asked.check(found)
    added = found.add(asked.name, _projected(found, asked.given), asked.effort)
    if asked.attributes is not None:
        found.set_attributes(asked.name, asked.attributes)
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


class _Search:
    """What VSIM asks for behind the vector."""

    def __init__(self, args: Args, at: int) -> None:
        self.count, self.effort, self.tries, self.farthest = 10, 0, 0, 2.0
        self.scores = self.attributes = self.exact = False
        self.accepts: Callable[[bytes], bool] | None = None
        while at < len(args):
            word = args[at].upper()
            at += 1
            if word == b"WITHSCORES":
                self.scores = True
            elif word == b"WITHATTRIBS":
                self.attributes = True
            elif word == b"TRUTH":
                self.exact = True
            elif word != b"NOTHREAD":
                if at >= len(args):
                    raise CommandError("ERR syntax error in VSIM command")
                self._option(word, args[at])
                at += 1

    def _option(self, word: bytes, value: bytes) -> None:
        if word == b"COUNT":
            self.count = integer_or(value, "ERR invalid COUNT", 1)
        elif word == b"EF":
            self.effort = integer_or(value, "ERR invalid EF", 1, _EFFORT_MAX)
        elif word == b"FILTER-EF":
            self.tries = integer_or(value, "ERR invalid FILTER-EF", 1)
        elif word == b"EPSILON":
            farthest = parse_double(value)
            if farthest is None or farthest <= 0:
                raise CommandError("ERR invalid EPSILON")
            self.farthest = farthest
        elif word == b"FILTER":
            try:
                self.accepts = condition(value.decode("utf-8", "surrogateescape"))
            except FilterError as error:
                raise CommandError(f"ERR syntax error in FILTER expression near: {error.near}") from None
        else:
            raise CommandError("ERR syntax error in VSIM command")

    def run(self, found: VectorSet, vector: bytes) -> list[tuple[float, Node]]:
        """Who is near enough, the nearest first."""
        count = min(self.count, len(found))
        asks = self.accepts
        near = found.near(
            vector,
            count,
            max(count, self.effort or _SEARCH_EFFORT),
            None if asks is None else lambda node: asks(node.attributes),
            self.tries or self.count * _TRIES,
            self.exact,
        )
        return [(distance, node) for distance, node in near if distance / 2 <= self.farthest]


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
        given, at = array("f", found.numbers(node)).tobytes(), 4
    else:
        given, at = _vector(args, 2)
        if len(given) != found.dimensions * 4:
            given = _projected(found, given)
    if len(given) != found.dimensions * 4:
        raise _other_dimensions(len(given) // 4, found)
    search = _Search(args, at)
    near = search.run(found, found.stored(given)[0])
    if not search.scores and not search.attributes:
        return [node.name for _, node in near]
    if not search.attributes:
        return {node.name: 1 - distance / 2 for distance, node in near}
    if not search.scores:
        return {node.name: node.attributes or None for _, node in near}
    if ctx.client.protocol == 2:
        return [one for distance, node in near for one in (node.name, 1 - distance / 2, node.attributes or None)]
    return {node.name: [1 - distance / 2, node.attributes or None] for distance, node in near}


# Reading --------------------------------------------------------------------------------------------------------------


def _node(ctx: Context, args: Args) -> tuple[VectorSet, Node] | None:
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
    asked = _node(ctx, args)
    if asked is None:
        return None
    found, node = asked
    if len(args) == 3:
        return list(found.numbers(node))
    vector = found.graph.vector(node.id)
    if found.kind != BYTES:
        return [NAMES[found.kind], vector, node.length]
    return [NAMES[BYTES], vector[: found.dimensions], node.length, largest(vector, found.dimensions)]


@group.command(
    "VGETATTR key element",
    arity=3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="8.0.0",
    summary="Reads the attributes of a name.",
)
def vgetattr(ctx: Context, args: Args) -> Reply:
    asked = _node(ctx, args)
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
        "quant-type": NAMES[found.kind],
        "hnsw-m": found.width,
        "vector-dim": found.dimensions,
        "projection-input-dim": found.dimensions_given,
        "size": len(found),
        "max-level": found.top,
        "attributes-count": sum(1 for node in found.nodes.values() if node.attributes),
        "vset-uid": found.number,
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
    return _node(ctx, args) is not None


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
        raise wrong_arity("vlinks")
    asked = _node(ctx, args)
    if asked is None:
        return None
    found, node = asked
    layers = found.graph.links(node.id)[::-1]
    names = [[found.nodes[one].name for one in links] for links in layers]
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
        raise wrong_arity("vrandmember")
    count = 1
    if len(args) == 3:
        count = integer_or(args[2], "ERR COUNT value is not an integer", -(1 << 63))
        if not count:
            return []
    found = ctx.read_as(args[1], VectorSet)
    random = ctx.node.random
    if found is None:
        return None if len(args) == 2 else []
    if len(args) == 2:
        return found.draw(random)
    if count < 0:
        return [found.draw(random) for _ in range(-count)]
    if count * 2 >= len(found):
        names = list(found.by_name)
        start = random.randrange(len(names))
        return (names[start:] + names[:start])[:count]
    drawn: dict[bytes, None] = {}
    while len(drawn) < count:
        drawn[found.draw(random)] = None
    return list(drawn)


def _end(text: bytes, which: str) -> bytes:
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
        raise wrong_arity("vrange")
    count = -1 if len(args) == 4 else integer_or(args[4], "ERR invalid COUNT value", -(1 << 63))
    start, end = _end(args[2], "start"), _end(args[3], "end")
    if start == b"+" or end == b"-":
        raise CommandError("ERR '-' can only be used as first argument, '+' only as second")
    found = ctx.read_as(args[1], VectorSet)
    if found is None:
        return []
    names = found.in_order()
    first = 0 if start == b"-" else (bisect_left if start[:1] == b"[" else bisect_right)(names, start[1:])
    last = len(names) if end == b"+" else (bisect_right if end[:1] == b"[" else bisect_left)(names, end[1:])
    return names[first : last if count < 0 else min(last, first + count)]
