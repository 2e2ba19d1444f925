"""Decides whether a cluster may start with its logins. Performs I/O: the ACL file, and the permissions of a directory.

Redis starts with whatever it is given, so one unset variable opens the data. `hashslot up`, `hashslot restart` and the image
store a `Protection` with the data instead, and share three rules:

1. **A cluster that has required a login keeps doing so,** or does not start.
2. **A cluster serves other machines only with a login.**
3. **A password that has been replaced does not return** with an old script or file.

Only an option that says so waives a rule.
"""

import ipaddress
import stat
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from hashslot.local.errors import LaunchError
from hashslot.node.access.catalog import CommandCatalog
from hashslot.node.access.file import AclFileError, load_users
from hashslot.node.access.user import DEFAULT_USER, User, hash_password
from hashslot.node.access.users import create_default_user, parse_user_directive
from hashslot.node.assembly.node import COMMANDS
from hashslot.node.settings.config import Config
from hashslot.node.settings.setting_types import to_bytes

_CATALOG = CommandCatalog(COMMANDS)


class Protection(Struct, frozen=True):
    """Whether clients must log in, and the digests of the default user's last and revoked passwords."""

    requires_login: bool = False
    passwords: frozenset[str] = frozenset()
    revoked: frozenset[str] = frozenset()


class Remedies(Struct, frozen=True):
    """The options with which a user gives a password, and waives each of the three rules."""

    password: str
    removal: str
    exposure: str
    reuse: str


UP_REMEDIES = Remedies("--requirepass", "--no-password", "--protected-mode no", "--reuse-password")


def read_users(config: Config) -> dict[str, User]:
    """Return the users that a node with `config` has after its start. Raises: LaunchError if its `aclfile` is invalid."""
    users = {name: parse_user_directive(name, rules, config, _CATALOG) for name, *rules in config.user_lines}
    if config.aclfile:
        path = str(Path(config.dir, config.aclfile))
        try:
            users = load_users(path, _CATALOG, all_channels=config.acl_pubsub_default == "allchannels")
        except AclFileError as error:
            raise LaunchError(f"No node would start with this aclfile. Correct it: {str(error).strip()}") from None
    return {DEFAULT_USER: create_default_user(_CATALOG, config.requirepass), **users}


def read_protection(config: Config) -> Protection:
    """Return the protection of a node with `config`. Raises: LaunchError if its `aclfile` is invalid."""
    user = read_users(config)[DEFAULT_USER]
    return Protection(not user.is_open, frozenset(digest.decode() for digest in user.passwords))


def decide_protection(
    stored: Protection, config: Config, remedies: Remedies, *, may_remove: bool, may_reuse: bool, exposure: str = ""
) -> Protection:
    """Return the protection to store when a cluster with the `stored` one gets `config`.

    `exposure` is the reason why other machines can connect, unless the user has accepted that.

    Raises: LaunchError, with the `remedies`, if `config` breaks a rule.
    """
    new = read_protection(config)
    if new.requires_login and may_remove and config.requirepass:
        raise LaunchError(f"{remedies.removal} contradicts the password. Remove one of them.")
    if not new.requires_login:
        remedy = f"Give a password with {remedies.password}"
        if config.requirepass:
            remedy = "The rules of the default user override the password, so remove `nopass` from them"
        if stored.requires_login and not may_remove:
            raise LaunchError(
                f"This cluster needs a password, but these options would let anyone in. {remedy}. "
                f"To run without one, use {remedies.removal}."
            )
        if exposure:
            raise LaunchError(
                f"Other machines could connect without a password, because {exposure}. {remedy}. "
                f"To let anyone in, use {remedies.exposure}."
            )
        return Protection(False, stored.passwords, stored.revoked)  # Only the next password revokes the removed one.
    if stored.revoked & new.passwords and not may_reuse:
        is_from_option = hash_password(to_bytes(config.requirepass)).decode() in new.passwords
        place = f"with {remedies.password}" if is_from_option else f"in {config.aclfile or 'the rules of the default user'}"
        raise LaunchError(
            f"This password has been revoked. Give the current one, or a new one, {place}. "
            f"To return to this one, for example after a typing error, use {remedies.reuse} once."
        )
    return Protection(new.requires_login, new.passwords, (stored.revoked | stored.passwords) - new.passwords)


def explain_exposure(config: Config, bind: str) -> str:
    """Return why other machines can reach nodes with `config` on `bind`, or "" if they cannot or the user accepts it."""
    return f"of --bind {bind}" if config.protected_mode and not is_loopback(bind) else ""


def is_loopback(host: str) -> bool:
    """Return whether only this machine can reach the address `host`."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def make_private(directory: Path, *, keeps_group: bool = False) -> None:
    """Keep other users out of `directory`, unless it belongs to another user or its file system has no permissions.

    Each start does this, because a restored copy has lost its mode. A later start `keeps_group`, for a backup job.
    """
    removed = stat.S_IRWXO if keeps_group else stat.S_IRWXO | stat.S_IRWXG
    with suppress(OSError):
        directory.chmod(stat.S_IMODE(directory.stat().st_mode) & ~removed)
