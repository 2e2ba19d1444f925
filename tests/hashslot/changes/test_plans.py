"""The plans of `hashslot scale` and `hashslot restart`."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from hashslot.changes.logins import choose_kept_users
from hashslot.changes.restart_plan import choose_successor, describe_restarts, explain_missing_contact, order_restarts
from hashslot.changes.scale import _describe
from hashslot.changes.scale_plan import plan_even_slots, plan_scale
from hashslot.changes.setting_changes import SettingChange, explain_refusal, list_changes
from hashslot.formats.host_port import HostPort
from hashslot.health.observed import NodeEntry, NodesReply, ObservedCluster, ObservedNode
from hashslot.local.errors import LaunchError
from hashslot.node.settings.config import Config


def observe(shards, zones=None):
    """Return a cluster whose `shards` are lists of ports, each with the primary's first."""
    members, size = {}, 16384 // len(shards)
    for index, ports in enumerate(shards):
        for port in ports:
            is_primary = port == ports[0]
            last = 16383 if index == len(shards) - 1 else (index + 1) * size - 1
            entry = NodeEntry(
                id=str(port),
                host="h",
                port=port,
                bus_port=0,
                flags=frozenset(["master" if is_primary else "slave"]),
                primary=None if is_primary else str(ports[0]),
                slots=((index * size, last),) if is_primary else (),
            )
            zone = (zones or {}).get(port, "")
            members[entry.id] = ObservedNode(entry, HostPort("h", port), NodesReply(entry.id, {}), zone=zone)
    return ObservedCluster(members)


@settings(deadline=None)
@given(st.permutations(range(12)), st.sampled_from([1, 2, 3, 4]), st.integers(1, 14), st.integers(0, 4))
def test_plan_reaches_the_size_and_keeps_the_first_address(ports, size, shard_count, replica_count):
    shards = [ports[start : start + size] for start in range(0, len(ports), size)]
    observed = observe(shards)
    plan = plan_scale(observed, shard_count, replica_count, HostPort("h", 0))
    removed = {node.host.port for node in plan.removed_nodes}
    sizes = [len(set(shard) - removed) + sum(new.host.port in shard for new, _ in plan.new_replicas) for shard in shards]
    assert [*filter(None, sizes), *map(len, plan.new_shards)] == [1 + replica_count] * shard_count
    assert 0 not in removed
    replaced = [node.id for node in plan.removed_replicas if node.is_primary]
    assert replaced == ([plan.promoted.entry.primary] if plan.promoted else [])
    moved = {slot for move in plan_even_slots(observed, plan.removed_shards) for slot in move.slots}
    assert all(moved.issuperset(observed.slots[shard[0].id]) for shard in plan.removed_shards)


def test_plan_does_not_call_an_empty_leftover_a_shard_that_gives_up_slots():
    observed = observe([[0], [1], [2]])
    leftover = observed.members["2"]
    observed = ObservedCluster(observed.members | {"2": replace(leftover, entry=replace(leftover.entry, slots=()))})
    assert list(_describe(plan_scale(observed, 1, 0, HostPort("h", 0)), [])) == [
        "A shard gives up its slots and stops: h:1.",
        "Spare nodes, which have no slots, stop: h:2.",
    ]


def test_shards_stay_spread_over_the_zones():
    observed = observe([[0, 2, 4], [1, 3, 5]], dict(zip(range(6), "abacbb", strict=True)))
    smaller = plan_scale(observed, 3, 1, HostPort("h", 0))
    assert [node.host.port for node in smaller.removed_replicas] == [2, 5]
    assert smaller.new_shards == [["c", "a"]]
    assert [zone for _, zone in plan_scale(observed, 2, 3, HostPort("h", 0)).new_replicas] == ["c", "a"]


def test_replicas_restart_first_and_a_shard_without_one_last_with_a_warning():
    observed = observe([[0], [1, 3], [2, 4, 5]], {0: "a", 4: "a", 5: "b"})
    assert [node.host.port for node in order_restarts(observed, observed.members)] == [3, 4, 5, 1, 2, 0]
    assert choose_successor(observed, observed.members["2"]).host.port == 5
    warnings = [line for line in describe_restarts(observed, observed.members, 1) if line.startswith("Warning")]
    assert len(warnings) == 2 and "h:0 has no replica" in warnings[0] and "h:1 needs all its replicas" in warnings[1]


@pytest.mark.parametrize(
    ("name", "requested", "is_refused"),
    [
        ("maxclients", [], False),
        ("maxmemory", [], True),
        ("appendonly", [], True),
        ("appendonly", ["appendonly"], False),
        ("dir", ["dir"], True),
    ],
)
def test_change_is_refused_if_it_strands_a_node_or_silently_affects_durability(name, requested, is_refused):
    assert bool(explain_refusal(SettingChange(name, "old", "new"), requested)) is is_refused


def test_changes_omit_the_role_and_show_no_password():
    changes = list_changes({"replicaof": "h 1", "requirepass": "secret", "maxmemory": "0"}, Config())
    assert list(map(str, changes)) == ["requirepass changes"]


def test_restarted_node_is_not_back_while_another_awaits_its_answer():
    def build(awaits_pong):
        members = observe([[0, 1]]).members
        entries = {node: member.entry for node, member in members.items()}
        views = {"0": entries | {"1": replace(entries["1"], awaits_pong=awaits_pong)}, "1": entries}
        return ObservedCluster({node: replace(members[node], view=NodesReply(node, views[node])) for node in members})

    assert explain_missing_contact(build(True), "1") == "h:0 gets no answer from h:1 on the cluster bus"
    assert not explain_missing_contact(build(False), "1")


def test_different_changes_of_one_user_are_refused_unless_the_command_names_it():
    stored = {"app": "on", "former": "on"}
    assert choose_kept_users([stored, {"app": "off"}], stored, ()) == {"app": "off", "former": None}
    with pytest.raises(LaunchError, match="different rules for the user app"):
        choose_kept_users([{"app": "off"}, {}], stored, ())
    assert choose_kept_users([{"app": "off"}, {}], stored, ["app"]) == {"former": None}
