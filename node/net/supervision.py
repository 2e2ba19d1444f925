"""`supervised`: tells the service manager that started this process how it is. I/O."""

from __future__ import annotations

import logging
import os
import signal
import socket

log = logging.getLogger("hashslot")


def detect_supervisor(wanted: str) -> str:
    """The service manager that has started this process, "systemd" or "upstart", if `supervised` wants it; else ""."""
    for name, variable in (("upstart", "UPSTART_JOB"), ("systemd", "NOTIFY_SOCKET")):
        if wanted in (name, "auto") and os.environ.get(variable):
            return name
        if wanted == name:
            log.warning("%s supervision requested, but %s not found", name, variable)
    return ""


def notify_ready(wanted: str) -> None:
    """The node serves clients."""
    who = detect_supervisor(wanted)
    if who == "systemd":
        _notify_systemd("STATUS=Ready to accept connections\nREADY=1\n")
    elif who == "upstart":
        os.environ.pop("UPSTART_JOB")
        os.kill(os.getpid(), signal.SIGSTOP)  # which is what `expect stop` waits for


def notify_stopping(wanted: str) -> None:
    """The node is about to end."""
    if wanted in ("systemd", "auto") and os.environ.get("NOTIFY_SOCKET"):
        _notify_systemd("STOPPING=1\n")


def _notify_systemd(text: str) -> None:
    """systemd's own protocol: a datagram to the socket that it names. A name that begins with @ is in no folder."""
    path = os.environ["NOTIFY_SOCKET"]
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as plain:
            plain.sendto(text.encode(), "\0" + path[1:] if path.startswith("@") else path)
    except OSError as error:
        log.warning("Can't tell systemd: %s", error.strerror)
