"""Local ports: the error for a port in use, and reserving free ports."""

import re
import socket
import sys
from collections.abc import Iterator

import pytest
import redis

from hashslot.gossip.ids import Address
from hashslot.local import ports
from tests.support.processes.up import UpProcess


@pytest.fixture
def taken() -> Iterator[int]:
    """A port that is in use."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


def test_port_in_use_error_names_the_port_and_a_remedy(taken: int) -> None:
    for address in (Address("127.0.0.1", taken, 0), Address("127.0.0.1", 0, taken)):
        problem = ports.find_bind_problem(address)
        assert f"127.0.0.1:{taken}" in problem and "--port (0 picks free ports)" in problem and "AirPlay" not in problem
    assert not ports.find_bind_problem(Address("127.0.0.1", 0, 0))


def test_airplay_hint_appears_for_its_ports_on_macos(taken: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "platform", "darwin")
    assert "AirPlay" not in ports.find_bind_problem(Address("127.0.0.1", taken, 0))
    monkeypatch.setattr(ports, "_AIRPLAY", (taken,))
    assert "AirPlay" in ports.find_bind_problem(Address("127.0.0.1", taken, 0))


def test_reserved_ports_cannot_be_taken_by_others() -> None:
    free = ports.PortReservation("127.0.0.1")
    (one,) = free.reserve(1)
    if sys.platform == "linux":
        with socket.socket() as other, pytest.raises(OSError):
            other.bind(("127.0.0.1", one.port))
    assert not ports.find_bind_problem(one), "its node gets it"
    free.close()
    with socket.socket() as other:
        other.bind(("127.0.0.1", one.port))


@pytest.mark.real
def test_up_with_port_0_picks_and_prints_free_ports() -> None:
    with UpProcess("--port", "0", nodes=1) as cluster:
        match = re.search(r"RedisCluster\(host=\"127.0.0.1\", port=(\d+)\)", cluster.text())
        assert match is not None
        with redis.RedisCluster(host="127.0.0.1", port=int(match[1])) as client:
            assert client.set("a", 1)
