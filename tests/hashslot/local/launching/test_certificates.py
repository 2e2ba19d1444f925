"""Automatically generated certificates."""

import ssl
import stat
from pathlib import Path

import pytest

from hashslot.local.errors import LaunchError
from hashslot.local.launching.certificates import ensure_certificates, is_node_certificate_due
from tests.support.certificates import create_certificates, handshake_in_memory

pytestmark = pytest.mark.real


def test_certificates_are_reused_until_the_hosts_change(tmp_path: Path) -> None:
    def generate(*hosts: str) -> tuple[bytes, bytes]:
        ensure_certificates(tmp_path, hosts)
        return (tmp_path / "ca.crt").read_bytes(), (tmp_path / "node.crt").read_bytes()

    first = generate("localhost", "127.0.0.1")
    assert generate("localhost", "127.0.0.1") == first
    authority, certificate = generate("localhost", "172.17.0.3")
    assert authority == first[0] and certificate != first[1], "clients trust the new one as they did the old"


def check_handshake(directory: Path, host: str) -> None:
    """Connect to `host` with the strictest checks, and with the node's certificate on both sides."""
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=directory / "ca.crt")
    client = ssl.create_default_context(cafile=directory / "ca.crt")
    for context in (server, client):
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.load_cert_chain(directory / "node.crt", directory / "node.key")
    handshake_in_memory(server, client, host=host)


@pytest.mark.parametrize("host", ["localhost", "::1", "redis_1", "my--host", "büro"])
def test_certificate_is_valid_for_any_host_and_needs_no_program(tmp_path: Path, monkeypatch, host: str) -> None:
    monkeypatch.setenv("PATH", "")
    ensure_certificates(tmp_path, [host])
    check_handshake(tmp_path, host)
    assert not is_node_certificate_due(tmp_path, [host])
    assert {stat.S_IMODE(path.stat().st_mode) for path in tmp_path.glob("*.key")} == {0o600}


@pytest.mark.parametrize(("days", "is_due"), [(29, True), (31, False)])
def test_certificate_of_openssl_is_renewed_in_its_last_month(tmp_path: Path, days: int, is_due: bool) -> None:
    create_certificates(tmp_path).sign("node", days=days, extensions="subjectAltName = DNS:localhost, IP:::1")
    assert is_node_certificate_due(tmp_path, ["localhost", "::1", "localhost"]) == is_due


@pytest.mark.parametrize("key", [None, b"damaged"])
def test_renewal_without_the_authoritys_key_is_an_error_and_changes_nothing(tmp_path: Path, key: bytes | None) -> None:
    ensure_certificates(tmp_path, ["localhost"])
    (tmp_path / "ca.key").unlink()
    if key:
        (tmp_path / "ca.key").write_bytes(key)
    with pytest.raises(LaunchError, match="delete it to get a new authority"):
        ensure_certificates(tmp_path, ["other"])
    check_handshake(tmp_path, "localhost")
