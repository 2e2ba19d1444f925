"""Split and print HOST:PORT. No I/O. `addresses.py` adds what users may type, such as URLs and defaults."""

from typing import NamedTuple

_PORT_MAX = 65_535


class HostPort(NamedTuple):
    """The host name or IP address and the client port of a node. It can be passed wherever a socket's address can."""

    name: str
    port: int

    def __str__(self) -> str:
        """Return `host:port`, with brackets around an IPv6 address."""
        return f"[{self.name}]:{self.port}" if ":" in self.name else f"{self.name}:{self.port}"


def split_host_port(text: str) -> HostPort:
    """Split HOST:PORT, [IPv6]:PORT or IPv6:PORT. As in a server's replies, the host may be empty and the port 0.

    Raises: ValueError if `text` does not end with a port.
    """
    host, colon, port = text.rpartition(":")
    if not (colon and port.isascii() and port.isdecimal()):
        raise ValueError(f"{text!r} is not HOST:PORT")
    if int(port) > _PORT_MAX:
        raise ValueError(f"{port} is not a valid port")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    return HostPort(host, int(port))
