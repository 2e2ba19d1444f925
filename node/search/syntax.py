"""Parse the query language, in dialects 1 to 4. No I/O.

From dialect 2 on, `-`, `~` and `@field:` apply to the next operand, and an intersection binds more tightly than a union.
Dialect 1 binds in this order: a run of plain words, a union, `@field:`, an intersection. Its `-` applies up to the next
`-`, `~` or phrase of its group, and its `~` up to the next `~`.
"""

import re
from collections.abc import Mapping
from string import punctuation

from msgspec import Struct

from hashslot.node.protocol.errors import CommandError
from hashslot.node.search.options import refuse_feature, show
from hashslot.node.search.text import DEFAULT_STOP_WORDS, fold_case, split_words
from hashslot.node.text.numbers import parse_double, parse_int

QUERY_BYTES_MAX = 1 << 17
NESTING_MAX = 64
OPERANDS_MAX = 2048
FUZZY_DISTANCE_MAX = 3
PARAMETER_BYTES_MAX = 1 << 20
PARAMETER_ESCAPES_MAX = 1 << 16
FIELD_LIST_MAX = 128
UNITS_M = {b"m": 1.0, b"km": 1000.0, b"mi": 1609.34, b"ft": 0.3048}


class Clause(Struct, kw_only=True):
    """A node of a query. `fields` restricts text to those fields, and `attributes` are those of `=>{$name: value}`."""

    fields: tuple[bytes, ...] | None = None
    attributes: dict[bytes, bytes] | None = None


class Everything(Clause):
    """`*`."""


class Word(Clause):
    """A word or a tag, as it was written."""

    text: bytes


class Pattern(Clause):
    """`text*` (PREFIX), `*text` (SUFFIX), `*text*` (INFIX), `w'text'` (WILDCARD) or `%text%` (FUZZY, with a `distance`)."""

    kind: str
    text: bytes
    distance: int = 0


class Phrase(Clause):
    """`"words"`. Without words, it matches an empty value."""

    words: list[bytes]


class Combination(Clause):
    """The `operator` INTERSECT or UNION with several operands, or NOT or OPTIONAL with one."""

    operator: str
    operands: list[Clause]


class TagClause(Clause):
    """`@field:{a | b}`."""

    field: bytes
    tags: list[Word | Pattern]


class RangeClause(Clause):
    """`@field:[low high]`."""

    field: bytes
    low: float
    high: float
    excludes_low: bool = False
    excludes_high: bool = False


class GeoClause(Clause):
    """`@field:[longitude latitude radius unit]`."""

    field: bytes
    longitude: float
    latitude: float
    radius: float
    unit: bytes


class MissingClause(Clause):
    """`ismissing(@field)`."""

    field: bytes


class VectorClause(Clause):
    """`filter=>[KNN count @field $parameter]`, or without a `filter`, `@field:[VECTOR_RANGE radius $parameter]`."""

    field: bytes
    parameter: bytes
    vector: bytes
    filter: Clause | None = None
    count: int = 0
    radius: float = 0.0

    @property
    def distance_name(self) -> bytes | None:
        """The name under which each search result reports its vector distance, or None if it is not reported."""
        default = None if self.filter is None else b"__%b_score" % self.field
        return (self.attributes or {}).get(b"yield_distance_as", default)


