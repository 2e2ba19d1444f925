"""Generate documents, and queries on them from the grammar of each dialect. A few queries are damaged on purpose.

A query is a list of pieces. Where docs/search.md lists a difference from Redis Stack 7.4, the piece is a `Respelling`, which
also has a spelling that avoids the difference.
"""

import re
import struct
from collections.abc import Collection
from dataclasses import dataclass
from enum import Enum
from functools import partial
from random import Random


class Difference(Enum):
    """A difference from the reference. Its value is the part of docs/search.md that names it."""

    SCOPE = "`-x y*`"
    LONG_UNION = "`x|y|z @f:w`"
    TAG_UNION = "`@t:{x}|y`"
    NUMBER = "`-5x`"
    LETTER_CASE = "Letter case"
    PHRASE = "Phrases are split"
    TAG_WORDS = "tags of several words"
    LENIENCE = "Some queries that Redis Stack refuses"
    PARAMETER = "some parameters"
    KNN_FILTER = "filtered KNN"
    LAST_DOCUMENT = "`-@f:x y`"
    NEGATED_STEMS = "Negated words are stemmed"
    NOSTEM = "NOSTEM fields"
    PATTERN_STEMS = "never stems"
    SIGMA = "either sigma"
    SNOWBALL = "newer Snowball"
    WILDCARD = "`?` in tags"
    FUZZY = "`%%%x%%%`"
    REPEATED_WORD = '`"x x"`'
    ESCAPE = "escapes in phrases and patterns"
    PROXIMITY = "slop and order"
    PHRASE_FIELD = '`@f:"x y"`'
    NO_FIELD = "`@unknown:(-x -y)`"
    NEGATED_RANGE = "negated VECTOR_RANGE"
    EMPTY = '`""`'
    BRACES = "braces"
    NESTED_NEGATION = "`x (y -z|w)`"
    ATTRIBUTE = "invalid query attributes"
    DOUBLE_NEGATION = "`- -(x|~y)` beside GEO"
    LITERAL_STAR = "`*?` on a literal `*`"


@dataclass(frozen=True)
class Respelling:
    """A piece of a query that is `written` in one way, and as `avoiding` to avoid a `difference`.

    If the two are `equivalent`, hashslot must give the same answer for both.
    """

    difference: Difference
    written: Piece
    avoiding: Piece
    equivalent: bool = True


Piece = str | Respelling | list["Piece"]
Request = list[str | bytes | int]

DOCUMENT_COUNT, _DEPTH = 48, 2
_SCHEMA = """
    a TEXT b TEXT WEIGHT 2 INDEXEMPTY c-é TEXT NOSTEM INDEXMISSING g TAG INDEXEMPTY INDEXMISSING h TAG CASESENSITIVE
    n NUMERIC INDEXMISSING m NUMERIC SORTABLE l GEO v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2
"""
_COMMON_WORDS = ["red", "Blue", "shoe", "shoes", "run", "running"]
_RARE_WORDS = [
    "café", "cafe", "grüner", "οδόστρωμα", "οδός", "東京", "ёлка", "x", "a_b", "info", "5", "42", "1.5", "-5", "5x", "1e3",
    r"tea\-leaf", r"John\ Doe", r"u\@x\.io", r"1\.5", r"\-5", r"c\\d", r"x\*", r"q\"t", r"e\f",
]  # fmt: skip
_STOP_WORDS = ["the", "as", "Of"]
_TAGS = [
    "red", "Red", "blue", "café", "東京", "the", "5", "1.5", "-5", "a-b", "abc:1", "x:99-##", "u@x.io", "x*", "{y}", "a|b",
    "it's", "$p", "new york", "New York", "state of the art", r"C:\temp", 'q"t',
]  # fmt: skip
_NUMBERS = ["-5", "-1.5", "0", "0.5", "1", "2", "5", "42", "1e3"]
_PLACES = ["13.4,52.5", "2.35,48.85", "-74,40.7", "0,0", "179.9,-16.8"]


