"""Creates a private certificate authority and one certificate that all nodes share. Performs I/O: files, `openssl`.

Linux and macOS come with the `openssl` program. Windows does not, but Git for Windows and conda include it. A Python
library for this would be hashslot's largest dependency, and most users would never need it.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterable
from ipaddress import ip_address
from pathlib import Path

CA_FILE, CERT_FILE, KEY_FILE = "ca.crt", "node.crt", "node.key"
"""The files that nodes and their clients need. The CA's private key is `ca.key`."""
_HOSTS_FILE = "node.hosts"
"""Records which hosts the current certificate covers."""
_CA_VALID_DAYS, _CERT_VALID_DAYS = 3650, 730
_RENEW_BEFORE_S = 30 * 86_400
"""A certificate is replaced when it has less than this long left."""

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
    """The certificates cannot be created. The message gives the reason."""


def ensure_certificates(directory: Path, hosts: Iterable[str], name: str = "hashslot") -> None:
    """Make sure that `directory` holds a CA and a node certificate that is valid for the names and addresses in `hosts`.

    Existing certificates are kept unless they expire soon or cover different hosts. `name` is the common name (CN).

    Raises: CertificateError if `openssl` is missing or fails, or a file cannot be written.
    """
    try:
        directory.mkdir(parents=True, exist_ok=True)
        if not _is_fresh(directory / CA_FILE):
            _create_ca(directory)
            (directory / CERT_FILE).unlink(missing_ok=True)
        alt_names = _format_alt_names(hosts)
        if not _has_node_certificate(directory, alt_names):
            _create_node_certificate(directory, alt_names, name)
            (directory / _HOSTS_FILE).write_text(alt_names)
    except OSError as error:
        raise CertificateError(f"{directory}: {error.strerror}") from error


def is_node_certificate_due(directory: Path, hosts: Iterable[str]) -> bool:
    """Return whether `ensure_certificates` would replace the node certificate in `directory`, and keep the CA.

    Raises: CertificateError if `openssl` is missing.
    """
    return not _has_node_certificate(directory, _format_alt_names(hosts)) and _is_fresh(directory / CA_FILE)


def _has_node_certificate(directory: Path, alt_names: str) -> bool:
    """Return whether `directory` has a fresh node certificate whose subjectAltName value is `alt_names`."""
    hosts_file = directory / _HOSTS_FILE
    return _is_fresh(directory / CERT_FILE) and hosts_file.exists() and hosts_file.read_text() == alt_names


def _is_fresh(certificate: Path) -> bool:
    """Return whether the file `certificate` exists and stays valid for at least 30 more days."""
    return certificate.exists() and not _run_openssl(
        "x509", "-checkend", str(_RENEW_BEFORE_S), "-noout", "-in", str(certificate)
    )


def _create_ca(directory: Path) -> None:
    """Create the CA's key and self-signed certificate in `directory`."""
    config_path = _write_openssl_config(directory, "hashslot authority", "DNS:none")
    _generate_key(directory / "ca.key")
    _run_openssl_checked(
        "req", "-new", "-x509", "-sha256", "-key", str(directory / "ca.key"), "-config", str(config_path),
        "-extensions", "authority", "-days", str(_CA_VALID_DAYS), "-set_serial", _generate_serial(),
        "-out", str(directory / CA_FILE),
    )  # fmt: skip


def _create_node_certificate(directory: Path, alt_names: str, name: str) -> None:
    """Create the node key and a certificate signed by the CA in `directory`. `alt_names` is its subjectAltName value."""
    config_path = _write_openssl_config(directory, name, alt_names)
    request = directory / "node.csr"
    _generate_key(directory / KEY_FILE)
    _run_openssl_checked(
        "req", "-new", "-sha256", "-key", str(directory / KEY_FILE), "-config", str(config_path), "-out", str(request)
    )
    _run_openssl_checked(
        "x509", "-req", "-sha256", "-in", str(request), "-CA", str(directory / CA_FILE),
        "-CAkey", str(directory / "ca.key"), "-set_serial", _generate_serial(), "-days", str(_CERT_VALID_DAYS),
        "-extfile", str(config_path), "-extensions", "node", "-out", str(directory / CERT_FILE),
    )  # fmt: skip
    request.unlink()
    config_path.unlink()


def _write_openssl_config(directory: Path, name: str, alt_names: str) -> Path:
    """Write openssl.cnf for the common name `name` and the subjectAltName value `alt_names`, and return its path."""
    path = directory / "openssl.cnf"
    path.write_text(_OPENSSL_CONFIG.format(name=name, hosts=alt_names))
    return path


def _format_alt_names(hosts: Iterable[str]) -> str:
    """Return the subjectAltName value for `hosts`."""
    return ", ".join(dict.fromkeys(map(_format_alt_name, hosts)))


def _format_alt_name(host: str) -> str:
    """Return `host` as a subjectAltName entry: "IP:..." for an address, otherwise "DNS:..."."""
    try:
        return f"IP:{ip_address(host)}"
    except ValueError:
        return f"DNS:{host}"


def _generate_serial() -> str:
    """Return a random 128-bit certificate serial number in hexadecimal."""
    return "0x" + os.urandom(16).hex()


def _generate_key(path: Path) -> None:
    """Write a new P-256 private key to `path`, readable only by the current user."""
    path.unlink(missing_ok=True)
    path.touch(0o600)
    _run_openssl_checked("ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", str(path))


def _run_openssl_checked(*args: str) -> None:
    """Run `openssl` with `args`.

    Raises: CertificateError if it is not installed or fails.
    """
    _run_openssl(*args, check=True)


def _run_openssl(*args: str, check: bool = False) -> int:
    """Run `openssl` with `args` and return its exit status.

    Raises: CertificateError if it is not installed, or if it fails and `check` is true.
    """
    result = subprocess.run([_find_openssl(), *args], capture_output=True, text=True, check=False)
    if check and result.returncode:
        last_line = result.stderr.strip().rpartition("\n")[2]
        raise CertificateError(f"openssl {args[0]}: {last_line or f'exit status {result.returncode}'}")
    return result.returncode


def _find_openssl() -> str:
    """Return the path of `openssl`: from PATH, or from where conda and Git for Windows keep theirs without adding it.

    Raises: CertificateError if there is none.
    """
    directories = [os.environ.get("PATH", os.defpath), str(Path(sys.base_prefix, "Library", "bin"))]
    if git := shutil.which("git"):
        directories.append(str(Path(git).parent.parent / "usr" / "bin"))
    if found := shutil.which("openssl", path=os.pathsep.join(directories)):
        return found
    raise CertificateError(
        "Cannot create certificates: openssl is not installed. Install it (`apt-get install openssl`, "
        "`brew install openssl`, or on Windows `winget install Git.Git`, which includes it), or supply your own "
        "certificates with --tls-cert-file, --tls-key-file and --tls-ca-cert-file"
    )
