"""Decides which ACL users a cluster has after a restart, and whether its nodes can still log in. No I/O.

A node forgets what ACL SETUSER and ACL DELUSER have changed when it stops, which would revive a revoked password. Such a
change is the latest decision about that user, so it is stored with the options, or the restart is refused.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from hashslot.local.errors import LaunchError
from hashslot.node.access.catalog import CommandCatalog
from hashslot.node.access.user import DEFAULT_USER, User, hash_password
from hashslot.node.access.users import create_default_user, parse_user_directive
from hashslot.node.assembly.node import COMMANDS
from hashslot.node.settings.config import Config
from hashslot.node.settings.setting_types import to_bytes, to_text

UserRules = dict[str, str]
"""The rules of each user, by name, as `format_rules` writes them."""
Login = tuple[str, str]
"""A user and a password. "" means the default user, or no password."""

CATALOG = CommandCatalog(COMMANDS)
REPLICATION_COMMANDS = ("ping", "replconf", "psync")
ADMIN_COMMANDS = (
    "info", "shutdown", "acl|list", "acl|setuser", "acl|deluser", "config|get", "config|set", "cluster|info",
    "cluster|nodes", "cluster|shards", "cluster|myid", "cluster|failover", "client|kill",
)  # fmt: skip
"""The commands that `hashslot restart` needs."""


def format_rules(user: User) -> str:
    """Return the rules of `user` as ACL LIST does, with the passwords sorted so that equal users have equal text."""
    user = user.copy()
    user.passwords = dict.fromkeys(sorted(user.passwords))
    return to_text(bytes(user))


def parse_rules(rules: str) -> User:
    """Return a user with the `rules` of ACL LIST. Raises: AclRuleError if they are invalid."""
    return parse_user_directive(DEFAULT_USER, rules.split(" "), Config(), CATALOG)


def format_default_rules(password: str) -> str:
    """Return the rules that the default user has if only `requirepass` defines it, as `password`."""
    return format_rules(create_default_user(CATALOG, password))


def replace_password(rules: str, password: str) -> str:
    """Return `rules` with `password` as the only one, as after CONFIG SET requirepass. "" means that none is needed."""
    rule = f"#{hash_password(to_bytes(password)).decode()}" if password else "nopass"
    return format_rules(parse_rules(f"{rules} resetpass {rule}"))


def choose_kept_users(running: Iterable[UserRules], stored: UserRules, named: Collection[str]) -> dict[str, str | None]:
    """Return the users whose rules on the `running` nodes differ from the `stored` ones. None stands for a deleted user.

    The users that the command has `named` are left out. A node that has the stored rules does not count, because it may
    have restarted since the change.

    Raises: LaunchError if the nodes have different changes of one user.
    """
    kept: dict[str, str | None] = {}
    for users in running:
        for name in sorted({*users, *stored}.difference(named)):
            rules = users.get(name)
            if rules != stored.get(name) and kept.setdefault(name, rules) != rules:
                raise LaunchError(
                    f"The running nodes have different rules for the user {name}, and a restart would undo those. "
                    f"Make them equal with ACL SETUSER, or give the rules that you want: --setting 'user={name} RULES'."
                )
    return kept


def explain_rejection(users: UserRules, login: Login, commands: Iterable[str]) -> str:
    """Return why a node with `users` would reject `login`, or one of `commands` after it. Return "" if it would not."""
    given_name, password = login
    name = given_name if given_name and password else DEFAULT_USER
    if name not in users:
        return f"there is no user {name}"
    user = parse_rules(users[name])
    if password and not given_name and user.needs_no_password:
        return "the default user has no password"
    if not (user.accepts_password(to_bytes(password)) if password else user.is_open):
        return f"the user {name} is off or has another password"
    for full_name in commands:
        command = COMMANDS.find_by_full_name(full_name.encode())
        if not any(selector.commands is None or command in selector.commands for selector in user.selectors):
            return f"the user {name} lacks +{full_name}"
    return ""


def describe_user_changes(old: Mapping[str, str], new: Mapping[str, str]) -> Iterator[str]:
    """Yield a line of the plan for each user whose `new` rules differ from the `old` ones. It shows no password."""
    for name in sorted(old.keys() - new.keys()):
        yield f"The user {name} is deleted."
    for name, rules in sorted(new.items()):
        if rules == old.get(name):
            continue
        shown = " ".join("#..." if rule.startswith("#") else rule for rule in rules.split(" ") if "sanitize-" not in rule)
        yield f"The user {name} {'changes to' if name in old else 'is added'}: {shown}"
        if name not in old:
            continue
        before, after = parse_rules(old[name]), parse_rules(rules)
        if "+" in old[name] and "+" not in rules:
            yield f"Warning: {name} can then run no command. The new rules replace all previous ones, so repeat those."
        if after.is_open and not before.is_open:
            yield f"Warning: anyone can then log in as {name}, without a password."
        elif before.is_open and not after.is_open:
            yield f"Warning: clients can then no longer connect as {name} without a password."
        elif before.passwords.keys() - after.passwords.keys():
            yield f"Warning: clients that send a previous password of {name} are then rejected."
