"""Cursors over dicts: the guarantee of SCAN without state.

What is there from the first call to the last is returned at least once. A dict keeps insertion order and a deletion
moves later entries down, so positions are walked *downwards*: a cursor is the number of entries still to come, and what
has not been returned is never jumped over; at worst an entry comes twice.

Reaching a position in a dict costs a walk from its end, which would make a scan of a big dict quadratic. So when a scan
has come far into one, the order is listed, and kept while somebody scans. A cursor stays good with any *later* order (what
is still to come can only have moved down), never with an earlier one: hence a page that was taken without the listing drops
it, and one that was dropped is simply made again.
"""

from __future__ import annotations

from itertools import islice
from typing import Any

_LISTING_THRESHOLD = 1024
_LISTINGS_MAX = 4


class DictScanner:
    """The listings of the dicts that are being scanned, each under a name of the owner's choice."""

    __slots__ = ("_listings",)

    def __init__(self) -> None:
        self._listings: dict[object, list[bytes]] = {}

    def clear(self) -> list[list[bytes]]:
        """Forget all listings: the dicts were replaced. Returns them, since freeing long ones takes its time."""
        listings, self._listings = self._listings, {}
        return list(listings.values())

    def get_page(self, name: object, entries: dict[bytes, Any], position: int, count: int) -> tuple[int, list[bytes]]:
        """The next `count` keys of `entries`, and the position to go on from: 0 when all were returned.

        position: what the last call returned, 0 to begin. Fewer keys may come, since some may be gone by now.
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
        self._listings.pop(name, None)
        if len(self._listings) >= _LISTINGS_MAX:
            self._listings.pop(next(iter(self._listings)))
        listing = self._listings[name] = list(entries)
        return listing
