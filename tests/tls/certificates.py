"""Certificates for tests: good ones, and those that nobody should take."""

from __future__ import annotations

import subprocess
from pathlib import Path

from msgspec import Struct

from hashslot.cli.certificates import ensure_certificates

HOSTS = ("127.0.0.1", "localhost")


class CertificateSet(Struct, frozen=True):
    """One authority, and what it has signed."""

    directory: Path

    @property
    def authority(self) -> str:
        return str(self.directory / "ca.crt")

    def build_server_options(self, port: int | None = None, *, auth_clients: str = "no", cluster: bool = False) -> list[str]:
        """Of a node's or a real server's command line. cluster: nodes talk TLS among each other."""
        files = {"tls-cert-file": "node.crt", "tls-key-file": "node.key", "tls-ca-cert-file": "ca.crt"}
        words = [word for name, file in files.items() for word in (f"--{name}", str(self.directory / file))]
        words += ["--tls-auth-clients", auth_clients]
        if port is not None:
            words += ["--tls-port", str(port)]
        if cluster:
            words += ["--tls-replication", "yes", "--tls-cluster", "yes"]
        return words

    def build_client_options(self, own: str = "") -> dict[str, str | bool]:
        """Of redis-py. own: the name of the client's certificate, if it has one."""
        trusting: dict[str, str | bool] = {"ssl": True, "ssl_ca_certs": self.authority}
        if own:
            trusting |= {"ssl_certfile": str(self.directory / f"{own}.crt"), "ssl_keyfile": str(self.directory / "node.key")}
        return trusting

    def sign(
        self, name: str, subject: str = "/CN=node", *, days: int = 10, extensions: str = "", self_signed: bool = False
    ) -> Path:
        """Another certificate for the node's key. days: -1 for one that has expired. of_its_own: by nobody else."""
        request, made, facts = (self.directory / f"{name}{end}" for end in (".csr", ".crt", ".ext"))
        facts.write_text(extensions or "subjectAltName = IP:127.0.0.1")
        _run_openssl("req", "-new", "-key", self.directory / "node.key", "-subj", subject, "-out", request)
        by: tuple[str | Path, ...] = (
            "-CA",
            self.directory / "ca.crt",
            "-CAkey",
            self.directory / "ca.key",
            "-CAcreateserial",
        )
        if self_signed:
            by = ("-signkey", self.directory / "node.key")
        _run_openssl("x509", "-req", "-in", request, *by, "-days", days, "-extfile", facts, "-out", made)
        return made

    def create_hashed_ca_directory(self, folder: Path) -> Path:
        """The authority in a folder of its own, under its hash."""
        folder.mkdir()
        (folder / "ca.pem").write_bytes((self.directory / "ca.crt").read_bytes())
        _run_openssl("rehash", folder)
        return folder

    def write_encrypted_key(self, path: Path, password: str) -> None:
        """The node's key, encrypted."""
        _run_openssl("ec", "-in", self.directory / "node.key", "-aes256", "-passout", f"pass:{password}", "-out", path)


def create_certificates(folder: Path) -> CertificateSet:
    """New ones."""
    ensure_certificates(folder, HOSTS)
    return CertificateSet(folder)


def _run_openssl(*words: str | int | Path) -> None:
    subprocess.run(["openssl", *map(str, words)], check=True, capture_output=True)
