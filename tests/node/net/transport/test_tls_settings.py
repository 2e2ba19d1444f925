"""TLS settings, in process: valid ones work, and invalid ones are rejected with the file and the cause."""

import base64
import logging
import re
import ssl
import subprocess
from pathlib import Path

import pytest

from hashslot.node.net.cluster_bus.bus_protection import enforce_bus_protection, validate_bus_protection
from hashslot.node.net.transport import cipher_suites
from hashslot.node.net.transport.tls import TlsContexts, TlsError, create_tls_contexts
from hashslot.node.settings.config import Config, ConfigError
from tests.support.certificates import CertificateSet, create_certificates, handshake_in_memory

ALL_SUITES = "TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256:TLS_AES_128_GCM_SHA256"


def create_tls_config(good: CertificateSet, **changes: str) -> Config:
    """Return a configuration with TLS enabled everywhere, and `changes` applied."""
    config = Config()
    settings = {
        "tls-port": "7443",
        "tls-replication": "yes",
        "tls-cluster": "yes",
        "cluster-enabled": "yes",
        "tls-cert-file": str(good.directory / "node.crt"),
        "tls-key-file": str(good.directory / "node.key"),
        "tls-ca-cert-file": good.authority,
    }
    for name, value in (settings | {name.replace("_", "-"): value for name, value in changes.items()}).items():
        config.load(name, [value.replace("{}", str(good.directory))])
    return config


@pytest.fixture(scope="module")
def odd(tmp_path_factory: pytest.TempPathFactory) -> CertificateSet:
    """An authority with invalid certificates."""
    made = create_certificates(tmp_path_factory.mktemp("odd"))
    made.sign("old", days=-1)
    made.sign("servers", extensions="extendedKeyUsage = serverAuth")
    made.sign("clients", extensions="extendedKeyUsage = clientAuth")
    (made.directory / "empty").write_text("")
    (made.directory / "folder").mkdir()
    return made


@pytest.mark.real
@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        ("tls_cert_file", "", "tls-cert-file is not set"),
        ("tls_key_file", "", "tls-key-file is not set"),
        ("tls_cert_file", "{}/none", "tls-cert-file {}/none cannot be read: No such file or directory"),
        ("tls_cert_file", "{}/folder", "tls-cert-file {}/folder cannot be read: Is a directory"),
        ("tls_cert_file", "{}/empty", "tls-cert-file {}/empty contains no PEM certificate"),
        ("tls_cert_file", "{}/node.key", "tls-cert-file {}/node.key contains no PEM certificate"),
        ("tls_cert_file", "{}/ca.crt", "tls-key-file {}/node.key does not match tls-cert-file {}/ca.crt"),
        ("tls_cert_file", "{}/old.crt", "tls-cert-file {}/old.crt has expired: renew it"),
        ("tls_cert_file", "{}/servers.crt", "tls-cert-file {}/servers.crt failed verification: un"),
        ("tls_key_file", "{}/node.crt", "tls-key-file {}/node.crt contains no PEM private key"),
        ("tls_key_file", "{}/ca.key", "tls-key-file {}/ca.key does not match tls-cert-file {}/node.crt"),
        ("tls_client_cert_file", "{}/node.crt", "tls-client-cert-file and tls-client-key-file must be set together"),
        ("tls_ca_cert_file", "", "tls-ca-cert-file or tls-ca-cert-dir must be set"),
        ("tls_ca_cert_file", "{}/none", "tls-ca-cert-file {}/none cannot be read: No such file"),
        ("tls_ca_cert_file", "{}/node.key", "tls-ca-cert-file {}/node.key cannot be read: it is not a valid PEM file"),
        ("tls_dh_params_file", "{}/empty", "tls-dh-params-file {}/empty cannot be read"),
        ("tls_protocols", "TLSv1.2,TLSv1.3", "tls-protocols: unknown version tlsv1.2,tlsv1.3;"),
        ("tls_protocols", "TLSv1.4", "tls-protocols: unknown version tlsv1.4;"),
        ("tls_protocols", "TLSv1.3 TLSv1.1", "tls-protocols TLSv1.3 TLSv1.1: the versions must be consecutive"),
        ("tls_ciphers", "nope", "tls-ciphers nope: OpenSSL supports none of these ciphers"),
        ("tls_ciphersuites", "nope", "tls-ciphersuites "),
    ],
)
def test_invalid_setting_is_rejected_with_its_cause(odd: CertificateSet, name: str, value: str, expected: str) -> None:
    with pytest.raises(TlsError) as caught:
        create_tls_contexts(create_tls_config(odd, **{name: value}))
    assert str(caught.value).startswith(expected.replace("{}", str(odd.directory)))


