"""Certificates that all tests of this folder share."""

from __future__ import annotations

import pytest

from tests.tls.certificates import CertificateSet, create_certificates


@pytest.fixture(scope="package")
def good(tmp_path_factory: pytest.TempPathFactory) -> CertificateSet:
    """What a node and its clients take. To be left as it is."""
    return create_certificates(tmp_path_factory.mktemp("papers"))
