"""Find nodes that differ in a setting on which the safety of the data depends or in their users, or lack durable storage.

Any replica may become a primary, so a shard is only as safe as its weakest node. A difference may be intended, as during a
rolling change, and is therefore a warning.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from hashslot.gossip.ids import NodeId
from hashslot.health.checks import Problem, Severity
from hashslot.health.observed import ObservedCluster
from hashslot.node.settings.durability import list_weaker_storage
from hashslot.node.text.terminal import escape_text

SAFETY_SETTINGS = {
    "appendonly": "which writes survive a restart",
    "appendfsync": "which writes survive a power loss",
    "no-appendfsync-on-rewrite": "which writes survive a power loss",
    "sync-eligible": "whether acknowledged writes survive a failover",
    "min-sync-replicas": "how many copies an acknowledged write has",
    "target-sync-replicas": "how many copies an acknowledged write has",
    "min-replicas-to-write": "whether a primary without replicas accepts writes",
    "maxmemory": "how many keys fit after a failover",
    "maxmemory-policy": "whether keys are evicted",
    "cluster-node-timeout": "how long a partitioned primary accepts writes",
    "repl-ping-replica-period": "whether the replica of an idle primary counts as recent enough to replace it",
}
"""The settings that are compared, each with what it decides."""
_LOGIN_RULES = ("on", "off", "nopass")
_SHOWN_USERS = 10


def find_weak_storage(observed: ObservedCluster, settings: Mapping[NodeId, Mapping[str, str]]) -> Iterator[Problem]:
    """Yield a warning about the synchronous nodes that cannot restart unaided, given the `settings` by node."""
    missing: dict[str, str] = {}
    weak = []
    for node, values in settings.items():
        lacking = list_weaker_storage(values)
        if lacking and observed.members[node].sync_state:
            missing |= lacking
            weak.append(node)
    if weak:
        text = f"{', '.join(map(observed.display_name, weak))} cannot restart unaided after a power loss"
        needed = " and ".join(f"{name} {value}" for name, value in missing.items())
        advice = f"synchronous mode needs {needed} for that: use CONFIG SET, and change the nodes' configuration"
        yield Problem("weak-storage", text, advice, Severity.WARNING, nodes=tuple(weak))


def find_setting_differences(observed: ObservedCluster, settings: Mapping[NodeId, Mapping[str, str]]) -> Iterator[Problem]:
    """Yield a warning for each of `SAFETY_SETTINGS` that has several values in `settings`, which are by node.

    A node that lacks a setting is not compared. Shards may differ in size, so `maxmemory` is compared within each.
    """
    shards: dict[NodeId, list[NodeId]] = defaultdict(list)
    for node in settings:
        shards[observed.members[node].entry.primary or node].append(node)
    for name in SAFETY_SETTINGS:
        for group in shards.values() if name == "maxmemory" else [list(settings)]:
            nodes_by_value: dict[str, list[NodeId]] = defaultdict(list)
            for node in group:
                if name in settings[node]:
                    nodes_by_value[settings[node][name]].append(node)
            if len(nodes_by_value) > 1:
                yield _build_problem(observed, name, nodes_by_value)


def _build_problem(observed: ObservedCluster, name: str, nodes_by_value: Mapping[str, list[NodeId]]) -> Problem:
    """Return the warning about the setting `name`. It names the nodes that do not have the most common value."""
    usual, *others = sorted(nodes_by_value, key=lambda value: -len(nodes_by_value[value]))
    exceptions = "; ".join(f"{value} on {', '.join(map(observed.display_name, nodes_by_value[value]))}" for value in others)
    count = len(nodes_by_value[usual])
    rest = observed.display_name(nodes_by_value[usual][0]) if count == 1 else f"{count} other nodes"
    return Problem(
        "settings",
        f"{name} is {exceptions}, but {usual} on {rest}",
        f"it decides {SAFETY_SETTINGS[name]}: use one value, with CONFIG SET and in the nodes' configuration",
        Severity.WARNING,
        nodes=tuple(node for value in others for node in nodes_by_value[value]),
    )


def find_user_differences(
    observed: ObservedCluster, users: Mapping[NodeId, Mapping[str, Sequence[str]]]
) -> Iterator[Problem]:
    """Yield a warning about the users that some nodes lack or have with other rules. `users` is by node and name.

    Servers word the same permissions differently. If the cluster has several, only the logins are compared.
    """
    compares_permissions = len({observed.members[node].server for node in users}) == 1

    def select_compared(rules: Sequence[str]) -> frozenset[str]:
        """Return the `rules` that must be equal."""
        return frozenset(rule for rule in rules if compares_permissions or rule in _LOGIN_RULES or rule.startswith("#"))

    names: list[str] = []
    unusual: set[NodeId] = set()
    for name in sorted({name for rules in users.values() for name in rules}):
        nodes_by_rules: dict[frozenset[str], list[NodeId]] = defaultdict(list)
        for node, rules in users.items():
            nodes_by_rules[select_compared(rules.get(name, ()))].append(node)
        if len(nodes_by_rules) > 1:
            names.append(escape_text(name))
            unusual.update(*sorted(nodes_by_rules.values(), key=len, reverse=True)[1:])
    if names:
        nodes = tuple(node for node in users if node in unusual)
        shown = ", ".join(names[:_SHOWN_USERS]) + (", ..." if len(names) > _SHOWN_USERS else "")
        text = f"these users differ between {', '.join(map(observed.display_name, nodes))} and the other nodes: {shown}"
        advice = "a revoked login may still work: compare ACL LIST, and repeat the change with `hashslot cluster call`"
        yield Problem("users", text, advice, Severity.WARNING, nodes=nodes)
