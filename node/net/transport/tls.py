"""Build and validate SSL contexts from the `tls-*` settings. Performs I/O: reads certificate files.

An unusable configuration is rejected when it is set, not when a peer connects. The node performs a handshake with
itself, so that OpenSSL checks the certificate, key, validity dates, protocols and ciphers together.
"""

import re
import ssl
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import Struct

from hashslot.node.base.logs import log
from hashslot.node.net.transport.cipher_suites import set_cipher_suites
from hashslot.node.settings.config import Config
from hashslot.node.text.encodings import normalize_text
from hashslot.node.text.terminal import format_command

_VERSIONS = {
    "tlsv1": ssl.TLSVersion.TLSv1,
    "tlsv1.1": ssl.TLSVersion.TLSv1_1,
    "tlsv1.2": ssl.TLSVersion.TLSv1_2,
    "tlsv1.3": ssl.TLSVersion.TLSv1_3,
}
"""TLS versions by their names in `tls-protocols`, oldest first."""
_HASHED_NAME = re.compile(r"[0-9a-f]{8}\.r?\d+")
_CERTIFICATE = re.compile(r"-----BEGIN ((?:TRUSTED |X509 )?CERTIFICATE)-----(.*?)-----END \1-----", re.DOTALL)
"""The label and the body of a certificate. `openssl x509 -trustout` writes TRUSTED, and appends trust settings."""
_EXPIRED, _NOT_YET, _WRONG_PURPOSE = 10, 9, 26  # OpenSSL's X509_V_ERR_CERT_* codes
_DER_SEQUENCE = b"\x30"
_EXPIRY_WARNING_S = 14 * 86_400


class TlsError(ValueError):
    """The TLS settings are unusable. The message names the setting, the cause and the remedy."""


class TlsContexts(Struct, frozen=True):
    """The node's SSL contexts.

    Attributes:
        clients: For inbound connections on the client port.
        nodes: For inbound connections on the cluster bus, which always require a certificate.
        outbound: For connections that this node opens.
    """

    clients: ssl.SSLContext
    nodes: ssl.SSLContext
    outbound: ssl.SSLContext


class TlsIdentity(NamedTuple):
    """The names of the settings that hold a certificate and its key, and the key's password."""

    cert_setting: str
    key_setting: str
    key_password: str


def _get_server_identity(config: Config) -> TlsIdentity:
    """Return the certificate with which a node accepts connections."""
    return TlsIdentity("tls-cert-file", "tls-key-file", config.tls_key_file_pass)


def get_outbound_identity(config: Config) -> TlsIdentity:
    """Return the certificate with which a node opens connections. The tools that manage the node use it too."""
    if config.tls_client_cert_file:
        return TlsIdentity("tls-client-cert-file", "tls-client-key-file", config.tls_client_key_file_pass)
    return _get_server_identity(config)


def create_tls_contexts(config: Config, *, lenient: bool = False) -> TlsContexts:
    """Create and validate the SSL contexts for the current settings.

    With `lenient`, a certificate outside its validity period is logged and used anyway.

    Raises: TlsError if the settings are incomplete or unusable.
    """
    if not config.tls_cert_file or not config.tls_key_file:
        missing = "tls-key-file" if config.tls_cert_file else "tls-cert-file"
        raise TlsError(f"{missing} is not set: TLS requires a certificate and its private key")
    if bool(config.tls_client_cert_file) != bool(config.tls_client_key_file):
        raise TlsError("tls-client-cert-file and tls-client-key-file must be set together, or not at all")
    server_files, client_files = _get_server_identity(config), get_outbound_identity(config)
    tls_contexts = TlsContexts(
        clients=_create_context(config, ssl.PROTOCOL_TLS_SERVER, server_files),
        nodes=_create_context(config, ssl.PROTOCOL_TLS_SERVER, server_files),
        outbound=_create_context(config, ssl.PROTOCOL_TLS_CLIENT, client_files),
    )
    among_nodes = config.tls_replication or config.tls_cluster
    _verify_own_certificate(config, "tls-cert-file", tls_contexts.clients, None, lenient=lenient)
    if among_nodes:
        _verify_own_certificate(
            config, client_files.cert_setting, tls_contexts.outbound, tls_contexts.nodes, lenient=lenient
        )
    verify = {"yes": ssl.CERT_REQUIRED, "optional": ssl.CERT_OPTIONAL, "no": ssl.CERT_NONE}[config.tls_auth_clients]
    _load_trusted_cas(
        config,
        (tls_contexts.clients, tls_contexts.nodes, tls_contexts.outbound),
        needed=bool(verify) or among_nodes,
        lenient=lenient,
    )
    tls_contexts.clients.verify_mode, tls_contexts.nodes.verify_mode, tls_contexts.outbound.verify_mode = (
        verify,
        ssl.CERT_REQUIRED,
        ssl.CERT_REQUIRED,
    )
    return tls_contexts


