"""Decide which settings a node needs to keep the promise of synchronous mode as well as other nodes do."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from hashslot.node.settings.durability import DURABLE_STORAGE

DURABILITY_SETTINGS = ("sync-eligible", "target-sync-replicas", "min-sync-replicas", *DURABLE_STORAGE)


@dataclass(frozen=True, slots=True)
class NodeDurability:
    """What a node reports about how it protects writes."""

    settings: Mapping[str, str]
    """Its values of `DURABILITY_SETTINGS`, without those that it does not reveal to this user."""
    sync_state: str = "off"
    in_sync_replicas: tuple[str, ...] = ()

    @property
    def is_synchronous(self) -> bool:
        """Whether the node is in synchronous mode, or is known to be starting it."""
        wants_replicas = self.settings.get("target-sync-replicas") not in (None, "0")
        return self.sync_state != "off" or (self.is_eligible and wants_replicas)

    @property
    def is_eligible(self) -> bool:
        """Whether the node may be in an in-sync set."""
        return self.settings.get("sync-eligible") == "yes"

    @property
    def has_room_in_set(self) -> bool:
        """Whether this primary is known to admit another replica to its in-sync set."""
        limit = int(self.settings.get("target-sync-replicas", 1))
        return self.is_synchronous and (limit < 0 or len(self.in_sync_replicas) < limit)


def list_needed_settings(primaries: Collection[NodeDurability]) -> dict[str, str]:
    """Return the settings that make a node as safe as the weakest synchronous one of `primaries`, if there is one."""
    models = [primary.settings for primary in primaries if primary.is_synchronous]
    if not models:
        return {}
    needed = {"sync-eligible": "yes"}
    if copies := min(int(model.get("min-sync-replicas", 0)) for model in models):
        needed["min-sync-replicas"] = str(copies)
    for name, value in DURABLE_STORAGE.items():
        if any(model.get(name) != value for model in models):
            break  # Without an AOF, its policy does not matter.
        needed[name] = value
    return needed


def list_missing_settings(needed: Mapping[str, str], node: NodeDurability) -> dict[str, str]:
    """Return the settings that `node` is known to lack, given the result of `list_needed_settings`."""
    missing = {}
    for name, value in needed.items():
        actual = node.settings.get(name, value)
        is_enough = int(actual) >= int(value) if name == "min-sync-replicas" else actual == value
        if not is_enough:
            missing[name] = value
    if needed and node.settings.get("target-sync-replicas") == "0":
        missing["target-sync-replicas"] = "-1"
    return missing


def format_settings(settings: Mapping[str, str]) -> str:
    """Return `settings` as the arguments of CONFIG SET."""
    return " ".join(f"{name} {value}" for name, value in settings.items())


def format_options(settings: Mapping[str, str]) -> str:
    """Return `settings` as the options of `hashslot node`."""
    return " ".join(f"--{name} {value}" for name, value in settings.items())
