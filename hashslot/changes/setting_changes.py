"""Decides what a restart changes in a node's settings, and whether it may. No I/O.

The running node is compared with the options that it would start with. That covers `--setting`, an included file that has
been edited, a default that an upgrade has changed, and a CONFIG SET that the restart would undo.
"""

from collections.abc import Collection, Mapping

from msgspec import Struct

from hashslot.formats.quantities import format_count
from hashslot.local.launching.node_options import saves_on_stop
from hashslot.node.settings.config import BY_NAME, Config
from hashslot.placement.durability import DURABILITY_SETTINGS

MODE_SETTINGS = ("sync-eligible", "target-sync-replicas")
"""The settings on which the nodes of a shard must agree before they can exchange their roles."""
_KEEP_DATA = frozenset((
    *DURABILITY_SETTINGS, "maxmemory", "maxmemory-policy", "replica-ignore-maxmemory", "save", "shutdown-on-sigterm",
    "no-appendfsync-on-rewrite", "min-replicas-to-write", "min-replicas-max-lag",
))  # fmt: skip
"""The settings that decide which keys and writes are kept. A restart changes them only if the user has chosen that."""
_EMPTY = '""'
_SET_BY_NODE = frozenset(("replicaof",))
"""The settings that a running node changes by itself."""
_FOLLOW_USERS = frozenset(("requirepass", "masterauth", "masteruser", "launcher-secret-file"))
"""Unless the user names these, their changes follow from those of the users, which have their own lines in the plan."""
_FIXED = {
    "rehearse-sentinel": "a Sentinel endpoint serves no data",
    **dict.fromkeys(
        ("dir", "dbfilename", "appendfilename", "appenddirname", "cluster-config-file"),
        "a restarted node would not find its data",
    ),
    **dict.fromkeys(
        ("port", "tls-port", "cluster-port", "bind", "cluster-announce-ip", "cluster-announce-port"),
        "clients and the other nodes would not find a restarted node",
    ),
    **dict.fromkeys(
        ("cluster-announce-bus-port", "cluster-announce-tls-port", "tls-cluster", "tls-replication"),
        "restarted nodes and the others could not connect to each other",
    ),
    "enable-rehearse-command": "only `hashslot up` can open a control port",
    "launcher-secret-file": "`hashslot up` manages that file",
}
"""The settings that cannot change one node at a time, each with the reason."""


class SettingChange(Struct, frozen=True):
    """The setting `name` has the value `old` on a running node, and would have `new` after its restart."""

    name: str
    old: str
    new: str

    def __str__(self) -> str:
        """Return the change as text, without the values of a password."""
        if BY_NAME[self.name].sensitive:
            return f"{self.name} changes"
        return f"{self.name} changes from {self.old or _EMPTY} to {self.new or _EMPTY}"


def list_changes(running: Mapping[str, str], config: Config) -> list[SettingChange]:
    """Return how a restart with `config` changes a node whose settings are `running`, by their main names."""
    return [
        SettingChange(name, value, config.format_value(name))
        for name, value in running.items()
        if name not in _SET_BY_NODE and value != config.format_value(name)
    ]


def list_chosen_indirectly(
    changes: Collection[SettingChange], named: Collection[str], included: Collection[str], required_storage: Collection[str]
) -> set[str]:
    """Return the names of the `changes` that follow from the `named` settings, or from synchronous mode.

    `included` has the settings in a file that the user has named, and `required_storage` those that the mode needs.
    """
    chosen = {*required_storage, *_KEEP_DATA.intersection(included)}
    if any(name in named for name in (*MODE_SETTINGS, "appendonly")):
        chosen.add("appendfsync")  # Its default depends on these.
    return chosen & {change.name for change in changes}


def is_implied(change: SettingChange, requested: Collection[str]) -> bool:
    """Return whether `change` only follows from a change of the users. `requested` is as for `explain_refusal`."""
    return change.name in _FOLLOW_USERS and change.name not in requested


def explain_refusal(change: SettingChange, requested: Collection[str]) -> str:
    """Return why a rolling restart must not make `change`, with a remedy, or "" if it may.

    `requested` has the main names of the settings that the user has chosen.
    """
    if reason := _FIXED.get(change.name):
        return f"{change.name} cannot change while the cluster runs, because {reason}."
    if change.name in _KEEP_DATA and change.name not in requested:
        return (
            f"In a restart, {change}, because the stored options differ from those of the running nodes. "
            f"That affects which data is kept, so give the value that you want: --setting {change.name}=VALUE."
        )
    return ""


def explain_missing_hostname(changes: Collection[SettingChange], settings: Config) -> str:
    """Return why the `changes` to `settings` would make a node redirect clients to the host `?`, or ""."""
    old = {change.name: change.old for change in changes}
    prefers_hostname = settings.format_value("cluster-preferred-endpoint-type") == "hostname"
    hostname = settings.cluster_announce_hostname
    preferred_hostname = prefers_hostname
    if "cluster-preferred-endpoint-type" in old:
        preferred_hostname = old["cluster-preferred-endpoint-type"] == "hostname"
    old_hostname = old.get("cluster-announce-hostname", hostname)
    if preferred_hostname and not old_hostname:  # They do so already, and this may be the repair.
        return ""
    if (prefers_hostname or preferred_hostname) and not (hostname and old_hostname):
        return (
            "Clients would be sent to the host `?`. While any node has cluster-preferred-endpoint-type hostname, all need a "
            "cluster-announce-hostname. Change these two settings in separate restarts."
        )
    return ""


def describe_lost_persistence(changes: Collection[SettingChange], settings: Config) -> str:
    """Return a warning if, after the `changes`, nodes with `settings` would not keep their latest writes, or ""."""
    if settings.appendonly or not any(change.name in ("appendonly", "save", "shutdown-on-sigterm") for change in changes):
        return ""
    if saves_on_stop(settings):
        return "Warning: without an append-only file, a node that crashes loses the writes since its last snapshot."
    return (
        "Warning: nothing will be persisted, because appendonly is no and a stop saves no snapshot. After a stop, the "
        "nodes start with the keys of their last snapshot."
    )


def get_replica_minimums(settings: Config) -> dict[str, int]:
    """Return the numbers of replicas that a primary with `settings` needs for a write, by the name of the setting."""
    minimums = {"min-sync-replicas": settings.min_sync_replicas}
    if settings.min_replicas_max_lag:  # A lag of 0 turns the other minimum off.
        minimums["min-replicas-to-write"] = settings.min_replicas_to_write
    return minimums


def find_unmet_minimum(settings: Config, replica_count: int) -> str:
    """Return the name of a setting for which a shard with `replica_count` replicas would refuse all writes, or ""."""
    return next((name for name, minimum in get_replica_minimums(settings).items() if minimum > replica_count), "")


def explain_refused_writes(settings: Config, replica_count: int) -> str:
    """Return why a restart with `settings` would stop all writes to a shard with `replica_count` replicas, or ""."""
    if name := find_unmet_minimum(settings, replica_count):
        return (
            f"Writes would be refused: {name} is {settings.get(name)}, but a shard has "
            f"{format_count(replica_count, 'replica')}. First run `hashslot scale --replicas {settings.get(name)}`."
        )
    if 0 < settings.target_sync_replicas < settings.min_sync_replicas:
        return (
            f"Writes would be refused: min-sync-replicas is {settings.min_sync_replicas}, but target-sync-replicas is "
            f"{settings.target_sync_replicas}. Lower the minimum, or raise the target."
        )
    return ""
