"""Derive the keys of the cluster bus login (`gossip/login.py`) from a node's users. No I/O.

The passwords of two kinds of users count: the user as which the nodes log in to each other, and any user that may
replicate, and so can read everything anyway. Each password has two keys. Its SHA-256 digest is all that the ACL stores, but
ACL LIST shows it. The other key is derived from the password itself, which a node has in `masterauth` or `requirepass`.
"""

import hmac

from hashslot.gossip.login import MAX_OFFERED_KEYS, Keys
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.access.user import DEFAULT_USER, hash_password
from hashslot.node.access.users import Users
from hashslot.node.settings.config import Config
from hashslot.node.settings.setting_types import to_bytes


def has_password(users: Users) -> bool:
    """Return whether a client must log in before it can act as a node."""
    return not (users.default.is_open and users.may_act_as_node(users.default))


def derive_keys(users: Users, config: Config, *, accepts_digests: bool) -> Keys:
    """Return the keys of a node with `users` and `config`.

    `masterauth` is offered, but the ACL decides what is accepted, so an outdated `masterauth` keeps no password alive.
    Unless the node `accepts_digests`, it accepts only those of its own user's passwords that it does not know. While a
    password is rotated, two nodes may have no other key in common.
    """
    own_name = config.masteruser or DEFAULT_USER
    holders = [user for user in users.by_name.values() if user.passwords and users.may_act_as_node(user)]
    holders.sort(key=lambda user: (user.name != own_name, user.name))
    digests = [digest for user in holders for digest in user.passwords]
    passwords = [to_bytes(password) for password in (config.masterauth, config.requirepass) if password]
    known = {hash_password(password): hmac.digest(password, b"hashslot bus key", "sha256") for password in passwords}
    own = [hash_password(to_bytes(config.masterauth))] if config.masterauth else []
    if own_name == CONTROL_USER or not has_password(users):  # No password in the ACL could contradict it.
        digests += own
    offered = [known[digest] for digest in own + digests if digest in known] + own + digests
    accepted = {known[digest] for digest in digests if digest in known}
    if accepts_digests:
        accepted.update(digests)
    else:
        accepted.update(digest for user in holders if user.name == own_name for digest in user.passwords.keys() - known)
    return Keys(tuple(dict.fromkeys(offered))[:MAX_OFFERED_KEYS], frozenset(accepted), frozenset(digests) - accepted)
