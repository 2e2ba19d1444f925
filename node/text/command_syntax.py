"""Parses a syntax line such as "SET key value [NX | XX] [EX seconds]" into the argument tree of COMMAND DOCS.

The notation is that of Redis's command reference:

    name                  an argument; its name determines its type (`key`, `count`, `pattern` ...), see `_TYPES`
    WORD                  a token: a flag (pure-token) on its own, or the keyword that introduces an argument
    [ ... ]               optional
    a | b                 alternatives; < ... > groups them where there are no brackets
    x [x ...]             one or more
    WORD x [WORD x ...]   one or more, each with its token (multiple_token)

Types, tokens, flags and nesting match Redis's `src/commands/*.json`. Group names are generated, because the syntax line
has none.
"""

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
    " exactly maxcount maxsize"
)
_SYMBOL_NAMES = {"=": "equal", "~": "approximately", "*": "auto-id", "$": "new-id"}
"""Tokens that are symbols, and their names in COMMAND DOCS."""
_EMPTY = '""'
"""The empty string as an alternative to an argument (MIGRATE)."""
_INTEGERS = frozenset(_INTEGER_NAMES.split())
_INTEGER_INCREMENTS = frozenset(("INCRBY", "HINCRBY"))
_BLOCKING_COMMANDS = ("BLPOP", "BRPOP", "BLMOVE", "BLMOVEM", "BRPOPLPUSH", "BLMPOP", "BZPOPMIN", "BZPOPMAX", "BZMPOP")
"""Their timeout is a number of seconds with an optional fraction."""
_BY_SCORE = ("ZCOUNT", "ZRANGEBYSCORE", "ZREVRANGEBYSCORE", "ZREMRANGEBYSCORE")


class Argument(Struct):
    """One argument or group of arguments. `token` is the keyword that introduces it, or ""."""

    name: str
    type: str
    token: str = ""
    optional: bool = False
    multiple: bool = False
    multiple_token: bool = False
    arguments: list[Argument] = field(default_factory=list)

    @property
    def flags(self) -> list[str]:
        """The names of the flags that are set, for COMMAND DOCS: any of "optional", "multiple" and "multiple_token"."""
        chosen = (("optional", self.optional), ("multiple", self.multiple), ("multiple_token", self.multiple_token))
        return [name for name, is_set in chosen if is_set]


@lru_cache(maxsize=1024)
def parse_syntax(syntax: str, words: int = 1) -> tuple[Argument, ...]:
    """Parse a syntax line such as "SET key value [NX | XX]" into the tree of arguments that COMMAND DOCS reports.

    The first `words` words are the command's name, and are skipped.

    Raises: ValueError if brackets do not match.
    """
    tokens = _TOKEN_PATTERN.findall(syntax)[words:]
    parser = _SyntaxParser(tokens, syntax)
    return tuple(parser.parse_sequence(frozenset()))


