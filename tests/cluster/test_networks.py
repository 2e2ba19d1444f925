"""`cluster-internal-networks`: which clients are given the nodes' bus addresses."""

import pytest

from hashslot.cluster.networks import parse_networks

COMPOSE = "127.0.0.0/8 ::1/128 172.18.0.0/16 !172.18.0.1"


@pytest.mark.parametrize(
    ("peer", "internal"),
    [
        ("172.18.0.7", True),
        ("::ffff:172.18.0.7", True),
        ("127.0.0.1", True),
        ("::1", True),
        ("172.18.0.1", False),
        ("::ffff:172.18.0.1", False),
        ("172.19.0.2", False),
        ("192.0.2.7", False),
        ("2001:db8::1", False),
        ("", False),
        ("/run/hashslot.sock", False),
    ],
)
def test_containers_are_inside_and_the_gateway_is_not(peer: str, internal: bool) -> None:
    assert parse_networks(COMPOSE).is_internal(peer) is internal


@pytest.mark.parametrize("peer", ["127.0.0.1", "172.18.0.7", "::1", ""])
def test_no_client_is_internal_by_default(peer: str) -> None:
    assert not parse_networks("").is_internal(peer)


def test_exclusions_apply_in_any_order() -> None:
    assert parse_networks("!10.1.0.0/16 10.0.0.0/8 !10.2.0.1") == parse_networks("10.0.0.0/8 !10.1.0.0/16 !10.2.0.1")
    assert not parse_networks("!10.1.0.0/16 10.0.0.0/8").is_internal("10.1.2.3")


@pytest.mark.parametrize("text", ["10.0.0.1/8", "10.0.0.0/33", "node-0", "10.0.0.0/8,11.0.0.0/8", "!", "!!10.0.0.1"])
def test_invalid_network_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="Invalid network"):
        parse_networks(text)
