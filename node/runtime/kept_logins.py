"""Keep what commands have changed about logins over a restart (`keep-changes`). Performs I/O: one file.

A node that forgets ACL DELUSER or a new password lets a revoked login in again. Redis leaves that to ACL SAVE and CONFIG
REWRITE, but the nodes of `hashslot up` and of our containers usually have no file to write, and a crash may come first.

As in `kept_settings.py`, a change lapses once the node is started with another value than the one that it has replaced. The
file is the only record, so `hashslot up` and `restart` delete it when the cluster's options have its changes.
"""

from collections.abc import Mapping
from pathlib import Path

import msgspec

from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.access.user import DEFAULT_USER, User
from hashslot.node.access.users import Users, parse_user_directive
from hashslot.node.base.files import write_atomically
from hashslot.node.base.logs import log
from hashslot.node.settings.config import Config
from hashslot.node.settings.setting_types import to_bytes, to_text

FILE_NAME = "kept-logins.json"
USER_PREFIX = "user "
"""Begins the name of a user's entry. The other entries are `SETTINGS`."""
SETTINGS = ("requirepass", "masteruser", "masterauth")


class LoginChange(msgspec.Struct, frozen=True):
    """A setting or a user's rules before the first change, and after the last. A missing user has no rules."""

    configured: bytes
    value: bytes


def read_changes(directory: Path) -> dict[str, LoginChange]:
    """Return the changes that the node in `directory` has kept. Raises: OSError, or ValueError if the file is damaged."""
    path = directory / FILE_NAME
    if not path.exists():
        return {}
    entries = msgspec.json.decode(path.read_bytes(), type=list[tuple[bytes, LoginChange]])
    return {to_text(name): change for name, change in entries}


def describe_logins(config: Config, users: Mapping[str, User]) -> dict[str, bytes]:
    """Return the entries of a node with `config` and `users`, in the form of `LoginChange`."""
    rules = {USER_PREFIX + name: bytes(user) for name, user in users.items() if name != CONTROL_USER}
    return {name: to_bytes(config.format_value(name)) for name in SETTINGS} | rules


class KeptLogins:
    """Applies the stored changes to a node's logins, and stores further ones."""

    def __init__(self, config: Config, users: Users) -> None:
        """Apply the stored changes to `config` and `users`, and watch both.

        Raises: OSError if the file cannot be read; ValueError if it is damaged.
        """
        self._config, self._users = config, users
        self._directory = Path(config.dir).absolute()
        configured = describe_logins(config, users.by_name)
        stored = read_changes(self._directory)
        changes = {name: change for name, change in stored.items() if change.configured == configured.get(name, b"")}
        changes = {name: change for name, change in changes.items() if change.value != change.configured}
        password = changes.get("requirepass")
        if password and not config.masteruser and password.configured == configured["masterauth"]:
            changes.setdefault("masterauth", password)  # A replica would otherwise send the revoked password.
        if changes:
            self._apply(changes)
        if changes != stored:
            self._write(changes)
        self._logins = describe_logins(config, users.by_name)
        config.after_change(SETTINGS, self._store_changes)
        users.change_listeners.append(self._store_changes)

    def _apply(self, changes: Mapping[str, LoginChange]) -> None:
        """Give the node the values of `changes`."""
        users = dict(self._users.by_name)
        for name, change in changes.items():
            user, text = name.removeprefix(USER_PREFIX), to_text(change.value)
            if name in SETTINGS:
                self._config.load(name, [text])
            elif text:
                users[user] = parse_user_directive(user, text.split(" "), Config(), self._users.catalog)
            else:
                users.pop(user, None)
        self._users.replace_all(users)
        log.warning(
            "Keeping what commands have changed about these logins: %s. To undo that, configure another value, or delete %s",
            ", ".join(changes),
            self._directory / FILE_NAME,
        )

    def _store_changes(self) -> None:
        """Add the latest change to the file. Removing the configured password lasts only until the next start."""
        before, logins = self._logins, describe_logins(self._config, self._users.by_name)
        try:
            stored = read_changes(self._directory)
            changes = dict(stored)
            for name in before.keys() | logins.keys():
                old, new = before.get(name, b""), logins.get(name, b"")
                if old == new:
                    continue
                configured = changes[name].configured if name in changes else old
                is_opened = name in ("requirepass", USER_PREFIX + DEFAULT_USER) and self._users.default.is_open
                if new == configured:
                    del changes[name]
                elif is_opened and not configured.startswith(b"on nopass"):
                    changes.setdefault(name, LoginChange(old, old))
                else:
                    changes[name] = LoginChange(configured, new)
            if not self._users.has_unsaved_changes:  # The ACL file has the users.
                changes = {name: change for name, change in changes.items() if name in SETTINGS}
            if changes != stored:
                self._write(changes)
            self._logins = logins
        except (OSError, ValueError) as error:  # A full disk must not prevent a revocation.
            log.warning("Cannot update %s, so a restart may undo a change of the logins: %s", FILE_NAME, error)

    def _write(self, changes: Mapping[str, LoginChange]) -> None:
        """Replace the file with `changes`. Raises: OSError."""
        entries = [(to_bytes(name), change) for name, change in sorted(changes.items())]
        write_atomically(self._directory / FILE_NAME, msgspec.json.encode(entries), 0o600)
