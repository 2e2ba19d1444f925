"""Sets the variables of `--hashslot-env` before any test module or conftest.py is imported. Performs I/O: a socket.

The server starts only with the first test. Until then its port is held without listening, so an application that connects on
import gets an error, and reaches no other server.
"""

import os
import re
import socket
import warnings
from collections.abc import Sequence
from contextlib import suppress
from random import SystemRandom
from urllib.parse import quote

import pytest

_HOST = "127.0.0.1"
_PORTS = range(20_000, 32_000)
"""These are below the ephemeral ports, so no outgoing connection takes one while the server starts."""
_ATTEMPTS = 100
_PLACEHOLDER = re.compile(r"\{(url|host|port)\}")


class ServerEnvironment:
    """The environment variables that name the server of `redis_node_proc`."""

    def __init__(self, assignments: Sequence[str], port: int, password: str) -> None:
        """Set environment variables to the address that the test server will have.

        Each of `assignments` is `NAME` or `NAME=TEMPLATE`. A `port` of 0 chooses a free port.

        Raises: pytest.UsageError if an assignment is invalid, or the port is in use.
        """
        self._templates = dict(map(_parse_assignment, assignments))
        self._patch = pytest.MonkeyPatch()
        self._exported: dict[str, str] = {}
        with socket.socket() as probe:
            if port and probe.connect_ex((_HOST, port)) == 0:
                raise pytest.UsageError(f"--hashslot-env: port {port} is in use. Stop that server, or choose another port.")
        self._socket = socket.socket()
        self._port = port or _bind_free_port(self._socket)
        login = f":{quote(password, safe='')}@" if password else ""
        self.export(f"redis://{login}{_HOST}:{self._port}", _HOST, self._port)

    def release_port(self, wanted: int) -> int:
        """Close the socket that reserves the server's port, and return the port, so that the server can bind it.

        `wanted` is the port that the server's fixture asks for, or 0 for any port.

        Raises: pytest.UsageError if the variables name another port.
        """
        if wanted not in (0, self._port):
            raise pytest.UsageError(
                f"redis_node_proc asks for port {wanted}, but --hashslot-env has already announced port {self._port}. "
                f"Pass --hashslot-node-port {wanted}."
            )
        self._socket.close()
        return self._port

    def warn_if_overwritten(self) -> None:
        """Warn if a conftest.py or a plugin has changed an environment variable that `--hashslot-env` has set.

        The tests may then connect to another server.
        """
        if names := [name for name, value in self._exported.items() if os.environ.get(name) != value]:
            warnings.warn(
                f"--hashslot-env: a conftest.py or a plugin has overwritten {', '.join(names)}, so modules that have "
                "read it on import use another server. Remove that assignment, or use os.environ.setdefault.",
                pytest.PytestConfigWarning,
                stacklevel=1,
            )

    def export(self, url: str, host: str, port: int) -> None:
        """Set the configured environment variables, filling in the test server's `url`, `host` and `port`."""
        values = {"url": url, "host": host, "port": str(port)}
        for name, template in self._templates.items():
            self._exported[name] = _PLACEHOLDER.sub(lambda found: values[found[1]], template)
            self._patch.setenv(name, self._exported[name])

    def close(self) -> None:
        """Restore the environment variables to their previous values, and release the reserved port."""
        self._socket.close()
        self._patch.undo()


def _bind_free_port(sock: socket.socket) -> int:
    """Bind `sock` to a random free port from `_PORTS`, and return the port.

    Raises: pytest.UsageError if none is found.
    """
    for port in SystemRandom().sample(_PORTS, _ATTEMPTS):  # A plugin may have given all workers the same seed.
        with suppress(OSError):
            sock.bind((_HOST, port))
            return port
    raise pytest.UsageError("--hashslot-env has found no free port. Choose one with --hashslot-node-port.")


def _parse_assignment(text: str) -> tuple[str, str]:
    """Parse the `--hashslot-env` value `text`, such as `BROKER={url}/1`, into (variable name, value template).

    Raises: pytest.UsageError if the name is invalid, or the template has none of {url}, {host} and {port}.
    """
    name, has_template, template = (part.strip() for part in text.partition("="))
    if not name.isidentifier() or (has_template and not _PLACEHOLDER.search(template)):
        raise pytest.UsageError(
            f"--hashslot-env: {text!r} is invalid. Give a name such as REDIS_URL, "
            "or a name and a value with {url}, {host} or {port}, such as BROKER={url}/1."
        )
    return name, template or "{url}"
