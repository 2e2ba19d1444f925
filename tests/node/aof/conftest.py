"""Closes the in-process nodes after each test."""

from collections.abc import Iterator

import pytest

from tests.support.fakes.aof_nodes import close_all_nodes


@pytest.fixture(autouse=True)
def nodes_end() -> Iterator[None]:
    """Close the AOF that each node of the test has open."""
    yield
    close_all_nodes()
