"""Whole nodes with passwords: who can use their bus, and that they stay one cluster while the passwords change."""

import asyncio
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from hashslot.client.replies import parse_info_fields
from hashslot.gossip.codec import decode, encode
from hashslot.gossip.ids import BUS_PORT_OFFSET
from hashslot.gossip.login import NONCE_BYTES, Keys, LinkLogin, LoginLevel, LoginStep
from hashslot.gossip.messages import MessageType, Ping
from hashslot.node.access.bus_keys import derive_keys, has_password
from hashslot.node.access.user import hash_password
from hashslot.node.net.clients.certificate_login import authenticate_tls_client
from hashslot.node.net.cluster_bus import bus_logins
from hashslot.node.runtime.kept_logins import KeptLogins
from tests.support.fakes.machines import ME, B, C, D
from tests.support.simulated.network import NetworkLoop
from tests.support.simulated.shards import PORTS, E, Shards, connect_wire_client
from tests.support.simulated.world import IP, World

TIMEOUT_MS = 2000
NEW_PORT = 7100


def run(member, *args):
    member.client.authenticated = True
    member.node.users._refresh_client_flags(member.client)
    return member.run(*args)


def get_info(member):
    return member.io.describe_bus_login()


def is_protected(world):
    fields = {"cluster_bus_requires_login": 1, "cluster_bus_open": 0}
    return all(get_info(member) == fields for member in world.nodes.values())


def is_connected(world):
    clusters = [member.node.cluster for member in world.nodes.values()]
    members = [member for cluster in clusters for member in cluster.gossip.members.others()]
    return all(each.ok for each in clusters) and all(not each.is_down and each.link and each.link.opened for each in members)


def list_link_ids(world):
    return [sorted(member.io.bus.gossip_links) for member in world.nodes.values()]


def start_cluster(**settings):
    world = Shards(**{"requirepass": "old", "masterauth": "old", **settings})
    world.until(lambda: is_protected(world) and is_connected(world), 5000)
    return world


def start_newcomer(world, **settings):
    return world.node(NEW_PORT, cluster_enabled="yes", cluster_node_timeout=str(TIMEOUT_MS), **settings)


class Stranger(asyncio.Protocol):
    """A connection to the bus port of ME."""

    def __init__(self, world):
        self.received, self.is_closed = b"", False
        loop = NetworkLoop(world.network, IP, "stranger", lambda context: world.on_error(context["exception"]))
        connecting = loop.create_task(loop.create_connection(lambda: self, IP, PORTS[ME] + BUS_PORT_OFFSET))
        world.until(connecting.done)
        self.transport = connecting.result()[0]

    def data_received(self, data):
        self.received += data

    def connection_lost(self, error):
        self.is_closed = True


def make_hello():
    return encode(LinkLogin(bytes(NONCE_BYTES), is_connector=True).begin(Keys()))


def make_meet(world):
    return encode(Ping(MessageType.MEET, world.nodes[B].node.cluster.build_header(), ()))


@pytest.mark.parametrize("password", ["", "wrong"])
@pytest.mark.parametrize("is_invited", [False, True])
def test_node_without_the_password_neither_joins_nor_learns_anything(password, is_invited):
    world = start_cluster()
    newcomer = start_newcomer(world, requirepass=password)
    if is_invited:
        run(world.nodes[ME], "CLUSTER", "MEET", IP, NEW_PORT)
    else:
        run(newcomer, "CLUSTER", "MEET", IP, PORTS[ME])
    world.advance(3 * TIMEOUT_MS)
    assert len(newcomer.node.cluster.members) == 1
    assert all(len(member.node.cluster.members) == len(PORTS) for member in world.nodes.values())
    cause = "has not logged in" if not password and not is_invited else "shares no password"
    assert cause in get_info(world.nodes[ME])["cluster_bus_refusal"]
    assert is_connected(world)


@pytest.mark.parametrize(
    "settings",
    [{"requirepass": "old"}, {"masterauth": "old"}, {"requirepass": "old", "cluster_bus_port_protected_mode": "no"}],
)
def test_node_with_the_password_joins(settings):
    world = start_cluster()
    newcomer = start_newcomer(world, **settings)
    run(newcomer, "CLUSTER", "MEET", IP, PORTS[ME])
    world.until(lambda: all(len(each.node.cluster.members) == 6 for each in (newcomer, *world.nodes.values())), 20_000)
    world.until(lambda: newcomer.node.cluster.ok and is_protected(world), 5000)


