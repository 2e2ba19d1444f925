"""The ACL command: manage users and their permissions.

See https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl/.
"""

from __future__ import annotations

import logging
from itertools import islice
from typing import TYPE_CHECKING

from hashslot.node.access.permissions import DatabaseScope, find_denial
from hashslot.node.access.selectors import Selector
from hashslot.node.access.users import format_denial
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.help import add_help
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args, CommandGroup, Flag
from hashslot.node.engine.resp import OK, OrderedSet, Reply
from hashslot.node.settings.setting_types import to_text

if TYPE_CHECKING:
    from hashslot.node.engine.context import Context

log = logging.getLogger("hashslot")

group = CommandGroup("server")

_QUERY_FLAGS = Flag.NOSCRIPT | Flag.LOADING | Flag.STALE
_ADMIN_FLAGS = _QUERY_FLAGS | Flag.ADMIN

_NO_ACL_FILE = (
    "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL SETUSER "
    "command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store users in "
    "the Redis configuration."
)
_PASSWORD_BITS_MAX = 4096
_DEFAULT_LOG_COUNT = 10

group.container("ACL", since="6.0.0", summary="Manages users and their permissions.")


# Users ----------------------------------------------------------------------------------------------------------------


@group.command(
    "ACL SETUSER username [rule [rule ...]]",
    arity=-3,
    flags=_ADMIN_FLAGS,
    since="6.0.0",
    summary="Creates a user or changes one by applying ACL rules.",
    complexity="O(N) for N rules.",
    hints=("request_policy:all_nodes", "response_policy:all_succeeded"),
    history=(
        ("6.2.0", "Takes patterns of channels."),
        ("7.0.0", "Takes selectors, and patterns of keys to read or to write."),
    ),
    of="ACL",
)
def acl_setuser(ctx: Context, args: Args) -> Reply:
    """Handle ACL SETUSER: apply the given ACL rules to a user, creating the user if needed."""
    ctx.node.users.set_user(args[2], args[3:])
    return OK


@group.command(
    "ACL DELUSER username [username ...]",
    arity=-3,
    flags=_ADMIN_FLAGS,
    since="6.0.0",
    summary="Removes users, and disconnects their clients.",
    complexity="O(1) for each user, and O(N) for N clients.",
    hints=("request_policy:all_nodes", "response_policy:all_succeeded"),
    of="ACL",
)
def acl_deluser(ctx: Context, args: Args) -> Reply:
    """Handle ACL DELUSER: delete users and disconnect their clients. Reply with how many of the users existed."""
    if b"default" in args[2:]:
        raise CommandError("ERR The 'default' user cannot be removed")
    return ctx.node.users.delete(map(to_text, args[2:]))


@group.command(
    "ACL GETUSER username",
    arity=3,
    flags=_ADMIN_FLAGS,
    since="6.0.0",
    summary="Returns a user's flags, password hashes and permissions.",
    complexity="O(N) for N rules.",
    history=(
        ("6.2.0", "Shows patterns of channels."),
        ("7.0.0", "Shows selectors, and patterns as rules that can be set."),
    ),
    of="ACL",
)
def acl_getuser(ctx: Context, args: Args) -> Reply:
    """Handle ACL GETUSER: reply with a user's flags, password hashes and permissions, or nil if there is no such user."""
    user = ctx.node.users.get(to_text(args[2]))
    if user is None:
        return None
    first, *others = user.selectors
    return {
        b"flags": OrderedSet(user.flags),
        b"passwords": list(user.passwords),
        **_describe_selector(first),
        b"selectors": [_describe_selector(selector) for selector in others],
    }


def _describe_selector(selector: Selector) -> dict[bytes, object]:
    """Return the commands, key patterns and channel patterns of `selector` as fields of an ACL GETUSER reply."""
    limits = {} if selector.databases is None else {b"databases": selector.database_rules}  # Only Valkey has this field.
    return {
        b"commands": selector.command_rules,
        b"keys": selector.key_rules,
        b"channels": selector.channel_rules,
        **limits,
    }


@group.command(
    "ACL LIST",
    arity=2,
    flags=_ADMIN_FLAGS,
    since="6.0.0",
    summary="Returns every user with its rules, in the format of an ACL file.",
    complexity="O(N) for N users.",
    of="ACL",
)
def acl_list(ctx: Context, args: Args) -> Reply:
    """Handle ACL LIST: reply with every user and its rules, as the lines of an ACL file."""
    return ctx.node.users.format_acl_lines()


@group.command(
    "ACL USERS",
    arity=2,
    flags=_ADMIN_FLAGS,
    since="6.0.0",
    summary="Lists the names of all users.",
    complexity="O(N) for N users.",
    of="ACL",
)
def acl_users(ctx: Context, args: Args) -> Reply:
    """Handle ACL USERS: reply with the names of all users."""
    return [user.name.encode("utf-8", "surrogateescape") for user in ctx.node.users]


@group.command(
    "ACL WHOAMI",
    arity=2,
    flags=_QUERY_FLAGS,
    since="6.0.0",
    summary="Returns the name of this connection's user.",
    of="ACL",
)
def acl_whoami(ctx: Context, args: Args) -> Reply:
    """Handle ACL WHOAMI: reply with the name of this connection's user."""
    return ctx.client.user.encode("utf-8", "surrogateescape")


# Permissions ----------------------------------------------------------------------------------------------------------


