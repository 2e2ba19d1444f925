"""Collects what commands have changed about the logins of a cluster's nodes. Performs I/O: files.

Each node would apply its own changes (`node/runtime/kept_logins.py`), and take the other members' over the bus. But the
launcher must log in too, and a node that has missed a new password cannot reach the others.
"""

from collections.abc import Collection, Iterable
from pathlib import Path

from hashslot.local.errors import LaunchError
from hashslot.local.spec.merging import change_options, has_user_file
from hashslot.local.spec.options import NodeOptions
from hashslot.local.spec.protection import read_users
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.access.login_changes import (
    FILE_NAME,
    SETTINGS,
    USER_PREFIX,
    LoginChanges,
    read_changes,
    select_lasting,
    write_changes,
)
from hashslot.node.access.user import DEFAULT_USER, hash_password
from hashslot.node.base.files import remove_durably
from hashslot.node.runtime.kept_logins import describe_logins
from hashslot.node.settings.config import Config
from hashslot.node.settings.config_rewrite import quote_user_rules
from hashslot.node.settings.decisions import ValueSource, choose_latest
from hashslot.node.settings.setting_types import to_bytes, to_text


def collect_changes(node_dirs: Iterable[Path], options: NodeOptions, config: Config) -> LoginChanges:
    """Return the latest change of each login on the nodes, since they got `options`, which result in `config`.

    Users that a file defines are left to the nodes, because an option cannot replace them.

    Raises: LaunchError if a node's file is damaged, or two nodes have different changes without a time.
    """
    configured = describe_logins(config, read_users(config))
    copies = {path: select_lasting(changes, configured) for path, changes in _read_files(node_dirs).items()}
    latest = choose_latest(copies.values())
    ignored = {name for name in latest if name not in SETTINGS} if has_user_file(config, options) else set()
    # The launcher chooses these unless an option does. An interrupted `restart` may have set an outdated secret.
    if not config.masterauth or ("masteruser" in latest and latest["masteruser"].value == to_bytes(CONTROL_USER)):
        ignored |= {"masteruser", "masterauth"}
    changes = {name: change for name, change in latest.items() if name not in ignored}
    _require_times([name for name, change in changes.items() if not change.changed_ms], copies)
    return changes


def _read_files(node_dirs: Iterable[Path]) -> dict[Path, LoginChanges]:
    """Return the changes that each node has kept, by file. Raises: LaunchError if one is damaged."""
    copies = {}
    for node_dir in node_dirs:
        path = node_dir / FILE_NAME
        try:
            copies[path] = read_changes(node_dir)
        except ValueError as error:
            raise LaunchError(f"{path} is damaged ({error}). Delete it, and check the cluster's users.") from None
    return copies


def _require_times(names: Collection[str], copies: dict[Path, LoginChanges]) -> None:
    """Raise LaunchError if the `copies` differ in one of the changes `names`, which version 0.8 stored without a time."""
    for name in names:
        changes = {path: copy[name] for path, copy in copies.items() if name in copy}
        paths = {change.value: str(path) for path, change in changes.items() if change.source is ValueSource.CHANGED}
        if len(paths) > 1:
            raise LaunchError(
                f"Commands have changed {name} in different ways on two nodes. "
                f"Delete the file with the change that you do not want: {' or '.join(paths.values())}."
            )


def list_new_values(changes: LoginChanges) -> dict[str, str]:
    """Return the values of those `changes` that differ from the configured ones."""
    return {name: to_text(change.value) for name, change in changes.items() if change.source is ValueSource.CHANGED}


def apply_changes(options: NodeOptions, config: Config, values: dict[str, str]) -> NodeOptions:
    """Return `options`, which result in `config`, with the `values` of `list_new_values`."""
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
        options = options.without(["masterauth"])  # The launcher then chooses a login that works.
    lines = [quote_user_rules(f"{name} {rules}") for name, rules in users.items() if rules]
    return change_options(options, NodeOptions.from_settings(settings | {"user": "\n".join(lines)}), deleted_users=users)


def has_changes(node_dirs: Iterable[Path]) -> bool:
    """Return whether a node has kept a change in one of `node_dirs`."""
    return any((node_dir / FILE_NAME).exists() for node_dir in node_dirs)


def hand_over_changes(node_dirs: Iterable[Path], receiver: Path, config: Config) -> None:
    """Give the stopped node in `receiver` the latest changes in `node_dirs`. It will start with `config`.

    Raises: LaunchError if a file is damaged, or the others would reject that node's login; OSError.
    """
    changes = choose_latest(_read_files([receiver, *node_dirs]).values())
    values = list_new_values(select_lasting(changes, describe_logins(config, read_users(config))))
    user = values.get("masteruser", config.masteruser) or DEFAULT_USER
    password = values.get("masterauth", values.get("requirepass", config.masterauth))
    rules = values.get(USER_PREFIX + user)
    if rules is not None and not {"nopass", f"#{hash_password(to_bytes(password)).decode()}"} & {*rules.split(" ")}:
        raise LaunchError(
            f"A command has changed the user {user}, so the running nodes would reject one that starts now. "
            "Run `hashslot restart`, which gives all nodes a login that works."
        )
    write_changes(receiver, changes)


def delete_changes(node_dirs: Iterable[Path]) -> None:
    """Delete the changes in `node_dirs`, once the stored options have them. Raises: OSError."""
    for node_dir in node_dirs:
        if (node_dir / FILE_NAME).exists():
            remove_durably(node_dir / FILE_NAME)
