"""The settings and sizes that the launchers choose, and how settings become arguments. No I/O.

This module is light, because the pytest plugin and `hashslot --help` import it. `hashslot/local/spec/` parses options.
"""

from collections.abc import Container, Iterable, Mapping
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hashslot.node.settings.config import Config

SYNC_SETTINGS = {"sync-eligible": "yes"}
"""The settings that `sync=True` and `hashslot up --sync` stand for."""
ASYNC_SETTINGS = {"sync-eligible": "no"}
REHEARSE_SETTINGS = {
    "enable-rehearse-command": "yes",
    "cluster-replica-no-failover": "yes",
    "cluster-allow-replica-migration": "no",
    "repl-diskless-sync-delay": "0",
}
"""The settings of test servers, whatever an included file says. A busy machine then triggers no failover or replica
migration, and a restart does not wait for further replicas.
"""

REPEATABLE_DIRECTIVES = frozenset(("include", "loadmodule", "rename-command", "user"))
"""Directives that may be given several times. Their values are stored one per line."""


def format_arguments(settings: Mapping[str, str]) -> list[str]:
    """Convert `{name: value}` to the command-line arguments `["--name", "value", ...]`."""
    return [
        argument
        for name, text in settings.items()
        for value in (text.splitlines() if name in REPEATABLE_DIRECTIVES else [text])
        for argument in (f"--{name}", value)
    ]


def collect_settings(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the (name, value) `pairs` as settings. A later value replaces an earlier one, unless it is repeatable."""
    settings: dict[str, str] = {}
    for name, value in pairs:
        settings[name] = f"{settings[name]}\n{value}" if name in settings and name in REPEATABLE_DIRECTIVES else value
    return settings


def may_restrict_default_user(config: Config) -> bool:
    """Return whether `config` may keep the default user from running some commands, even with `requirepass`."""
    return bool(config.aclfile) or any(name == "default" for name, *_ in config.user_lines)


def needs_launcher_login(config: Config) -> bool:
    """Return whether the launcher logs in to nodes with `config` by its own secret, and not as the default user."""
    return (
        config.enable_rehearse_command or may_restrict_default_user(config) or bool(config.renamed_commands or config.target)
    )


def choose_replication_login(config: Config, named: Container[str], secret: str) -> dict[str, str]:
    """Return the `masteruser` and `masterauth` settings that the nodes need, or {} if none is needed or the user set them.

    `config` results from the options `named`. If the default user may be restricted, the nodes use the launcher's
    `secret`. A `masterauth` without `masteruser` that comes only from an included file is overridden, because the options
    may have changed the default user's password.
    """
    from hashslot.node.access.launcher_login import CONTROL_USER  # Imported late, because it delays `hashslot --help`.

    if config.masteruser or (config.masterauth and "masterauth" in named):
        return {}
    if may_restrict_default_user(config):
        return {"masteruser": CONTROL_USER, "masterauth": secret}
    return {"masterauth": config.requirepass} if config.requirepass or config.masterauth else {}


def resolve_node_count(nodes: int | None, shards: int | None, replicas: int | None) -> int | None:
    """Return the number of nodes that `nodes` or `shards` asks for, or None if neither is given.

    Raises: ValueError if both are given, or a number is too small.
    """
    if replicas is not None and replicas < 0:
        raise ValueError("The number of replicas cannot be negative.")
    if shards is not None:
        if nodes is not None:
            raise ValueError("Give the number of shards or the number of nodes, not both.")
        nodes = shards * (1 + resolve_replica_count(2 * shards, replicas))
    if nodes is not None and nodes < 1:
        raise ValueError("A cluster needs at least one node. Use --nodes 1 or more.")
    return nodes


def resolve_replica_count(nodes: int, replicas: int | None) -> int:
    """Return the number of replicas per primary: `replicas` if given, else 1 with six or more nodes, else 0."""
    return int(nodes >= 6) if replicas is None else replicas


def saves_on_stop(config: Config) -> bool:
    """Return whether a node with `config` saves a snapshot when its cluster is stopped."""
    on_stop = config.shutdown_on_sigterm.split()
    return "save" in on_stop or (bool(config.save) and "nosave" not in on_stop)