@group.command(
    "ACL CAT [category]",
    arity=-2,
    flags=_QUERY_FLAGS,
    since="6.0.0",
    summary="Lists the categories of commands, or the commands in one.",
    complexity="O(1), since categories and commands are a fixed number.",
    of="ACL",
)
def acl_cat(ctx: Context, args: Args) -> Reply:
    """Handle ACL CAT: reply with the ACL categories, or with the commands in the given category."""
    if len(args) > 3:
        raise _subcommand_arity_error(args)
    categories = ctx.node.users.catalog.categories
    if len(args) == 2:
        return list(categories)
    commands = categories.get(args[2].lower())
    if commands is None:
        raise CommandError(f"ERR Unknown category '{to_text(args[2][:128])}'")
    return [command.name.encode() for command in commands]


@group.command(
    "ACL DRYRUN username command [arg [arg ...]]",
    arity=-4,
    flags=_ADMIN_FLAGS,
    since="7.0.0",
    summary="Checks whether a user is allowed to run a command, without running it.",
    of="ACL",
)
def acl_dryrun(ctx: Context, args: Args) -> Reply:
    """Handle ACL DRYRUN: reply OK if a user may run the given command, or else with the reason why not. Nothing is run."""
    node, request = ctx.node, args[3:]
    user = node.users.get(to_text(args[2]))
    if user is None:
        raise CommandError(f"ERR User '{to_text(args[2])}' not found")
    try:
        command = node.commands.resolve(request)
    except CommandError:
        raise CommandError(f"ERR Command '{to_text(request[0])}' not found") from None
    command.check_arity(request)
    location = DatabaseScope(ctx.client.database.index, len(node.databases))
    denied = find_denial(node.users.get_permissions(user), command, request, location)
    return OK if denied is None else format_denial(denied, user.name, command, request).encode("utf-8", "surrogateescape")


@group.command(
    "ACL GENPASS [bits]",
    arity=-2,
    flags=_QUERY_FLAGS,
    since="6.0.0",
    summary="Returns a cryptographically random password in hexadecimal.",
    of="ACL",
)
def acl_genpass(ctx: Context, args: Args) -> Reply:
    """Handle ACL GENPASS: reply with a cryptographically random password in hexadecimal, of 256 bits by default."""
    if len(args) > 3:
        raise _subcommand_arity_error(args)
    bits = parse_integer(args[2]) if len(args) == 3 else 256
    if not 0 < bits <= _PASSWORD_BITS_MAX:
        raise CommandError(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to "
            f"{_PASSWORD_BITS_MAX}"
        )
    digits = (bits + 3) // 4
    return ctx.node.io.generate_secret((digits + 1) // 2).hex()[:digits].encode()


@group.command(
    "ACL LOG [count | RESET]",
    arity=-2,
    flags=_ADMIN_FLAGS,
    since="6.0.0",
    summary="Returns recent permission and authentication failures, newest first, or clears them.",
    complexity="O(N) for N entries.",
    history=(("7.2.0", "Reports each entry's ID, and when it was created and last updated."),),
    of="ACL",
)
def acl_log(ctx: Context, args: Args) -> Reply:
    """Handle ACL LOG: reply with recent permission and authentication failures, newest first, or clear them (RESET)."""
    if len(args) > 3:
        raise _subcommand_arity_error(args)
    entries = ctx.node.users.log.entries
    if len(args) == 3 and args[2].lower() == b"reset":
        entries.clear()
        return OK
    count = max(0, parse_integer(args[2])) if len(args) == 3 else _DEFAULT_LOG_COUNT
    return [entry.to_reply(ctx.now_ms) for entry in islice(entries, count)]


def _subcommand_arity_error(args: Args) -> CommandError:
    """Return the error for an ACL subcommand that got too many arguments."""
    return CommandError(f"ERR unknown subcommand or wrong number of arguments for '{to_text(args[1])}'. Try ACL HELP.")


# The ACL file ---------------------------------------------------------------------------------------------------------


@group.command(
    "ACL LOAD",
    arity=2,
    flags=_ADMIN_FLAGS,
    since="6.0.0",
    summary="Replaces all users with those in the file that `aclfile` names.",
    complexity="O(N) for N users.",
    of="ACL",
)
def acl_load(ctx: Context, args: Args) -> Reply:
    """Handle ACL LOAD: replace all users with those in `aclfile`. If the file has an error, nothing changes."""
    from hashslot.node.access.file import AclFileError

    if not ctx.node.config.aclfile:
        raise CommandError(_NO_ACL_FILE)
    try:
        ctx.node.users.load()
    except AclFileError as error:
        raise CommandError(
            f"ERR {error}WARNING: ACL errors detected, no change to the previously active ACL rules was performed"
        ) from None
    return OK


@group.command(
    "ACL SAVE",
    arity=2,
    flags=_ADMIN_FLAGS,
    since="6.0.0",
    summary="Writes all users to the file that `aclfile` names.",
    complexity="O(N) for N users.",
    hints=("request_policy:all_nodes", "response_policy:all_succeeded"),
    of="ACL",
)
def acl_save(ctx: Context, args: Args) -> Reply:
    """Handle ACL SAVE: write all users to the file that the `aclfile` setting names."""
    if not ctx.node.config.aclfile:
        raise CommandError(_NO_ACL_FILE)
    try:
        ctx.node.users.save()
    except OSError as error:
        log.warning("ACL SAVE to %s: %s", ctx.node.config.aclfile, error.strerror)
        raise CommandError(
            "ERR There was an error trying to save the ACLs. Please check the server logs for more information"
        ) from None
    return OK


add_help(group, "ACL", since="6.0.0")
