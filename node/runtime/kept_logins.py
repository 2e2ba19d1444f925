"""Keep what commands have changed about logins over a restart (`keep-changes`). Performs I/O: one file.

A node that forgets ACL DELUSER or a new password lets a revoked login in again. So does one that was down during the
command, or has lost its files. A node therefore stores each change with its time, and after a start takes the later changes
of users from the other members (`node/net/cluster_bus/bus_logins.py`). `node/settings/decisions.py` decides how long
a change lasts.

The file is the only record, so `hashslot up` and `restart` delete it when the cluster's options have its changes.
"""

from collections.abc import Callable, Mapping
from pathlib import Path

from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.access.login_changes import (
    FILE_NAME,
    SETTINGS,
    USER_PREFIX,
    LoginChanges,
    decode_changes,
    encode_changes,
    read_changes,
    select_lasting,
    write_changes,
)
from hashslot.node.access.selectors import AclRuleError
from hashslot.node.access.user import DEFAULT_USER, User
from hashslot.node.access.users import Users, parse_user_directive
from hashslot.node.base.logs import log
from hashslot.node.settings.config import Config
from hashslot.node.settings.decisions import Decision, ValueSource, choose_latest, merge
from hashslot.node.settings.setting_types import to_bytes, to_text


def describe_logins(config: Config, users: Mapping[str, User]) -> dict[str, bytes]:
    """Return the values of the entries of a node with `config` and `users`."""
    rules = {USER_PREFIX + name: bytes(user) for name, user in users.items() if name != CONTROL_USER}
    return {name: to_bytes(config.format_value(name)) for name in SETTINGS} | rules