def test_stranger_gets_only_a_challenge_and_is_closed_after_the_timeout():
    world = start_cluster()
    silent, greeting, plain = Stranger(world), Stranger(world), Stranger(world)
    greeting.transport.write(make_hello() + make_meet(world))
    plain.transport.write(make_meet(world))
    world.advance(100)
    assert plain.is_closed and not greeting.is_closed and not silent.is_closed
    world.advance(int(bus_logins.LOGIN_TIMEOUT_S * 1000))
    assert greeting.is_closed and silent.is_closed
    assert plain.received == silent.received == b""
    challenge = decode(greeting.received)
    assert challenge.kind == LoginStep.CHALLENGE and ME.encode() not in greeting.received


@pytest.mark.parametrize("repeats_hello", [False, True])
def test_stranger_that_keeps_sending_is_closed_at_once(repeats_hello):
    world = start_cluster()
    stranger = Stranger(world)
    stranger.transport.write(make_hello() + (make_hello() if repeats_hello else make_meet(world)) * 40)
    world.until(lambda: stranger.is_closed, 500)


def test_oldest_waiting_link_is_closed_so_that_members_still_get_in(monkeypatch):
    monkeypatch.setattr(bus_logins, "MAX_WAITING_LINKS", 4)
    world = start_cluster()
    strangers = [Stranger(world) for _ in range(6)]
    world.advance(50)
    assert [each.is_closed for each in strangers] == [True] * 2 + [False] * 4
    world.start_again(E)
    world.until(lambda: is_connected(world), TIMEOUT_MS)


def test_first_password_protects_the_bus_once_the_last_node_has_it_and_breaks_no_link():
    world = Shards()
    world.until(lambda: is_connected(world))
    stranger = Stranger(world)
    world.advance(500)
    links = list_link_ids(world)
    *others, last = world.nodes.values()
    for member in others:
        run(member, "CONFIG", "SET", "requirepass", "old")
        world.advance(TIMEOUT_MS)
    assert get_info(others[0]) == {
        "cluster_bus_requires_login": 0,
        "cluster_bus_open": 1,
        "cluster_bus_login_waiting_for": E,
    }
    assert not stranger.is_closed
    run(last, "CONFIG", "SET", "requirepass", "old")
    world.until(lambda: is_protected(world) and stranger.is_closed, 200)
    assert list_link_ids(world) == [links[0][:-1], *links[1:]]


def test_first_password_can_come_with_a_restart_of_one_node_at_a_time():
    world = Shards()
    for node in PORTS:
        assert not any(get_info(member)["cluster_bus_requires_login"] for member in world.nodes.values())
        world.advance(200)
        world.nodes[node].settings |= {"requirepass": "old", "masterauth": "old"}
        world.start_again(node)
        world.until(lambda: is_connected(world), 10_000)
    world.until(lambda: is_protected(world), 200)


def test_restarted_node_requires_the_login_at_once_although_its_members_are_down():
    world = start_cluster()
    world.kill(*PORTS)
    world.start_again(ME)
    assert get_info(world.nodes[ME])["cluster_bus_requires_login"]
    world.start_again(*list(PORTS)[1:])
    world.until(lambda: is_connected(world) and is_protected(world), 10_000)


def test_failover_works_with_logins():
    world = start_cluster()
    world.settle()
    world.kill(ME)
    world.until(lambda: world.nodes[B].node.cluster.slot_owner(0).id != ME and world.nodes[B].node.cluster.ok, 20_000)


@pytest.mark.parametrize("steps", [[(">new",), ("<old",)], [("resetpass", ">new")]], ids=["both-first", "one-step"])
def test_rotation_breaks_no_link_and_then_refuses_the_old_password(steps):
    world = start_cluster()  # Its `masterauth` stays at the old password.
    links = list_link_ids(world)
    for rules in steps:
        for member in world.nodes.values():
            run(member, "ACL", "SETUSER", "default", *rules)
            world.advance(TIMEOUT_MS)
    assert is_protected(world) and list_link_ids(world) == links
    newcomer = start_newcomer(world, requirepass="old")
    run(newcomer, "CLUSTER", "MEET", IP, PORTS[ME])
    world.advance(2 * TIMEOUT_MS)
    assert len(newcomer.node.cluster.members) == 1


