"""Automatically generated certificates."""

from __future__ import annotations

from pathlib import Path

import pytest

from hashslot.local.launching.certificates import CA_FILE, CERT_FILE, ensure_certificates

pytestmark = pytest.mark.real


def test_certificates_are_reused_until_the_hosts_change(tmp_path: Path) -> None:
    def generate(*hosts: str) -> tuple[bytes, bytes]:
        ensure_certificates(tmp_path, hosts)
        return (tmp_path / CA_FILE).read_bytes(), (tmp_path / CERT_FILE).read_bytes()

    first = generate("localhost", "127.0.0.1")
    assert generate("localhost", "127.0.0.1") == first
    authority, certificate = generate("localhost", "172.17.0.3")
    assert authority == first[0] and certificate != first[1], "clients trust the new one as they did the old"