_ESCAPABLE = rb"[\s%b]" % re.escape(punctuation.encode())
_ESCAPE = re.compile(rb"\\(%b)" % _ESCAPABLE)
_TERM = rb"(?:[^\x00-\x20\x7f%b]++|\\%b)++" % (re.escape(punctuation.replace("_", "").encode()), _ESCAPABLE)
_WORD_END = rb"(?![\w\\\x80-\xff])"
_NUMBER = rb"(?:[-+]?\d++(?:\.\d++)?(?:[eE][-+]?\d++)?|[-+](?i:inf)(?!\*))" + _WORD_END
_DIALECT_1_NUMBER = re.compile(rb"(?:-?\d++(?:\.\d++)?(?:[eE]-?\d++)?|[-+]?inf(?!\*))" + _WORD_END)
# An opening quote or bracket without its partner is a token that no rule accepts, so the text is searched only once.
_SHARED_TOKENS = (
    rb'(?P<field>@%b)|(?P<phrase>\*?"(?:[^"\\]++|\\.)*+"\*?)|(?P<list>\[[^\]]*+\])|(?P<attributes>=>\s*+\{[^}]*+\})'
    rb'|(?P<symbol>=>|[-(){}\[\]|~%%*:;"])' % _TERM
)
_DIALECT_1_TOKEN = re.compile(
    rb"(?P<word>\*?(?:%b|\$?%b)\*?)|%b" % (_DIALECT_1_NUMBER.pattern, _TERM, _SHARED_TOKENS), re.DOTALL
)
_TOKEN = re.compile(
    rb"(?P<wildcard>w'(?:[^'\\]++|\\.)++')|(?P<missing>(?i:ismissing)\s*+\(\s*+@%b\s*+\))|(?P<word>\*?(?:%b|\$?%b)\*?)"
    rb"|(?P<comparison>@%b\s*+(?:[<>=!]=|[<>])[-+\s]*+(?:\$%b|(?:[eE][-+]|\.?\w)++))|(?P<empty>'')|%b"
    % (_TERM, _NUMBER, _TERM, _TERM, _TERM, _SHARED_TOKENS),
    re.DOTALL,
)
_FIELD_NAME = re.compile(rb"@(%b)\s*+" % _TERM)
_LIST_ITEM = re.compile(rb"((?:[-+(]\s*+)++[^\s,(]*+|[^\s,(]++)")
_BOUND_PREFIXES = b"(-+ \t\n"
_OPERAND_ENDS = (b")", b"|", b"", b"=>")
_DIALECT_1_SCOPE_ENDS = {b"-": (b"-", b"~", b'"'), b"~": (b"~",)}
_TRUTH_VALUES = {b"true": b"true", b"1": b"true", b"false": b"false", b"0": b"false"}
_ATTRIBUTES = frozenset(b"weight slop inorder phonetic".split())
_VECTOR_ATTRIBUTES = _ATTRIBUTES.union(
    b"yield_distance_as ef_runtime epsilon hybrid_policy batch_size shard_k_ratio search_window_size "
    b"use_search_history search_buffer_capacity".split()
)


def parse_query(
    text: bytes, dialect: int, params: Mapping[bytes, bytes], stop_words: frozenset[bytes] = DEFAULT_STOP_WORDS
) -> Clause:
    """Parse the search query `text` into a syntax tree, substituting the values of `params`.

    `stop_words` matter only in dialect 1, where they end a sequence of words that forms one operand.

    Raises: CommandError if it is malformed, or exceeds a limit.
    """
    if len(text) > QUERY_BYTES_MAX:
        raise CommandError(f"ERR The query is longer than {QUERY_BYTES_MAX} bytes. Pass long values with PARAMS")
    return _QueryParser(text, dialect, params, stop_words).parse()


def unescape(text: bytes) -> bytes:
    """Return a part of a query without the backslashes before punctuation and spaces. Other backslashes are kept."""
    return b"".join(_ESCAPE.split(text)) if b"\\" in text else text


def _combine(operator: str, operands: list[Clause], fields: tuple[bytes, ...] | None) -> Clause:
    """Return the INTERSECT or UNION of `operands`, or the operand itself if there is only one."""
    return operands[0] if len(operands) == 1 else Combination(operator, operands, fields=fields)


def parse_range(field: bytes, low: bytes, high: bytes) -> RangeClause:
    """Return the range with the bounds `low` and `high`, each of which is excluded if it starts with `(`."""
    bounds = []
    for name, text in (("lower", low), ("upper", high)):
        number = parse_double(text.removeprefix(b"("))
        if number is None or number != number:
            raise CommandError(f"Bad {name} range: {show(text)}")
        bounds.append(number)
    return RangeClause(field, bounds[0], bounds[1], low.startswith(b"("), high.startswith(b"("))