@pytest.mark.real
@pytest.mark.parametrize(
    ("changes", "version", "cipher"),
    [
        ({}, "TLSv1.3", ""),
        ({"tls_protocols": "tlsv1.2"}, "TLSv1.2", ""),
        ({"tls_protocols": "TLSv1.3  TLSv1.2"}, "TLSv1.3", ""),
        ({"tls_protocols": "TLSv1.2", "tls_ciphers": "ECDHE-ECDSA-AES128-SHA"}, "TLSv1.2", "ECDHE-ECDSA-AES128-SHA"),
        ({"tls_ciphersuites": ALL_SUITES}, "TLSv1.3", ""),
        ({"tls_session_caching": "no", "tls_prefer_server_ciphers": "yes"}, "TLSv1.3", ""),
        ({"tls_client_cert_file": "{}/node.crt", "tls_client_key_file": "{}/node.key"}, "TLSv1.3", ""),
    ],
)
def test_configured_version_and_cipher_are_negotiated(
    good: CertificateSet, changes: dict[str, str], version: str, cipher: str
) -> None:
    made = create_tls_contexts(create_tls_config(good, **changes))
    client = handshake_in_memory(made.nodes, made.outbound)
    found = client.cipher()
    assert client.version() == version and found is not None and cipher in ("", found[0])


@pytest.mark.real
def test_ca_directory_is_trusted(good: CertificateSet, tmp_path: Path) -> None:
    made = create_tls_contexts(
        create_tls_config(
            good, tls_ca_cert_file="", tls_ca_cert_dir=str(good.create_hashed_ca_directory(tmp_path / "authorities"))
        )
    )
    assert handshake_in_memory(made.nodes, made.outbound).version() == "TLSv1.3"


@pytest.mark.real
def test_ca_directory_without_hashed_names_is_rejected_if_there_is_no_other_ca(odd: CertificateSet) -> None:
    with pytest.raises(TlsError, match="folder has no certificates with hashed names"):
        create_tls_contexts(create_tls_config(odd, tls_ca_cert_file="", tls_ca_cert_dir="{}/folder"))


@pytest.mark.real
@pytest.mark.parametrize(
    ("setting", "name"), [("tls_cert_file", "node.crt"), ("tls_key_file", "node.key"), ("tls_ca_cert_file", "ca.crt")]
)
def test_pem_file_from_any_editor_loads_or_is_rejected_with_the_cause(
    good: CertificateSet, setting: str, name: str, tmp_path: Path
) -> None:
    text, path = (good.directory / name).read_text(), tmp_path / name
    config = create_tls_config(good, **{setting: str(path)})
    for variant in ("\ufeff" + text, text.replace("\n", "\r\n"), text.rstrip(), "Größe: 1\n" + text.replace("\n", " \n")):
        path.write_bytes(variant.encode())
        made = create_tls_contexts(config)
        assert handshake_in_memory(made.nodes, made.outbound).version() == "TLSv1.3"
    rejected = {
        text.replace("\n", "\r").encode(): "CR line endings",
        text.encode("utf-16"): "UTF-16",
        base64.b64decode(re.findall(r"-\n([^-]+)-----END", text)[-1]): "DER",
        text.replace("\n", "!\n", 2).replace("-!", "-").encode(): "not a valid PEM file",
    }
    for data, cause in rejected.items():
        path.write_bytes(data)
        with pytest.raises(TlsError, match=f"{re.escape(str(path))} .*{cause}"):
            create_tls_contexts(config)


@pytest.mark.real
def test_encrypted_key_needs_the_right_password(good: CertificateSet, tmp_path: Path) -> None:
    good.write_encrypted_key(tmp_path / "locked.key", "secret")
    changes = {"tls_key_file": str(tmp_path / "locked.key"), "tls_key_file_pass": "secret"}
    assert isinstance(create_tls_contexts(create_tls_config(good, **changes)), TlsContexts)
    with pytest.raises(TlsError, match="is encrypted, and tls-key-file-pass does not decrypt it"):
        create_tls_contexts(create_tls_config(good, **{**changes, "tls_key_file_pass": "wrong"}))


@pytest.mark.real
def test_expired_certificate_does_not_prevent_startup(odd: CertificateSet, caplog: pytest.LogCaptureFixture) -> None:
    create_tls_contexts(create_tls_config(odd, tls_cert_file="{}/old.crt"), lenient=True)
    assert "old.crt has expired: renew it" in caplog.text


@pytest.mark.real
@pytest.mark.parametrize(
    ("changes", "warning"),
    [
        ({"tls_cert_file": "{}/servers.crt", "tls_auth_clients": "no"}, ""),
        ({"tls_cert_file": "{}/servers.crt"}, "set tls-client-cert-file"),
        ({"tls_cert_file": "{}/clients.crt", "tls_port": "0"}, ""),
        ({"tls_cert_file": "{}/clients.crt"}, "does not allow serverAuth"),
        ({"tls_ca_cert_dir": "{}/folder"}, "has no certificates with hashed names"),
    ],
)
def test_setup_that_works_with_some_peers_is_accepted_outside_a_cluster(
    odd: CertificateSet, changes: dict[str, str], warning: str, caplog: pytest.LogCaptureFixture
) -> None:
    create_tls_contexts(create_tls_config(odd, cluster_enabled="no", **changes))
    warnings = [message for message in caplog.messages if "expires at" not in message]
    assert [warning in message for message in warnings] == ([True] if warning else [])