def _create_context(config: Config, side: int, files: TlsIdentity) -> ssl.SSLContext:
    """Create an SSL context that presents this node's certificate and does not yet verify the peer.

    `side` is `ssl.PROTOCOL_TLS_SERVER` or `ssl.PROTOCOL_TLS_CLIENT`.
    """
    context = ssl.SSLContext(side)
    context.check_hostname = False  # As in Redis, peers are identified by their CA and not by host name.
    context.verify_mode = ssl.CERT_NONE
    _set_protocol_versions(context, config.tls_protocols)
    context.options |= ssl.OP_NO_RENEGOTIATION
    if side == ssl.PROTOCOL_TLS_SERVER:
        if not config.tls_prefer_server_ciphers:
            context.options &= ~ssl.OP_CIPHER_SERVER_PREFERENCE
        if not config.tls_session_caching:
            context.options |= ssl.OP_NO_TICKET
            context.num_tickets = 0
        if config.tls_dh_params_file:
            _load_pem_file("tls-dh-params-file", config.tls_dh_params_file, context.load_dh_params)
    _set_ciphers(context, config)
    _load_certificate_and_key(config, context, *files)
    return context


def _set_protocol_versions(context: ssl.SSLContext, text: str) -> None:
    """Restrict `context` to the TLS versions in `text`, the value of `tls-protocols`.

    Raises: TlsError if a version is unknown, or the versions are not consecutive.
    """
    names = text.lower().split() or ["tlsv1.2", "tlsv1.3"]
    if unknown := [name for name in names if name not in _VERSIONS]:
        raise TlsError(
            f"tls-protocols: unknown version {unknown[0]}; use TLSv1, TLSv1.1, TLSv1.2 or TLSv1.3, space-separated"
        )
    indexes = sorted({list(_VERSIONS).index(name) for name in names})
    if indexes[-1] - indexes[0] >= len(indexes):
        raise TlsError(f"tls-protocols {text}: the versions must be consecutive; add the missing one")
    versions = list(_VERSIONS.values())
    context.minimum_version, context.maximum_version = versions[indexes[0]], versions[indexes[-1]]


def _set_ciphers(context: ssl.SSLContext, config: Config) -> None:
    """Apply `tls-ciphers` and `tls-ciphersuites` to `context`.

    Raises: TlsError if OpenSSL rejects them, or this Python cannot restrict the cipher suites.
    """
    if config.tls_ciphers:
        try:
            context.set_ciphers(config.tls_ciphers)
        except ssl.SSLError:
            raise TlsError(f"tls-ciphers {config.tls_ciphers}: OpenSSL supports none of these ciphers") from None
    if config.tls_ciphersuites:
        try:
            is_applied = set_cipher_suites(context, config.tls_ciphersuites)
        except ValueError:
            raise TlsError(f"tls-ciphersuites {config.tls_ciphersuites}: OpenSSL does not support these suites") from None
        if not is_applied:
            raise TlsError(
                "tls-ciphersuites cannot restrict the suites with this build of Python. Set "
                "`Ciphersuites = ...` in the OpenSSL configuration file named by OPENSSL_CONF"
            )


def _load_pem_file(name: str, path: str, load: Callable[[str], object]) -> None:
    """Load the PEM file at `path` by calling `load(path)`. `name` is the setting that error messages cite.

    Raises: TlsError if the file is unreadable or invalid.
    """
    _read_setting_file(name, path)
    try:
        load(path)
    except ssl.SSLError, OSError:
        raise TlsError(f"{name} {path} cannot be read: it is not a valid PEM file for this setting") from None


