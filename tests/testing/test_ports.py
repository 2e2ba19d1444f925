"""Ports of nodes on this machine: what is said of one that is taken, and free ones."""

from __future__ import annotations

import re
import socket
import sys
from collections.abc import Iterator

import pytest
import redis

from hashslot.cli import ports
from hashslot.gossip.ids import Address
from tests.clients.up import UpProcess


@pytest.fixture
def taken() -> Iterator[int]:
    """A port on which somebody listens."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


def test_a_port_that_is_taken_is_named_with_the_way_round_it(taken: int) -> None:
    for address in (Address("127.0.0.1", taken, 0), Address("127.0.0.1", 0, taken)):
        why = ports.find_bind_problem(address)
        assert f"port {taken} on 127.0.0.1" in why and "--port (0: any that are free)" in why and "AirPlay" not in why
    assert not ports.find_bind_problem(Address("127.0.0.1", 0, 0))


def test_on_a_mac_it_may_be_airplay(taken: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "platform", "darwin")
    assert "AirPlay" not in ports.find_bind_problem(Address("127.0.0.1", taken, 0))
    monkeypatch.setattr(ports, "_AIRPLAY", (taken,))
    assert "AirPlay" in ports.find_bind_problem(Address("127.0.0.1", taken, 0))


def test_free_ports_stay_those_of_their_nodes() -> None:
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
def test_up_takes_free_ports_and_tells_them() -> None:
    with UpProcess("--port", "0", nodes=1) as cluster:
        told = re.search(r"RedisCluster\(host=\"127.0.0.1\", port=(\d+)\)", cluster.text())
        assert told is not None
        with redis.RedisCluster(host="127.0.0.1", port=int(told[1])) as client:
            assert client.set("a", 1)
