"""Report readiness and shutdown to systemd or upstart (the `supervised` setting). Performs I/O: sockets and signals."""

import os
import signal
import socket

from hashslot.node.base.logs import log


def detect_supervisor(mode: str) -> str:
    """Return the service manager that started this process, "systemd" or "upstart", or "" for none.

    A manager is recognized by its environment variable, and only if `mode`, the value of `supervised`, names it or is
    "auto".
    """
    for name, variable in (("upstart", "UPSTART_JOB"), ("systemd", "NOTIFY_SOCKET")):
        if mode in (name, "auto") and os.environ.get(variable):
            return name
        if mode == name:
            log.warning("%s supervision requested, but %s not found", name, variable)
    return ""


def notify_ready(mode: str) -> None:
    """Notify the service manager that the node accepts clients. `mode` is the value of `supervised`."""
    manager = detect_supervisor(mode)
    if manager == "systemd":
        notify_systemd("STATUS=Ready to accept connections\nREADY=1\n")
    elif manager == "upstart":
        os.environ.pop("UPSTART_JOB")
        os.kill(os.getpid(), signal.SIGSTOP)  # upstart's `expect stop` waits for this.


def notify_stopping(mode: str) -> None:
    """Notify systemd that the node is shutting down. `mode` is the value of `supervised`."""
    if mode in ("systemd", "auto") and os.environ.get("NOTIFY_SOCKET"):
        notify_systemd("STOPPING=1\n")


def notify_systemd(text: str) -> None:
    """Send the status `text` to systemd's socket ($NOTIFY_SOCKET), like sd_notify. A failure is only logged.

    A socket name that starts with "@" is in the abstract namespace.
    """
    path = os.environ["NOTIFY_SOCKET"]
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
            sock.sendto(text.encode(), "\0" + path[1:] if path.startswith("@") else path)
    except OSError as error:
        log.warning("Cannot notify systemd: %s", error.strerror)
