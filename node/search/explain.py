"""FT.EXPLAIN: describe the tree of a query as text. No I/O."""

from hashslot.node.search import syntax
from hashslot.node.search.index import SearchIndex
from hashslot.node.search.options import QueryOptions
from hashslot.node.search.planner import expand_word, get_stop_words, parse_for_index
from hashslot.node.search.schema import FieldKind
from hashslot.node.search.text import STEM, SYNONYM, fold_case

_PATTERNS = {
    "PREFIX": b"PREFIX{%b*}",
    "SUFFIX": b"SUFFIX{*%b}",
    "INFIX": b"INFIX{*%b*}",
    "WILDCARD": b"WILDCARD{%b}",
    "FUZZY": b"FUZZY{%b}",
}
_MARKS = bytes.maketrans(STEM + SYNONYM, b"+~")


def explain_query(index: SearchIndex, options: QueryOptions) -> list[bytes]:
    """Return the lines that describe a query. Raises: CommandError if it is malformed."""
    return _describe(index, options, parse_for_index(index, options)) or [b"<empty>"]


def _nest(head: bytes, lines: list[bytes]) -> list[bytes]:
    """Return `lines` in braces after `head`, or nothing if there are none."""
    return [head + b"{", *[b"  " + line for line in lines], b"}"] if lines else []


def _describe(index: SearchIndex, options: QueryOptions, clause: syntax.Clause) -> list[bytes]:
    """Return the lines of FT.EXPLAIN's output for the query `clause`, or [] if it has only stop words."""
    scope = _format_scope(index, clause)
    if isinstance(clause, syntax.Combination):
        lines = _describe_combination(index, options, clause, scope)
    elif isinstance(clause, syntax.Word):
        lines = _describe_word(index, options, clause, scope)
    elif isinstance(clause, syntax.Phrase):
        stop_words = get_stop_words(index, options)
        lines = _nest(scope + b"EXACT ", [scope + word for word in clause.words or [b'""'] if word not in stop_words])
    elif isinstance(clause, syntax.Pattern):
        lines = [scope + _PATTERNS[clause.kind] % fold_case(clause.text)]
    elif isinstance(clause, syntax.VectorClause):
        return _describe_vector(index, options, clause)
    else:
        lines = _describe_filter(clause)
    if lines and clause.attributes:
        lines[-1] += b" => { %b }" % b" ".join([b"$%b: %b;" % pair for pair in clause.attributes.items()])
    return lines


def _format_scope(index: SearchIndex, clause: syntax.Clause) -> bytes:
    """Return the prefix that names the TEXT fields to which `clause` is limited, such as `@title|body:`, if it is."""
    if clause.fields is None:
        return b""
    known = index.schema.fields
    names = [name for name in clause.fields if name in known and known[name].kind is FieldKind.TEXT]
    return b"@%b:" % (b"|".join(names) or b"NULL")


def _describe_combination(
    index: SearchIndex, options: QueryOptions, clause: syntax.Combination, scope: bytes
) -> list[bytes]:
    """Return the lines for an operator and its operands. A union or an intersection of one operand is not shown."""
    operands = [lines for operand in clause.operands if (lines := _describe(index, options, operand))]
    lines = [line for lines in operands for line in lines]
    head = scope + clause.operator.encode()
    if clause.operator in ("NOT", "OPTIONAL"):
        return _nest(head, lines)
    return _nest(head + b" ", lines) if len(operands) > 1 else lines


def _describe_word(index: SearchIndex, options: QueryOptions, clause: syntax.Word, scope: bytes) -> list[bytes]:
    """Return the lines for a word and its stems and synonyms, or [] for a stop word."""
    word, *others = expand_word(index, options, fold_case(clause.text), clause.fields)
    if word in get_stop_words(index, options):
        return []
    lines = [scope + word, *[b"%b%b(expanded)" % (scope, term.translate(_MARKS)) for term in others]]
    return _nest(scope + b"UNION ", lines) if others else lines


def _describe_filter(clause: syntax.Clause) -> list[bytes]:
    """Return the lines of FT.EXPLAIN's output for a tag, numeric, geo, `ismissing` or `*` clause."""
    if isinstance(clause, syntax.TagClause):
        tags = [_PATTERNS[tag.kind] % tag.text if isinstance(tag, syntax.Pattern) else tag.text for tag in clause.tags]
        return _nest(b"TAG:@%b " % clause.field, tags)
    if isinstance(clause, syntax.RangeClause):
        low, high = (b"<" if excludes else b"<=" for excludes in (clause.excludes_low, clause.excludes_high))
        return [b"NUMERIC {%f %b @%b %b %f}" % (clause.low, low, clause.field, high, clause.high)]
    if isinstance(clause, syntax.GeoClause):
        return [b"GEO %b:{%f,%f --> %f %b}" % (clause.field, clause.longitude, clause.latitude, clause.radius, clause.unit)]
    return [b"ISMISSING{%b}" % clause.field if isinstance(clause, syntax.MissingClause) else b"<WILDCARD>"]


def _describe_vector(index: SearchIndex, options: QueryOptions, clause: syntax.VectorClause) -> list[bytes]:
    """Return the lines of FT.EXPLAIN's output for a KNN or VECTOR_RANGE `clause`."""
    if clause.filter is None:
        text = b"Vectors that are within %g distance radius from `$%b`" % (clause.radius, clause.parameter)
    else:
        text = b"K=%d nearest vectors to `$%b`" % (clause.count, clause.parameter)
    text += b" in vector index associated with field @%b" % clause.field
    if clause.distance_name is not None:
        text += b", yields distance as `%b`" % clause.distance_name
    if clause.filter is None or isinstance(clause.filter, syntax.Everything):
        return [b"VECTOR {%b}" % text]
    lines = _nest(b"VECTOR ", _describe(index, options, clause.filter) or [b"<empty>"])
    return [*lines[:-1], b"} => {%b}" % text]
