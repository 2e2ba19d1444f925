"""`check` reports discarded keys, and the `*-discarded` commands list, restore and delete them, on real processes."""

import json
import time
from contextlib import ExitStack

import pytest
import redis

from hashslot.cluster.slots import key_slot
from tests.support.admin_tool import run
from tests.support.generators.value_shapes import SHAPES
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.servers import start

pytestmark = pytest.mark.real

SLOT = key_slot(b"b")  # The first primary owns it.
PASSWORD = "secret"


def override(claimant, first=SLOT, last=SLOT):
    """Make `claimant` take the slots as an operator can, without their keys."""
    requests = (("DELSLOTSRANGE", first, last), ("ADDSLOTSRANGE", first, last), ("BUMPEPOCH",))
    pipeline = claimant.client.pipeline(transaction=False)  # So that no ping returns the slots in between.
    for request in requests:
        pipeline.execute_command("CLUSTER", *request)
    pipeline.execute()


def until_saved(node, count=1):
    def list_states():
        return [json.loads(text)["state"] for text in node.execute("DISCARDED", "LIST")]

    node.until(lambda: len(states := list_states()) == count and "saving" not in states, "done saving")


def until_agreed(*args):
    run("check", *args, "--wait", 20, status=1)


@pytest.fixture
def secured(tmp_path, good):
    """Three primaries with TLS and ACL users, and the tool's arguments for them."""
    with ExitStack() as held:
        ports, nodes = [free_port() for _ in range(3)], []
        for port in ports:
            options = [
                *good.build_server_options(port, cluster=True),
                "--cluster-enabled",
                "yes",
                "--enable-debug-command",
                "yes",
            ]
            nodes.append(held.enter_context(start("hashslot", tmp_path, *options, password=PASSWORD)))
            for user, rules in {"admin": "+@all", "viewer": "+@all -@admin", "other": "+@all -discarded"}.items():
                nodes[-1].execute("ACL", "SETUSER", user, "on", f">{PASSWORD}", "~*", *rules.split())
        login = ("--tls", "--cacert", good.authority, "-a", PASSWORD, "--user")
        run("create", *(f"127.0.0.1:{port}" for port in ports), "--yes", *login, "admin")
        yield nodes, (f"127.0.0.1:{ports[2]}", *login)


def test_keys_of_every_type_are_reported_restored_and_dismissed_over_tls(secured):
    (loser, claimant, _), tool = secured
    for name, shape in SHAPES.items():
        for request in shape.create(b"{b}" + name.encode()):
            loser.execute(*request)
    loser.client.mset({b"{b}\xff\n": "binary", "{b}newer": "old", "{b}ttl": 1, "{b}expires": 1})
    loser.client.expire("{b}ttl", 900)

    def describe(node):
        keys = set(node.client.keys()) - {b"{b}newer", b"{b}expires"}
        return {
            key: (node.client.type(key), node.client.pexpiretime(key), node.execute("DEBUG", "DIGEST-VALUE", key))
            for key in keys
        }

    expected, count = describe(loser), loser.client.dbsize()
    assert "No problem found" in run("check", *tool, "viewer", "--wait", 10).output
    loser.client.pexpire("{b}expires", 8000)  # The claim travels with a routine ping, which can take seconds.
    expiry_s = time.time() + 8
    override(claimant)
    until_saved(loser)
    until_agreed(*tool, "admin")
    claimant.client.set("{b}newer", "new")

    assert (
        f"has discarded {count} keys of slot {SLOT}, claimed by 127.0.0.1" in run("check", *tool, "viewer", status=1).output
    )
    report = json.loads(run("check", *tool, "viewer", "--json", status=1).output)
    [problem], [found] = [each for each in report["problems"] if each["severity"] == "error"], report["discarded"]
    assert (report["ok"], problem["kind"], problem["slots"]) == (False, "discarded", [[SLOT, SLOT]])
    assert (found["key_count"], found["claimants"]) == (count, [claimant.execute("CLUSTER", "MYID").decode()])
    assert json.loads(run("list-discarded", *tool, "viewer", "--json").output) == {"discarded": [found], "unlisted": {}}
    assert "was not checked for discarded keys: NOPERM" in run("check", *tool, "other").output
    for command in ("restore-discarded", "dismiss-discarded"):
        assert "NOPERM" in run(command, *tool, "viewer", "--yes", status=1).output
        assert "Dry run" in run(command, *tool, "admin", "--dry-run").output
        assert "has the set absent" in run(command, *tool, "admin", "absent", status=1).output
    assert claimant.client.dbsize() == 1

    until(lambda: time.time() > expiry_s, "expired")
    output = run("restore-discarded", *tool, "admin", "--yes").output
    assert f"{count - 2} restored, 1 already there, 1 expired" in output and "'{b}newer'" in output
    assert describe(claimant) == expected and claimant.client.get("{b}newer") == b"new"
    assert f"0 restored, {count - 1} already there" in run("restore-discarded", *tool, "admin", found["name"], "-y").output
    run("dismiss-discarded", *tool, "admin", "--yes")
    assert "No problem found" in run("check", *tool, "viewer").output
    assert run("list-discarded", *tool, "viewer").output == "No node has discarded keys.\n"


