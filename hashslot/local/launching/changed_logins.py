"""Moves the changes of logins that a stopped cluster's nodes have kept into its options. Performs I/O: files.

Each node would apply its own changes (`node/runtime/kept_logins.py`). But the launcher must log in too, and a node that was
down or has lost its files must not accept a revoked login.
"""

from collections.abc import Collection, Iterable, Sequence
from pathlib import Path

from hashslot.local.errors import LaunchError
from hashslot.local.launching.cluster_dir import remove_options
from hashslot.local.launching.node_options import format_arguments
from hashslot.local.launching.protection import read_users
from hashslot.local.launching.up_line import has_user_file, remove_users
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.access.user import DEFAULT_USER
from hashslot.node.base.files import remove_durably
from hashslot.node.runtime.kept_logins import FILE_NAME, SETTINGS, USER_PREFIX, describe_logins, read_changes
from hashslot.node.settings.config import Config
from hashslot.node.settings.config_rewrite import quote_user_rules
from hashslot.node.settings.setting_types import to_text


def collect_changes(node_dirs: Iterable[Path], options: Sequence[str], config: Config) -> dict[str, str]:
    """Return the new values of the logins that the nodes have changed since they got `options`, which result in `config`.

    Users that a file defines are left to each node, because an option cannot replace them.

    Raises: LaunchError if a node's file is damaged, or two nodes have different changes of one login.
    """
    configured = describe_logins(config, read_users(config))
    skips_users = has_user_file(config, options)
    values: dict[str, str] = {}
    sources: dict[str, Path] = {}
    for node_dir in node_dirs:
        path = node_dir / FILE_NAME
        try:
            changes = read_changes(node_dir)
        except ValueError as error:
            raise LaunchError(f"{path} is damaged ({error}). Delete it, and check the cluster's users.") from None
        for name, change in changes.items():
            is_derived = name in ("masteruser", "masterauth") and not config.masterauth
            is_outdated = change.configured != configured.get(name, b"") or change.value == change.configured
            if is_derived or is_outdated or (skips_users and name not in SETTINGS):
                continue
            source = sources.setdefault(name, path)
            if values.setdefault(name, to_text(change.value)) != to_text(change.value):
                raise LaunchError(
                    f"Commands have changed {name} in different ways on two nodes. "
                    f"Delete the file with the change that you do not want: {source} or {path}."
                )
    if values.get("masteruser") == CONTROL_USER:  # An interrupted `restart` has set a secret that is no longer valid.
        return {name: value for name, value in values.items() if not name.startswith("master")}
    return values


def apply_changes(options: Sequence[str], config: Config, values: dict[str, str]) -> list[str]:
    """Return `options`, which result in `config`, with the `values` of `collect_changes`."""
    settings = {name: value for name, value in values.items() if name in SETTINGS}
    users = {name.removeprefix(USER_PREFIX): rules for name, rules in values.items() if name not in SETTINGS}
    if "requirepass" in settings:
        plain = Config()
        plain.load("requirepass", [settings["requirepass"]])
        if users.get(DEFAULT_USER) == to_text(bytes(read_users(plain)[DEFAULT_USER])):
            users[DEFAULT_USER] = ""
    follows_password = not config.masteruser and config.masterauth == config.requirepass
    if follows_password and (DEFAULT_USER in users or "requirepass" in settings) and "masteruser" not in settings:
        settings.pop("masterauth", None)
        options = remove_options(options, {"masterauth", "primaryauth"})  # The launcher then chooses a login that works.
    lines = [quote_user_rules(f"{name} {rules}") for name, rules in users.items() if rules]
    remaining = remove_users(remove_options(options, set(settings)), users)
    return [*remaining, *format_arguments(settings | {"user": "\n".join(lines)})]


def delete_changes(node_dirs: Collection[Path]) -> None:
    """Delete the changes in `node_dirs`, once the stored options have them. Raises: OSError."""
    for node_dir in node_dirs:
        if (node_dir / FILE_NAME).exists():
            remove_durably(node_dir / FILE_NAME)
