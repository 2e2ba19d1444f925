"""A syntax line ("SET key value [NX | XX] [EX seconds]") as a tree of arguments, which COMMAND DOCS describes.

The line is written as Redis's command pages write it:

    word            an argument; its name tells its type (`key`, `count`, `pattern` ...), see `_TYPES`
    WORD            a token: alone a flag of its own (pure-token), before an argument what introduces it
    [ ... ]         optional
    a | b           one of several; < ... > groups where no brackets do
    x [x ...]       one or more
    WORD x [WORD x ...]   one or more, each with its token (multiple_token)

The shapes (type, token, flags, nesting) are those of `src/commands/*.json`. Names of groups are made up here, since the
line has none.
"""

from __future__ import annotations

import re
from functools import lru_cache

from msgspec import Struct, field

_TOKEN_PATTERN = re.compile(r"\.\.\.|[\[\]<>|]|[^\s\[\]<>|]+")

_TYPES = {
    "key": "key",
    "newkey": "key",
    "source": "key",
    "destination": "key",
    "key1": "key",
    "keys": "key",
    "key2": "key",
    "pattern": "pattern",
    "seconds": "integer",
    "milliseconds": "integer",
    "unix-time-seconds": "unix-time",
    "unix-time-milliseconds": "unix-time",
    "float": "double",
    "destkey": "key",
    "sourcekey": "key",
    "dst": "key",
    "src": "key",
    "longitude": "double",
    "latitude": "double",
    "radius": "double",
    "width": "double",
    "height": "double",
    "score": "double",
    "weight": "integer",
    "maxage": "integer",
    "idle": "integer",
}
_INTEGER_NAMES = (
    "count cursor db destination-db index index1 index2 ttl frequency timeout protover client-id offset start end"
    " decrement len min-match-len numkeys numreplicas numlocal slot start-slot end-slot config-epoch port"
    " startslot endslot"
    " cluster-bus-port version replicationid-offset samples stop rank num-matches limit ms entries-read entries-added"
    " numids numranges num-vertices numfields integer idmp-duration idmp-maxsize ifdeq-digest ifdne-digest index size bits"
)
_SYMBOL_NAMES = {"=": "equal", "~": "approximately", "*": "auto-id", "$": "new-id"}
"""Tokens that are no words, and what they are called."""
_EMPTY = '""'
"""The empty string where something else may stand (MIGRATE)."""
_INTEGERS = frozenset(_INTEGER_NAMES.split())
_INTEGER_INCREMENTS = frozenset(("INCRBY", "HINCRBY"))
_BLOCKING_COMMANDS = ("BLPOP", "BRPOP", "BLMOVE", "BRPOPLPUSH", "BLMPOP", "BZPOPMIN", "BZPOPMAX", "BZMPOP")
"""Their timeouts are seconds with a fraction."""
_BY_SCORE = ("ZCOUNT", "ZRANGEBYSCORE", "ZREVRANGEBYSCORE", "ZREMRANGEBYSCORE")


class Argument(Struct):
    """One argument, or a group of them. `token` is the word that introduces it ("" for none)."""

    name: str
    type: str
    token: str = ""
    optional: bool = False
    multiple: bool = False
    multiple_token: bool = False
    arguments: list[Argument] = field(default_factory=list)

    @property
    def flags(self) -> list[str]:
        """As COMMAND DOCS lists them."""
        chosen = (("optional", self.optional), ("multiple", self.multiple), ("multiple_token", self.multiple_token))
        return [name for name, holds in chosen if holds]


@lru_cache(maxsize=1024)
def parse_syntax(syntax: str, words: int = 1) -> tuple[Argument, ...]:
    """The arguments in a syntax line, without its first `words` words. ValueError when brackets do not match."""
    pieces = _TOKEN_PATTERN.findall(syntax)[words:]
    parser = _SyntaxParser(pieces, syntax)
    return tuple(parser.parse_sequence(frozenset()))