@pytest.mark.parametrize(("kind", "refused"), [("redis", 2), ("valkey", 1)])
def test_last_slots_that_another_server_claims_are_restored_to_it_as_far_as_it_has_the_types(tmp_path, kind, refused):
    kinds = ["hashslot", kind, "hashslot", "hashslot"]
    with ProcessCluster(tmp_path, kinds) as nodes:
        loser, claimant, _, replica = nodes.servers
        for name in ("string", "small set", "stream with pending entries", "hash with field TTLs", "Bloom filter"):
            for request in SHAPES[name].create(b"{b}" + name.encode()):
                loser.execute(*request)
        replica.until_caught_up(loser)
        override(claimant, 0, 5460)
        for node in (loser, replica):
            until_saved(node)
            node.until_in_sync()
        until_agreed(claimant.address)
        output = run("restore-discarded", claimant.address, "--yes", status=1).output
        assert f"{5 - refused} restored, 0 already there, 0 expired, {refused} refused" in output
        assert "Not restored: '{b}Bloom filter'" in output and claimant.client.dbsize() == 5 - refused


def test_partial_set_is_restored_and_a_damaged_one_is_not(tmp_path):
    with ProcessCluster(tmp_path, ["hashslot"] * 3, settings={"cluster-discarded-max-size": 2000}) as nodes:
        loser, claimant, other = nodes.servers
        loser.client.mset({f"{{b}}{number}": number for number in range(1000)})
        override(claimant)
        until_saved(loser)
        until_agreed(loser.address)
        assert "could not be saved, because cluster-discarded-max-size" in run("check", loser.address, status=1).output
        backup = ("backup", loser.address, tmp_path / "backup")
        assert "has discarded keys" in run(*backup, status=1).stderr and not (tmp_path / "backup").exists()
        assert "which the backup will lack" in run(*backup, "--allow-incomplete").output
        [path] = nodes.directory_of(0).glob("discarded/nodes.conf.slots/*.rdb")
        intact = path.read_bytes()
        for damaged in (intact.replace(b"{b}", b"{c}", 1), intact[:-1]):
            path.write_bytes(damaged)
            assert "its file is damaged" in run("restore-discarded", loser.address, "--yes", status=1).output
        assert not claimant.client.dbsize()
        path.write_bytes(intact)

        claimant.client.config_set("maxmemory", 1)
        assert "refused RESTORE (OOM" in run("restore-discarded", loser.address, "--yes", status=1).output
        claimant.client.config_set("maxmemory", 0)
        claimant.execute("CLUSTER", "SETSLOT", SLOT, "MIGRATING", nodes.ids[2])
        assert "replies ASK" in run("restore-discarded", loser.address, "--yes", "--timeout", "500ms", status=1).output
        claimant.execute("CLUSTER", "SETSLOT", SLOT, "STABLE")
        output = run("restore-discarded", loser.address, "--yes", status=1).output
        restored = claimant.client.dbsize()
        assert restored > 100 and f"{restored} restored, 0 already there, 0 expired, {1000 - restored} never saved" in output
        assert not other.client.dbsize()


def test_slot_can_be_given_back_during_the_save_and_then_gets_its_keys_back(tmp_path):
    with ProcessCluster(tmp_path, ["hashslot"] * 3) as nodes:
        loser, claimant, _ = nodes.servers
        loser.client.mset({f"{{b}}{number}": number for number in range(30_000)})
        override(claimant)
        with pytest.raises(redis.ResponseError):
            while True:
                loser.client.get("{b}0")
        loser.execute("CLUSTER", "SETSLOT", SLOT, "NODE", nodes.ids[0])
        assert not loser.client.dbsize()
        until_agreed(loser.address)
        assert "30,000 restored" in run("restore-discarded", loser.address, "--yes").output


def test_evacuating_a_shard_with_a_replica_discards_nothing(tmp_path):
    with ProcessCluster(tmp_path) as nodes:
        nodes.servers[0].client.mset({f"{{b}}{number}": number for number in range(100)})
        nodes.servers[3].until_caught_up(nodes.servers[0])
        run("reshard", nodes.servers[1].address, "--to", nodes.ids[1], "--ranges", "0-5460", "--yes")
        for node in (nodes.servers[0], nodes.servers[3]):
            node.until(lambda node=node: node.info().get("master_port") == nodes.servers[1].port, "following")
            node.until_in_sync()
        assert run("list-discarded", nodes.servers[1].address).output == "No node has discarded keys.\n"


def test_restore_stops_before_the_owner_would_evict_live_keys(tmp_path):
    with ProcessCluster(tmp_path, ["hashslot"] * 3) as nodes:
        loser, claimant, _ = nodes.servers
        loser.client.mset({f"{{b}}{number}": "x" * 1000 for number in range(5000)})
        claimant.client.mset({f"{{c}}{number}": "x" * 1000 for number in range(3000)})
        override(claimant)
        until_saved(loser)
        until_agreed(loser.address)
        claimant.client.config_set("maxmemory-policy", "allkeys-lru")
        claimant.client.config_set("maxmemory", claimant.info("memory")["used_memory"] + 1_000_000)
        output = run("restore-discarded", loser.address, "--yes", status=1).output
        assert "needs at least 5.14 MB" in output and "would evict keys" in output and "dismiss" not in output
        assert len(claimant.client.keys("{c}*")) == 3000
        claimant.client.config_set("maxmemory", 0)
        run("restore-discarded", loser.address, "--yes")
        assert claimant.client.dbsize() == 8000
