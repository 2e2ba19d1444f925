"""Certificates for a cluster of one's own: an authority, and what it has signed for all nodes. I/O.

The `openssl` program makes them. It is on every system that `hashslot up` runs on; a Python library for this would be the
largest of all that hashslot needs, and most who install hashslot would never use it.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterable
from ipaddress import ip_address
from pathlib import Path

CA_FILE, CERT_FILE, KEY_FILE = "ca.crt", "node.crt", "node.key"
"""Files that a node and its clients need. The authority's own key is `ca.key`."""
_HOSTS_FILE = "node.hosts"
"""Those that the certificate is for."""
_CA_VALID_DAYS, _CERT_VALID_DAYS = 3650, 730
_RENEW_BEFORE_S = 30 * 86_400
"""So long before its end a certificate is replaced."""

_OPENSSL_CONFIG = """\
[req]
distinguished_name = name
prompt = no
[name]
CN = {name}
[authority]
basicConstraints = critical, CA:TRUE
keyUsage = critical, keyCertSign, cRLSign
subjectKeyIdentifier = hash
[node]
basicConstraints = critical, CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = serverAuth, clientAuth
subjectAltName = {hosts}
subjectKeyIdentifier = hash
authorityKeyIdentifier = keyid
"""


class CertificateError(Exception):
    """Certificates can not be made; the text says why."""


def ensure_certificates(folder: Path, hosts: Iterable[str], name: str = "hashslot") -> None:
    """Have good certificates in this folder, for servers under these names and addresses. CertificateError.

    Those that are there stay, until they are about to expire or are for other hosts. name: the one in the certificate (CN).
    """
    try:
        folder.mkdir(parents=True, exist_ok=True)
        if not _is_fresh(folder / CA_FILE):
            _create_ca(folder)
            (folder / CERT_FILE).unlink(missing_ok=True)
        wanted, signed = ", ".join(dict.fromkeys(map(_format_alt_name, hosts))), folder / _HOSTS_FILE
        if not _is_fresh(folder / CERT_FILE) or not signed.exists() or signed.read_text() != wanted:
            _create_node_certificate(folder, wanted, name)
            signed.write_text(wanted)
    except OSError as error:
        raise CertificateError(f"{folder}: {error.strerror}") from error


def _is_fresh(certificate: Path) -> bool:
    """Whether it is there, and good for some time."""
    return certificate.exists() and not _run_openssl(
        "x509", "-checkend", str(_RENEW_BEFORE_S), "-noout", "-in", str(certificate)
    )


def _create_ca(folder: Path) -> None:
    settings = _write_openssl_config(folder, "hashslot authority", "DNS:none")
    _generate_key(folder / "ca.key")
    _run_openssl_checked(
        "req", "-new", "-x509", "-sha256", "-key", str(folder / "ca.key"), "-config", str(settings),
        "-extensions", "authority", "-days", str(_CA_VALID_DAYS), "-set_serial", _generate_serial(), "-out", str(folder / CA_FILE),
    )  # fmt: skip


def _create_node_certificate(folder: Path, hosts: str, name: str) -> None:
    settings = _write_openssl_config(folder, name, hosts)
    request = folder / "node.csr"
    _generate_key(folder / KEY_FILE)
    _run_openssl_checked(
        "req", "-new", "-sha256", "-key", str(folder / KEY_FILE), "-config", str(settings), "-out", str(request)
    )
    _run_openssl_checked(
        "x509", "-req", "-sha256", "-in", str(request), "-CA", str(folder / CA_FILE), "-CAkey", str(folder / "ca.key"),
        "-set_serial", _generate_serial(), "-days", str(_CERT_VALID_DAYS), "-extfile", str(settings), "-extensions", "node",
        "-out", str(folder / CERT_FILE),
    )  # fmt: skip
    request.unlink()
    settings.unlink()


def _write_openssl_config(folder: Path, name: str, hosts: str) -> Path:
    path = folder / "openssl.cnf"
    path.write_text(_OPENSSL_CONFIG.format(name=name, hosts=hosts))
    return path


def _format_alt_name(host: str) -> str:
    """A name or address as a certificate has it."""
    try:
        return f"IP:{ip_address(host)}"
    except ValueError:
        return f"DNS:{host}"


def _generate_serial() -> str:
    return "0x" + os.urandom(16).hex()


def _generate_key(path: Path) -> None:
    """A private key that only this user reads."""
    path.unlink(missing_ok=True)
    os.close(os.open(path, os.O_CREAT | os.O_WRONLY, 0o600))
    _run_openssl_checked("ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", str(path))


def _run_openssl_checked(*words: str) -> None:
    _run_openssl(*words, check=True)


def _run_openssl(*words: str, check: bool = False) -> int:
    """Run `openssl`. CertificateError when it is missing, and when it fails at what is needed."""
    try:
        done = subprocess.run(["openssl", *words], capture_output=True, text=True, check=False)
    except FileNotFoundError:
        raise CertificateError(
            "the openssl program, which makes certificates, is not installed: install it (`apt-get install openssl`, "
            "`brew install openssl`), or give certificates of your own with --tls-cert-file, --tls-key-file and "
            "--tls-ca-cert-file"
        ) from None
    if check and done.returncode:
        raise CertificateError(f"openssl {words[0]}: {done.stderr.strip().splitlines()[-1:] or done.returncode}")
    return done.returncode