def _read_setting_file(name: str, path: str) -> str:
    """Return the contents of `path`, the file of the setting `name`.

    Raises: TlsError if it cannot be read, or is in a form that OpenSSL does not take for PEM.
    """
    try:
        data = Path(path).read_bytes()
        if data.startswith(_DER_SEQUENCE) and b"-----BEGIN" not in data:
            raise TlsError(
                f"{name} {path} is binary (DER or PKCS #12), not PEM: convert it with openssl's -inform DER or pkcs12"
            )
        return normalize_text(data).decode("latin-1")
    except OSError as error:
        raise TlsError(f"{name} {path} cannot be read: {error.strerror}") from None


def _load_certificate_and_key(config: Config, context: ssl.SSLContext, cert_name: str, key_name: str, password: str) -> None:
    """Load the certificate and key from the settings `cert_name` and `key_name` into `context`.

    Raises: TlsError with the specific cause if they cannot be loaded.
    """
    cert, key = config.get(cert_name), config.get(key_name)
    if not _CERTIFICATE.search(_read_setting_file(cert_name, cert)):
        raise TlsError(f"{cert_name} {cert} contains no PEM certificate (-----BEGIN CERTIFICATE-----)")
    text = _read_setting_file(key_name, key)
    if "PRIVATE KEY-----" not in text:
        raise TlsError(f"{key_name} {key} contains no PEM private key (-----BEGIN PRIVATE KEY-----)")
    try:
        context.load_cert_chain(cert, key, lambda: password)
    except ssl.SSLError as error:
        if error.reason and "MISMATCH" in error.reason:
            raise TlsError(f"{key_name} {key} does not match {cert_name} {cert}: set both in one CONFIG SET") from None
        if "ENCRYPTED" in text:
            raise TlsError(f"{key_name} {key} is encrypted, and {key_name}-pass does not decrypt it") from None
        reason = error.reason.replace("_", " ").lower() if error.reason else "one of them is not a valid PEM file"
        raise TlsError(f"{cert_name} {cert} and {key_name} {key} cannot be used: {reason}") from None


def _load_trusted_cas(config: Config, ssl_contexts: Sequence[ssl.SSLContext], *, needed: bool, lenient: bool) -> None:
    """Load the CA certificates from `tls-ca-cert-file` and `tls-ca-cert-dir` into `ssl_contexts`.

    Raises: TlsError if neither setting is set although CAs are `needed`, if the certificates are unreadable, or if they
        have expired and `lenient` is off.
    """
    file, directory = config.tls_ca_cert_file, config.tls_ca_cert_dir
    if not file and not directory:
        if needed:
            raise TlsError(
                "tls-ca-cert-file or tls-ca-cert-dir must be set: tls-cluster, tls-replication and tls-auth-clients "
                "need a CA to verify peers (`tls-auth-clients no` turns client certificates off)"
            )
        return
    if directory and not (
        Path(directory).is_dir() and any(_HASHED_NAME.fullmatch(item.name) for item in Path(directory).iterdir())
    ):
        command = format_command("openssl", "rehash", directory)
        text = f"tls-ca-cert-dir {directory} has no certificates with hashed names: run `{command}`"
        if needed and not file:
            raise TlsError(text)
        log.warning("%s", text)
    for item in ssl_contexts:
        if file:
            _load_pem_file("tls-ca-cert-file", file, item.load_verify_locations)
        if directory:
            item.load_verify_locations(capath=directory)
    expiry_times = [ssl.cert_time_to_seconds(str(item["notAfter"])) for item in ssl_contexts[0].get_ca_certs()]
    if file and expiry_times and max(expiry_times) < time.time():
        _report_out_of_date(
            f"tls-ca-cert-file {file} has expired: get a current one from your certificate authority", lenient
        )


def _report_out_of_date(text: str, lenient: bool) -> None:
    """Report a certificate outside its validity period: raise TlsError with `text`, or only log it if `lenient`.

    Startup is lenient, because the node can still serve plain-text clients, and peers that do not verify its
    certificate.
    """
    if not lenient:
        raise TlsError(text)
    log.warning("%s. Until then, connections that verify it will fail.", text)


# Self-test ------------------------------------------------------------------------------------------------------------


