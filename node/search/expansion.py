"""Find the terms that a prefix, suffix, infix, wildcard pattern or fuzzy word stands for. No I/O."""

import re
from collections.abc import Callable

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.steps import Steps
from hashslot.node.search.kernels import TermTable
from hashslot.node.search.options import show
from hashslot.node.search.syntax import Pattern
from hashslot.node.search.text import STEM, SYNONYM, fold_case

PATTERN_BYTES_MAX = 1024
_TERMS_PER_STEP = {"PREFIX": 1024, "SUFFIX": 1024, "INFIX": 1024, "WILDCARD": 256, "FUZZY": 128}
_LITERAL_START = re.compile(rb"[^*?\\]*")
_WILDCARD_TOKEN = re.compile(r"\*+|\\?.", re.DOTALL)
_SIGMA, _FINAL_SIGMA = "\N{GREEK SMALL LETTER SIGMA}".encode(), "\N{GREEK SMALL LETTER FINAL SIGMA}".encode()


def expand(table: TermTable, pattern: Pattern, *, limit: int, is_text: bool, ignores_case: bool) -> Steps[list[bytes]]:
    """Return the sorted terms of `table` that match `pattern`. With `is_text`, stems and synonym groups are left out.

    Raises: CommandError if there are more than `limit`.
    """
    kind, text = pattern.kind, pattern.text
    if len(text) > PATTERN_BYTES_MAX:
        raise CommandError(f"ERR A prefix or pattern in the query is longer than {PATTERN_BYTES_MAX} bytes")
    prefix, accepts = (_compile_caseless if ignores_case else _compile_pattern)(kind, text, pattern.distance)
    if kind == "WILDCARD":
        yield None
    cursor, found = None, []
    while True:
        cursor, terms = table.scan_terms(prefix, cursor, _TERMS_PER_STEP[kind])
        found += [term for term in filter(accepts, terms) if not (is_text and term.startswith((STEM, SYNONYM)))]
        if len(found) > limit:
            raise CommandError(
                f"ERR The query expands to too many terms at `{show(text)}`. Make that more specific, or raise "
                "search-max-prefix-expansions"
            )
        if cursor is None:
            return sorted(found)
        yield None


def _compile_caseless(kind: str, text: bytes, distance: int) -> tuple[bytes, Callable[[bytes], object]]:
    """Compile a case-insensitive pattern into the prefix that all matching terms share, and a predicate for terms.

    The terms must be in lower case. Greek sigma has a second lower-case form at the end of a word. A pattern does not show
    where a word ends, so a sigma matches both forms.
    """
    text = fold_case(text).replace(_FINAL_SIGMA, _SIGMA)
    prefix, accepts = _compile_pattern(kind, text, distance)
    if _SIGMA not in text:
        return prefix, accepts
    return (
        prefix.partition(_SIGMA)[0],
        lambda term: (folded := term.replace(_FINAL_SIGMA, _SIGMA)).startswith(prefix) and accepts(folded),
    )


def _compile_pattern(kind: str, text: bytes, distance: int) -> tuple[bytes, Callable[[bytes], object]]:
    """Compile the pattern `text` into the prefix that all matching terms share, and a predicate for terms.

    `kind` is PREFIX, SUFFIX, INFIX, FUZZY or WILDCARD. `distance` is the Levenshtein distance that FUZZY allows.
    """
    if kind == "PREFIX":
        return text, bool
    if kind == "SUFFIX":
        return b"", lambda term: term.endswith(text)
    if kind == "INFIX":
        return b"", lambda term: text in term
    if kind == "FUZZY":
        return b"", _compile_fuzzy(text.decode("utf-8", "surrogateescape"), distance)
    start = _LITERAL_START.match(text)
    assert start is not None
    return start[0], _compile_wildcard(text.decode("utf-8", "surrogateescape"))


def _compile_wildcard(pattern: str) -> Callable[[bytes], object]:
    """Return the test for terms that match `pattern`, in which `?` is one character and `*` any number of them.

    What stands between two stars is matched at its first occurrence and never retried, which avoids exponential time.
    """
    segments = [""]
    for token in _WILDCARD_TOKEN.findall(pattern):
        if token.startswith("*"):
            segments.append("")
        else:
            segments[-1] += "." if token == "?" else re.escape(token[-1])
    first, *others = segments
    parts = [first, *[f"(?>.*?{each})" for each in others[:-1]], *[f".*{each}" for each in others[-1:]]]
    matches = re.compile("".join(parts), re.DOTALL).fullmatch
    return lambda term: matches(term.decode("utf-8", "surrogateescape"))


def _compile_fuzzy(word: str, distance: int) -> Callable[[bytes], bool]:
    """Return the test for terms whose Levenshtein distance from `word` is at most `distance`."""
    letters = frozenset(word)

    def accepts(term: bytes) -> bool:
        """Return whether `term` is within the allowed Levenshtein distance of the searched word.

        Most terms are ruled out by their length and letters, before the distance is computed.
        """
        other = term.decode("utf-8", "surrogateescape")
        if abs(len(other) - len(word)) > distance or len(letters.difference(other)) > distance:
            return False
        return is_within_edits(word, other, distance)

    return accepts


def is_within_edits(first: str, second: str, edits: int) -> bool:
    """Return whether at most `edits` insertions, deletions and replacements turn `first` into `second`."""
    if not edits or abs(len(first) - len(second)) > edits:
        return first == second
    common = next((index for index, pair in enumerate(zip(first, second, strict=False)) if pair[0] != pair[1]), None)
    if common is None:
        return True
    return any(is_within_edits(first[common + a :], second[common + b :], edits - 1) for a, b in ((1, 1), (1, 0), (0, 1)))
