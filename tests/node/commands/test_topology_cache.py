"""The cached replies of CLUSTER SLOTS, SHARDS, NODES and INFO equal freshly built ones after every kind of change."""

import random

import pytest

from hashslot.cluster import views
from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.ids import Address, ClientAddress, ShardId
from hashslot.gossip.messages import NodeFlag
from hashslot.node.protocol import resp
from hashslot.node.state import redirection
from tests.support.fakes.cluster_members import make_half_owner
from tests.support.view_replies import format_info_reply, format_nodes_reply


def change_something(rng: random.Random, cluster: ClusterMachine) -> None:
    member, number = rng.choice(list(cluster.members.values())), rng.randrange(3)
    others = [other for other in cluster.members.values() if other is not member]
    changes = {
        "address": Address(f"10.0.0.{number}", 7000 + number, 17000, number),
        "flags": member.flags ^ int(rng.choice((NodeFlag.FAIL, NodeFlag.PFAIL, NodeFlag.REPLICA))),
        "primary": rng.choice((None, *others)),
        "shard_id": ShardId(str(number) * 40),
        "hostname": "h%" * number,
        "client_address": ClientAddress(ipv4=f"10.1.0.{number}"),
        "offset": number,
        "config_epoch": number,
        "ping_sent_ms": number,
        "pong_received_ms": number,
        "link": rng.choice((None, object())),
    }
    field = rng.choice([*changes, "slots", "epoch", "state", "own offset", "clock", "migrating", "importing"])
    if field == "slots":
        cluster.slotmap.assign(1 << rng.randrange(5), rng.choice((None, member.id)))
    elif field in ("migrating", "importing"):
        getattr(cluster.slotmap, field)[number] = member.id
    elif field == "clock":
        cluster.gossip.wall_ahead_ms += 1
    elif field == "epoch":
        cluster.current_epoch += 1
    elif field == "state":
        cluster.ok = not cluster.ok
    elif field == "own offset":
        cluster.offset = number
    else:
        setattr(member, field, changes[field])


@pytest.mark.parametrize("seed", range(3))
def test_replies_follow_every_change(seed: int) -> None:
    rng, redis = random.Random(seed), make_half_owner()
    cluster = redis.node.cluster
    assert cluster is not None
    for _ in range(400):
        if rng.random() < 0.1:
            redis.run("CONFIG", "SET", "cluster-preferred-endpoint-type", rng.choice(("ip", "hostname")))
            redis.client.tls = rng.random() < 0.5
        else:
            change_something(rng, cluster)
        view, viewer = cluster.view(), redirection.get_viewer(redis.node.core, redis.client)
        protocol, encode = rng.choice(((2, resp.encode2), (3, resp.encode3)))
        assert redis.wire("CLUSTER", "SLOTS", protocol=protocol) == encode(views.build_slots_reply(view, viewer))
        assert redis.wire("CLUSTER", "SHARDS", protocol=protocol) == encode(views.build_shards_reply(view, viewer))
        assert redis.run("CLUSTER", "INFO").text == format_info_reply(view, cluster.counters)
        assert redis.run("CLUSTER", "NODES").text == format_nodes_reply(view, viewer)
