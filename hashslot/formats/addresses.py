"""Parse the address of a server: HOST:PORT, or a redis:// or rediss:// URL. Performs I/O: looks for a file of that name."""

import os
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
"""The parameters of a URL's query that take effect. The names are redis-py's."""
_SYNONYMS = {"database": "db"}
_FALSE_VALUES = ("false", "no", "0")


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
    has_unknown_parts: bool = field(default=False, compare=False)
    """Whether the URL has a fragment or an unknown parameter. Neither is quoted, because it may be part of a password."""

    def explain_unused_parts(self, *, handles_database: bool = False) -> list[str]:
        """Return a warning for each part of the URL that has no effect, except for a database if `handles_database`."""
        warnings = []
        if self.database and not handles_database:
            warnings.append(explain_unused_database(self.database))
        if self.has_unknown_parts:
            warnings.append(f"A part of the URL has no effect. The known parameters are {', '.join(_PARAMETERS)}.")
        return warnings


def explain_unused_database(database: int) -> str:
    """Return the warning of a command that was given a `database`, but concerns the whole server."""
    return f"Naming database {database} has no effect, because this command concerns the whole server."


def explain_refused_database(database: int) -> str:
    """Return the error of a command that was given a `database`, but could write to another one."""
    return f"this command cannot be limited to database {database}, and could change other keys. Leave the database out"


def is_server_address(name: str) -> bool:
    """Return whether the source `name` is the address of a server, and not a file."""
    return re.search(r"://|:\d+$", name) is not None and not os.path.exists(name)


def parse_address(text: str) -> ServerAddress:
    """Parse HOST:PORT, [IPv6]:PORT, IPv6:PORT, :PORT, PORT or redis[s]://[USER:PASSWORD@]HOST[:PORT][/DATABASE][?QUERY].

    The default host is 127.0.0.1. valkey[s]:// means the same as redis[s]://.

    Raises: ValueError for anything else. The message has no password.
    """
    text = text.strip()
    address = _parse_url(text) if "://" in text else _parse_host_and_port(text)
    if not address.port:
        raise ValueError("0 is not a valid port")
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
    if text.count("@") > url.netloc.count("@"):  # A part of the login would be taken for something else.
        raise ValueError(malformed)
    tls = url.scheme in TLS_SCHEMES
    parts = {"username": url.username, "password": url.password, "db": url.path.strip("/")}
    values = {name: unquote(value) for name, value in parts.items() if value}
    has_unknown_parts = bool(url.fragment)
    for spelling, value in parse_qsl(url.query, keep_blank_values=True):
        name = _SYNONYMS.get(spelling.lower(), spelling.lower())
        if name.startswith(("ssl", "tls")) and value.lower() not in _FALSE_VALUES and not tls:
            raise ValueError("the URL has a TLS parameter, but would connect without TLS. Start it with rediss://")
        if name not in _PARAMETERS:
            has_unknown_parts = True
            continue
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
        has_unknown_parts=has_unknown_parts,
    )
