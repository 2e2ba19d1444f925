"""Mappings that are stored as many small dicts (pages), because Python resizes or copies a dict in one step.

A copy shares its pages with the original, and each side copies a page before it first modifies it.
"""

from abc import abstractmethod
from collections.abc import Iterable, Iterator, MutableMapping
from itertools import chain
from typing import Self
from zlib import crc32

_ID_PAGE_BITS = 10
_NAME_PAGES = 1024


class PagedDict[K, V](MutableMapping[K, V]):
    """A mapping that iterates page by page, and in insertion order within a page."""

    __slots__ = ("_count", "_pages", "_shared")

    def __init__(self) -> None:
        """Create an empty mapping that is stored in pages, which copies of it can share."""
        self._pages: dict[int, dict[K, V]] = {}
        """The pages by number. None of them is empty."""
        self._count = 0
        self._shared: set[int] | None = None
        """The numbers of the pages that a copy may also hold. None until the first copy."""

    @staticmethod
    @abstractmethod
    def _get_page_number(key: K) -> int:
        """Return the number of the page that `key` belongs in."""

    def _get_writable_page(self, number: int) -> dict[K, V]:
        """Return the existing page `number` for modification, first replacing it with a copy if it may be shared."""
        if self._shared and number in self._shared:
            self._pages[number] = self._pages[number].copy()
            self._shared.remove(number)
        return self._pages[number]

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[K]:
        return chain.from_iterable(self._pages.values())

    def __contains__(self, key: object) -> bool:
        return key in self._pages.get(self._get_page_number(key), ())  # type: ignore[arg-type]

    def __getitem__(self, key: K) -> V:
        return self._pages[self._get_page_number(key)][key]

    def __setitem__(self, key: K, value: V) -> None:
        number = self._get_page_number(key)
        page = self._get_writable_page(number) if number in self._pages else self._pages.setdefault(number, {})
        self._count += key not in page
        page[key] = value

    def __delitem__(self, key: K) -> None:
        number = self._get_page_number(key)
        page = self._get_writable_page(number)
        del page[key]
        self._count -= 1
        if not page:
            del self._pages[number]

    def copy(self) -> Self:
        """Return an independent copy, in O(number of pages)."""
        clone = type(self)()
        clone._pages, clone._count = self._pages.copy(), self._count
        self._shared, clone._shared = set(self._pages), set(self._pages)
        return clone

    def drain(self) -> Iterator[V]:
        """Yield all values, and remove each page once its values have been yielded. Nothing may be changed meanwhile."""
        for number in list(self._pages):
            yield from self._pages[number].values()
            self._count -= len(self._pages.pop(number))
        self._shared = None


class IdDict[V](PagedDict[int, V]):
    """A mapping whose keys are mostly consecutive integers. Keys that are added in ascending order keep that order."""

    __slots__ = ()

    @staticmethod
    def _get_page_number(key: int) -> int:
        return key >> _ID_PAGE_BITS

    def __getitem__(self, key: int) -> V:
        return self._pages[key >> _ID_PAGE_BITS][key]

    def find(self, key: int) -> V | None:
        """Return the value of `key`, or None. This is several times as fast as `get`."""
        page = self._pages.get(key >> _ID_PAGE_BITS)
        return None if page is None else page.get(key)

    def list_values(self, keys: Iterable[int]) -> list[V]:
        """Return the values of `keys`, which must exist."""
        pages = self._pages
        return [pages[key >> _ID_PAGE_BITS][key] for key in keys]

    def replace(self, key: int, value: V) -> None:
        """Give an existing `key` a new value."""
        self._get_writable_page(key >> _ID_PAGE_BITS)[key] = value


class NameDict[V](PagedDict[bytes, V]):
    """A mapping with many byte strings as keys. Its order is arbitrary, but the same in every process."""

    __slots__ = ()

    @staticmethod
    def _get_page_number(key: bytes) -> int:
        return crc32(key) % _NAME_PAGES
