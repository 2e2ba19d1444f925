"""The tools verify a node's certificate as far as `TlsOptions` requests, before they send it a password."""

import ssl
from contextlib import nullcontext

import pytest

from hashslot.client.options import TlsOptions
from tests.support.certificates import create_certificates, handshake_in_memory


@pytest.mark.parametrize(
    ("verifies", "is_signed", "host", "refusal"),
    [
        ("host", True, "127.0.0.1", None),
        ("host", True, "127.0.0.2", "IP address mismatch"),
        ("host", False, "127.0.0.1", "self.signed"),
        ("authority", True, "127.0.0.2", None),
        ("authority", False, "127.0.0.1", "self.signed"),
        ("nothing", False, "127.0.0.2", None),
    ],
)
def test_certificate_is_verified_as_far_as_requested(tmp_path, verifies, is_signed, host, refusal):
    certificates = create_certificates(tmp_path)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(certificates.sign("server", self_signed=not is_signed), tmp_path / "node.key")
    client = TlsOptions({"cacert": certificates.authority}, verifies).context
    with pytest.raises(ssl.SSLCertVerificationError, match=refusal) if refusal else nullcontext():
        assert handshake_in_memory(server, client, host=host).version() == "TLSv1.3"


@pytest.mark.parametrize("verifies", ["host", "authority"])
def test_authority_without_key_usage_is_trusted_as_by_the_nodes(tmp_path, verifies):
    """Python's default context refuses such an authority."""
    certificates = create_certificates(tmp_path)
    certificates.use_plain_authority()
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(certificates.sign("server"), tmp_path / "node.key")
    client = TlsOptions({"cacert": certificates.authority}, verifies).context
    assert handshake_in_memory(server, client, host="127.0.0.1").version()
