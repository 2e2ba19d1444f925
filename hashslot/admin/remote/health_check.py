"""Collect from a running cluster everything that its verdict depends on. Performs I/O."""

from collections.abc import Iterator

from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.remote_cluster import RemoteCluster, reply_to_dict
from hashslot.client.replies import reply_to_text
from hashslot.gossip.ids import NodeId
from hashslot.health.checks import Problem
from hashslot.health.discarded import DiscardedListing
from hashslot.health.restore_marker import MARKER_KEY, UNFINISHED_RESTORE, find_marker_owner
from hashslot.health.setting_differences import (
    SAFETY_SETTINGS,
    find_setting_differences,
    find_user_differences,
    find_weak_storage,
)
from hashslot.health.verdict import ClusterVerdict, judge_cluster
from hashslot.node.access.launcher_login import CONTROL_USER


def check_cluster(cluster: RemoteCluster, discarded: DiscardedListing, *, strays: bool = False) -> ClusterVerdict:
    """Return the health and the problems of `cluster`, based on its last observed state and its nodes' settings.

    `discarded` lists the sets of keys that nodes have dropped, whether or not they could save them. With `strays`, also
    search all slots for keys outside their owner.

    Raises: AdminError if a primary does not answer that search.
    """
    observed, settings = cluster.observed, _fetch_settings(cluster)
    problems = [
        *cluster.find_problems(strays=strays),
        *find_unfinished_restore(cluster),
        *find_setting_differences(observed, settings),
        *find_weak_storage(observed, settings),
        *find_user_differences(observed, _fetch_users(cluster)),
    ]
    return judge_cluster(observed, problems, discarded)


def find_unfinished_restore(cluster: RemoteCluster) -> Iterator[Problem]:
    """Yield a problem if `cluster` has the key with which `restore` marks it until all keys are there."""
    node = find_marker_owner(cluster.observed)
    if node is not None and cluster.execute_on_each([node], [("EXISTS", MARKER_KEY)])[node] == [1]:
        yield UNFINISHED_RESTORE


def _fetch_settings(cluster: RemoteCluster) -> dict[NodeId, dict[str, str]]:
    """Run CONFIG GET for each of `SAFETY_SETTINGS`, and return the values by node ID and setting name.

    A setting is omitted if the node lacks it or refuses the request.
    """
    # Before Redis 7, CONFIG GET takes one name.
    asked = [member.id for member in cluster.observed.reachable_nodes if not member.may_hold_replies]
    requests = [("CONFIG", "GET", name) for name in SAFETY_SETTINGS]
    settings: dict[NodeId, dict[str, str]] = {node: {} for node in asked}
    for node, replies in cluster.execute_on_each(asked, requests).items():
        for reply in replies:
            if not isinstance(reply, AdminError):
                settings[node] |= reply_to_dict(reply)
    return settings


def _fetch_users(cluster: RemoteCluster) -> dict[NodeId, dict[str, list[str]]]:
    """Return the rules of ACL LIST by node ID and user name. A node that refuses the request is omitted."""
    asked = [member.id for member in cluster.observed.reachable_nodes if not member.may_hold_replies]
    users = {}
    for node, (reply,) in cluster.execute_on_each(asked, [("ACL", "LIST")]).items():
        if not isinstance(reply, AdminError):
            lines = [reply_to_text(line).split(" ") for line in reply]
            users[node] = {name: rules for _, name, *rules in lines if name != CONTROL_USER}
    return users
