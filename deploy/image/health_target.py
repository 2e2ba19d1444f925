"""Records for the health check what this container runs. Performs I/O: one file, which `healthcheck.py` reads.

The check cannot tell from the environment alone: a server's port and password may come from a file or a shell script.
"""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from deploy import healthcheck
from hashslot.node.base.files import Durability, write_atomically

if TYPE_CHECKING:
    from hashslot.node.settings.config import Config


def write_target(target: Mapping[str, str]) -> None:
    """Save `target`, which describes the server that the health check tests, to a file. Errors are ignored.

    Without this file, the health check finds the server through hashslot's own environment variables.
    """
    text = "\0".join(f"{name}={value}" for name, value in target.items())
    with suppress(OSError):
        path = Path(healthcheck.get_target_path())
        write_atomically(path, text.encode(errors="surrogateescape"), 0o600, durability=Durability.NONE)


def remove_target() -> None:
    """Delete the file with the health check's settings. If root wrote it, the server's user could not replace it later."""
    with suppress(OSError):
        Path(healthcheck.get_target_path()).unlink()


def describe_server(config: Config, recorded: Mapping[str, str]) -> dict[str, str] | None:
    """Return the health check's settings (address, password and TLS files) for a redis-server with `config`.

    Returns None if the `recorded` settings already belong to another server.
    """
    if recorded and not recorded.get("awaits_server"):
        return None
    bind = [address.removeprefix("-") for address in config.bind]
    is_on_loopback = not bind or {"*", "0.0.0.0", "127.0.0.1"} & set(bind)
    uses_tls = bool(config.tls_port and not config.port)
    check = recorded.get("check", "nothing")
    return {
        "check": "responds" if check == "nothing" else check,
        "host": "127.0.0.1" if is_on_loopback else {"::*": "::1", "::": "::1"}.get(bind[0], bind[0]),
        "port": str(config.port or config.tls_port),
        "socket": str(Path(config.dir, config.unixsocket).absolute()),
        "password": config.requirepass,
        "tls": "yes" if uses_tls else "no",
        "cert": str(Path(config.dir, config.tls_cert_file).absolute()),
        "key": str(Path(config.dir, config.tls_key_file).absolute()),
        "key_password": config.tls_key_file_pass,
    }
