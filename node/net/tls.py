"""The certificates of a node: from the `tls-...` settings to what connections are encrypted with. Reads files: I/O.

What can not work is refused when it is set, and not when somebody connects: the node shakes hands with itself first, so that
OpenSSL judges certificate, key, dates, protocols and ciphers together.
"""

from __future__ import annotations

import logging
import re
import ssl
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from msgspec import Struct

from hashslot.node.settings.config import Config

log = logging.getLogger("hashslot")

_VERSIONS = {
    "tlsv1": ssl.TLSVersion.TLSv1,
    "tlsv1.1": ssl.TLSVersion.TLSv1_1,
    "tlsv1.2": ssl.TLSVersion.TLSv1_2,
    "tlsv1.3": ssl.TLSVersion.TLSv1_3,
}
"""By their names in `tls-protocols`, the oldest first."""
_HASHED_NAME = re.compile(r"[0-9a-f]{8}\.r?\d+")
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)
_EXPIRED, _NOT_YET = 10, 9  # OpenSSL's X509_V_ERR_CERT_...
_PARTIAL_CHAIN = getattr(ssl, "VERIFY_X509_PARTIAL_CHAIN", 0x80000)
_EXPIRY_WARNING_S = 14 * 86_400


class TlsError(ValueError):
    """The settings do not work together; the text says which one, why, and what to do."""


class TlsContexts(Struct, frozen=True):
    """What connections are encrypted with. clients, nodes: of those who connect, to the client port and to the bus; nodes
    always need a certificate. others: where this node connects to another one."""

    clients: ssl.SSLContext
    nodes: ssl.SSLContext
    outbound: ssl.SSLContext


def create_tls_contexts(config: Config, *, lenient: bool = False) -> TlsContexts:
    """What the settings ask for. TlsError. lenient: what has expired is complained of in the log, and used."""
    if not config.tls_cert_file or not config.tls_key_file:
        missing = "tls-key-file" if config.tls_cert_file else "tls-cert-file"
        raise TlsError(f"{missing} is not set: TLS needs this node's certificate and its key")
    if bool(config.tls_client_cert_file) != bool(config.tls_client_key_file):
        raise TlsError("tls-client-cert-file and tls-client-key-file go together: set both, or none")
    own = ("tls-cert-file", "tls-key-file", config.tls_key_file_pass)
    other = ("tls-client-cert-file", "tls-client-key-file", config.tls_client_key_file_pass)
    made = TlsContexts(
        clients=_create_context(config, ssl.PROTOCOL_TLS_SERVER, own),
        nodes=_create_context(config, ssl.PROTOCOL_TLS_SERVER, own),
        outbound=_create_context(config, ssl.PROTOCOL_TLS_CLIENT, other if config.tls_client_cert_file else own),
    )
    among_nodes = config.tls_replication or config.tls_cluster
    _verify_own_certificate(config, "tls-cert-file", made.clients, None, lenient=lenient)
    if among_nodes:
        shown = "tls-client-cert-file" if config.tls_client_cert_file else "tls-cert-file"
        _verify_own_certificate(config, shown, made.outbound, made.nodes, lenient=lenient)
    verify = {"yes": ssl.CERT_REQUIRED, "optional": ssl.CERT_OPTIONAL, "no": ssl.CERT_NONE}[config.tls_auth_clients]
    _load_trusted_cas(config, (made.clients, made.nodes, made.outbound), needed=bool(verify) or among_nodes, lenient=lenient)
    made.clients.verify_mode, made.nodes.verify_mode, made.outbound.verify_mode = (
        verify,
        ssl.CERT_REQUIRED,
        ssl.CERT_REQUIRED,
    )
    return made


