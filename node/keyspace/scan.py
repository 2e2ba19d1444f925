"""Stateless SCAN cursors over Python dicts.

An entry that exists from the first call to the last is returned at least once. A dict keeps insertion order, and a
deletion shifts later entries to lower positions. Positions are therefore visited in descending order: the cursor is the
number of entries still to come. No entry is ever skipped; at worst one is returned twice.

Reaching a position in a dict means iterating from its end, which would make scanning a large dict quadratic. Once a
scan is deep into a dict, its keys are therefore copied to a list (a listing) that is cached during the scan. A cursor
stays valid for any later ordering, because remaining entries only move down, but not for an earlier one. So a page
served without the listing drops it, and a dropped listing is simply rebuilt.
"""

from itertools import islice
from typing import Any

_LISTING_THRESHOLD = 1024
_LISTINGS_MAX = 4


class DictScanner:
    """Pages through dicts, caching the key lists of large ones. The caller identifies each dict by a name of its choice."""

    __slots__ = ("_listings",)

    def __init__(self) -> None:
        """Create a provider of SCAN-style cursors over dicts, which caches the key lists of a few large dicts."""
        self._listings: dict[object, list[bytes]] = {}

    def clear(self) -> list[list[bytes]]:
        """Drop the cached key lists of all scans in progress, because the dicts were replaced.

        Return the lists, so that the caller can free long ones incrementally.
        """
        listings, self._listings = self._listings, {}
        return list(listings.values())

    def get_page(self, name: object, entries: dict[bytes, Any], position: int, count: int) -> tuple[int, list[bytes]]:
        """Return one page of a scan over `entries`: the next position (0 at the end) and up to `count` keys.

        `position` is the result of the previous call, or 0 to start. `name` identifies the dict in the cache of key
        lists. A page may be short if keys have been deleted.
        """
        size = len(entries)
        end = min(position or size, size)
        first = max(0, end - count)
        if size - first <= _LISTING_THRESHOLD:
            self._listings.pop(name, None)
            return first, list(islice(reversed(entries), size - end, size - first))
        listing = self._listings.get(name)
        if not position or listing is None:
            listing = self._create_listing(name, entries)
        end = min(position or len(listing), len(listing))
        first = max(0, end - count)
        if first == 0:
            self._listings.pop(name, None)
        return first, [key for key in reversed(listing[first:end]) if key in entries]

    def _create_listing(self, name: object, entries: dict[bytes, Any]) -> list[bytes]:
        """Return the keys of `entries` as a list, and cache it under `name`. If the cache is full, drop its oldest list."""
        self._listings.pop(name, None)
        if len(self._listings) >= _LISTINGS_MAX:
            self._listings.pop(next(iter(self._listings)))
        listing = self._listings[name] = list(entries)
        return listing