@pytest.mark.real
def test_server_certificate_needs_a_client_certificate_for_the_bus(odd: CertificateSet) -> None:
    with pytest.raises(TlsError, match="clientAuth, which the cluster bus needs; set tls-client-cert-file"):
        create_tls_contexts(create_tls_config(odd, tls_cert_file="{}/servers.crt"))
    files = {"tls_client_cert_file": "{}/clients.crt", "tls_client_key_file": "{}/node.key"}
    made = create_tls_contexts(create_tls_config(odd, tls_cert_file="{}/servers.crt", **files))
    assert handshake_in_memory(made.nodes, made.outbound).version() == "TLSv1.3"


CAN_SET_SUITES = hasattr(ssl.SSLContext, "set_ciphersuites") or cipher_suites._find_openssl_function() is not None


@pytest.mark.real
@pytest.mark.skipif(not CAN_SET_SUITES, reason="OpenSSL is linked into this Python")
@pytest.mark.parametrize("suite", ALL_SUITES.split(":"))
def test_client_gets_the_only_configured_cipher_suite(good: CertificateSet, suite: str) -> None:
    made = create_tls_contexts(create_tls_config(good, tls_auth_clients="no", tls_ciphersuites=suite))
    client = ssl.create_default_context(cafile=good.authority)
    client.check_hostname = False
    assert handshake_in_memory(made.clients, client).cipher()[0] == suite


@pytest.mark.real
@pytest.mark.skipif(hasattr(ssl.SSLContext, "set_ciphersuites"), reason="this Python can always set the suites")
def test_restriction_of_the_suites_is_never_ignored(good: CertificateSet, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cipher_suites, "_find_openssl_function", lambda: None)
    create_tls_contexts(create_tls_config(good, tls_ciphersuites=ALL_SUITES))
    create_tls_contexts(create_tls_config(good, tls_ciphersuites="TLS_AES_256_GCM_SHA384", tls_protocols="TLSv1.2"))
    with pytest.raises(TlsError, match="cannot restrict the suites"):
        create_tls_contexts(create_tls_config(good, tls_ciphersuites="TLS_AES_256_GCM_SHA384"))


@pytest.mark.real
def test_client_session_cannot_be_resumed_on_the_bus(good: CertificateSet) -> None:
    """A peer that resumes a session presents no certificate."""
    made = create_tls_contexts(create_tls_config(good, tls_auth_clients="no", tls_protocols="TLSv1.2"))
    client = ssl.create_default_context(cafile=good.authority)
    client.check_hostname = False
    client.maximum_version = ssl.TLSVersion.TLSv1_2
    session = handshake_in_memory(made.clients, client).session
    assert handshake_in_memory(made.clients, client, session).session_reused
    with pytest.raises(ssl.SSLError, match="PEER_DID_NOT_RETURN_A_CERTIFICATE"):
        handshake_in_memory(made.nodes, client, session)


def test_bus_protected_mode_requires_tls_cluster(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.WARNING)
    config = Config()
    config.load("cluster-enabled", ["yes"])
    assert validate_bus_protection(config) == ""
    enforce_bus_protection(config, 17000, has_password=False)
    assert not caplog.records  # The bus is reachable only from this machine.
    with pytest.raises(ConfigError, match="can't enable cluster-bus-port-protected-mode while tls-cluster is disabled"):
        config.set_many({"cluster-bus-port-protected-mode": "yes"})
    config.set_many({"cluster-bus-port-protected-mode": "yes", "tls-cluster": "yes"})
    with pytest.raises(ConfigError, match="can't disable tls-cluster while cluster-bus-port-protected-mode is enabled"):
        config.set_many({"tls-cluster": "no"})
    config.load("bind", ["10.0.0.7", "-::1"])
    config.set_many({"tls-cluster": "no", "cluster-bus-port-protected-mode": "no"})
    assert [record.getMessage().partition(":")[0] for record in caplog.records] == [
        "The cluster bus port is not authenticated"
    ]
    config.load("cluster-bus-port-protected-mode", ["yes"])
    assert "'cluster-bus-port-protected-mode auto'" in validate_bus_protection(config)


@pytest.mark.real
@pytest.mark.parametrize("trust", [[], ["-addtrust", "serverAuth", "-addtrust", "clientAuth", "-setalias", "node"]])
def test_trusted_certificate_files_are_accepted(good: CertificateSet, trust: list[str], tmp_path: Path) -> None:
    for name in ("node", "ca"):
        files = ["-in", good.directory / f"{name}.crt", "-out", tmp_path / name]
        subprocess.run(["openssl", "x509", "-trustout", *trust, *files], check=True)
    assert "BEGIN TRUSTED CERTIFICATE" in (tmp_path / "node").read_text()
    config = create_tls_config(good, tls_cert_file=str(tmp_path / "node"), tls_ca_cert_file=str(tmp_path / "ca"))
    assert create_tls_contexts(config) is not None  # It has completed a handshake in each role.
