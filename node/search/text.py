"""Split text into words, and find their stems and synonyms. No I/O.

A word ends at a space, a tab, or ASCII punctuation other than `_`, unless a backslash escapes that. Control characters,
including line breaks, are deleted. A term is a word, or an alternative that is indexed at the position of the word before
it: a stem or a synonym group. Those begin with a control character, so they differ from every word.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from itertools import chain
from string import punctuation

from hashslot.node.protocol.errors import CommandError

STEM, SYNONYM = b"\1", b"\2"
STEMMED_LENGTH_MIN = 4
_STOP_WORDS = b"""
    a an and are as at be but by for if in into is it no not of on or such that the their then there these they this to was
    will with
"""
DEFAULT_STOP_WORDS = frozenset(_STOP_WORDS.split())
_LANGUAGE_NAMES = """
    arabic armenian basque catalan danish dutch english finnish french german greek hindi hungarian indonesian irish italian
    lithuanian nepali norwegian portuguese romanian russian serbian spanish swedish tamil turkish yiddish
"""
_LANGUAGES = frozenset(_LANGUAGE_NAMES.split())
_CACHED_WORDS_MAX, _CACHED_WORD_BYTES_MAX, _STEMMED_BYTES_MAX = 16384, 40, 256

_SEPARATORS = b" \t" + punctuation.encode().translate(None, b"_\\")
_CONTROLS = bytes([*range(9), *range(10, 32), 127])
_TO_SPACES = bytes.maketrans(_SEPARATORS, b" " * len(_SEPARATORS))
_WORD = re.compile(rb"(?:[^%b\\]++|\\.?)++" % re.escape(_SEPARATORS), re.DOTALL)
_ESCAPE = re.compile(rb"\\(.?)", re.DOTALL)


def fold_case(text: bytes) -> bytes:
    """Return `text` in lower case, by Unicode's rules where it is UTF-8."""
    return (
        text.lower()
        if text.isascii()
        else text.decode("utf-8", "surrogateescape").lower().encode("utf-8", "surrogateescape")
    )


def split_words(text: bytes) -> list[bytes]:
    """Return the words of `text`, in lower case."""
    if b"\\" not in text:
        return fold_case(text).translate(_TO_SPACES, _CONTROLS).split()
    return [word for _, _, word in find_words(text)]


def find_words(text: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield where each word of `text` starts and ends, and the word as `split_words` returns it."""
    for match in _WORD.finditer(text):
        if word := fold_case(b"".join(_ESCAPE.split(match[0]))).translate(None, _CONTROLS):
            yield match.start(), match.end(), word


def parse_language(name: bytes, error: str) -> str:
    """Return the language called `name`. Raises: CommandError with the text `error` if it has no stemmer."""
    language = name[:32].decode("ascii", "replace").lower()
    if language == "chinese":
        raise CommandError("ERR LANGUAGE chinese is not supported by hashslot's search. See docs/compatibility.md")
    if language not in _LANGUAGES:
        raise CommandError(error)
    return language


@lru_cache(maxsize=len(_LANGUAGES))
def _get_stemmer(language: str) -> Callable[[str], str]:
    """Return the function that stems a word of `language`."""
    from Stemmer import Stemmer

    stem: Callable[[str], str] = Stemmer(language, 0).stemWord
    return stem


def find_stem(word: bytes, language: str) -> bytes:
    """Return the stem of `word`, or the word itself if it is not UTF-8 or is too long for a word of any language."""
    if len(word) > _STEMMED_BYTES_MAX:
        return word
    try:
        return _get_stemmer(language)(word.decode()).encode()
    except UnicodeDecodeError:
        return word


class Analyzer(dict[bytes, tuple[bytes, ...]]):
    """Turns text into terms. As a mapping, it has the terms of each word, and caches those of the first words it sees."""

    def __init__(self, language: str, stop_words: frozenset[bytes], synonyms: Mapping[bytes, tuple[bytes, ...]]) -> None:
        """Create an analyzer that turns text into index terms, leaving out `stop_words`.

        Words are stemmed in `language`, or not at all if that is empty. `synonyms` maps each word to the IDs of its synonym
        groups.
        """
        super().__init__()
        self._language, self._stop_words, self._synonyms = language, stop_words, synonyms

    def __missing__(self, word: bytes) -> tuple[bytes, ...]:
        """Return the terms to index for `word`: the word itself, any stem, and its synonym groups.

        A stop word has no terms.
        """
        terms: tuple[bytes, ...] = ()
        if word not in self._stop_words:
            terms = (word,)
            if self._language and len(word) >= STEMMED_LENGTH_MIN and (stem := find_stem(word, self._language)) != word:
                terms += (STEM + stem,)
            if word in self._synonyms:
                terms += tuple(SYNONYM + group for group in self._synonyms[word])
        if len(self) < _CACHED_WORDS_MAX and len(word) <= _CACHED_WORD_BYTES_MAX:
            self[word] = terms
        return terms

    def list_terms(self, text: bytes) -> list[bytes]:
        """Return the terms of `text`, in order."""
        return list(chain.from_iterable(map(self.__getitem__, split_words(text))))