def _create_context(config: Config, side: int, files: tuple[str, str, str]) -> ssl.SSLContext:
    """One that shows the certificate of these settings, and does not look at the other side's yet."""
    made = ssl.SSLContext(side)
    made.check_hostname = False  # Nodes are known by who has signed their certificates, as in Redis.
    made.verify_mode = ssl.CERT_NONE
    _set_protocol_versions(made, config.tls_protocols)
    made.options |= ssl.OP_NO_RENEGOTIATION
    if side == ssl.PROTOCOL_TLS_SERVER:
        if not config.tls_prefer_server_ciphers:
            made.options &= ~ssl.OP_CIPHER_SERVER_PREFERENCE
        if not config.tls_session_caching:
            made.options |= ssl.OP_NO_TICKET
            made.num_tickets = 0
        if config.tls_dh_params_file:
            _load_pem_file("tls-dh-params-file", config.tls_dh_params_file, made.load_dh_params)
    _set_ciphers(made, config)
    _load_certificate_and_key(config, made, *files)
    return made


def _set_protocol_versions(made: ssl.SSLContext, text: str) -> None:
    words = text.lower().split() or ["tlsv1.2", "tlsv1.3"]
    if unknown := [word for word in words if word not in _VERSIONS]:
        raise TlsError(f"tls-protocols: {unknown[0]} is none of TLSv1, TLSv1.1, TLSv1.2 and TLSv1.3, with spaces between")
    places = sorted({list(_VERSIONS).index(word) for word in words})
    if places[-1] - places[0] >= len(places):
        raise TlsError(f"tls-protocols {text}: a client can not leave out a version in between: name that one too")
    versions = list(_VERSIONS.values())
    made.minimum_version, made.maximum_version = versions[places[0]], versions[places[-1]]


def _set_ciphers(made: ssl.SSLContext, config: Config) -> None:
    if config.tls_ciphers:
        try:
            made.set_ciphers(config.tls_ciphers)
        except ssl.SSLError:
            raise TlsError(f"tls-ciphers {config.tls_ciphers}: OpenSSL knows none of them") from None
    if config.tls_ciphersuites:
        choose = getattr(made, "set_ciphersuites", None)
        if choose is None:
            raise TlsError(
                "tls-ciphersuites needs Python 3.15. With an older one, write `Ciphersuites = ...` into the file of "
                "OpenSSL that the variable OPENSSL_CONF names, or use tls-protocols TLSv1.2 and tls-ciphers"
            )
        try:
            choose(config.tls_ciphersuites)
        except ssl.SSLError:
            raise TlsError(f"tls-ciphersuites {config.tls_ciphersuites}: OpenSSL does not know all of them") from None


def _load_pem_file(name: str, path: str, load: Callable[[str], object]) -> None:
    """Let OpenSSL read the file of this setting."""
    _read_setting_file(name, path)
    try:
        load(path)
    except (ssl.SSLError, OSError):
        raise TlsError(f"{name} {path} can not be read: it has to be a PEM file of what its name says") from None


def _read_setting_file(name: str, path: str) -> str:
    """What is in a setting's file."""
    try:
        return Path(path).read_text(encoding="latin-1")
    except OSError as error:
        raise TlsError(f"{name} {path} can not be read: {error.strerror}") from None


def _load_certificate_and_key(config: Config, made: ssl.SSLContext, cert_name: str, key_name: str, secret: str) -> None:
    cert, key = config.get(cert_name), config.get(key_name)
    if not _CERTIFICATE.search(_read_setting_file(cert_name, cert)):
        raise TlsError(f"{cert_name} {cert} holds no certificate in PEM form (-----BEGIN CERTIFICATE-----)")
    text = _read_setting_file(key_name, key)
    if "PRIVATE KEY-----" not in text:
        raise TlsError(f"{key_name} {key} holds no private key in PEM form (-----BEGIN PRIVATE KEY-----)")
    try:
        made.load_cert_chain(cert, key, lambda: secret)
    except ssl.SSLError as error:
        if error.reason and "MISMATCH" in error.reason:
            raise TlsError(f"{key_name} {key} is not the key of {cert_name} {cert}: set both in one CONFIG SET") from None
        if "ENCRYPTED" in text:
            raise TlsError(f"{key_name} {key} is encrypted, and {key_name}-pass does not open it") from None
        why = (error.reason or str(error)).replace("_", " ").lower()
        raise TlsError(f"{cert_name} {cert} and {key_name} {key} can not be used: {why}") from None


