"""Create valid and deliberately invalid certificates for tests."""

import ssl
import subprocess
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from msgspec import Struct

from hashslot.local.launching.certificates import ensure_certificates

HOSTS = ("127.0.0.1", "localhost")


class CertificateSet(Struct, frozen=True):
    """A directory with one certificate authority and the certificates that it has signed."""

    directory: Path

    @property
    def authority(self) -> str:
        return str(self.directory / "ca.crt")

    def build_server_options(self, port: int | None = None, *, auth_clients: str = "no", cluster: bool = False) -> list[str]:
        """Return the TLS command-line options for hashslot or a real server.

        `cluster` also encrypts traffic between nodes.
        """
        files = {"tls-cert-file": "node.crt", "tls-key-file": "node.key", "tls-ca-cert-file": "ca.crt"}
        args = [arg for name, file in files.items() for arg in (f"--{name}", str(self.directory / file))]
        args += ["--tls-auth-clients", auth_clients]
        if port is not None:
            args += ["--tls-port", str(port)]
        if cluster:
            args += ["--tls-replication", "yes", "--tls-cluster", "yes"]
        return args

    def build_client_options(self, own: str = "") -> dict[str, str | bool]:
        """Return the TLS options for redis-py. `own` names the client's certificate, if it has one."""
        options: dict[str, str | bool] = {"ssl": True, "ssl_ca_certs": self.authority}
        if own:
            options |= {"ssl_certfile": str(self.directory / f"{own}.crt"), "ssl_keyfile": str(self.directory / "node.key")}
        return options

    def sign(
        self, name: str, subject: str = "/CN=node", *, days: int = 10, extensions: str = "", self_signed: bool = False
    ) -> Path:
        """Create another certificate for the node's key, and return its path. `days=-1` creates an expired one."""
        request, certificate, extensions_file = (self.directory / f"{name}{end}" for end in (".csr", ".crt", ".ext"))
        extensions_file.write_text(extensions or "subjectAltName = IP:127.0.0.1")
        _run_openssl("req", "-new", "-key", self.directory / "node.key", "-subj", subject, "-out", request)
        signer: tuple[str | Path, ...] = (
            "-CA",
            self.directory / "ca.crt",
            "-CAkey",
            self.directory / "ca.key",
            "-CAcreateserial",
        )
        if self_signed:
            signer = ("-signkey", self.directory / "node.key")
        _run_openssl(
            "x509", "-req", "-in", request, *signer, "-days", days, "-extfile", extensions_file, "-out", certificate
        )
        return certificate

    def sign_with_common_name(self, name: str, common_name: str) -> None:
        """Create a certificate like `sign`, for a `common_name` that cannot be passed on a command line."""
        model = x509.load_pem_x509_certificate((self.directory / "node.crt").read_bytes())
        subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)])
        validity = model.not_valid_before_utc, model.not_valid_after_utc
        builder = x509.CertificateBuilder(model.issuer, subject, model.public_key(), 1, *validity, list(model.extensions))
        certificate = builder.sign(load_pem_private_key((self.directory / "ca.key").read_bytes(), None), SHA256())
        (self.directory / f"{name}.crt").write_bytes(certificate.public_bytes(Encoding.PEM))

    def use_plain_authority(self) -> None:
        """Replace the authority by one of a plain `openssl req -x509`, which has another name and no keyUsage."""
        _run_openssl("req", "-x509", "-key", self.directory / "ca.key", "-subj", "/CN=plain", "-out", self.authority)
        self.sign("node")

    def create_hashed_ca_directory(self, directory: Path) -> Path:
        """Create `directory` with the CA certificate under its hashed name, for `tls-ca-cert-dir`."""
        directory.mkdir()
        (directory / "ca.pem").write_bytes((self.directory / "ca.crt").read_bytes())
        _run_openssl("rehash", directory)
        return directory

    def write_encrypted_key(self, path: Path, password: str) -> None:
        """Write the node's key to `path`, encrypted with `password`."""
        _run_openssl("ec", "-in", self.directory / "node.key", "-aes256", "-passout", f"pass:{password}", "-out", path)


def create_certificates(directory: Path) -> CertificateSet:
    """Create a new authority and node certificate in `directory`."""
    ensure_certificates(directory, HOSTS)
    return CertificateSet(directory)


def handshake_in_memory(
    server: ssl.SSLContext, client: ssl.SSLContext, session: ssl.SSLSession | None = None, *, host: str | None = None
) -> ssl.SSLObject:
    """Run a handshake between two contexts in memory, and return the client's side. The client asks for `host`.

    Raises: SSLError if it fails.
    """
    one, other = ssl.MemoryBIO(), ssl.MemoryBIO()
    accepts = server.wrap_bio(one, other, server_side=True)
    connects = client.wrap_bio(other, one, server_hostname=host, session=session)
    for _ in range(3):
        for side in (connects, accepts):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
    assert connects.version() is not None
    return connects


def _run_openssl(*args: str | int | Path) -> None:
    subprocess.run(["openssl", *map(str, args)], check=True, capture_output=True)


@pytest.fixture(scope="session")
def good(tmp_path_factory: pytest.TempPathFactory) -> CertificateSet:
    """Valid certificates for a node and its clients. Tests must not modify them."""
    return create_certificates(tmp_path_factory.mktemp("certificates"))
