"""Takes a safeguard out of the simulated nodes, to show that the generated test notices its absence."""

from __future__ import annotations

from types import SimpleNamespace

from hashslot.cluster import catalog
from hashslot.node.aof.writer import IncrementFile
from hashslot.node.net import bus
from hashslot.node.persistence import storage
from hashslot.node.persistence.files import Durability
from hashslot.node.queries import catalog_exchange
from tests.system.generated.patching import replace_everywhere


def _skip_aof_fsync() -> None:
    IncrementFile.sync = lambda file: None


def _rename_unsynced_nodes_conf() -> None:
    bus.Durability = SimpleNamespace(NEW=Durability.NEW, OLD_OR_NEW=Durability.NONE, NONE=Durability.NONE)


def _ignore_reboots() -> None:
    replace_everywhere(storage.__name__, "get_written_aof_storage", lambda: "aof-0")


def _trust_loaded_catalogs() -> None:
    replace_everywhere(catalog.__name__, "admit_loaded_catalog", lambda loaded, *_, **__: loaded)
    replace_everywhere(catalog.__name__, "choose_catalog_without_slots", lambda own, **_: own)


def _trust_announced_catalogs() -> None:
    follow = catalog_exchange._follow_announcement
    catalog_exchange._follow_announcement = lambda node, announced, is_committed: follow(node, announced, True)


REMOVALS = {
    "aof-fsync": _skip_aof_fsync,
    "nodes-conf-fsync": _rename_unsynced_nodes_conf,
    "boot-id": _ignore_reboots,
    "loaded-catalog-check": _trust_loaded_catalogs,
    "announced-catalog-check": _trust_announced_catalogs,
}
"""The function that takes out each safeguard."""