def test_member_that_keeps_a_revoked_password_is_named_and_cannot_return_once_forgotten():
    world = start_cluster()
    outdated = world.nodes.pop(E)
    for member in world.nodes.values():
        run(member, "CONFIG", "SET", "requirepass", "new", "masterauth", "new")
    world.advance(500)
    assert get_info(world.nodes[C])["cluster_bus_login_waiting_for"] == E
    for member in world.nodes.values():
        run(member, "CLUSTER", "FORGET", E)
    world.advance(3 * TIMEOUT_MS)
    assert all(member.is_down for member in outdated.node.cluster.gossip.members.others())


def test_unprotected_mode_admits_any_node_and_the_protection_returns_without_it():
    world = start_cluster()
    for member in world.nodes.values():
        run(member, "CONFIG", "SET", "cluster-bus-port-protected-mode", "no")
    newcomer = start_newcomer(world)
    run(newcomer, "CLUSTER", "MEET", IP, PORTS[ME])
    world.until(lambda: newcomer.node.cluster.ok and len(newcomer.node.cluster.members) == 6, 20_000)
    world.advance(TIMEOUT_MS)
    assert "busLogin" not in Path(world.nodes[ME].settings["dir"], "nodes.conf").read_text()
    for member in world.nodes.values():
        run(member, "CONFIG", "SET", "cluster-bus-port-protected-mode", "auto")
    world.advance(TIMEOUT_MS)
    assert is_connected(world) and get_info(world.nodes[ME])["cluster_bus_open"]
    newcomer_id = newcomer.node.cluster.myself.id
    newcomer.loop.close()
    for member in world.nodes.values():
        run(member, "CLUSTER", "FORGET", newcomer_id)
    world.until(lambda: is_protected(world), 2000)


def test_info_has_the_fields():
    world = start_cluster()
    client = connect_wire_client(world, PORTS[ME])
    client.send("AUTH old", "INFO cluster")
    world.until(lambda: len(client.replies) == 2)
    assert parse_info_fields(client.replies[1])["cluster_bus_requires_login"] == "1"


@pytest.mark.parametrize(
    ("users", "settings", "is_closed", "accepted"),
    [
        ([], {}, False, []),
        (["admin on >a +@all"], {}, False, ["a"]),
        (["default resetpass >d", "shop on >s +@read +cluster", "former off >f +@all"], {}, True, ["d"]),
        (["default off", "node on >n +cluster", "admin on >a +@all"], {"masteruser": "node"}, True, ["n", "a"]),
        (["default -@all +@read", "node on >n +psync"], {"masteruser": "node"}, True, ["n"]),
        (["default off"], {"masteruser": "hashslot-control", "masterauth": "secret"}, True, ["secret"]),
        ([], {"requirepass": "new", "masterauth": "old"}, True, ["new"]),
    ],
)
def test_only_passwords_of_users_that_may_act_as_nodes_open_the_bus(users, settings, is_closed, accepted):
    node = World().node(7000, **settings).node
    for line in users:
        name, *rules = line.encode().split()
        node.users.set_user(name, rules)
    assert has_password(node.users) == is_closed
    shown = {hash_password(each.encode()) for each in accepted}
    digests = {key for key in derive_keys(node.users, node.config, accepts_digests=True).accepted if len(key) == 64}
    assert digests == shown


def list_levels(world):
    return {member.node.cluster.bus_login for member in world.nodes.values()}


def start_with_digest(world, password):
    newcomer = start_newcomer(world)
    run(newcomer, "ACL", "SETUSER", "copy", "on", b"#" + hash_password(password), "+psync")
    return newcomer


@pytest.mark.parametrize("is_invited", [False, True])
@pytest.mark.parametrize("password", [b"old", b"adm1n"])
def test_digest_from_acl_list_is_not_enough_to_join(password, is_invited):
    world = start_cluster()
    for member in world.nodes.values():
        run(member, "ACL", "SETUSER", "admin", "on", ">adm1n", "+@all")
    world.until(lambda: list_levels(world) == {LoginLevel.PASSWORD}, 5000)
    world.kill(E)
    world.start_again(ME)
    newcomer = start_with_digest(world, password)
    if is_invited:
        run(world.nodes[ME], "CLUSTER", "MEET", IP, NEW_PORT)
    else:
        run(newcomer, "CLUSTER", "MEET", IP, PORTS[ME])
    world.advance(3 * TIMEOUT_MS)
    assert len(newcomer.node.cluster.members) == 1 and len(world.nodes[ME].node.cluster.members) == len(PORTS)


