"""Certificates shared by all tests in this directory."""

from __future__ import annotations

import pytest

from tests.tls.certificates import CertificateSet, create_certificates


@pytest.fixture(scope="package")
def good(tmp_path_factory: pytest.TempPathFactory) -> CertificateSet:
    """Valid certificates for a node and its clients. Tests must not modify them."""
    return create_certificates(tmp_path_factory.mktemp("papers"))
