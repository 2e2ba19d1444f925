"""The channels on which a launcher receives the requests of `remote_control/messages.py`. Performs I/O: pipes, a socket.

A launcher that a program has started for itself reads its standard input, which closes when that program ends.
That of `hashslot up` has a socket in the cluster's directory, where any later command finds it. Windows has only the first
kind, because those commands do not work there. The minimal supervisor imports this module, so it must import almost nothing.
"""

import errno
import os
import select
import sys
from collections.abc import Callable
from contextlib import suppress

SOCKET_FILE = "launcher.sock"
_SHORT_DIRECTORY = "/tmp"
"""Has the socket if the cluster's directory cannot. TMPDIR may be too long as well."""
_CLIENT_TIMEOUT_S = 2.0
"""How long a client that stalls can keep the launcher from its nodes."""

Answer = Callable[[bytes], bytes]
"""Carries out the request in a line, and returns the line with the reply."""


class PipeChannel:
    """The standard input and output of this process."""

    def __init__(self) -> None:
        """Reserve the standard output for replies. All other output goes to stderr, also that of nodes with `logfile ""`."""
        self._replies = os.fdopen(os.dup(sys.stdout.fileno()), "wb")
        os.dup2(sys.stderr.fileno(), sys.stdout.fileno())

    def serve(self, timeout_s: float | None, answer: Answer) -> bool:
        """Answer a request that arrives within `timeout_s`, or on Windows the next. Return False if the client has gone."""
        if os.name == "posix" and not select.select([sys.stdin], [], [], timeout_s)[0]:
            return True
        if not (line := sys.stdin.buffer.readline()):
            return False
        reply = answer(line)
        try:
            self._replies.write(reply)
            self._replies.flush()
        except OSError:
            return False
        return True


class SocketChannel:
    """A listening Unix socket that only this user can connect to, because a request may name a program to run."""

    def __init__(self, directory: str, descriptor: int) -> None:
        """Take over the socket `descriptor`, which `open` has created for the cluster in `directory`."""
        self._path = os.path.join(directory, SOCKET_FILE)
        self.descriptor = descriptor

    @classmethod
    def open(cls, directory: str) -> SocketChannel:
        """Listen in `directory`, whose lock the caller holds.

        A socket's path has at most about 100 bytes, and some file systems have no sockets. The directory then gets a link
        to a socket elsewhere.

        Raises: OSError if that fails too.
        """
        import socket
        import tempfile

        path = os.path.join(os.path.realpath(directory), SOCKET_FILE)
        _remove_socket(path)  # A launcher that was killed has left it.
        with socket.socket(socket.AF_UNIX) as listener:
            try:
                listener.bind(path)
            except OSError:
                elsewhere = os.path.join(tempfile.mkdtemp(prefix="hashslot.socket.", dir=_SHORT_DIRECTORY), SOCKET_FILE)
                listener.bind(elsewhere)
                os.symlink(elsewhere, path)
            os.chmod(path, 0o600)  # Nobody can connect before `listen`.
            listener.listen()
            return cls(directory, listener.detach())

    def serve(self, timeout_s: float, answer: Answer) -> bool:
        """Answer the one request of a connection that arrives within `timeout_s`. Return True, because others may follow."""
        if not select.select([self.descriptor], [], [], timeout_s)[0]:
            return True
        import socket  # Most clusters never get a request.

        with suppress(OSError):
            with socket.socket(fileno=os.dup(self.descriptor)) as listener:
                client, _ = listener.accept()
            client.settimeout(_CLIENT_TIMEOUT_S)
            with client, client.makefile("rb") as requests:
                line = requests.readline()
                client.sendall(b"\n")  # Fails if the client has given up, as while this process was suspended.
                client.sendall(answer(line))
        return True

    def close(self) -> None:
        """Stop listening, and delete the socket."""
        os.close(self.descriptor)
        _remove_socket(self._path)


def _remove_socket(path: str) -> None:
    """Delete the socket or link at `path`, if possible. A link's socket goes too, unless the original of a copy uses it."""
    if os.path.islink(path):
        import socket

        with suppress(OSError), socket.socket(socket.AF_UNIX) as probe:
            elsewhere = os.path.dirname(os.readlink(path))
            if probe.connect_ex(os.path.join(elsewhere, SOCKET_FILE)) == errno.ECONNREFUSED:
                os.unlink(os.path.join(elsewhere, SOCKET_FILE))
                os.rmdir(elsewhere)
    with suppress(OSError):
        os.unlink(path)