def test_digests_count_while_a_member_knows_no_more_and_no_link_breaks():
    world = start_cluster()
    links = list_link_ids(world)
    *others, last = world.nodes.values()
    run(last, "ACL", "SETUSER", "default", "resetpass", ">new")
    for member in others:
        run(member, "CONFIG", "SET", "requirepass", "new", "masterauth", "new")
    world.advance(3 * TIMEOUT_MS)
    assert is_protected(world) and {member.node.cluster.bus_login for member in others} == {LoginLevel.DIGEST}
    run(last, "CONFIG", "SET", "masterauth", "new")
    world.until(lambda: list_levels(world) == {LoginLevel.PASSWORD}, 3000)
    assert list_link_ids(world) == links


def test_password_can_be_rotated_with_restarts_although_each_node_knows_one():
    world = start_cluster()
    world.until(lambda: list_levels(world) == {LoginLevel.PASSWORD}, 5000)
    for member in world.nodes.values():
        run(member, "ACL", "SETUSER", "default", b"#" + hash_password(b"new"))
    for node in PORTS:
        world.nodes[node].settings |= {"requirepass": "new", "masterauth": "new"}
        world.start_again(node)
        run(world.nodes[node], "ACL", "SETUSER", "default", b"#" + hash_password(b"old"))
        world.until(lambda: is_connected(world) and is_protected(world), 10_000)


def keep_logins(world, node):
    member = world.nodes[node]
    for name in ("app", "ops"):  # As options would.
        member.node.users.set_user(name.encode(), [b"on", b">" + name.encode()])
    member.io.bus.logins.share_users(KeptLogins(member.node.config, member.node.users, lambda: member.node.now_ms))


@pytest.mark.parametrize("starts_first", [False, True])
@pytest.mark.parametrize("password", ["", "old"])
def test_node_that_was_down_takes_the_later_changes_of_users(password, starts_first):
    world = Shards(requirepass=password, masterauth=password)
    for node in PORTS:
        keep_logins(world, node)
        run(world.nodes[node], "ACL", "SETUSER", "temporary", "on", ">t")
        run(world.nodes[node], "ACL", "SETUSER", "ops", "off")
    world.advance(100)
    world.kill(E)
    others = [node for node in PORTS if node != E]
    for node in others:
        run(world.nodes[node], "ACL", "DELUSER", "app", "temporary")
        run(world.nodes[node], "ACL", "SETUSER", "ops", "on")
    expected = world.nodes[ME].node.users.format_acl_lines()
    if starts_first:
        world.kill(*others)
    for node in [E, *others] if starts_first else [E]:
        world.start_again(node)
        keep_logins(world, node)
        world.advance(300)
    world.until(lambda: is_connected(world), 10_000)
    assert [member.node.users.format_acl_lines() for member in world.nodes.values()] == [expected] * len(PORTS)


def test_password_stays_required_through_its_change_and_a_new_volume_while_a_member_is_down():
    world = start_cluster()
    world.until(lambda: list_levels(world) == {LoginLevel.PASSWORD}, 5000)
    world.kill(E)
    running = [member for node, member in world.nodes.items() if node != E]
    for member in running:
        run(member, "CONFIG", "SET", "requirepass", "new")
        member.settings |= {"requirepass": "new", "masterauth": "new"}
        world.advance(200)
        assert {each.node.cluster.bus_login for each in running} == {LoginLevel.PASSWORD}
    world.kill(C)
    path = Path(world.nodes[C].settings["dir"], "nodes.conf")
    path.write_text(path.read_text().replace("busLogin 2", "busLogin 1"))  # As in the plan of an empty volume.
    world.start_again(C)
    world.until(lambda: world.nodes[C].node.cluster.bus_login is LoginLevel.PASSWORD, 3000)


def test_saved_deletion_overrules_a_member_that_has_missed_it(tmp_path):
    world = Shards()
    for node in PORTS:
        keep_logins(world, node)
        run(world.nodes[node], "ACL", "SETUSER", "temporary", "on", ">t")
    world.advance(100)
    world.kill(E)
    member = world.nodes[ME]
    member.node.config.load("aclfile", [str(tmp_path / "users.acl")])
    run(member, "ACL", "DELUSER", "temporary")
    run(member, "ACL", "SAVE")
    for node in (E, ME):
        world.start_again(node)
        keep_logins(world, node)
        world.advance(500)
    assert [world.nodes[node].node.users.get("temporary") for node in (E, ME)] == [None, None]