class KeptLogins:
    """Applies the stored changes to a node's logins, and stores further ones."""

    def __init__(self, config: Config, users: Users, get_unix_ms: Callable[[], int]) -> None:
        """Apply the stored changes to `config` and `users`, and watch both.

        Raises: OSError if the file cannot be read; ValueError if it is damaged.
        """
        self._config, self._users, self._get_unix_ms = config, users, get_unix_ms
        self._directory = Path(config.dir).absolute()
        self._logins = describe_logins(config, users.by_name)
        """The values of the entries when the file was last brought up to date."""
        stored = read_changes(self._directory)
        changes = select_lasting(stored, self._logins)
        if config.aclfile:
            changes |= self._record_edits({name: stored[name] for name in stored.keys() - {*changes, *SETTINGS}})
        password = changes.get("requirepass")
        if password and self._uses_for_replication(password.configured):
            changes.setdefault("masterauth", password)
        if names := self._apply(changes):
            log.warning(
                "Keeping what commands have changed about these logins: %s. To undo that, configure another value, or "
                "delete %s on all nodes while they are stopped",
                ", ".join(names),
                self._directory / FILE_NAME,
            )
        if changes != stored:
            write_changes(self._directory, changes)
        config.after_change(SETTINGS, self._on_settings_changed)
        users.change_listeners.append(self._store_changes)
        self._password = to_bytes(config.requirepass)

    def _record_edits(self, replaced: LoginChanges) -> LoginChanges:
        """Return the edits of the `aclfile` that have `replaced` changes. Their time overrules the other members' copies."""
        status = Path(self._config.aclfile).stat()
        edited_ms = int(max(status.st_mtime, status.st_ctime) * 1000)  # A file that was moved keeps its mtime.
        rules = {name: self._logins.get(name, b"") for name in replaced}
        return {name: Decision(each, each, max(edited_ms, replaced[name].changed_ms + 1)) for name, each in rules.items()}

    def _uses_for_replication(self, password: bytes) -> bool:
        """Return whether the node logs in to its primary with the default user's `password`, and so must follow a change."""
        return not self._config.masteruser and to_bytes(self._config.masterauth) == password

    def _apply(self, changes: LoginChanges) -> list[str]:
        """Give the node the values of `changes`, and return the names of those that it has lacked.

        Raises: AclRuleError, before it changes a user, if one's rules are invalid.
        """
        values = {name: each.value for name, each in changes.items() if each.value != self._logins.get(name, b"")}
        users = dict(self._users.by_name)
        for name, value in values.items():
            user, text = name.removeprefix(USER_PREFIX), to_text(value)
            if name in SETTINGS:
                self._config.load(name, [text])
            elif text:
                users[user] = parse_user_directive(user, text.split(" "), Config(), self._users.catalog)
            else:
                users.pop(user, None)
        if values:
            self._logins = describe_logins(self._config, users)  # So that the listeners see no change by a command.
            self._users.replace_all(users)
        return list(values)

    def _on_settings_changed(self) -> None:
        """Store the change of a setting. A replica would keep sending a replaced password, so `masterauth` follows it."""
        previous, self._password = self._password, to_bytes(self._config.requirepass)
        if previous != self._password and self._uses_for_replication(previous):
            self._config.set_many({"masterauth": self._config.requirepass})
        self._store_changes()

    def _store_changes(self) -> None:
        """Add the latest change to the file. Removing the configured password lasts only until the next start."""
        before, logins = self._logins, describe_logins(self._config, self._users.by_name)
        changed = {name: logins.get(name, b"") for name in {*before, *logins} if before.get(name) != logins.get(name)}
        try:
            stored = read_changes(self._directory)
            configured = {name: stored[name].configured if name in stored else before.get(name, b"") for name in changed}
            changes = merge(stored, configured, changed, self._get_unix_ms())
            for name in changed:
                if self._removes_password(name, changes[name]):
                    changes[name] = stored.get(name, Decision(configured[name], configured[name]))
            if self._config.aclfile and not self._users.has_unsaved_changes:
                # That file now has the users. The times stay, to overrule a member that has missed a change.
                saved = {name: each for name, each in changes.items() if name not in SETTINGS}
                changes |= {name: Decision(each.value, each.value, each.changed_ms) for name, each in saved.items()}
            if changes != stored:
                write_changes(self._directory, changes)
            self._logins = logins
        except (OSError, ValueError) as error:  # A full disk must not prevent a revocation.
            log.warning("Cannot update %s, so a restart may undo a change of the logins: %s", FILE_NAME, error)

    def _removes_password(self, name: str, change: Decision[bytes]) -> bool:
        """Return whether the `change` of the entry `name` is part of opening a node that is configured with a password."""
        if name == USER_PREFIX + DEFAULT_USER:
            return self._users.default.is_open and not change.configured.startswith(b"on nopass")
        is_emptied = bool(change.configured) and not change.value
        return name in ("requirepass", "masterauth") and is_emptied and self._users.default.is_open

    # Other members ----------------------------------------------------------------------------------------------------

    def export_users(self) -> bytes:
        """Return the changes of users, for `import_users` of another member. They have only the digests of passwords."""
        try:
            changes = read_changes(self._directory)
        except OSError, ValueError:
            return b""
        return encode_changes({name: change for name, change in changes.items() if name not in SETTINGS})

    def import_users(self, data: bytes, peer: str) -> None:
        """Adopt the changes of users that the member `peer` has exported as `data`, if they are later than ours."""
        try:
            own = read_changes(self._directory)
            configured = self._logins | {name: change.configured for name, change in own.items()}
            offered = {name: change for name, change in decode_changes(data).items() if name.startswith(USER_PREFIX)}
            saved = {  # The other member's `aclfile` has these, and ours may have missed them.
                name: Decision(configured.get(name, b""), change.value, change.changed_ms)
                for name, change in offered.items()
                if self._config.aclfile and change.changed_ms and change.source is ValueSource.CONFIGURED
            }
            latest = choose_latest([own, select_lasting(offered, configured), saved])
            later = {name: change for name, change in latest.items() if change != own.get(name)}
            if not later:
                return
            if names := self._apply(later):
                log.warning("Taking what commands have changed about these logins from %s: %s", peer, ", ".join(names))
                self._users.disconnect_revoked()
            write_changes(self._directory, latest)
        except (OSError, ValueError, AclRuleError) as error:
            log.warning("Cannot take and keep the changes of users that %s has: %s", peer, error)