class _SyntaxParser:
    def __init__(self, pieces: list[str], syntax: str) -> None:
        self._tokens = pieces
        self._position = 0
        self._syntax = syntax

    def _peek(self) -> str:
        return self._tokens[self._position] if self._position < len(self._tokens) else ""

    def _expect(self, expected: str) -> None:
        if self._peek() != expected:
            raise ValueError(f"{expected!r} expected at word {self._position} of {self._syntax!r}")
        self._position += 1

    def parse_sequence(self, ends: frozenset[str]) -> list[Argument]:
        """Arguments up to one of `ends`, which is left for the caller."""
        found: list[Argument] = []
        starts: list[int] = []
        while (piece := self._peek()) and piece not in ends:
            began = self._position
            if piece == "[":
                self._position += 1
                if found and self._parse_repetition(found, starts, began):
                    continue
                found.append(self._parse_optional())
            elif piece == "<":
                self._position += 1
                found.append(self._parse_choice(">"))
                self._expect(">")
            else:
                found.append(self._parse_argument(ends))
            starts.append(began)
        return found

    def _parse_optional(self) -> Argument:
        inner = self._parse_choice("]")
        self._expect("]")
        if inner.optional:
            inner = Argument(inner.name, "block", arguments=[inner])
        inner.optional = True
        return inner

    def _parse_choice(self, end: str) -> Argument:
        ends = frozenset((end, "|"))
        branches = [self.parse_sequence(ends)]
        while self._peek() == "|":
            self._position += 1
            branches.append(self.parse_sequence(ends))
        parts = [_make_block(branch) for branch in branches]
        if len(parts) == 1:
            return parts[0]
        return Argument(_make_group_name(parts), "oneof", arguments=parts)

    def _parse_argument(self, ends: frozenset[str]) -> Argument:
        word = self._peek()
        self._position += 1
        if word == _EMPTY:
            return Argument("empty-string", "pure-token")
        if not _is_token(word):
            return Argument(word, self._infer_type(word))
        following = self._peek()
        if following == "<":
            self._position += 1
            inner = self._parse_choice(">")
            self._expect(">")
        elif following and following not in ends and following not in "[]<>|" and not _is_token(following):
            inner = self._parse_argument(ends)
        else:
            return Argument(_SYMBOL_NAMES.get(word, word.lower()), "pure-token", token=word)
        if inner.token:
            inner = Argument(inner.name, "block", arguments=[inner])
        inner.token = word
        return inner

    def _parse_repetition(self, found: list[Argument], starts: list[int], began: int) -> bool:
        """Whether the bracket just opened says that what is before it may come again: "key value [key value ...]".

        It is marked then; if it is several arguments, they become one block. starts: where each argument began.
        """
        depth, at = 1, self._position
        while depth:
            if at >= len(self._tokens):
                raise ValueError(f"a bracket is not closed in {self._syntax!r}")
            depth += (self._tokens[at] == "[") - (self._tokens[at] == "]")
            at += 1
        inside = self._tokens[self._position : at - 1]
        first = began - len(inside) + 1
        if not inside or inside[-1] != "..." or inside[:-1] != self._tokens[max(0, first) : began]:
            return False
        again = sum(start >= first for start in starts)
        if again > 1:
            found[-again:] = [_make_block(found[-again:])]
            del starts[1 - again :]
        found[-1].multiple = True
        found[-1].multiple_token = bool(found[-1].token) and inside[0] == found[-1].token
        self._position = at
        return True

    def _infer_type(self, word: str) -> str:
        if word in ("start", "end") and self._syntax.startswith("X"):
            return "string"  # Ids of streams.
        if word == "min-idle-time" and self._syntax.startswith("XREADGROUP"):
            return "integer"  # A string elsewhere.
        command = self._syntax.partition(" ")[0]
        if word == "increment":
            return "integer" if command in _INTEGER_INCREMENTS else "double"
        if (word == "timeout" and command in _BLOCKING_COMMANDS) or (word in ("min", "max") and command in _BY_SCORE):
            return "double"
        return _TYPES.get(word) or ("integer" if word in _INTEGERS else "string")


def _is_token(word: str) -> bool:
    return word in _SYMBOL_NAMES or (word.upper() == word and any(letter.isalpha() for letter in word))


def _make_group_name(parts: list[Argument]) -> str:
    return "-or-".join(part.name for part in parts[:2])


def _make_block(arguments: list[Argument]) -> Argument:
    if len(arguments) == 1:
        return arguments[0]
    if not arguments:
        raise ValueError("an empty group")
    name = "-".join(argument.name for argument in arguments[:2])
    first, *others = arguments
    if first.token and not first.optional and first.type != "pure-token" and not any(other.token for other in others):
        # "LIMIT offset count": the token introduces them all.
        token, first.token = first.token, ""
        return Argument(name, "block", token, arguments=arguments)
    return Argument(name, "block", arguments=arguments)
