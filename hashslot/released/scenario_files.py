"""Keep scenario files and notebooks that were written for earlier versions working.

In version 0.1.0 the packages `node`, `cluster` and `gossip` were top-level, and many names were different. Users copy the
built-in scenarios with `--show`, so their files import those modules. `execute_user_file` gives such a file its own
`__import__`, which resolves the old names without touching `sys.path` or `sys.modules`. `with_old_names` keeps the old
names of renamed methods and attributes, `with_members_of_world` the internals that `simulate.Cluster` exposed up to
0.5.0, and `accepts_who` a renamed keyword. New code must not use any of these names.

Performs I/O: executes files.
"""

from __future__ import annotations

import builtins
import importlib
import importlib.util
import inspect
from collections.abc import Callable, Mapping, Sequence
from functools import cache, wraps
from pathlib import Path
from types import ModuleType
from typing import Any, TypeVar, cast

T = TypeVar("T")
MethodT = TypeVar("MethodT", bound=Callable[..., Any])

_OLD_MODULES: dict[str, tuple[str, dict[str, str]]] = {
    "cluster.admin.moves": ("hashslot.placement.moves", {"rebalance": "plan_rebalance"}),
    "cluster.slots": ("hashslot.cluster.slots", {}),
    "gossip.codec": ("hashslot.gossip.codec", {}),
    "gossip.ids": ("hashslot.gossip.ids", {}),
    "gossip.messages": ("hashslot.gossip.messages", {}),
    "node.simulation.cluster": ("hashslot.simulation.cluster", {"Cluster": "SimulatedCluster"}),
    "node.simulation.crowd": ("hashslot.simulation.scripted_cluster", {"Crowd": "AveragedCluster"}),
    "node.simulation.keys": (
        "hashslot.simulation.keys",
        {"function_in": "load_function", "keys": "load_key_weights", "zipf": "zipf_weights"},
    ),
    "node.simulation.loads": (
        "hashslot.simulation.slot_loads",
        {
            "KEYS": "KEY_COUNT",
            "Loads": "SlotLoads",
            "ask": "fetch_slot_loads",
            "read": "read_slot_loads",
            "write": "save_slot_loads",
        },
    ),
    "node.simulation.network": ("hashslot.simulation.network", {"below": "random_below"}),
    "node.simulation.nodes": ("hashslot.simulation.nodes", {}),
    "node.simulation.placement": (
        "hashslot.simulation.placement",
        {"Keys": "HashedKeys", "Own": "CustomScheme", "Scheme": "PlacementScheme"},
    ),
    "node.simulation.values": ("hashslot.simulation.values", {"known": "resolve_name", "milliseconds": "parse_duration_ms"}),
}
"""Each module that the built-in scenarios imported -> the current module, and {old: current} for renamed imports."""

_OLD_PACKAGES = frozenset(name.rsplit(".", depth)[0] for name in _OLD_MODULES for depth in (1, 2))

_OLD_MEMBERS = {
    "SimulatedCluster": {
        "add": "add_node",
        "agreed": "has_converged",
        "all_know": "are_fully_meshed",
        "all_see": "is_seen_by_all_as",
        "answered": "on_write_reply",
        "bring_back": "revive_nodes",
        "created": "create_cluster_by_meet",
        "cut": "partition",
        "disturb": "set_network_faults",
        "host_at": "find_host",
        "longest_ms": "longest_outage_ms",
        "lost": "count_lost_writes",
        "named": "find_hosts",
        "new_nodes": "start_new_nodes",
        "owners_seen": "get_slot_owners",
        "planned": "start_planned_cluster",
        "running": "list_running_nodes",
        "see": "get_perceived_state",
        "story": "recorder",
        "waiting": "unsent_messages",
    },
    "Report": {
        "group_runs": "_group_runs",
        "groups": "_group_runs",
        "spread": "_summarize",
        "summarize": "_summarize",
        "time_line": "timeline",
    },
    "ScenarioRun": {"tale": "timeline"},
    "Timeline": {"moments": "events"},
    "SimulatedHost": {
        "answer": "reply_to_client",
        "carry_out": "apply_effects",
        "client_writes": "handle_client_write",
        "disconnected": "on_disconnected",
        "life": "incarnation",
        "plain": "behaves_like_redis",
        "released": "on_released",
        "serve": "retry_writes",
        "slot_of": "get_slot",
        "sync": "current_full_sync",
        "sync_ms": "full_sync_ms",
        "takes": "accepts_writes",
        "unwilling": "reports_stale_data",
        "wait": "wait_for_replicas",
        "written": "on_write_logged",
        "wrote": "notify_writes",
    },
    "SimClock": {"after": "call_later", "at": "call_at"},
    "SimNetwork": {
        "busy": "busy_until_ms",
        "carried": "messages_sent",
        "carry": "transmit",
        "clogged": "extra_delay_ms",
        "connects": "can_connect",
        "cut": "partitioned_pairs",
        "deaf": "one_way_blocks",
        "delay_ms": "draw_delay_ms",
        "queue": "transmit_reliably",
        "reaches": "can_reach",
        "resent_ms": "draw_retransmit_delay_ms",
    },
    "SlotLoads": {"best": "choose_default_metric"},
}
"""Class name -> {old: current} for its renamed methods and attributes."""

