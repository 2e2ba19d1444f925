"""Validators for setting values that need more than a type check: file names, hostnames, addresses and templates.

Each returns the reason why a value is invalid, or None if it is valid.
"""

import string
import sys
from pathlib import PureWindowsPath

# The variables of `proc-title-template`, and whether each expands to a non-empty text in every process.
_TITLE_VARIABLES = {
    "title": False,
    "listen-addr": True,
    "server-mode": False,
    "port": True,
    "tls-port": True,
    "unixsocket": False,
    "config-file": False,
}
_HOSTNAME_CHARACTERS = frozenset(string.ascii_letters + string.digits + "-.")
_NOT_IN_NODE_NAMES = frozenset("!\"#$%&'()*+,;<=>?@[\\]^{|}~\x7f")
_MAX_HOST_NAME = 255
_MAX_IP = 45
_NO_RDMA = "No RDMA building support."


def _is_path(name: str) -> bool:
    """Return whether `name` has a slash or, on Windows, a backslash or a drive."""
    return "/" in name or (sys.platform == "win32" and ("\\" in name or bool(PureWindowsPath(name).drive)))


def check_dbfilename(name: str) -> str | None:
    """Return an error message if the `dbfilename` value is a path, else None."""
    return "dbfilename can't be a path, just a filename" if _is_path(name) else None


def check_appendfilename(name: str) -> str | None:
    """Return an error message if the `appendfilename` value is empty or a path, else None."""
    if not name:
        return "appendfilename can't be empty"
    return "appendfilename can't be a path, just a filename" if _is_path(name) else None


def check_appenddirname(name: str) -> str | None:
    """Return an error message if the `appenddirname` value is empty or a path, else None."""
    if not name:
        return "appenddirname can't be empty"
    return "appenddirname can't be a path, just a dirname" if _is_path(name) else None


def check_announce_ip(text: str) -> str | None:
    """Return an error message unless `cluster-announce-ip` is an IP address or name of up to 45 characters."""
    from hashslot.gossip.fields import is_ip  # It imports msgspec, for which opening the ports should not wait.

    if len(text) > _MAX_IP:
        return "cluster-announce-ip is too long"
    return None if is_ip(text) else "cluster-announce-ip contains invalid character"


def check_hostname(name: str) -> str | None:
    """Return an error message unless the hostname has at most 255 letters, digits, hyphens and dots."""
    if len(name) > _MAX_HOST_NAME:
        return "Hostnames must be less than 256 characters"
    if not set(name) <= _HOSTNAME_CHARACTERS:
        return "Hostnames may only contain alphanumeric characters, hyphens or dots"
    return None


def check_human_nodename(name: str) -> str | None:
    """Return an error message if the node name has spaces, control characters, or characters reserved by nodes.conf."""
    if any(letter <= " " or letter in _NOT_IN_NODE_NAMES for letter in name):
        return "Announced human node name contained invalid character"
    return None


def _is_client_ip(text: str, version: int) -> bool:
    """Return whether the bus can carry `text` as an address of IP `version` for clients."""
    from hashslot.gossip.fields import is_ip_of_version  # It imports msgspec too.

    return is_ip_of_version(text, version)


def check_ipv4(text: str) -> str | None:
    """Return an error message unless `text` is an IPv4 address or empty."""
    return "Invalid IPv4 address" if text and not _is_client_ip(text, 4) else None


def check_networks(text: str) -> str | None:
    """Return an error message unless `text` is a list of addresses and networks, each optionally negated with `!`."""
    from hashslot.cluster.networks import parse_networks  # It imports msgspec too.

    try:
        parse_networks(text)
    except ValueError as error:
        return str(error)
    return None


def check_ipv6(text: str) -> str | None:
    """Return an error message unless `text` is an IPv6 address or empty."""
    return "Invalid IPv6 address" if text and not _is_client_ip(text, 6) else None


def check_title_template(text: str) -> str | None:
    """Return an error message if `proc-title-template` uses an unknown variable or could expand to an empty title."""
    reason = "template format is invalid or contains unknown variables"
    has_content, rest = False, text
    while rest:
        before, opened, rest = rest.partition("{")
        has_content = has_content or bool(before.strip())
        if opened and rest.startswith("{"):
            has_content, rest = True, rest[1:]
        elif opened:
            variable, closed, rest = rest.partition("}")
            if not closed or variable not in _TITLE_VARIABLES:
                return reason
            has_content = has_content or _TITLE_VARIABLES[variable]
    return None if has_content else reason


def check_shutdown_options(value: str) -> str | None:
    """Return an error message if a `shutdown-on-*` value has both `save` and `nosave`, else None."""
    options = value.split()
    if "save" in options and "nosave" in options:
        return "shutdown options SAVE and NOSAVE can't be used simultaneously"
    return None


def reject_rdma_bind(_text: str) -> str:
    """Return the error message for any `rdma-bind` value, as Valkey does when it is built without RDMA."""
    return _NO_RDMA


def reject_rdma_port(port: int) -> str | None:
    """Return an error message for any `rdma-port` except 0, because RDMA is not supported."""
    return _NO_RDMA if port else None


def check_locale(text: str) -> str | None:
    """Return an error message unless `locale-collate` is empty or a C locale, because strings are compared bytewise."""
    return None if text in ("", "C", "POSIX", "C.UTF-8", "C.utf8") else "Invalid locale name"
