"""Fixtures for the tests of scripts."""

import pytest

from tests.node.scripts.libraries import LIBRARY_KINDS


@pytest.fixture(params=LIBRARY_KINDS)
def libraries(request: pytest.FixtureRequest) -> str:
    """The language in which the libraries under test are written."""
    return request.param
