"""Derive the keys of the cluster bus login (`gossip/login.py`) from a node's users. No I/O.

A key is the SHA-256 digest of a password, because the ACL stores nothing else. The passwords of two kinds of users count:
the user as which the nodes log in to each other, and any user that may replicate, and so can read everything anyway.
"""

from hashslot.gossip.login import MAX_OFFERED_KEYS, Keys
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.access.user import DEFAULT_USER, User, hash_password
from hashslot.node.access.users import Users
from hashslot.node.settings.config import Config
from hashslot.node.settings.setting_types import to_bytes


def has_password(users: Users, config: Config) -> bool:
    """Return whether a client must log in before it can act as a node."""
    return not (users.default.is_open and _may_join_bus(users.default, users, config))


def derive_keys(users: Users, config: Config) -> Keys:
    """Return the keys of a node with `users` and `config`.

    `masterauth` is offered, but the ACL decides what is accepted, so an outdated `masterauth` keeps no password alive.
    """
    own_name = config.masteruser or DEFAULT_USER
    holders = [user for user in users.by_name.values() if user.passwords and _may_join_bus(user, users, config)]
    holders.sort(key=lambda user: (user.name != own_name, user.name))
    accepted = [digest for user in holders for digest in user.passwords]
    own = [hash_password(to_bytes(config.masterauth))] if config.masterauth else []
    if own_name == CONTROL_USER or not has_password(users, config):  # No password in the ACL could contradict it.
        accepted += own
    return Keys(tuple(dict.fromkeys(own + accepted))[:MAX_OFFERED_KEYS], frozenset(accepted))


def _may_join_bus(user: User, users: Users, config: Config) -> bool:
    """Return whether `user` is enabled, and is the nodes' own user or may replicate."""
    psync = users.catalog.find_command(b"psync")
    may_replicate = any(selector.commands is None or psync in selector.commands for selector in user.selectors)
    return user.enabled and (may_replicate or user.name == (config.masteruser or DEFAULT_USER))