def _verify_own_certificate(
    config: Config, name: str, context: ssl.SSLContext, server: ssl.SSLContext | None, *, lenient: bool
) -> None:
    """Check that this node's certificate in `context` works, by running a TLS handshake in memory.

    `name` is the setting that holds the certificate's path. If `server` is None, `context` is tested as a TLS server.
    Otherwise `server` is this node's server context, and `context` is tested as a client. Logs a warning if the
    certificate expires soon, if it is out of date and `lenient` is set, or if only some peers reject its key usage.

    Raises: TlsError if the handshake fails for any other reason.
    """
    path = config.get(name)
    pem = _CERTIFICATE.search(_read_setting_file(name, path))
    assert pem is not None
    verifier = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT if server is None else ssl.PROTOCOL_TLS_SERVER)
    verifier.check_hostname = False
    _set_protocol_versions(verifier, config.tls_protocols)
    _set_ciphers(verifier, config)
    if server is not None:
        verifier.load_cert_chain(config.tls_cert_file, config.tls_key_file, lambda: config.tls_key_file_pass)
    verifier.load_verify_locations(cadata=f"-----BEGIN CERTIFICATE-----{pem[2]}-----END CERTIFICATE-----")
    verifier.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    verifier.verify_mode = ssl.CERT_REQUIRED
    try:
        certificate = handshake_in_memory(verifier, context, verifier_is_server=server is not None)
    except ssl.SSLCertVerificationError as error:
        if error.verify_code == _EXPIRED:
            _report_out_of_date(f"{name} {path} has expired: renew it, and set it together with its key", lenient)
        elif error.verify_code == _NOT_YET:
            _report_out_of_date(
                f"{name} {path} is not valid yet: wait until it is, or correct this machine's clock", lenient
            )
        elif error.verify_code == _WRONG_PURPOSE:
            _report_wrong_purpose(config, f"{name} {path}", as_client=server is not None)
        else:
            raise TlsError(f"{name} {path} failed verification: {error.verify_message}") from None
        return
    except ssl.SSLError as error:
        reason = (error.reason or str(error)).replace("_", " ").lower()
        raise TlsError(f"{name} {path} does not work with tls-protocols and tls-ciphers: {reason}") from None
    if ssl.cert_time_to_seconds(certificate["notAfter"]) - time.time() < _EXPIRY_WARNING_S:
        log.warning(
            "%s %s expires at %s: renew it before then, and set it together with its key",
            name,
            path,
            certificate["notAfter"],
        )


def _report_wrong_purpose(config: Config, certificate: str, *, as_client: bool) -> None:
    """Report that the key usage of `certificate`, a setting and its path, does not allow the role of client or server.

    That only matters to a peer that verifies it. Public authorities issue certificates for servers only, and a primary
    with `tls-auth-clients no` does not ask for another.

    Raises: TlsError if the cluster bus uses TLS, because there each node verifies the other in both roles.
    """
    usage, remedy = (
        ("clientAuth", "set tls-client-cert-file and tls-client-key-file to one that does")
        if as_client
        else ("serverAuth", "use one that does")
    )
    text = f"{certificate} failed verification: unsuitable purpose, because it does not allow {usage}"
    if config.tls_cluster and config.cluster_enabled:
        raise TlsError(f"{text}, which the cluster bus needs; {remedy}") from None
    if config.tls_auth_clients != "no" if as_client else config.tls_port:
        log.warning("%s. Peers that verify it will refuse the connection; %s.", text, remedy)


def handshake_in_memory(verifier: ssl.SSLContext, candidate: ssl.SSLContext, *, verifier_is_server: bool) -> dict[str, Any]:
    """Run a TLS handshake between `verifier` and `candidate` without a socket, and return `candidate`'s certificate.

    `verifier_is_server` says which of the two acts as the server.

    Raises: SSLError if the handshake fails.
    """
    inbound, outbound = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [
        verifier.wrap_bio(inbound, outbound, server_side=verifier_is_server),
        candidate.wrap_bio(outbound, inbound, server_side=not verifier_is_server),
    ]
    unfinished = list(sides)
    while unfinished:
        for side in list(unfinished):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
                unfinished.remove(side)
    return sides[0].getpeercert() or {}