class _SyntaxParser:
    """A recursive-descent parser over the tokens of a syntax line."""

    def __init__(self, tokens: list[str], syntax: str) -> None:
        """Prepare to parse `tokens`: the words and brackets that follow the command's name in the line `syntax`."""
        self._tokens = tokens
        self._position = 0
        self._syntax = syntax

    def _peek(self) -> str:
        """Return the next token without consuming it, or "" at the end."""
        return self._tokens[self._position] if self._position < len(self._tokens) else ""

    def _expect(self, expected: str) -> None:
        """Consume the next token.

        Raises: ValueError if it is not `expected`.
        """
        if self._peek() != expected:
            raise ValueError(f"expected {expected!r} at token {self._position} of {self._syntax!r}")
        self._position += 1

    def parse_sequence(self, ends: frozenset[str]) -> list[Argument]:
        """Parse and return consecutive arguments, up to the end of the line or a token in `ends`, which is not consumed."""
        arguments: list[Argument] = []
        starts: list[int] = []
        while (token := self._peek()) and token not in ends:
            start = self._position
            if token == "[":
                self._position += 1
                if arguments and self._parse_repetition(arguments, starts, start):
                    continue
                arguments.append(self._parse_optional())
            elif token == "<":
                self._position += 1
                arguments.append(self._parse_choice(">"))
                self._expect(">")
            else:
                arguments.append(self._parse_argument(ends))
            starts.append(start)
        return arguments

    def _parse_optional(self) -> Argument:
        """Parse an optional argument, from after its `[` through its `]`."""
        inner = self._parse_choice("]")
        self._expect("]")
        if inner.optional:
            inner = Argument(inner.name, "block", arguments=[inner])
        inner.optional = True
        return inner

    def _parse_choice(self, end: str) -> Argument:
        """Parse and return alternatives such as `NX | XX`, up to the token `end`.

        Several alternatives are returned as one `oneof` argument, and a single one as it is.
        """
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
        """Parse and return one argument name (`key`), one keyword (`NX`), or a keyword with its value (`EX seconds`).

        A keyword does not take a token in `ends` as its value.
        """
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

    def _parse_repetition(self, arguments: list[Argument], starts: list[int], began: int) -> bool:
        """Return whether the `[` just read starts a repetition, as in "key value [key value ...]", and if so consume it.

        The repeated entries at the end of `arguments`, the list parsed so far, are then marked in place as `multiple`,
        and merged into one block if there are several. `starts` holds the token position of each argument, and `began`
        that of the `[`.
        """
        depth, pos = 1, self._position
        while depth:
            if pos >= len(self._tokens):
                raise ValueError(f"unclosed bracket in {self._syntax!r}")
            depth += (self._tokens[pos] == "[") - (self._tokens[pos] == "]")
            pos += 1
        inside = self._tokens[self._position : pos - 1]
        first = began - len(inside) + 1
        if not inside or inside[-1] != "..." or inside[:-1] != self._tokens[max(0, first) : began]:
            return False
        repeated_count = sum(start >= first for start in starts)
        if repeated_count > 1:
            arguments[-repeated_count:] = [_make_block(arguments[-repeated_count:])]
            del starts[1 - repeated_count :]
        arguments[-1].multiple = True
        arguments[-1].multiple_token = bool(arguments[-1].token) and inside[0] == arguments[-1].token
        self._position = pos
        return True

    def _infer_type(self, word: str) -> str:
        """Return the COMMAND DOCS type of the argument called `word`, which for some names depends on the command."""
        if word in ("start", "end") and self._syntax.startswith("X"):
            return "string"  # Stream IDs.
        if word == "min-idle-time" and self._syntax.startswith("XREADGROUP"):
            return "integer"  # It is a string in other commands.
        command = self._syntax.partition(" ")[0]
        if word == "increment":
            return "integer" if command in _INTEGER_INCREMENTS else "double"
        if (word == "timeout" and command in _BLOCKING_COMMANDS) or (word in ("min", "max") and command in _BY_SCORE):
            return "double"
        return _TYPES.get(word) or ("integer" if word in _INTEGERS else "string")


def _is_token(word: str) -> bool:
    """Return whether `word` is a literal token (an upper-case keyword or a symbol) rather than an argument name."""
    return word in _SYMBOL_NAMES or (word.upper() == word and any(letter.isalpha() for letter in word))


def _make_group_name(parts: list[Argument]) -> str:
    """Return a name for a group of alternatives (`parts`) from the names of the first two, such as "nx-or-xx"."""
    return "-or-".join(part.name for part in parts[:2])


def _make_block(arguments: list[Argument]) -> Argument:
    """Combine `arguments` into one argument of the COMMAND DOCS type `block`. A single argument is returned as it is.

    Raises: ValueError if `arguments` is empty.
    """
    if len(arguments) == 1:
        return arguments[0]
    if not arguments:
        raise ValueError("empty group in a syntax line")
    name = "-".join(argument.name for argument in arguments[:2])
    first, *others = arguments
    if first.token and not first.optional and first.type != "pure-token" and not any(other.token for other in others):
        # In "LIMIT offset count", the token belongs to the whole block.
        token, first.token = first.token, ""
        return Argument(name, "block", token, arguments=arguments)
    return Argument(name, "block", arguments=arguments)
