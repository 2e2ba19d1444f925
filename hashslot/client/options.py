"""How to connect to nodes: the login, TLS and the timeout. Performs I/O: reads certificates."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:
    import ssl

    from hashslot.client.replies import Address

TLS_FILE_OPTIONS = ("cacert", "cacertdir", "cert", "key")
"""The names of the options for TLS files, which are those of redis-cli."""
_WRONG_NAME = "is not valid for"
_TLS_HINTS = {
    "WRONG_VERSION_NUMBER": "this port does not use TLS: omit --tls, or use another port",
    "CERTIFICATE_REQUIRED": "the node requires a client certificate: pass --cert and --key",
    _WRONG_NAME: "its certificate is for other host names: use one of those, or --insecure",
    "has expired": "its certificate has expired: renew it, or pass --insecure",
    "CERTIFICATE_VERIFY_FAILED": "its certificate is signed by an unknown authority: pass --cacert (or --insecure)",
}
"""Substring of an OpenSSL error -> advice. The first match is used."""


def explain_tls_error(error: Exception) -> str:
    """Return the cause of a connection's `error` with a remedy, or "" if it does not concern TLS."""
    text = str(error)
    if "certificate" not in text.lower() and "SSL" not in text:
        return ""
    return next((f"TLS: {hint}" for part, hint in _TLS_HINTS.items() if part in text), f"TLS: {text}")


@dataclass(frozen=True)
class TlsOptions:
    """The client's side of TLS.

    Attributes:
        files: A path for each of the `TLS_FILE_OPTIONS` that is given.
        verifies: "host" checks the node's certificate and its host name, also against the system's authorities.
            "authority" checks only who has signed it, and "nothing" accepts any certificate.
        key_password: The password of an encrypted key. With None, OpenSSL prompts for it.
    """

    files: Mapping[str, str] = field(default_factory=dict)
    verifies: Literal["host", "authority", "nothing"] = "host"
    key_password: str | None = field(default=None, repr=False)
    _server_names: dict[Address, tuple[str, ...]] = field(default_factory=dict, init=False, repr=False, compare=False)
    """For each node that announces a host name, the result of `list_server_names`."""

    def add_announced_name(self, address: Address, name: str) -> None:
        """Accept a certificate for the host `name` at `address` too. A verified node must have reported that pair."""
        if name and self.verifies == "host" and name not in self.list_server_names(address):
            self._server_names[address] = (name, address[0])

    def list_server_names(self, address: Address) -> tuple[str, ...]:
        """Return the names for which the certificate at `address` may be valid, the likelier one first."""
        return self._server_names.get(address, (address[0],))

    def demote_server_name(self, address: Address, name: str, error: OSError) -> bool:
        """Return whether `error` says that the certificate at `address` is not for `name`, which is then tried last."""
        if _WRONG_NAME not in str(error):
            return False
        self._server_names[address] = tuple(sorted(self.list_server_names(address), key=lambda each: each == name))
        return True

    def explain_unused_file(self) -> str:
        """Return why OpenSSL would silently ignore one of the files, or ""."""
        if "key" in self.files and "cert" not in self.files:
            return "--key has no effect without the certificate that belongs to it. Pass --cert too."
        if "cacertdir" in self.files and not os.path.isdir(self.files["cacertdir"]):
            return f"--cacertdir {self.files['cacertdir']} is not a directory, and has no effect. For a file, use --cacert."
        return ""

    @cached_property
    def context(self) -> ssl.SSLContext:
        """The TLS context. Raises: OSError if a certificate or key cannot be loaded."""
        import ssl

        files = self.files
        context = ssl.create_default_context(cafile=files.get("cacert"), capath=files.get("cacertdir"))
        # Python sets this flag by default. It rejects an authority without keyUsage, which the nodes and redis-cli accept.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.check_hostname = self.verifies == "host"
        if self.verifies == "nothing":
            context.verify_mode = ssl.CERT_NONE
        elif self.verifies == "host" and ("cacert" in files or "cacertdir" in files):
            context.load_default_certs()
        if "cert" in files:
            context.load_cert_chain(files["cert"], files.get("key"), self.key_password)
        return context


@dataclass(frozen=True, slots=True)
class StoredLogin:
    """The login from a local cluster's files. The user has not given it, so only the `addresses` of that cluster get it."""

    user: str
    password: str = field(repr=False)
    addresses: set[Address] = field(compare=False)


@dataclass(frozen=True, slots=True)
class ConnectOptions:
    """The credentials and connection options for all nodes. `tls` is None for plain TCP."""

    user: str = ""
    password: str = field(default="", repr=False)
    timeout_s: float = 10.0
    """The timeout for connecting and for each reply."""
    tls: TlsOptions | None = None
    own_advice: str = ""
    """How to give this login and TLS, if the usual options are for another server."""
    stored_login: StoredLogin | None = None
    """It applies only through `for_address`, and only if there are no other credentials."""

    def for_address(self, address: Address) -> ConnectOptions:
        """Return the options for the node at `address`, which have the stored login if the node belongs to its cluster."""
        login = self.stored_login
        if login is None or self.credentials or address not in login.addresses:
            return self
        return replace(self, user=login.user, password=login.password)

    def add_member(self, seed: Address, member: Address) -> None:
        """Note that the cluster of the node at `seed` has a node at `member`, which thus gets the same login."""
        if self.stored_login is not None and seed in self.stored_login.addresses:
            self.stored_login.addresses.add(member)

    @property
    def credentials(self) -> tuple[str, ...]:
        """The arguments of AUTH, or none for the default user without a password. A `nopass` user accepts an empty one."""
        if self.user:
            return self.user, self.password
        return (self.password,) if self.password else ()

    def add_announced_name(self, address: Address, name: str) -> None:
        """With TLS, accept a certificate at `address` that is for the host `name`, which that node announces."""
        if self.tls is not None:
            self.tls.add_announced_name(address, name)
