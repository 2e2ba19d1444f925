"""Nodes in process end with their test."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.aof.nodes import close_all_nodes


@pytest.fixture(autouse=True)
def nodes_end() -> Iterator[None]:
    """Each node has a file open."""
    yield
    close_all_nodes()