@pytest.mark.parametrize("stale", [(E,), (ME,), (ME, D, E)])
def test_restarted_nodes_in_a_minority_let_no_revoked_user_in_and_admit_the_others_once_a_majority_answers(stale):
    world = start_cluster()
    for node in PORTS:
        keep_logins(world, node)
    world.kill(*stale)
    others = [node for node in PORTS if node not in stale]
    for node in others:
        run(world.nodes[node], "ACL", "DELUSER", "app")
    world.kill(*others)
    for node in stale:
        world.start_again(node)
        keep_logins(world, node)
    world.advance(1000)
    for node in stale:
        replies = world.pipeline(node, "AUTH app app", "HELLO 2 AUTH app app", "KEYS *", "AUTH app wrong", "AUTH old")
        assert [str(reply).split()[0] for reply in replies] == ["-CLUSTERDOWN"] * 2 + ["-NOAUTH", "-WRONGPASS", "b'OK'"]
    for node in others:
        world.start_again(node)
        keep_logins(world, node)
    clients = []
    for _ in range(100):
        clients += [world.send(node, "AUTH app app") for node in stale]
        world.advance(10)
    assert b"OK" not in [reply for client in clients for reply in client.replies]
    world.kill(*others)  # A later outage locks no user out.
    world.advance(3 * TIMEOUT_MS)
    for node in stale:
        assert world.pipeline(node, "AUTH ops ops") == [b"OK"]


def start_with_acl_file(world, node, path):
    world.start_again(node)
    member = world.nodes[node]
    member.node.config.load("aclfile", [str(path)])
    member.node.users.load()
    member.io.bus.logins.share_users(KeptLogins(member.node.config, member.node.users, lambda: member.node.now_ms))
    world.advance(500)


def test_saved_deletion_overrules_the_acl_file_of_a_node_that_was_down_even_if_another_user_was_edited(tmp_path):
    world = Shards()
    for node in (ME, E):
        (tmp_path / node).write_text("user app on >app\n")
        start_with_acl_file(world, node, tmp_path / node)
    world.kill(E)
    run(world.nodes[ME], "ACL", "DELUSER", "app")
    run(world.nodes[ME], "ACL", "SAVE")
    (tmp_path / E).write_text("user app on >app\nuser ops on >ops\n")
    start_with_acl_file(world, E, tmp_path / E)
    assert sorted(world.nodes[E].node.users.by_name) == ["default", "ops"]


def test_user_that_is_removed_by_putting_back_older_acl_files_stays_removed_through_a_rolling_restart(tmp_path):
    world = Shards()
    for node in (ME, E):
        (tmp_path / node).write_text("")
        start_with_acl_file(world, node, tmp_path / node)
    for node in (ME, E):
        run(world.nodes[node], "ACL", "SETUSER", "temporary", "on", ">t")
        run(world.nodes[node], "ACL", "SAVE")
    for node in (ME, E):
        (tmp_path / node).write_text("")
        os.utime(tmp_path / node, (0, 0))
    for node in (ME, E):
        start_with_acl_file(world, node, tmp_path / node)
        assert world.nodes[node].node.users.get("temporary") is None


def test_user_that_may_replicate_can_repair_a_minority_if_the_default_user_is_off():
    world = start_cluster()
    world.kill(*PORTS)
    world.start_again(E)
    keep_logins(world, E)
    run(world.nodes[E], "ACL", "SETUSER", "ops", "+@all")
    assert world.pipeline(E, "AUTH ops ops")[0].startswith("-CLUSTERDOWN")
    run(world.nodes[E], "ACL", "SETUSER", "default", "off")
    refusal, reply = world.pipeline(E, "AUTH app app", "AUTH ops ops")
    assert refusal.startswith("-CLUSTERDOWN") and reply == b"OK"


def test_certificate_of_an_unconfirmed_user_gets_an_error_and_its_connection_is_closed():
    world = start_cluster(tls_auth_clients_user="CN")
    world.kill(*PORTS)
    world.start_again(E)
    keep_logins(world, E)
    member, transport = world.nodes[E], Mock()
    member.client.tls, member.client.authenticated = True, False
    transport.get_extra_info("encryption").get_peer_names.return_value = ["app"]
    assert not authenticate_tls_client(member.node, member.client, transport)
    assert transport.write.call_args.args[0].startswith(b"-CLUSTERDOWN ") and transport.close.called