def list_setup_requests(seed: int) -> list[Request]:
    """Return the requests that create the indexes and their documents, whose keys are their numbers.

    Queries use `i`. The other indexes avoid differences: they lack stems, or end with a document that has every word.
    """
    rng = Random(seed)
    requests: list[Request] = []
    for name, schema in (("i", _SCHEMA), ("unstemmed", _SCHEMA.replace("TEXT", "TEXT NOSTEM"))):
        requests.append(["FT.CREATE", name, "FILTER", "@generated==1", "SCHEMA", *schema.split()])
        requests.append(["FT.CREATE", name + "-padded", "SCHEMA", *schema.split()])
    words = _COMMON_WORDS * 5 + _RARE_WORDS + _STOP_WORDS
    for number in range(DOCUMENT_COUNT):
        fields: dict[str, str | bytes] = {
            **{name: " ".join(rng.choices(words, k=rng.randrange(7))) for name in ("a", "b", "c-é")},
            **{name: ",".join(rng.choices(_TAGS, k=rng.randrange(6))) for name in "gh"},
            **{name: rng.choice(_NUMBERS) for name in "nm"},
            "l": rng.choice(_PLACES),
            "v": struct.pack("<2f", rng.random(), rng.random()),
        }
        requests.append(
            ["HSET", number, "generated", 1, *[x for pair in fields.items() if rng.random() < 0.9 for x in pair]]
        )
    text = " ".join(words)
    return [*requests, ["HSET", DOCUMENT_COUNT, "generated", 0, "a", text, "b", text, "c-é", text]]


def _spell(piece: Piece, avoided: Collection[Difference] = (), only_meaning: bool = False) -> str:
    while isinstance(piece, Respelling):
        is_avoided = piece.difference in avoided and not (only_meaning and piece.equivalent)
        piece = piece.avoiding if is_avoided else piece.written
    return piece if isinstance(piece, str) else "".join([_spell(each, avoided, only_meaning) for each in piece])


def _replace_if(condition: object, difference: Difference, written: Piece, other: Piece) -> Piece:
    """Return `written`, which on this `condition` avoids `difference` only by giving way to something `other`."""
    return Respelling(difference, written, other, equivalent=False) if condition else written


def _escape(text: str) -> str:
    return re.sub(r"(\W)", r"\\\1", text)