def parse_circle(field: bytes, items: list[bytes]) -> GeoClause:
    """Parse `items` (longitude, latitude, radius and unit) into a geo filter on `field`.

    Raises: CommandError if an item is invalid.
    """
    longitude, latitude, radius = map(parse_double, items[:3])
    if items[3].lower() not in UNITS_M:
        raise CommandError("Invalid GeoFilter unit")
    if longitude is None or latitude is None or not (abs(longitude) <= 180 and abs(latitude) <= 90):
        raise CommandError("Invalid GeoFilter lat/lon")
    if radius is None or not radius > 0:
        raise CommandError("Invalid GeoFilter radius")
    return GeoClause(field, longitude, latitude, radius, items[3].lower())


class _QueryParser:
    """A recursive-descent parser for one query. `_kind` and `_token` describe the next token, and are empty at the end."""

    def __init__(self, text: bytes, dialect: int, params: Mapping[bytes, bytes], stop_words: frozenset[bytes]) -> None:
        """Create a parser for the search query `text` in the given `dialect`. `params` holds the values of PARAMS."""
        self._tokens = (_DIALECT_1_TOKEN if dialect == 1 else _TOKEN).finditer(text)
        self._text = text
        self._dialect = dialect
        self._params = params
        self._stop_words = stop_words
        self._kind = ""
        self._token = b""
        self._offset = 0
        self._near = b""
        self._depth = self._operand_count = self._resolved_bytes = self._resolved_escapes = 0
        self._advance()

    def _advance(self) -> bytes:
        """Consume the next token and return it. Punctuation without a meaning only separates tokens."""
        token = self._token
        if (match := next(self._tokens, None)) is None:
            self._kind = ""
            self._token = b""
        else:
            self._kind = match.lastgroup or ""
            self._token = match[0]
            self._offset = match.start()
            if self._kind in ("word", "field"):
                self._near = self._token
        return token

    def _fail(self) -> CommandError:
        """Return, without raising it, the CommandError for a syntax error at the query's next token."""
        return CommandError(f"Syntax error at offset {self._offset} near {show(self._near.lstrip(b'@'))}")

    def _accept(self, symbol: bytes) -> bool:
        """Consume the next token if it is `symbol`, and return whether it is."""
        is_next = self._token == symbol
        if is_next:
            self._advance()
        return is_next

    def _expect(self, symbol: bytes) -> None:
        """Consume `symbol`. Raises: CommandError if something else is next."""
        if not self._accept(symbol):
            raise self._fail()

    def _resolve(self, token: bytes) -> bytes:
        """Return the value of `token` without escapes: a parameter's if it starts with `$`, and otherwise its own text."""
        return unescape(self._get_parameter(token) if token.startswith(b"$") else token)

    def _get_parameter(self, token: bytes, is_vector: bool = False) -> bytes:
        """Return the value that PARAMS gives to `token`, a parameter reference such as `$name`.

        Raises: CommandError if there is no such parameter, or the parameters that the query uses are too large in total.
        """
        if self._dialect == 1:
            raise self._fail()
        if token[1:] not in self._params:
            raise CommandError(f"No such parameter `{show(token[1:])}`")
        value = self._params[token[1:]]
        if not is_vector:
            self._resolved_bytes += len(value)
            self._resolved_escapes += value.count(b"\\", 0, PARAMETER_BYTES_MAX)
        if self._resolved_bytes > PARAMETER_BYTES_MAX or self._resolved_escapes > PARAMETER_ESCAPES_MAX:
            raise CommandError(
                f"ERR The parameters that the query uses, other than vectors, exceed {PARAMETER_BYTES_MAX} bytes or "
                f"{PARAMETER_ESCAPES_MAX} backslashes"
            )
        return value

    def _count_operands(self, count: int = 1) -> None:
        """Add `count` to the number of operands parsed so far. Raises CommandError if the query has too many."""
        self._operand_count += count
        if self._operand_count > OPERANDS_MAX:
            raise CommandError(f"ERR The query has more than {OPERANDS_MAX} operands. Split it into several")

    def parse(self) -> Clause:
        """Parse the whole query."""
        clause = self._parse_group(None) if self._token else Combination("UNION", [])
        if self._token == b"=>" and self._dialect > 1:
            self._advance()
            clause = self._read_attributes(self._parse_nearest(clause))
        if self._token:
            raise self._fail()
        return clause

    def _parse_group(self, fields: tuple[bytes, ...] | None) -> Clause:
        """Parse a whole query or a parenthesized subquery, and return its syntax tree."""
        return self._parse_intersection(fields) if self._dialect == 1 else self._parse_union(fields)

    def _parse_union(self, fields: tuple[bytes, ...] | None) -> Clause:
        """Parse one or more alternatives, such as `a | b`, and return their syntax tree."""
        parse = self._parse_operand if self._dialect == 1 else self._parse_intersection
        operands = [parse(fields)]
        while self._token == b"|":
            self._advance()
            operands.append(parse(fields))
        return _combine("UNION", operands, fields)

    def _parse_intersection(self, fields: tuple[bytes, ...] | None, ends: tuple[bytes, ...] = ()) -> Clause:
        """Parse consecutive operands that must all match, such as `a b`, and return their syntax tree.

        Parsing stops at the end of the enclosing group, or at a symbol or phrase that starts with one of `ends`.
        """
        parse = self._parse_union if self._dialect == 1 else self._parse_operand
        operands = [parse(fields)]
        while self._token not in _OPERAND_ENDS and not (ends and self._kind != "word" and self._token.startswith(ends)):
            if type(operands[-1]) is Everything:
                raise self._fail()
            operands.append(parse(fields))
        return _combine("INTERSECT", operands, fields)

    def _parse_operand(self, fields: tuple[bytes, ...] | None) -> Clause:
        """Parse one operand of an intersection, with its attributes."""
        self._count_operands()
        self._depth += 1
        if self._depth > NESTING_MAX:
            raise CommandError(f"ERR The query is nested more than {NESTING_MAX} levels deep")
        clause = self._parse_term(fields) or self._parse_operator(fields)
        self._depth -= 1
        return self._read_attributes(clause) if self._kind == "attributes" else clause

    def _parse_term(self, fields: tuple[bytes, ...] | None) -> Clause | None:
        """Parse an operand that starts with a field, a word or a phrase. Return None if it starts with another token."""
        kind = self._kind
        if kind == "field":
            return self._parse_field_clause(fields)
        if kind == "word" and self._dialect == 1 and self._is_plain_word_next():
            return self._parse_run(fields)
        if kind == "empty" or (kind == "phrase" and self._token.strip(b"*") == self._token):
            return self._parse_phrase(fields)
        if kind in ("word", "wildcard", "phrase"):
            clause = self._parse_word()
            clause.fields = fields
            return clause
        if kind == "comparison" and fields is None:
            return self._parse_comparison()
        if kind == "missing":
            return MissingClause(self._take_field_name()[0])
        return None

    def _parse_operator(self, fields: tuple[bytes, ...] | None) -> Clause:
        """Parse an operand that starts with `%`, `(`, `-`, `~` or `*`. Raises: CommandError at any other token."""
        token = self._token
        if token == b"%":
            return self._parse_fuzzy(fields)
        if self._accept(b"("):
            clause = self._parse_group(fields)
            self._expect(b")")
            if type(clause) is Everything and self._token not in _OPERAND_ENDS:
                return Combination("INTERSECT", [clause])
            return clause
        if token in (b"-", b"~"):
            self._advance()
            if self._dialect == 1:
                operand = self._parse_intersection(fields, _DIALECT_1_SCOPE_ENDS[token])
            else:
                operand = self._parse_operand(fields)
            return Combination("NOT" if token == b"-" else "OPTIONAL", [operand], fields=fields)
        if fields is None and (self._dialect > 1 or self._depth == 1) and self._accept(b"*"):
            return Everything()
        raise self._fail()

    def _is_plain_word_next(self) -> bool:
        """Return whether the next token is a word, but neither a pattern nor a stop word."""
        token = self._token
        return (
            self._kind == "word"
            and (b"*" not in token or b"*" not in _ESCAPE.sub(b"", token))
            and fold_case(token) not in self._stop_words
        )

    def _parse_run(self, fields: tuple[bytes, ...] | None) -> Clause:
        """Parse consecutive plain words into one intersection, because dialect 1 treats them as a single operand.

        A number ends the sequence, unless it is the first or second word.
        """
        words: list[Clause] = [Word(self._resolve(self._advance()), fields=fields)]
        while self._is_plain_word_next() and (len(words) == 1 or not _DIALECT_1_NUMBER.fullmatch(self._token)):
            self._count_operands()
            words.append(Word(self._resolve(self._advance()), fields=fields))
        return _combine("INTERSECT", words, fields)

    def _parse_word(self) -> Word | Pattern:
        """Parse a wildcard pattern, or a word or quoted text, which may have a `*` at either end."""
        kind = self._kind
        if kind == "word" and b"*" not in self._token:
            return Word(self._resolve(self._advance()))
        if kind != "word" and (self._dialect == 1 or kind not in ("wildcard", "phrase", "empty")):
            raise self._fail()
        token = self._advance()
        if kind == "wildcard":
            return Pattern("WILDCARD", self._get_parameter(token[2:-1]) if token.startswith(b"w'$") else token[2:-1])
        is_suffix = token.startswith(b"*")
        stem = token.removeprefix(b"*")
        is_prefix = stem.endswith(b"*") and (len(stem) - len(stem[:-1].rstrip(b"\\"))) % 2 == 1
        stem = stem[:-1] if is_prefix else stem
        text = self._resolve(stem) if kind == "word" else unescape(stem[1:-1])
        if is_suffix:
            return Pattern("INFIX" if is_prefix else "SUFFIX", text)
        return Pattern("PREFIX", text) if is_prefix else Word(text)

    def _parse_phrase(self, fields: tuple[bytes, ...] | None) -> Phrase:
        """Parse an exact phrase in quotes, and return it as a clause that searches `fields`."""
        words = split_words(self._advance()[1:-1])
        self._count_operands(len(words))
        return Phrase(words, fields=fields)

    def _parse_fuzzy(self, fields: tuple[bytes, ...] | None) -> Pattern:
        """Parse a word between one to three percent signs."""
        distance = 0
        while distance < FUZZY_DISTANCE_MAX and self._accept(b"%"):
            distance += 1
        if type(word := self._parse_word()) is not Word:
            raise self._fail()
        for _ in range(distance):
            self._expect(b"%")
        return Pattern("FUZZY", word.text, distance, fields=fields)

    def _parse_field_clause(self, outer: tuple[bytes, ...] | None) -> Clause:
        """Parse a clause that starts with `@field:`, followed by tags, a range or text.

        `outer` holds the fields of an enclosing clause, if any. Text is searched only in the fields that both name.
        """
        if outer is not None and self._dialect > 1:
            raise self._fail()
        names = [unescape(self._advance()[1:])]
        while self._accept(b"|"):
            if self._kind not in ("word", "field") or len(names) == FIELD_LIST_MAX:
                raise self._fail()
            names.append(unescape(self._advance().removeprefix(b"@")))
        self._expect(b":")
        if len(names) == 1 and self._accept(b"{"):
            return TagClause(names[0], self._parse_tags())
        if len(names) == 1 and self._kind == "list":
            return self._parse_brackets(names[0])
        fields = tuple(name for name in names if outer is None or name in outer)
        return self._parse_union(fields) if self._dialect == 1 else self._parse_operand(fields)

    def _take_field_name(self) -> tuple[bytes, bytes]:
        """Consume a token that contains `@field`, and return the name and the rest of the token."""
        _, name, rest = _FIELD_NAME.split(self._advance(), 1)
        return unescape(name), rest

    def _parse_comparison(self) -> Clause:
        """Parse a numeric comparison such as `@field >= 1`, and return it as a range clause, which is negated for `!=`."""
        field, rest = self._take_field_name()
        item = rest.lstrip(b"<>=!")
        operator = rest.removesuffix(item)
        value = self._resolve_bound(item)
        bound = value if operator.endswith(b"=") else b"(" + value
        clause = parse_range(field, b"-inf" if b"<" in operator else bound, b"inf" if b">" in operator else bound)
        return Combination("NOT", [clause]) if operator == b"!=" else clause

    def _parse_tags(self) -> list[Word | Pattern]:
        """Parse the alternatives of a tag list, and its closing brace. Several words form one tag, with single spaces."""
        tags: list[Word | Pattern] = []
        while not tags or self._accept(b"|"):
            self._count_operands()
            words = [self._accept_tag_wildcard() or self._parse_word()]
            while self._kind in ("word", "phrase") and type(words[-1]) is Word:
                if self._token.startswith((b"-", b"+")) and self._token.endswith(b"*"):
                    raise self._fail()  # `{covid-19*}` lacks an escape, and would silently match nothing.
                self._count_operands()
                words.append(self._parse_word())
            words[-1].text = b" ".join([word.text for word in words])
            tags.append(words[-1])
        self._expect(b"}")
        return tags

    def _accept_tag_wildcard(self) -> Pattern | None:
        """Consume and return a wildcard pattern `w'...'` in a tag list of dialect 1. Return None if none is next.

        Dialect 1 has no token for such a pattern. Split into several words, it would match nothing.
        """
        match = _TOKEN.match(self._text, self._offset) if self._dialect == 1 and self._token == b"w" else None
        if match is None or match.lastgroup != "wildcard":
            return None
        if match[0].startswith(b"w'$"):
            raise self._fail()
        self._tokens = _DIALECT_1_TOKEN.finditer(self._text, match.end())
        self._advance()
        return Pattern("WILDCARD", match[0][2:-1])

    def _resolve_bound(self, item: bytes) -> bytes:
        """Return `item`, a number or range bound such as `(-$low`, with any parameter substituted and its signs combined."""
        digits = item.lstrip(_BOUND_PREFIXES)
        if digits.startswith(b"$"):
            item = item[: -len(digits)] + self._get_parameter(digits)
            digits = item.lstrip(_BOUND_PREFIXES)
        head = item.removesuffix(digits)
        if not head:
            return item
        exclusion = b"(" if b"(" in head else b""
        sign = b"-" if head.count(b"-") % 2 else b""
        return exclusion + sign + digits

    def _parse_brackets(self, field: bytes) -> Clause:
        """Parse the `[...]` after `@field:`, and return its clause: a numeric range, a geo radius or a VECTOR_RANGE."""
        items = _LIST_ITEM.split(self._token[1:-1], 5)[1::2]
        keyword = items[0].upper() if items else b""
        if keyword in (b"WITHIN", b"CONTAINS", b"INTERSECTS", b"DISJOINT"):
            raise refuse_feature("GEOSHAPE")
        clause: Clause
        if keyword == b"VECTOR_RANGE" and len(items) == 3 and items[2].startswith(b"$") and self._dialect > 1:
            radius = parse_double(self._resolve_bound(items[1]))
            if radius is None or not radius >= 0:
                raise CommandError(
                    f"Error parsing vector similarity query: invalid radius ({show(items[1])}) in a range query"
                )
            clause = VectorClause(field, items[2][1:], self._get_parameter(items[2], True), radius=radius)
        elif len(items) == 4:
            clause = parse_circle(field, list(map(self._resolve_bound, items)))
        elif len(items) == 2 or (len(items) == 1 and self._dialect > 1 and not keyword.startswith(b"(")):
            bounds = [self._resolve_bound(item) for item in items]
            for item, bound in zip(items, bounds, strict=True):
                if b"$" not in item and parse_double(bound.removeprefix(b"(")) is None:
                    raise self._fail()
            clause = parse_range(field, bounds[0], bounds[-1])
        else:
            raise self._fail()
        self._advance()
        return clause

    def _parse_nearest(self, filter_clause: Clause) -> VectorClause:
        """Parse `[KNN count @field $parameter ...]` into a vector search among the matches of `filter_clause`."""
        items = self._token[1:-1].split() if self._kind == "list" else []
        if len(items) < 4 or len(items) % 2 or items[0].upper() != b"KNN" or items[2][:1] + items[3][:1] != b"@$":
            raise self._fail()
        count = parse_int(self._resolve(items[1]))
        if count is None or count < 0:
            raise CommandError(f"Invalid numeric value ({show(self._resolve(items[1]))}) for the number of KNN results")
        clause = VectorClause(
            unescape(items[2][1:]), items[3][1:], self._get_parameter(items[3], True), filter_clause, count
        )
        for name, value in zip(items[4::2], items[5::2], strict=True):
            self._set_attribute(clause, b"yield_distance_as" if name.upper() == b"AS" else name.lower(), value)
        self._advance()
        return clause

    def _read_attributes(self, clause: Clause) -> Clause:
        """Parse any query attributes that come next, such as `=>{$weight: 2}`, set them on `clause`, and return `clause`."""
        while self._kind == "attributes":
            for item in filter(bytes.strip, self._token.partition(b"{")[2][:-1].split(b";")):
                name, colon, value = item.strip().partition(b":")
                if not (colon and name.startswith(b"$") and value.strip()):
                    raise self._fail()
                self._set_attribute(clause, name[1:].strip().lower(), value.strip())
            self._advance()
        return clause

    def _set_attribute(self, clause: Clause, name: bytes, token: bytes) -> None:
        """Set the query attribute `name` of `clause`, as in `=>{$weight: 2}`, to the value that `token` gives.

        Raises: CommandError if the clause does not support the attribute, or the value is invalid.
        """
        self._count_operands()
        value = token[1:-1] if self._dialect > 1 and token[:1] == token[-1:] == b'"' else self._resolve(token)
        if name in (b"inorder", b"phonetic"):
            value = _TRUTH_VALUES.get(value.lower(), value)
        if name not in (_VECTOR_ATTRIBUTES if type(clause) is VectorClause else _ATTRIBUTES):
            raise CommandError(f"Invalid attribute {show(name)}")
        if name == b"phonetic" and value != b"false":
            raise refuse_feature("PHONETIC")
        if name in (b"weight", b"epsilon"):
            is_valid = (number := parse_double(value)) is not None and 0 <= number < 1e100
        elif name in (b"slop", b"ef_runtime", b"batch_size"):
            is_valid = (count := parse_int(value)) is not None and count >= (-1 if name == b"slop" else 1)
        elif name == b"hybrid_policy":
            is_valid = value.upper() in (b"BATCHES", b"ADHOC_BF")
        else:
            is_valid = name != b"inorder" or value in _TRUTH_VALUES
        if not is_valid:
            raise CommandError(f"Invalid value ({show(value)}) for `{show(name)}`")
        if clause.attributes is None:
            clause.attributes = {}
        clause.attributes[name] = value


def list_distance_names(clause: Clause) -> list[bytes]:
    """Return the names under which the vector clauses of a query yield their distances."""
    if type(clause) is Combination:
        return [name for operand in clause.operands for name in list_distance_names(operand)]
    if type(clause) is not VectorClause:
        return []
    inner = [] if clause.filter is None else list_distance_names(clause.filter)
    return inner if clause.distance_name is None else [clause.distance_name, *inner]