def _load_trusted_cas(config: Config, made: Sequence[ssl.SSLContext], *, needed: bool, lenient: bool) -> None:
    """Let these accept certificates that the authorities of the settings have signed."""
    file, folder = config.tls_ca_cert_file, config.tls_ca_cert_dir
    if not file and not folder:
        if needed:
            raise TlsError(
                "tls-ca-cert-file or tls-ca-cert-dir has to say whose certificates are good: tls-cluster, tls-replication "
                "and tls-auth-clients need it (`tls-auth-clients no` asks clients for none)"
            )
        return
    if folder and not (Path(folder).is_dir() and any(_HASHED_NAME.fullmatch(one.name) for one in Path(folder).iterdir())):
        raise TlsError(f"tls-ca-cert-dir {folder} has no certificates under their hashes: run `openssl rehash {folder}`")
    for one in made:
        if file:
            _load_pem_file("tls-ca-cert-file", file, one.load_verify_locations)
        if folder:
            one.load_verify_locations(capath=folder)
    ends = [ssl.cert_time_to_seconds(str(one["notAfter"])) for one in made[0].get_ca_certs()]
    if file and ends and max(ends) < time.time():
        _report_expired(f"tls-ca-cert-file {file} has expired: get a new one from who signs your certificates", lenient)


def _report_expired(text: str, lenient: bool) -> None:
    """A node that starts is of use even so: to plain clients, and to those who do not look."""
    if not lenient:
        raise TlsError(text)
    log.warning("%s. Until then, whoever looks at it does not connect.", text)


# Trying out -----------------------------------------------------------------------------------------------------------


def _verify_own_certificate(
    config: Config, name: str, made: ssl.SSLContext, server: ssl.SSLContext | None, *, lenient: bool
) -> None:
    """Show the certificate of this setting to a judge that trusts it. TlsError with what it says.

    server: of those that `made` connects to; None when it is for those who connect here.
    """
    path = config.get(name)
    found = _CERTIFICATE.search(_read_setting_file(name, path))
    assert found is not None
    judge = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT if server is None else ssl.PROTOCOL_TLS_SERVER)
    judge.check_hostname = False
    _set_protocol_versions(judge, config.tls_protocols)
    _set_ciphers(judge, config)
    if server is not None:
        judge.load_cert_chain(config.tls_cert_file, config.tls_key_file, lambda: config.tls_key_file_pass)
    judge.load_verify_locations(cadata=found[0])
    judge.verify_flags |= _PARTIAL_CHAIN
    judge.verify_mode = ssl.CERT_REQUIRED
    try:
        seen = _handshake_in_memory(judge, made, verifier_is_server=server is not None)
    except ssl.SSLCertVerificationError as error:
        if error.verify_code == _EXPIRED:
            _report_expired(f"{name} {path} has expired: get a new one, and set it with its key", lenient)
            return
        why = "is not valid yet: wait for that, or set this machine's clock" if error.verify_code == _NOT_YET else ""
        raise TlsError(f"{name} {path} {why or f'is not good for this: {error.verify_message}'}") from None
    except ssl.SSLError as error:
        why = (error.reason or str(error)).replace("_", " ").lower()
        raise TlsError(f"{name} {path} does not work with tls-protocols and tls-ciphers: {why}") from None
    if ssl.cert_time_to_seconds(seen["notAfter"]) - time.time() < _EXPIRY_WARNING_S:
        log.warning("%s %s expires at %s: get a new one before, and set it with its key", name, path, seen["notAfter"])


def _handshake_in_memory(judge: ssl.SSLContext, judged: ssl.SSLContext, *, verifier_is_server: bool) -> dict[str, Any]:
    """A whole handshake without a socket. Returns the certificate that the judge has seen. SSLError."""
    one, other = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [
        judge.wrap_bio(one, other, server_side=verifier_is_server),
        judged.wrap_bio(other, one, server_side=not verifier_is_server),
    ]
    left = list(sides)
    while left:
        for side in list(left):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
                left.remove(side)
    return sides[0].getpeercert() or {}