class Query:
    """A random query with its options."""

    def __init__(self, rng: Random) -> None:
        self._rng, self._pick = rng, rng.choice
        self.dialect = rng.choice((1, 1, 1, 2, 2, 3, 4))
        self._is_modern = self.dialect > 1 or self._chance(0.03)
        self._params: dict[str, Piece | bytes] = {}
        self._options: list[Piece] = []
        self._index: list[Piece] = ["i", ""]
        self._has_text_field = self._has_negation = False
        self._unknown_fields: list[list[Piece]] = []
        """The operands so far whose field is not TEXT. In dialect 1, that field also applies to what follows a `|`."""
        self._text = self._make_query()
        if self._chance(0.2):
            self._options.append(self._make_option())

    def make_request(self, avoided: Collection[Difference] = (), only_meaning: bool = False) -> Request:
        """Return the FT.SEARCH request that avoids these differences. With `only_meaning`, skip equivalent spellings."""
        spell = partial(_spell, avoided=avoided, only_meaning=only_meaning)
        request: Request = ["FT.SEARCH", spell(self._index), spell(self._text), *spell(self._options).split()]
        if self._params:
            request += ["PARAMS", 2 * len(self._params)]
        for name, value in self._params.items():
            request += [name, value if isinstance(value, bytes) else spell(value)]
        return [*request, "DIALECT", self.dialect, "NOCONTENT", "LIMIT", 0, 100]

    def _chance(self, probability: float) -> bool:
        return self._rng.random() < probability

    def _add_parameter(self, value: Piece | bytes) -> str:
        self._params[name := f"p{len(self._params)}"] = value
        return "$" + name

    def _maybe_parameter(self, value: Piece) -> Piece:
        if not (self._is_modern and self._chance(0.15)):
            return value
        if _spell(value).lower() == r"e\f":  # In the query itself, it would be two words.
            return self._add_parameter(value)
        return Respelling(Difference.PARAMETER, self._add_parameter(value), value)

    def _allow_verbatim(self, difference: Difference) -> None:
        self._options.append(Respelling(difference, "", " VERBATIM", equivalent=False))

    def _allow_unstemmed_index(self) -> None:
        self._index[0] = Respelling(Difference.PATTERN_STEMS, "i", "unstemmed", equivalent=False)
        self._allow_verbatim(Difference.PATTERN_STEMS)

    def _add_vector(self) -> str:
        return self._add_parameter(struct.pack("<2f", self._rng.random(), self._rng.random()))

    def _parenthesize(self, difference: Difference, piece: Piece) -> Piece:
        return Respelling(difference, piece, ["(", piece, ")"])

    def _make_option(self) -> Piece:
        draw = self._rng.random()
        if draw < 0.3:
            option = self._pick((" SLOP 0", " SLOP 2", " INORDER", " SLOP 1 INORDER"))
            return Respelling(Difference.PROXIMITY, option, "", equivalent=False)
        if draw < 0.4:
            return Respelling(Difference.SNOWBALL, " LANGUAGE german", " LANGUAGE spanish", equivalent=False)
        if draw < 0.65:
            option = self._pick((" INFIELDS 1 a", " INFIELDS 2 b c-é"))
            text = _spell(self._text)
            piece = _replace_if(re.search(r"@[^:]+:[ (~-]*[@(]", text), Difference.NO_FIELD, option, "")
            return _replace_if(re.search('"|slop', text), Difference.PHRASE_FIELD, piece, "")
        option = self._pick((" VERBATIM", " NOSTOPWORDS", " INKEYS 6 1 2 3 5 8 13"))
        # INKEYS nests the query in an intersection.
        return _replace_if("INKEYS" in option and self._has_negation, Difference.NESTED_NEGATION, option, "")

    def _make_query(self) -> Piece:
        if self._chance(0.02):  # Slop and order must agree for distinct words without stems, so they cannot be avoided.
            self._allow_verbatim(Difference.PROXIMITY)
            words = " ".join(self._rng.sample(("red", "Blue", "shoe", "run", "café"), self._pick((2, 2, 3))))
            return f"({words})=>{{$slop: {self._rng.randrange(4)}; $inorder: {self._pick(('true', 'false'))}}}"
        text = [self._pick(("*", " * "))] if self._chance(0.02) else self._make_expression(_DEPTH, is_text=False)
        if self._chance(0.04):
            symbol = self._pick([*'()[]{|%:;"', "=>", "@a"])
            position = self._rng.randint(0, len(text))
            damage = _replace_if(symbol == "|", Difference.LONG_UNION, f" {symbol} ", " ")
            # The reference lets an escaped quote end a phrase that nothing else ends.
            damage = _replace_if(symbol == '"' and r"\"" in _spell(text[position:]), Difference.ESCAPE, damage, " ")
            is_field_list = symbol == "@a" and re.match(r" ?\| ?@", _spell(text[position:]))  # As in `@a|@b:x`.
            text.insert(position, _replace_if(is_field_list, Difference.LENIENCE, damage, " "))
        if not (self._is_modern and self._chance(0.08)):
            return text
        count = self._maybe_parameter(self._pick(("0", "1", "3", "10")))
        end = self._pick(("]", " AS d]", "]=>{$yield_distance_as: d}"))
        self._allow_verbatim(Difference.KNN_FILTER)
        prefilter = self._parenthesize(Difference.LENIENCE, text) if self._chance(0.2) else ["(", text, ")"]
        return [prefilter, self._pick(("=>[KNN ", " => [ knn ")), count, " @v ", self._add_vector(), end]

    def _make_expression(self, depth: int, is_text: bool) -> list[Piece]:
        pieces, bars = [self._make_operand(depth, is_text)], 0
        for _ in range(self._pick((0, 0, 1, 1, 1, 2, 3))):
            separator = self._pick((" ", " ", " ", "|", " | ") if self._chance(0.9) else [*",<>&/!#^?\t\n", ". ", " = "])
            bars += "|" in separator
            if self.dialect > 1 and "|" in separator and bars > 1:
                pieces = [self._parenthesize(Difference.LONG_UNION, pieces)]
            earlier = self._unknown_fields.copy()
            pieces += [separator, self._make_operand(depth, is_text)]
            has_group = "|" in separator and re.search(r"\(.*[-~@]", _spell(pieces[-1]), re.DOTALL)
            for scoped in earlier:
                scoped[1] = _replace_if(has_group, Difference.NO_FIELD, scoped[1], "a|b")
        return pieces

    def _make_operand(self, depth: int, is_text: bool) -> Piece:
        draw = self._rng.random()
        if draw < 0.11:
            self._allow_verbatim(Difference.NEGATED_STEMS)
            self._has_negation = True
            self._index[1] = Respelling(Difference.LAST_DOCUMENT, "", "-padded", equivalent=False)
            operand = self._make_operand(depth, is_text)
            minus: Piece = "-"
            if re.match(r"[\d-]|inf", _spell(operand), re.IGNORECASE):
                minus = Respelling(Difference.NUMBER, "-", "- ") if _spell(operand) in ("5x", "info") else "- "
            negation = [_replace_if(depth < _DEPTH, Difference.NESTED_NEGATION, minus, ""), operand]
            if isinstance(operand, list) and operand[0] == "-" and {"|", "~"} <= set(_spell(operand)):
                return Respelling(Difference.DOUBLE_NEGATION, negation, operand[1])
            return negation
        if draw < 0.14:
            return ["~", self._make_operand(depth, is_text)]
        if draw < 0.29 and not is_text:
            with_stop_word = Respelling(Difference.LENIENCE, "b | a", "a | b")
            choices: list[Piece] = [*"aaaabbbg", r"c\-é", "a|b", with_stop_word, "a|none", "none"]
            if (names := self._pick(choices)) == r"c\-é":
                self._allow_verbatim(Difference.NOSTEM)
            may_be_empty = names in ("g", "none") or self.dialect == 1
            self._has_text_field = True
            operand = self._make_operand(depth, self.dialect > 1)
            names = _replace_if(may_be_empty and re.search("[-~@]", _spell(operand)), Difference.NO_FIELD, names, "a|b")
            scoped = ["@", names, self._pick((":", ":", ": ", " :")), operand]
            if self.dialect == 1 and names in ("g", "none"):
                self._unknown_fields.append(scoped)
            return scoped
        piece: Piece
        if draw < 0.42 and depth:
            outside = self._unknown_fields.copy()
            piece = ["(", self._make_expression(depth - 1, is_text), ")"]
            self._unknown_fields = outside
        elif draw < 0.65 and (not is_text or self._chance(0.02)):
            piece = _replace_if(is_text, Difference.LENIENCE, self._make_filter(), "red")
        else:
            piece = self._make_text()
        if not self._chance(0.15 if draw < 0.42 else 0.03):
            return piece
        has_stop_word = re.search(rf"\b({'|'.join(_STOP_WORDS)})\)*$", _spell(piece))
        return [piece, _replace_if(has_stop_word, Difference.ATTRIBUTE, self._make_attributes(), "")]

    def _make_attributes(self) -> Piece:
        values = {"weight": ("0.5", "2", "1e1"), "slop": ("0", "1", "3"), "inorder": ("true", "FALSE", "1")}
        values |= {"phonetic": ("false",)} if self._chance(0.9) else {"weight": ("-1", "x"), "none": ("1",)}
        pieces: list[Piece] = []
        for name in self._rng.sample(list(values), self._pick((0, 1, 1, 1, 2))):
            piece: Piece = [f"${name}", self._pick((":", ": ")), self._maybe_parameter(self._pick(values[name]))]
            if name == "phonetic":
                piece = Respelling(Difference.LENIENCE, piece, "$weight:1")
            pieces += [_replace_if(name in ("slop", "inorder"), Difference.PROXIMITY, piece, "$weight:1"), "; "]
        return [self._pick(("=>{", " => { ")), pieces[: self._pick((-1, None))], "}"]

    def _pick_word(self) -> str:
        return self._pick(_COMMON_WORDS if self._chance(0.6) else _RARE_WORDS)

    def _vary_case(self, text: str) -> Piece:
        if self._chance(0.9):
            return text
        return Respelling(Difference.LETTER_CASE, text.upper(), text if text == "1e3" else text.encode().upper().decode())

    def _make_text(self) -> Piece:
        draw, word = self._rng.random(), self._pick_word()
        piece: Piece
        if draw < 0.05:
            piece = self._maybe_parameter(self._pick(_STOP_WORDS))
        elif draw < 0.18:
            return self._make_phrase()
        elif draw < 0.36:
            piece = self._make_pattern(re.sub(r"\\(\W)", r"\1", word), is_tag=False)
        elif draw < 0.42:
            distance = self._pick((1, 1, 2, 3))
            marks = _replace_if(distance > 1, Difference.FUZZY, "%" * distance, "%")
            piece = [marks, self._maybe_parameter(self._vary_case(word)), marks]
            self._allow_unstemmed_index()
        else:
            piece = self._maybe_parameter(self._vary_case(word))
        is_pattern = 0.18 <= draw < 0.42
        piece = _replace_if(is_pattern and "Σ" in word.upper(), Difference.SIGMA, piece, "οδό*")
        is_plain = _spell(piece)[0].isalpha() and not is_pattern
        return piece if self.dialect == 1 or is_plain else self._parenthesize(Difference.SCOPE, piece)

    def _make_phrase(self) -> Piece:
        if self._is_modern and self._chance(0.06):
            return Respelling(Difference.EMPTY, self._pick(('""', "''")), "x", equivalent=False)
        pieces: list[Piece] = []
        last = ""
        for _ in range(self._pick((1, 2, 2, 2, 3))):
            word = self._pick_word()
            indexed = {"1.5": "1 5", "-5": "5", r"e\f": "ef"}.get(word, word)
            piece = self._vary_case(word) if indexed == word else Respelling(Difference.PHRASE, word, indexed)
            piece = _replace_if("\\" in indexed and self.dialect > 1, Difference.ESCAPE, piece, f"w{len(pieces)}")
            pieces.append(_replace_if(indexed == last, Difference.REPEATED_WORD, piece, f"w{len(pieces)}"))
            last = indexed.split()[-1] if indexed != word else word
            separator = " " if self._chance(0.85) else self._pick((", ", "-", " the ", ": ", " $"))
            pieces.append(Respelling(Difference.PHRASE, separator, " "))
        return ['"', pieces[0], _replace_if(self._has_text_field, Difference.PHRASE_FIELD, pieces[1:-1], ""), '"']

    def _make_pattern(self, value: str, is_tag: bool) -> Piece:
        if self._is_modern and self._chance(0.3):
            pieces: list[Piece] = []
            for letter in value:
                draw, literal = self._rng.random(), "\\" * (letter in "\\'*$") + letter
                if draw < 0.2:
                    pieces.append(_replace_if(is_tag, Difference.WILDCARD, "?", "*"))
                else:
                    pieces.append("*" if draw < 0.3 else _replace_if(letter in "\\*", Difference.ESCAPE, literal, "*"))
            if not is_tag:
                self._allow_unstemmed_index()
                if self.dialect > 1 and pieces[-2:] == ["*", "?"]:
                    pieces[-2:] = [Respelling(Difference.LITERAL_STAR, "*?", "?*")]
            wildcard = ["w'", self._maybe_parameter(pieces), "'"]
            # Dialect 1 reads this as words, and only hashslot accepts `*` as one of them.
            has_lone_star = self.dialect == 1 and not is_tag and re.search(r"\W\*\W", _spell(wildcard))
            return _replace_if(has_lone_star, Difference.LENIENCE, wildcard, "red")
        size = self._rng.randint(1, 5)
        before, part, after = self._pick(
            (("", value[:size], "*"), ("*", value[-size:], ""), ("*", value[1:4] or value, "*"))
        )
        if before and not is_tag:
            self._allow_unstemmed_index()
        is_quoted = self._is_modern and self._chance(0.2)
        piece = self._quote(part) if is_quoted else self._maybe_parameter(self._vary_case(_escape(part)))
        return [before, _replace_if("\\" in part, Difference.ESCAPE, piece, "ue"), after]

    def _quote(self, text: str) -> str:
        return '"' + (_escape(text) if '"' in text or text.endswith("\\") or self._chance(0.2) else text) + '"'

    def _make_tag(self) -> Piece:
        draw, tag = self._rng.random(), self._pick(_TAGS)
        if draw < 0.2:
            pattern = self._make_pattern(tag, is_tag=True)
            return _replace_if(self.dialect == 1 and "w'" in _spell(pattern), Difference.TAG_WORDS, pattern, "red")
        if draw < 0.35 and self._is_modern:
            return Respelling(Difference.EMPTY, '""', "red", equivalent=False) if self._chance(0.1) else self._quote(tag)
        if draw < 0.5 and self._is_modern:
            return self._add_parameter(self._pick((tag, _escape(tag))))
        if draw > 0.6 and re.search("[ ']", tag):
            return Respelling(Difference.TAG_WORDS, tag, _escape(tag.replace("'", " ")))
        if draw > 0.9:
            return _replace_if('"' in tag, Difference.ESCAPE, tag, _escape(tag))
        return self._vary_case(_escape(tag))

    def _make_number(self) -> Piece:
        if self._chance(0.03):
            return Respelling(Difference.NUMBER, ".5", "0.5")
        number = self._pick([*_NUMBERS, "-inf", "+inf", "inf", "+2", "5E-1"])
        if self._is_modern and self._chance(0.2):
            sign = self._pick(("", "", "-", "+"))
            value = -float(number) if sign == "-" else float(number)
            return Respelling(Difference.PARAMETER, sign + self._add_parameter(number), str(value))
        return number

    def _make_filter(self) -> Piece:
        draw = self._rng.random() * (1 if self._is_modern else 0.75)
        if draw < 0.45:
            tags = [x for _ in range(self._pick((1, 1, 2, 3))) for x in (self._make_tag(), self._pick(("|", " | ")))]
            end: Piece = "}"
            if self._chance(0.01):
                end = _replace_if(self.dialect == 1, Difference.BRACES, self._pick(("", "}}")), end)
            piece: Piece = ["@", self._pick([*"gggghhha", "none"]), self._pick((":{", ":{ ")), tags[:-1], end]
            return self._parenthesize(Difference.TAG_UNION, piece) if self.dialect == 1 else piece
        field = "@" + self._pick([*"nnnnmmma", "none"])
        if draw < 0.68:
            low, high = ([self._pick(("", "", "", "(", "( ")), self._make_number()] for _ in range(2))
            return [field, ":[", low, "" if self._is_modern and self._chance(0.1) else [self._pick("  ,"), high], "]"]
        if draw < 0.75:
            items = self._pick(_PLACES).split(",")
            items += [self._pick(("1", "600", "1e3", "7000.5", "+inf")), self._pick(("km", "KM", "m", "mi", "ft"))]
            return ["@l:[", [[self._maybe_parameter(item), " "] for item in items], "]"]
        if draw < 0.87:
            space = self._pick(("", " "))
            return [field, space, self._pick(("<", "<=", ">", ">=", "==", "!=")), space, self._make_number()]
        if draw < 0.94:
            return [self._pick(("ismissing(@", "IsMissing ( @")), self._pick([*"gggnnna", r"c\-é"]), ")"]
        piece = ["@v:[VECTOR_RANGE ", self._maybe_parameter(self._pick(("0", "0.1", "0.4"))), " ", self._add_vector(), "]"]
        return _replace_if(self._has_negation, Difference.NEGATED_RANGE, piece, "@n>1")
