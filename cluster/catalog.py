"""The catalog: the definitions of all search indexes, with one version number."""

from __future__ import annotations

from msgspec import Struct


class Catalog(Struct, frozen=True):
    """One version of the definitions. `data` is encoded by `node/search/definitions.py`, and empty if there are none."""

    version: int = 0
    data: bytes = b""
