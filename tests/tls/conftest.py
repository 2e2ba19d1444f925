"""Certificates that all tests of this folder share."""

from __future__ import annotations

import pytest

from tests.tls.certificates import Papers, papers


@pytest.fixture(scope="package")
def good(tmp_path_factory: pytest.TempPathFactory) -> Papers:
    """What a node and its clients take. To be left as it is."""
    return papers(tmp_path_factory.mktemp("papers"))
