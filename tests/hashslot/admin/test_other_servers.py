"""No command strands a slot or drops a part of a value because Redis or Valkey lacks a feature."""

import re

import pytest

from hashslot.admin.moves import resharding
from tests.support.admin_tool import run
from tests.support.processes.servers import start

pytestmark = pytest.mark.real
CLUSTER_MODE = ("--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0")
UNREADABLE = [
    ("valkey", ("JSON.SET", "{b}other", "$", "1")),
    ("redis", ("HSETEX", "{b}other", "EX", 1000, "FIELDS", 1, "field", 1)),
    ("redis-6.2", ("HSET", "{b}other", "field", 1)),
]
"""A server, and a request that writes a value to slot 3300 which that server cannot read."""


@pytest.fixture
def ours(tmp_path):
    with start("hashslot", tmp_path, *CLUSTER_MODE) as server:
        run("create", server.address, "--allow-few", "--yes")
        yield server


@pytest.fixture
def other(kind, tmp_path):
    with start(kind, tmp_path, *CLUSTER_MODE) as server:
        yield server


def prepare_move(ours, other, request):
    """Add `other` without slots, write a string and `request` to slot 3300, and return the command that moves it."""
    run("add-node", other.address, ours.address, "--yes")
    ours.client.set("{b}text", 1)
    ours.execute(*request)
    return "reshard", ours.address, "--to", other.address, "--ranges", 3300


@pytest.mark.parametrize(("kind", "request_"), UNREADABLE)
def test_slot_with_a_key_that_the_target_cannot_read_stays_whole(ours, other, request_):
    move = prepare_move(ours, other, request_)
    run(*move, "--yes", status=1)
    for option in ("--dry-run", "--yes"):
        assert "cannot read the key '{b}other'" in run(*move, "--method", "classic", option, status=1).stderr
    assert (ours.client.exists("{b}text", "{b}other"), other.client.dbsize()) == (2, 0)
    run("check", ours.address, "--wait", 10)
    ours.client.delete("{b}other")
    run(*move, "--yes")
    assert other.client.dbsize() == 1


@pytest.mark.parametrize("kind", ["valkey", "redis"])
def test_value_that_the_source_converts_for_the_target_is_moved(ours, other, kind):
    request = UNREADABLE[1][1] if kind == "valkey" else ("SADD", "{b}other", "small")
    run(*prepare_move(ours, other, request), "--method", "classic", "--yes")
    assert other.client.dbsize() == 2


@pytest.mark.parametrize("remedy", ["delete", "take back"])
@pytest.mark.parametrize(("kind", "request_"), UNREADABLE)
def test_advice_closes_a_slot_whose_unreadable_key_came_after_the_check(ours, other, request_, remedy, monkeypatch):
    monkeypatch.setattr(resharding, "require_readable_keys", lambda *_: None)
    move = prepare_move(ours, other, request_)
    assert "cannot read the key '{b}other'" in run(*move, "--method", "classic", "--yes", status=1).stderr
    advice = re.search(rf"send `(.*?)` to {ours.address}", run("fix", ours.address, "--yes", status=1).stderr)
    ours.execute(*advice[1].split()) if remedy == "take back" else ours.client.delete("{b}other")
    run("fix", ours.address, "--yes")
    assert (ours.client.dbsize(), other.client.dbsize()) == ((2, 0) if remedy == "take back" else (0, 1))


@pytest.mark.parametrize("kind", ["redis"])
def test_field_ttls_are_not_handed_to_a_server_that_would_drop_them(ours, other):
    add = ("add-node", other.address, ours.address, "--replica", "--yes")
    ours.execute(*UNREADABLE[1][1])
    assert "has no expiry for hash fields" in run(*add, status=1).stderr
    ours.client.hpersist("{b}other", "field")
    run(*add)
    ours.client.hexpire("{b}other", 1000, "field")
    assert "would lose it in a failover" in run("check", ours.address, "--wait", 10).output
    assert "HPERSIST" in run("failover", ours.address, other.address, "--yes", status=1).stderr
