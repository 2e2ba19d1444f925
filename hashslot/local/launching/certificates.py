"""Creates a private certificate authority and one certificate that all nodes share. Performs I/O: files.

Import this module only where it is used, because `cryptography` would delay a start without TLS.
"""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from hashslot.local.errors import LaunchError
from hashslot.node.base.files import Durability, write_atomically

_CA_LIFETIME, _NODE_LIFETIME = timedelta(days=3650), timedelta(days=730)
_RENEW_BEFORE = timedelta(days=30)
"""A certificate is replaced when it has less than this long left."""


def ensure_certificates(directory: Path, hosts: Iterable[str]) -> None:
    """Make sure that `directory` has a CA (ca.crt, ca.key) and a certificate for `hosts` (node.crt, node.key).

    Existing certificates are kept unless they expire soon or cover different names and addresses.

    Raises: LaunchError if a file cannot be written, or the CA's key cannot be read.
    """
    try:
        directory.mkdir(parents=True, exist_ok=True)
        if _load_if_fresh(directory / "ca.crt") is None:
            (directory / "node.crt").unlink(missing_ok=True)
            _create_ca(directory)
        if is_node_certificate_due(directory, hosts := list(hosts)):
            _create_node_certificate(directory, hosts)
    except (OSError, ValueError, TypeError) as error:  # TypeError: the key is encrypted.
        remedy = "Repair that directory, or delete it to get a new authority"
        raise LaunchError(f"Cannot create the certificates in {directory}: {error}. {remedy}.") from error


def is_node_certificate_due(directory: Path, hosts: Iterable[str]) -> bool:
    """Return whether `ensure_certificates` would replace the node certificate in `directory`, and keep the CA."""
    certificate = _load_if_fresh(directory / "node.crt")
    if certificate is not None and _build_alt_names(hosts) in (extension.value for extension in certificate.extensions):
        return False
    return _load_if_fresh(directory / "ca.crt") is not None


def _load_if_fresh(path: Path) -> x509.Certificate | None:
    """Return the certificate at `path`, or None if there is none or it expires soon."""
    try:
        certificate = x509.load_pem_x509_certificate(path.read_bytes())
    except OSError, ValueError:
        return None
    return certificate if certificate.not_valid_after_utc > datetime.now(UTC) + _RENEW_BEFORE else None


def _create_ca(directory: Path) -> None:
    """Create the CA's key and self-signed certificate in `directory`."""
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "hashslot authority")])
    key = ec.generate_private_key(ec.SECP256R1())
    builder = _start_certificate(name, key, _CA_LIFETIME, is_ca=True).issuer_name(name)
    _write_pair(directory / "ca", key, builder.sign(key, SHA256()))


def _create_node_certificate(directory: Path, hosts: Iterable[str]) -> None:
    """Create the nodes' key, and a certificate for `hosts` that the CA in `directory` has signed."""
    ca = x509.load_pem_x509_certificate((directory / "ca.crt").read_bytes())
    ca_key = load_pem_private_key((directory / "ca.key").read_bytes(), password=None)
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "hashslot")])
    key = ec.generate_private_key(ec.SECP256R1())
    usages = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
    builder = (
        _start_certificate(name, key, _NODE_LIFETIME, is_ca=False)
        .issuer_name(ca.subject)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(ca.public_key()), critical=False)  # type: ignore[arg-type]
        .add_extension(usages, critical=False)
        .add_extension(_build_alt_names(hosts), critical=False)
    )
    _write_pair(directory / "node", key, builder.sign(ca_key, SHA256()))  # type: ignore[arg-type]


def _start_certificate(
    subject: x509.Name, key: ec.EllipticCurvePrivateKey, lifetime: timedelta, *, is_ca: bool
) -> x509.CertificateBuilder:
    """Return a certificate for `subject` and its `key` that is valid from now on, and still lacks an issuer."""
    now = datetime.now(UTC)
    usage = x509.KeyUsage(
        digital_signature=not is_ca, key_cert_sign=is_ca, crl_sign=is_ca, content_commitment=False, key_encipherment=False,
        data_encipherment=False, key_agreement=False, encipher_only=False, decipher_only=False,
    )  # fmt: skip
    return (
        x509.CertificateBuilder(None, subject, key.public_key(), x509.random_serial_number())
        .not_valid_before(now)
        .not_valid_after(now + lifetime)
        .add_extension(x509.BasicConstraints(is_ca, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _build_alt_names(hosts: Iterable[str]) -> x509.SubjectAlternativeName:
    """Return the subjectAltName extension for the names and addresses in `hosts`."""
    names: list[x509.GeneralName] = []
    for host in hosts:
        try:
            names.append(x509.IPAddress(ip_address(host)))
        except ValueError:
            names.append(x509.DNSName(host.encode("idna").decode()))
    return x509.SubjectAlternativeName(dict.fromkeys(names))


def _write_pair(stem: Path, key: ec.EllipticCurvePrivateKey, certificate: x509.Certificate) -> None:
    """Write `key` to `stem`.key, readable only by the current user, and `certificate` to `stem`.crt."""
    key_pem = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    write_atomically(stem.with_suffix(".key"), key_pem, 0o600, durability=Durability.OLD_OR_NEW)
    write_atomically(stem.with_suffix(".crt"), certificate.public_bytes(Encoding.PEM), durability=Durability.OLD_OR_NEW)
