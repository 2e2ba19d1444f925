"""The ACL command: manage users and their permissions.

See https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl/.
"""

from collections.abc import Callable
from itertools import islice
from typing import Any

from hashslot.node.access.permissions import DatabaseScope, find_denial
from hashslot.node.access.selectors import Selector
from hashslot.node.access.users import format_denial
from hashslot.node.base.logs import log
from hashslot.node.base.version import Since, Version, is_later, is_valkey_since, only_in_valkey
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.connection.client import declare_client_line_changes
from hashslot.node.commands.help import add_help
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.protocol.changes import NewReply, declare_new_fields
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, Command, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, OrderedSet, Reply
from hashslot.node.settings.setting_types import to_text
from hashslot.node.state.context import Context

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
_LATER_RULES: dict[Since, tuple[bytes, ...]] = {
    "7.0.0": (b"%", b"(", b"clearselectors"),
    only_in_valkey("9.1.0"): (b"db=", b"alldbs", b"resetdbs"),
}
"""The beginnings of the rules that each Redis version has added."""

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
    if (version := get_client_version(ctx)) is not None:
        for rule in args[3:]:
            if problem := _find_later_rule_problem(ctx, rule.lower(), version):
                raise CommandError(f"ERR Error in ACL SETUSER modifier '{to_text(rule)}': {problem}")
    ctx.node.users.set_user(args[2], args[3:])
    return OK


def _find_later_rule_problem(ctx: Context, rule: bytes, version: Version) -> str:
    """Return why the emulated `version` rejects the lower-case ACL `rule`, which later servers may accept, or ""."""
    if any(rule.startswith(starts) and is_later(since, version) for since, starts in _LATER_RULES.items()):
        return "Syntax error"
    if rule.startswith((b"+@", b"-@")):
        is_known = rule[2:] == b"all" or rule[2:] in _list_categories(ctx)
    elif rule.startswith((b"+", b"-")):
        command = ctx.node.users.catalog.find_command(rule[1:])
        is_known = command is None or ctx.node.commands.describe(command) is not None
        is_known &= not (rule.startswith(b"-") and b"|" in rule and is_later("7.0.0", version))
    else:
        is_known = True
    return "" if is_known else "Unknown command or category name in ACL"


def _convert_user_to_6_2(user: dict[bytes, Any] | None) -> Reply:
    """Convert a reply of ACL GETUSER to that of Redis 6.2, which lists the patterns, and has flags for `*` and `+@all`."""
    if user is None:
        return None
    keys = [rule.partition(b"~")[2] for rule in user[b"keys"].split()]
    channels = [rule[1:] for rule in user[b"channels"].split()]
    grants = {b"allkeys": b"*" in keys, b"allchannels": b"*" in channels, b"allcommands": user[b"commands"] == b"+@all"}
    state, *others = (flag for flag in user[b"flags"] if flag != b"sanitize-payload")
    return {
        b"flags": OrderedSet([state, *(flag for flag, is_set in grants.items() if is_set), *others]),
        b"passwords": user[b"passwords"],
        b"commands": user[b"commands"],
        b"keys": keys,
        b"channels": channels,
    }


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
    changes=(NewReply("7.0.0", _convert_user_to_6_2),),
    of="ACL",
)
def acl_getuser(ctx: Context, args: Args) -> Reply:
    """Handle ACL GETUSER: reply with a user's flags, password hashes and permissions, or nil if there is no such user."""
    user = ctx.node.users.get(to_text(args[2]))
    if user is None:
        return None
    first, *others = user.selectors
    version = get_client_version(ctx)
    return {
        b"flags": OrderedSet(user.flags),
        b"passwords": list(user.passwords),
        **_describe_selector(first, version),
        b"selectors": [_describe_selector(selector, version) for selector in others],
    }


def _describe_selector(selector: Selector, version: Version | None) -> dict[bytes, object]:
    """Return the commands, key patterns and channel patterns of `selector` as fields of an ACL GETUSER reply."""
    shows_databases = selector.databases is not None or is_valkey_since("9.1.0", version)  # Only Valkey has this field.
    limits = {b"databases": selector.database_rules} if shows_databases else {}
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
    categories = _list_categories(ctx)
    if len(args) == 2:
        return list(categories)
    commands = categories.get(args[2].lower())
    if commands is None:
        raise CommandError(f"ERR Unknown category '{to_text(args[2][:128])}'")
    return [command.name.encode() for command in commands]


def _list_categories(ctx: Context) -> dict[bytes, list[Command]]:
    """Return the commands in each ACL category, without the commands and categories that an emulated version lacks."""
    table, categories = ctx.node.commands, ctx.node.users.catalog.categories
    if table.version is None:
        return categories
    listed: dict[bytes, list[Command]] = {name: [] for name in categories}
    for parent in filter(None, map(table.describe, table.declared.values())):
        for command in (parent,) if is_later("7.0.0", table.version) else (parent, *parent.subcommands.values()):
            for name in command.get_categories():
                listed[name[1:].encode()].append(command)
    return {name: commands for name, commands in listed.items() if commands}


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
        command = node.commands.resolve_in_version(request)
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


def _edit_logged_clients(edit: Callable[[bytes], bytes], entries: Reply) -> Reply:
    """Return a reply of ACL LOG with `edit` applied to the CLIENT LIST line of each entry."""
    return entries if entries == OK else [entry | {b"client-info": edit(entry[b"client-info"])} for entry in entries]


@group.command(
    "ACL LOG [count | RESET]",
    arity=-2,
    flags=_ADMIN_FLAGS,
    since="6.0.0",
    summary="Returns recent permission and authentication failures, newest first, or clears them.",
    complexity="O(N) for N entries.",
    history=(("7.2.0", "Reports each entry's ID, and when it was created and last updated."),),
    changes=(
        declare_new_fields("7.2.0", "entry-id timestamp-created timestamp-last-updated"),
        *declare_client_line_changes(_edit_logged_clients),
    ),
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

    if not ctx.config.aclfile:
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
    if not ctx.config.aclfile:
        raise CommandError(_NO_ACL_FILE)
    try:
        ctx.node.users.save()
    except OSError as error:
        log.warning("ACL SAVE to %s: %s", ctx.config.aclfile, error.strerror)
        raise CommandError(
            "ERR There was an error trying to save the ACLs. Please check the server logs for more information"
        ) from None
    return OK


add_help(group, "ACL", since="6.0.0")
