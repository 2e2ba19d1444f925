"""Protected mode: which remote clients may connect while the default user has no password, compared with redis-server."""

import socket
from pathlib import Path

import pytest
import redis

from tests.support.processes.namespaces import NamespaceHosts, missing_requirement
from tests.support.processes.polling import until
from tests.support.processes.servers import program
from tests.support.tools import ROOT, skip_or_fail

PORT = 7000
SETTINGS = (
    ("protected-mode", "yes"),
    ("requirepass", "secret"),
    ("requirepass", ""),
    ("protected-mode", "no"),
)
"""Applied one after another."""


def ping(host: str) -> bytes:
    """Send PING to `host`, and return the first line of the reply."""
    with socket.create_connection((host, PORT), 20) as client:
        client.sendall(b"PING\r\n")
        return client.makefile("rb").readline()


def collect_replies(kind: str, hosts: NamespaceHosts, directory: Path) -> list[bytes]:
    """Start a server of this `kind`, and return its reply to a remote client's PING after each of `SETTINGS`."""
    own, answers = hosts.ip(0), []
    command = [*program(kind), "--port", str(PORT), "--bind", "127.0.0.1", own, "--save", "", "--dir", str(directory)]
    with (directory / kind).open("wb") as log:
        process = hosts.popen(0, command, log, str(ROOT))
    try:
        with hosts.entered(0):
            local = redis.Redis(port=PORT, single_connection_client=True)
            until(local.ping, "ready")
        for name, value in SETTINGS:
            local.config_set(name, value)
            with hosts.entered(1):
                answers.append(ping(own))
    finally:
        process.kill()
        process.wait(20)
    return answers


@pytest.mark.real
def test_protected_mode(tmp_path: Path) -> None:
    if reason := missing_requirement():
        skip_or_fail(reason)
    with NamespaceHosts(2) as hosts:
        theirs, ours = collect_replies("redis8", hosts, tmp_path), collect_replies("hashslot", hosts, tmp_path)
    assert ours == theirs
    assert [answer.split()[0] for answer in ours] == [b"-DENIED", b"-NOAUTH", b"-DENIED", b"+PONG"]
