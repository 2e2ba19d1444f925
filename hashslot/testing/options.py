"""Checks the options of `Cluster`, `Server` and `SentinelGroup`, and converts them to node settings."""

import inspect
import os
from annotationlib import Format
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.node_options import REPEATABLE_DIRECTIVES, resolve_node_count, resolve_replica_count

DataLoader = Callable[[Any], object]
"""A function that receives a redis-py client and writes data through it."""
Version = str | float | tuple[int, ...]
"""A Redis version, such as "7.2", 7 or, as fakeredis takes it, (7, 2)."""

_HINTS = {
    "ssl": "Did you mean 'tls'?",
    "decode-responses": "Pass client options to get_client(), or to the client fixture's factory.",
    "db": "Pass client options to get_client(), or to the client fixture's factory.",
}


def format_settings(given: Mapping[str, object]) -> dict[str, str]:
    """Convert keyword-style settings to redis.conf form: underscores become hyphens, booleans become yes or no.

    A repeatable directive, such as `rename-command`, may have a list of values. `include` comes first, so that the other
    settings override its files.
    """
    dashed = {name.replace("_", "-"): value for name, value in given.items()}
    return {name: _format_value(name, dashed[name]) for name in sorted(dashed, key=lambda name: name != "include")}


def _format_value(name: str, value: object) -> str:
    """Return the `value` of the setting or directive `name` as text."""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if name in REPEATABLE_DIRECTIVES and isinstance(value, list | tuple):
        return "\n".join(map(str, value))
    return str(value)


def format_version(version: Version) -> str:
    """Return `version` as a value of the setting `redis-version`."""
    return ".".join(map(str, version)) if isinstance(version, tuple) else str(version)


def format_target(target: str | os.PathLike[str] | None) -> dict[str, str]:
    """Return the node settings for emulating the managed service `target`, a name or a file. Empty if it is None."""
    return {"target": os.fspath(target)} if target else {}


def resolve_cluster_size(shards: int | None, nodes: int | None, replicas: int | None, target: str) -> tuple[int, int]:
    """Return the number of nodes, and of replicas per primary, with the defaults of `target` if there is one.

    Raises: ValueError if both `shards` and `nodes` are given, or the target is invalid or has another number of shards.
    """
    if shards is not None and not isinstance(shards, int):
        raise ValueError(f"The number of shards must be a whole number, not {shards!r}.")
    if target:
        from hashslot.local.launching.target_options import fit_to_target  # Imported late, because they delay the start.
        from hashslot.node.settings.target_file import load_target

        fitted = fit_to_target(LaunchOptions(nodes, replicas, shards=shards), load_target(target))
        shards, nodes, replicas = fitted.shards, fitted.nodes, fitted.replicas
    if shards is not None:
        if shards < 1:
            raise ValueError("A cluster needs at least one shard.")
        nodes = resolve_node_count(nodes, shards, replicas)
    nodes = 6 if nodes is None else nodes
    return nodes, resolve_replica_count(nodes, replicas)


def check_setting_names(names: Iterable[str], function: Callable[..., object]) -> None:
    """Check that all `names`, which were passed to the class or factory `function`, are node settings.

    Raises: TypeError for an unknown name, with the nearest parameter of `function` or the nearest setting.
    """
    for name in names:
        # Imported only if there are settings, because it delays the start.
        from hashslot.local.launching.suggestions import find_nearest_option
        from hashslot.node.settings.config_file import is_node_option

        dashed = name.replace("_", "-").lower()
        if is_node_option(dashed):
            continue
        parameters = inspect.signature(function, annotation_format=Format.STRING).parameters.values()
        own = [parameter.name.replace("_", "-") for parameter in parameters if parameter.kind != parameter.VAR_KEYWORD]
        nearest = find_nearest_option(dashed, own).replace("-", "_")
        hint = _HINTS.get(dashed) or (f"Did you mean {nearest!r}?" if nearest else "See docs/api.md and docs/settings.md.")
        raise TypeError(f"{function.__name__}() got an unknown option {name!r}. {hint}")
