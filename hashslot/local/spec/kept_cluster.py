"""The defaults of a cluster that keeps its data, and its replication mode. No I/O.

`hashslot up --dir`, `hashslot restart` and the image's members share `KEPT_DEFAULTS`, and two rules:

1. **Such a cluster is synchronous unless its options say otherwise.** Weaker storage says so, and so does standing in for
   Redis, which should show what Redis would lose. The caller stores the result, so later options do not change it.
2. **A synchronous node fsyncs every write.** With other storage it leaves its in-sync set when its machine restarts, and a
   shard whose nodes restart together waits for an operator. So the mode prevails over the options for the storage.
"""

from collections.abc import Callable

from hashslot.local.launching.node_options import SYNC_SETTINGS
from hashslot.local.spec.options import NodeOptions
from hashslot.node.settings.config import Config
from hashslot.node.settings.durability import DURABLE_STORAGE, list_weaker_storage

KEPT_DEFAULTS = {
    "appendonly": "yes",  # All nodes may be killed at once, so replicas alone cannot preserve writes.
    "keep-changes": "yes",
}
"""The settings of each node unless an option says otherwise. They are not stored, so a change reaches existing clusters."""
DEFAULT_MODE = NodeOptions.from_settings(SYNC_SETTINGS)
"""The option that a cluster stores if it has not chosen a mode."""
_DURABLE_OPTIONS = NodeOptions.from_settings(DURABLE_STORAGE)

ReadSettings = Callable[[NodeOptions], Config]
"""Returns the settings that result from node options, with those of included files and of a target."""


def is_synchronous(config: Config) -> bool:
    """Return whether a primary with `config` replicates synchronously."""
    return config.sync_eligible and config.target_sync_replicas != 0


def list_required_storage(config: Config) -> dict[str, str]:
    """Return the settings that a node with `config` gets whatever its options say."""
    return DURABLE_STORAGE if is_synchronous(config) else {}


def list_missing_storage(config: Config) -> dict[str, str]:
    """Return the settings of durable storage that `config` lacks."""
    return list_weaker_storage({name: config.format_value(name) for name in DURABLE_STORAGE})


def gets_default_mode(options: NodeOptions, read: ReadSettings) -> bool:
    """Return whether the node `options` leave the mode open, and allow `DEFAULT_MODE`."""
    if "sync-eligible" in options:
        return False
    config = read(DEFAULT_MODE + _DURABLE_OPTIONS + options)
    stands_in = config.target or config.redis_version or config.valkey_version or config.enable_rehearse_command
    return is_synchronous(config) and not list_missing_storage(config) and not stands_in


def describe_overruled_storage(options: NodeOptions, read: ReadSettings, opt_out: str) -> list[str]:
    """Return a notice for each of a synchronous node's `options` that the mode overrules. `opt_out` turns the mode off."""
    config = read(_DURABLE_OPTIONS + options)
    return [
        f"Note: synchronous mode needs {name} {value} to restart unaided, so {name} "
        f"{config.format_value(name)} does not apply. To give up that mode instead, use {opt_out}."
        for name, value in list_missing_storage(config).items()
    ]


def describe_new_mode(opt_out: str) -> str:
    """Return the notice that existing data is replicated synchronously from now on. `opt_out` turns that mode off."""
    return (
        "Note: this cluster has never chosen a replication mode, and becomes synchronous, with appendfsync always. "
        f"For a cache, {opt_out} keeps it asynchronous."
    )


def describe_promise(config: Config, *, is_active: bool) -> str:
    """Return which acknowledged writes survive on nodes with an AOF and `config`. `is_active` is for synchronous mode."""
    if is_active:
        return "Synchronous: no acknowledged write is lost in a failover, a crash or a power loss."
    causes = "a failover or a power loss" if list_missing_storage(config) else "a failover"
    return f"Asynchronous: {causes} can lose the latest writes, as in Redis."