_WORLD_MEMBERS = """
    acknowledged add_node after_step age_ms are_fully_meshed before_send clock close connect count_lost_writes
    create_cluster_by_meet disk_ms find_host find_hosts find_lost_writes forget_unsent get_perceived_state
    get_slot_owners has_converged hosts is_seen_by_all_as list_running_nodes longest_outage_ms meet network new_host
    nodes now_ms on_the_wire on_write_reply primary_count recorder refused revive_nodes run_until seed
    set_network_faults settings start_new_nodes start_planned_cluster unknown unsent_messages watch zones
"""
"""The undocumented members of `simulate.Cluster` in 0.5.0, which now belong to its `ClientWorld`."""


def execute_user_file(path: Path, module_name: str) -> ModuleType:
    """Execute the user's scenario file at `path` as a module called `module_name`, and return the module.

    The file may import hashslot modules by the names that they had in earlier versions.
    """
    spec = importlib.util.spec_from_file_location(module_name, path)
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    vars(module)["__builtins__"] = {**vars(builtins), "__import__": _import_with_old_names}
    spec.loader.exec_module(module)
    return module


def _import_with_old_names(
    name: str,
    globals: Mapping[str, object] | None = None,
    locals: Mapping[str, object] | None = None,
    fromlist: Sequence[str] | None = (),
    level: int = 0,
) -> ModuleType:
    """Import a module like `__import__`, but also accept the former hashslot module names in `_OLD_MODULES`.

    Those resolve to stand-ins for the current modules, so that users' older scenario files still run. All other names
    are imported normally, including a user's own module called `cluster`.
    """
    if level == 0 and name in _OLD_MODULES:
        return _create_stand_in(name if fromlist else name.partition(".")[0])
    if level == 0 and fromlist and any(f"{name}.{member}" in _OLD_MODULES for member in fromlist):
        return _create_stand_in(name)
    return builtins.__import__(name, globals, locals, fromlist or (), level)


@cache
def _create_stand_in(old_name: str) -> ModuleType:
    """Return a substitute for the renamed hashslot module or package `old_name`, so that older scenario files run.

    The substitute offers the current module's public members, under their former names too.
    """
    stand_in = ModuleType(old_name)
    if old_name in _OLD_MODULES:
        current_name, renamed = _OLD_MODULES[old_name]
        current = vars(importlib.import_module(current_name))
        vars(stand_in).update({name: value for name, value in current.items() if not name.startswith("_")})
        vars(stand_in).update({old: current[new] for old, new in renamed.items()})

    def get_submodule(name: str) -> ModuleType:
        """Return the stand-in for the submodule `name` of a renamed hashslot package; serves as its `__getattr__`.

        Raises: AttributeError if the package had no such submodule.
        """
        submodule = f"{old_name}.{name}"
        if submodule not in _OLD_MODULES and submodule not in _OLD_PACKAGES:
            raise AttributeError(f"module {old_name!r} has no attribute {name!r}")
        return _create_stand_in(submodule)

    vars(stand_in)["__getattr__"] = get_submodule
    return stand_in


def with_old_names(cls: type[T]) -> type[T]:
    """Add the former names of the renamed methods and attributes of `cls` as aliases, and return `cls`.

    This keeps users' older scenario files working. `_OLD_MEMBERS` lists the names. Usable as a class decorator.
    """
    for old_name, current_name in _OLD_MEMBERS[cls.__name__].items():
        member = getattr(cls, current_name, None)
        setattr(cls, old_name, member if inspect.isfunction(member) else _forward_attribute(current_name))
    _hide_from_completion(cls, set(_OLD_MEMBERS[cls.__name__]))
    return cls


def with_members_of_world(world_class: type) -> Callable[[type[T]], type[T]]:
    """Return a class decorator that forwards each of `_WORLD_MEMBERS` to the instance's `_world`, a `world_class`."""

    def add_members(cls: type[T]) -> type[T]:
        """Add the forwarding members to `cls`, and return it."""
        names = _WORLD_MEMBERS.split()
        for name in names:
            member = getattr(world_class, name, None)
            setattr(cls, name, _forward_call_to_world(member) if inspect.isfunction(member) else _forward_to_world(name))
        _hide_from_completion(cls, set(names))
        return cls

    return add_members


def accepts_who(method: MethodT) -> MethodT:
    """Let callers of `method` pass its parameter `which` by its former name, `who`."""

    @wraps(method)
    def call(*args: Any, **keywords: Any) -> Any:
        """Call `method`, with the keyword `who` renamed."""
        if "who" in keywords and "which" not in keywords:
            keywords["which"] = keywords.pop("who")
        return method(*args, **keywords)

    vars(call)["released_keywords"] = ("who",)  # The signature does not show it, so the tests of released names read this.
    return cast(MethodT, call)


def _hide_from_completion(cls: Any, names: set[str]) -> None:
    """Leave `names` out of `dir()` for the instances of `cls`, so that a notebook does not suggest them."""
    list_names = cls.__dir__
    cls.__dir__ = lambda self: [name for name in list_names(self) if name not in names]


def _forward_call_to_world(method: Callable[..., Any]) -> Callable[..., Any]:
    """Return a method with the signature of `method`, which calls it on the instance's `_world`."""
    return wraps(method)(lambda self, *args, **keywords: method(self._world, *args, **keywords))


def _forward_to_world(name: str) -> property:
    """Return a property that reads and writes the attribute `name` of the instance's `_world`."""
    return property(lambda self: getattr(self._world, name), lambda self, value: setattr(self._world, name, value))


def _forward_attribute(name: str) -> property:
    """Return a property that reads and writes the instance's attribute `name`."""
    return property(lambda self: getattr(self, name), lambda self, value: setattr(self, name, value))
