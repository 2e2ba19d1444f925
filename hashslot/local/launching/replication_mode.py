"""Decides whether a cluster that keeps its data replicates synchronously, and on which storage. No I/O.

`hashslot up --dir`, `hashslot restart` and the image's members share two rules:

1. **Such a cluster is synchronous unless its options say otherwise.** Weaker storage says so, and so does standing in for
   Redis, which should show what Redis would lose. The caller stores the result, so later options do not change it.
2. **A synchronous node fsyncs every write.** With other storage it leaves its in-sync set when its machine restarts, and a
   shard whose nodes restart together waits for an operator. So the mode prevails over the options for the storage.
"""

from collections.abc import Callable, Mapping, Sequence

from hashslot.local.launching.node_options import SYNC_SETTINGS, list_option_names
from hashslot.node.settings.config import Config

SYNC_STORAGE = {"appendonly": "yes", "appendfsync": "always"}
"""The settings with which a synchronous node restarts unaided, also after a power loss."""

ParseWithDefaults = Callable[[Mapping[str, str]], Config]
"""Returns the settings of the node options, with those of included files and of a target, on top of the given defaults."""


def is_synchronous(config: Config) -> bool:
    """Return whether a primary with `config` replicates synchronously."""
    return config.sync_eligible and config.target_sync_replicas != 0


def list_weaker_storage(config: Config) -> list[str]:
    """Return the names of the settings in which `config` differs from `SYNC_STORAGE`."""
    return [name for name, value in SYNC_STORAGE.items() if config.format_value(name) != value]


def should_become_synchronous(options: Sequence[str], parse: ParseWithDefaults) -> bool:
    """Return whether the node `options`, which `parse` reads, leave the mode open and allow the synchronous one."""
    if "sync-eligible" in list_option_names(options):
        return False
    config = parse(SYNC_SETTINGS | SYNC_STORAGE)
    stands_in = config.target or config.redis_version or config.valkey_version or config.enable_rehearse_command
    return is_synchronous(config) and not list_weaker_storage(config) and not stands_in


def describe_overruled_storage(parse: ParseWithDefaults, opt_out: str) -> list[str]:
    """Return a notice for each option of a synchronous node that the mode overrules. `opt_out` turns the mode off."""
    config = parse(SYNC_STORAGE)
    return [
        f"Note: synchronous mode needs {name} {SYNC_STORAGE[name]} to restart unaided, so {name} "
        f"{config.format_value(name)} does not apply. To give up that mode instead, use {opt_out}."
        for name in list_weaker_storage(config)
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
    causes = "a failover or a power loss" if list_weaker_storage(config) else "a failover"
    return f"Asynchronous: {causes} can lose the latest writes, as in Redis."
