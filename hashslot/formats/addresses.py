"""Parse the address of a server: HOST:PORT, or a redis:// or rediss:// URL. No I/O."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from urllib.parse import parse_qsl, unquote, urlsplit

from hashslot.formats.host_port import split_host_port

_HOST_AND_PORT = re.compile(r"(\[[^\]]+\]:|[^\[\]@/]*:)?[0-9]{1,5}")
_DEFAULT_HOST = "127.0.0.1"
_DEFAULT_PORT = 6379
_PLAIN_SCHEMES = ("redis", "valkey")
TLS_SCHEMES = ("rediss", "valkeys")
REDIS_PY_ARGUMENTS = {"cacert": "ssl_ca_certs", "cacertdir": "ssl_ca_path", "cert": "ssl_certfile", "key": "ssl_keyfile"}
"""redis-py's name for each of redis-cli's TLS options."""
_TLS_PARAMETERS = (*REDIS_PY_ARGUMENTS.values(), "ssl_cert_reqs")
_PARAMETERS = ("db", "username", "password", *_TLS_PARAMETERS)
"""What a URL's query may have. The names are redis-py's."""


@dataclass(frozen=True, slots=True)
class ServerAddress:
    """A host and port, with the login, the TLS settings and the database that a URL may add."""

    host: str
    port: int
    user: str = ""
    password: str = field(default="", repr=False)
    tls: bool = False
    tls_files: tuple[tuple[str, str], ...] = ()
    """Pairs of an option's name, such as "cacert", and a path."""
    insecure: bool = False
    database: int | None = field(default=None, compare=False)
    """None if the address names none. It is not compared, because the server is the same."""


def parse_address(text: str, *, allows_database: bool = False) -> ServerAddress:
    """Parse HOST:PORT, [IPv6]:PORT, IPv6:PORT, :PORT, PORT or redis[s]://[USER:PASSWORD@]HOST[:PORT][/DATABASE][?QUERY].

    The default host is 127.0.0.1. valkey[s]:// means the same as redis[s]://.

    Raises: ValueError for anything else, or for a database above 0 without `allows_database`. The message has no password.
    """
    text = text.strip()
    address = _parse_url(text) if "://" in text else _parse_host_and_port(text)
    if not address.port:
        raise ValueError("0 is not a valid port")
    if address.database and not allows_database:
        raise ValueError(
            f"the URL names database {address.database}, but this command covers all databases. Remove it from the URL"
        )
    return address


def _parse_host_and_port(text: str) -> ServerAddress:
    """Parse the address `text`, which is no URL. Raises: ValueError if it is malformed."""
    if not _HOST_AND_PORT.fullmatch(text):
        raise ValueError(f"{re.sub('.*@', '...@', text)!r} is not HOST:PORT or a redis:// URL")
    host, port = split_host_port(text if ":" in text else f":{text}")
    return ServerAddress(host or _DEFAULT_HOST, port)


def _parse_url(text: str) -> ServerAddress:
    """Parse the URL `text`. Raises: ValueError if it is malformed or has another scheme."""
    malformed = "the URL is not redis://[USER:PASSWORD@]HOST:PORT, with any special characters percent-encoded"
    try:
        url = urlsplit(text)
        port = _DEFAULT_PORT if url.port is None else url.port
    except ValueError:  # Its message may quote a part of the password.
        raise ValueError(malformed) from None
    if url.scheme not in _PLAIN_SCHEMES + TLS_SCHEMES:
        raise ValueError(f"{url.scheme}:// is not supported, only redis:// and rediss://, or valkey:// and valkeys://")
    if "#" in text or text.count("@") > url.netloc.count("@"):  # A part of the login would be taken for something else.
        raise ValueError(malformed)
    tls = url.scheme in TLS_SCHEMES
    parts = {"username": url.username, "password": url.password, "db": url.path.strip("/")}
    values = {name: unquote(value) for name, value in parts.items() if value}
    for name, value in parse_qsl(url.query, keep_blank_values=True):
        if name not in _PARAMETERS:
            raise ValueError(f"the URL's query may have only {', '.join(_PARAMETERS)}. Remove the other parameters")
        if name in _TLS_PARAMETERS and not tls:
            raise ValueError(f"{name} needs a rediss:// URL")
        if values.setdefault(name, value) != value:
            raise ValueError(f"the URL has two values for {name}. Remove one")
    if not values.get("db", "0").isdecimal():
        raise ValueError("the URL's database is not a number")
    verification = values.get("ssl_cert_reqs", "required").lower().removeprefix("cert_")
    if verification not in ("required", "optional", "none"):  # For a client, the first two mean the same.
        raise ValueError("ssl_cert_reqs must be required, optional or none")
    return ServerAddress(
        host=url.hostname or _DEFAULT_HOST,
        port=port,
        user=values.get("username", ""),
        password=values.get("password", ""),
        tls=tls,
        tls_files=tuple((option, values[name]) for option, name in REDIS_PY_ARGUMENTS.items() if name in values),
        insecure=verification == "none",
        database=int(values["db"]) if "db" in values else None,
    )
