"""Certificates for tests: good ones, and those that nobody should take."""

from __future__ import annotations

import subprocess
from pathlib import Path

from msgspec import Struct

from hashslot.cli.certificates import provide

HOSTS = ("127.0.0.1", "localhost")


class Papers(Struct, frozen=True):
    """One authority, and what it has signed."""

    folder: Path

    @property
    def authority(self) -> str:
        return str(self.folder / "ca.crt")

    def options(self, port: int | None = None, *, auth_clients: str = "no", cluster: bool = False) -> list[str]:
        """Of a node's or a real server's command line. cluster: nodes talk TLS among each other."""
        files = {"tls-cert-file": "node.crt", "tls-key-file": "node.key", "tls-ca-cert-file": "ca.crt"}
        words = [word for name, file in files.items() for word in (f"--{name}", str(self.folder / file))]
        words += ["--tls-auth-clients", auth_clients]
        if port is not None:
            words += ["--tls-port", str(port)]
        if cluster:
            words += ["--tls-replication", "yes", "--tls-cluster", "yes"]
        return words

    def client(self, own: str = "") -> dict[str, str | bool]:
        """Of redis-py. own: the name of the client's certificate, if it has one."""
        trusting: dict[str, str | bool] = {"ssl": True, "ssl_ca_certs": self.authority}
        if own:
            trusting |= {"ssl_certfile": str(self.folder / f"{own}.crt"), "ssl_keyfile": str(self.folder / "node.key")}
        return trusting

    def sign(
        self, name: str, subject: str = "/CN=node", *, days: int = 10, extensions: str = "", of_its_own: bool = False
    ) -> Path:
        """Another certificate for the node's key. days: -1 for one that has expired. of_its_own: by nobody else."""
        request, made, facts = (self.folder / f"{name}{end}" for end in (".csr", ".crt", ".ext"))
        facts.write_text(extensions or "subjectAltName = IP:127.0.0.1")
        _openssl("req", "-new", "-key", self.folder / "node.key", "-subj", subject, "-out", request)
        by: tuple[str | Path, ...] = ("-CA", self.folder / "ca.crt", "-CAkey", self.folder / "ca.key", "-CAcreateserial")
        if of_its_own:
            by = ("-signkey", self.folder / "node.key")
        _openssl("x509", "-req", "-in", request, *by, "-days", days, "-extfile", facts, "-out", made)
        return made

    def hashed(self, folder: Path) -> Path:
        """The authority in a folder of its own, under its hash."""
        folder.mkdir()
        (folder / "ca.pem").write_bytes((self.folder / "ca.crt").read_bytes())
        _openssl("rehash", folder)
        return folder

    def lock_key(self, path: Path, password: str) -> None:
        """The node's key, encrypted."""
        _openssl("ec", "-in", self.folder / "node.key", "-aes256", "-passout", f"pass:{password}", "-out", path)


def papers(folder: Path) -> Papers:
    """New ones."""
    provide(folder, HOSTS)
    return Papers(folder)


def _openssl(*words: str | int | Path) -> None:
    subprocess.run(["openssl", *map(str, words)], check=True, capture_output=True)
