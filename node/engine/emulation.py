"""Emulation of `redis-version` or `valkey-version`, derived from the `since` and `changes` of each command. No I/O.

Only what clients see changes. The table keeps every command, because this node's primary, its AOF and the source of a
migration may send any of them. A node without the setting has a plain `CommandTable`, whose requests are not checked.
"""

import re
from collections.abc import Iterable
from dataclasses import replace
from functools import cache, reduce, wraps
from operator import or_

from hashslot.node.base.version import MODULES_SINCE, REDIS_7, Releases, Version, is_later, is_valkey_since
from hashslot.node.protocol.changes import Change, NewArity, NewOptions, NewReply, NewRule, NewUsage
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import (
    Args,
    Command,
    CommandGroup,
    CommandTable,
    Flag,
    Handler,
    format_c_string,
    unknown_subcommand_error,
)
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.syntax_matching import is_token, match_request

SUBCOMMAND_ERROR_OF_6_2 = "ERR Unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP."

_GO_REDIS_VERSIONS = (((9, 7), (7, 2)), ((9, 18), (7, 4)), ((9, 19), (8, 6)))
"""Before 9.19, go-redis fails on reply fields that it does not know. Before each release, it knows those of this Redis."""
_MAJOR_AND_MINOR = re.compile(rb"(\d{1,4})\.(\d{1,4})")


# The version that applies to a client ---------------------------------------------------------------------------------


def get_client_version(ctx: Context) -> Version | None:
    """Return the version that is emulated for the running request, or None if there is none or its client is exempt."""
    version = ctx.version
    return None if version is None or ctx.client.is_internal else version


def check_allowed_in_multi(command: Command, version: Version | None) -> None:
    """Raise CommandError, which aborts the transaction, if the emulated `version` forbids `command` in one."""
    if command.flags & Flag.NO_MULTI or (command.name in ("multi", "watch") and is_valkey_since("8.0.0", version)):
        name = f" '{command.name}'" if is_valkey_since("9.0.0", version) else ""
        raise CommandError(f"ERR Command{name} not allowed inside a transaction")


def _choose_reply_version(ctx: Context) -> Version | None:
    """Return the version whose reply fields the running request gets, or None for all fields.

    That is the emulated version, or an older one if the client's library cannot read later fields.
    """
    version, client = get_client_version(ctx), ctx.client
    if client.lib_name.startswith(b"go-redis") and (match := _MAJOR_AND_MINOR.match(client.lib_version)):
        for release, known in _GO_REDIS_VERSIONS:
            if (int(match[1]), int(match[2])) < release:
                return version if version and version.redis <= known else Version(known)
    return version


def add_reply_changes(groups: Iterable[CommandGroup]) -> None:
    """Wrap the handlers in `groups` so that each client gets the reply format of the server version that it expects.

    Only commands that declare a change of format (`NewReply`) are wrapped.
    """
    for group in groups:
        for parent in group.commands:
            for command in (parent, *parent.subcommands.values()):
                if changes := [change for change in reversed(command.changes) if isinstance(change, NewReply)]:
                    command.handler = _add_reply_conversion(command.handler, changes)


def _add_reply_conversion(handler: Handler, changes: list[NewReply]) -> Handler:
    """Wrap `handler` so that its reply has the format of the server version that the client expects.

    `changes` are the changes to the reply's format, newest first. Any that are later than that version are undone.
    """

    @wraps(handler)
    def handle_and_convert(ctx: Context, args: Args) -> Reply:
        if ctx.version is None and b"go-redis" not in ctx.client.lib_name:
            return handler(ctx, args)
        reply, version = handler(ctx, args), _choose_reply_version(ctx)
        for change in changes:
            if is_later(change.since, version):
                reply = change.undo(reply)
        return reply

    return handle_and_convert


# A command in one version ---------------------------------------------------------------------------------------------


def _list_later_changes(command: Command, version: Version) -> list[Change]:
    """Return the changes to `command`, such as new options, that are newer than the emulated server `version`."""
    return [change for change in command.changes if is_later(change.since, version)]


def _list_markers(changes: Iterable[Change]) -> list[bytes]:
    """Return the markers, such as option names, that identify requests which may use one of a command's `changes`.

    See `NewUsage` for markers. b"" matches all requests.
    """
    markers: list[str] = []
    for change in changes:
        if isinstance(change, NewOptions | NewRule):
            markers += change.tokens.split()
        elif not isinstance(change, NewArity):
            markers.append(change.marker if isinstance(change, NewUsage) else "")
    return [marker.encode() for marker in markers]


def _format_error(template: str, args: Args, option: bytes = b"") -> CommandError:
    """Return a CommandError from `template`, filling in the command and subcommand of `args` and the rejected `option`."""
    names = {"command": args[0].upper(), "subcommand": b"".join(args[1:2]), "option": option}
    return CommandError(template.format(**{name: format_c_string(text, 128) for name, text in names.items()}))


def _reject_later_arguments(command: Command, changes: list[NewOptions | NewUsage], args: Args, version: Version) -> None:
    """Reject the request `args` if it uses one of `changes`: options and usages that the emulated `version` lacks.

    Raises: CommandError with the message that `version` would send.
    """
    matches = match_request(command.syntax, command.name_length, args, set(command.find_key_positions(args)))
    for change in changes:
        if isinstance(change, NewUsage):
            if change.is_used(matches):
                raise _format_error(change.error, args)
        elif token := next((token for token in change.tokens.split() if token in matches), ""):
            error = change.valkey_error if version.valkey and change.valkey_error else change.error
            raise _format_error(error, args, matches[token][0])


def _add_argument_check(command: Command, changes: list[NewOptions | NewUsage]) -> Handler:
    """Wrap the handler of `command` so that it rejects arguments that the emulated server version does not have yet.

    `changes` lists the options and usages that later versions added. As in Redis, such a request is queued in MULTI, and
    fails when it runs.
    """
    handler, markers = command.handler, _list_markers(changes)
    words = frozenset(marker for marker in markers if marker[:1].isalpha())
    endings = tuple(set(markers) - words)

    @wraps(handler)
    def check_and_handle(ctx: Context, args: Args) -> Reply:
        for arg in args:
            if is_token(arg, words) or arg.endswith(endings):
                if (version := get_client_version(ctx)) is not None:
                    _reject_later_arguments(command, changes, args, version)
                break
        return handler(ctx, args)

    return check_and_handle


def _add_subcommand_error(handler: Handler) -> Handler:
    """Wrap the `handler` of a container command such as CONFIG, to raise Redis 6.2's error for an invalid subcommand."""

    @wraps(handler)
    def reject_or_handle(ctx: Context, args: Args) -> Reply:
        if len(args) > 1:
            raise _format_error(SUBCOMMAND_ERROR_OF_6_2, args)
        return handler(ctx, args)

    return reject_or_handle


@cache
def _adapt_command(command: Command, version: Version) -> Command:
    """Return a variant of `command` that rejects the arguments which the emulated server `version` does not know.

    Returns `command` itself if nothing differs.
    """
    subcommands = {name: _adapt_command(subcommand, version) for name, subcommand in command.subcommands.items()}
    changes = [change for change in _list_later_changes(command, version) if isinstance(change, (NewOptions, NewUsage))]
    handler, flags = _add_argument_check(command, changes) if changes else command.handler, command.flags
    if subcommands and version.redis < REDIS_7:
        handler, flags = _add_subcommand_error(handler), flags | Flag.LOADING | Flag.STALE
    if handler is command.handler and subcommands == command.subcommands:
        return command
    return replace(command, handler=handler, flags=flags, subcommands=subcommands, histogram=None)


@cache
def _describe_command(command: Command, version: Version) -> Command | None:
    """Return a copy of `command` with its metadata as of `version`, or None if `version` lacks the command."""
    since = Releases(command.redis_since or command.since, command.valkey_since)
    is_missing = is_later(since, version) or (command.group == "module" and is_later(MODULES_SINCE, version))
    name = command.name.encode()
    if is_missing and version.added_commands.isdisjoint((name, name.partition(b"|")[0])):
        return None
    changes = _list_later_changes(command, version)
    described = replace(
        command,
        as_of=version,
        since=command.valkey_since if version.valkey and command.valkey_since else command.since,
        arity=next((change.before for change in changes if isinstance(change, NewArity)), command.arity),
        history=tuple(entry for entry in command.history if not is_later(entry[0], version)),
        deprecated_since="" if is_later(command.deprecated_since or "0.0", version) else command.deprecated_since,
        subcommands={
            name: entry
            for name, subcommand in command.subcommands.items()
            if (entry := _describe_command(subcommand, version))
        },
    )
    return _merge_subcommands(described) if described.subcommands and version.redis < REDIS_7 else described


def _merge_subcommands(container: Command) -> Command:
    """Return `container` with the flags, categories and keys of its subcommands, which had no metadata before Redis 7."""
    parts = [subcommand for name, subcommand in container.subcommands.items() if name != b"help"]
    flags = reduce(or_, (part.flags for part in parts)) & ~Flag.FAST
    has_keys = [bool(part.keys) for part in parts]
    return replace(
        container,
        flags=flags | Flag.MOVABLEKEYS if any(has_keys) and not all(has_keys) else flags,
        keys=parts[0].keys if all(has_keys) else (),
        acl=tuple(dict.fromkeys(name for part in parts for name in part.acl)),
    )


class EmulatedCommandTable(CommandTable):
    """The command table of a node that emulates `version`."""

    version: Version

    def __init__(self, groups: Iterable[CommandGroup], version: Version) -> None:
        """Create a table of the commands in `groups` that behaves like the Redis or Valkey release `version`."""
        self.version = version
        adapted = CommandGroup("all")
        adapted.commands.extend(_adapt_command(command, version) for group in groups for command in group.commands)
        super().__init__([adapted])

    def describe(self, command: Command) -> Command | None:
        """Return `command` with its metadata as of the emulated version, or None if that version lacks the command."""
        return _describe_command(command, self.version)

    def resolve_in_version(self, args: Args) -> Command:
        """Return the command or subcommand that the request `args` names, among those of the emulated version.

        The caller must check the arity. If the number of arguments is wrong only in the emulated version, the result has
        that version's arity, so that the check fails.
        """
        command = self.find(args[0])
        if command is None or not self._accepts(command):
            raise self.make_unknown_command_error(args)
        if command.subcommands and len(args) > 1:
            subcommand = command.subcommands.get(args[1].lower())
            if subcommand is None or not self._accepts(subcommand):
                if self.version.redis < REDIS_7:
                    return command
                raise unknown_subcommand_error(args)
            if self.version.redis < REDIS_7 and not self._has_valid_arity(subcommand, args):
                return command
            command = subcommand
        described = self.describe(command)
        return described if described and described.arity != command.arity and not described.allows(args) else command

    def _accepts(self, command: Command) -> bool:
        """Return whether the emulated server version has `command`, or `command` is accepted in every version."""
        return command.is_always_accepted or self.describe(command) is not None

    def _has_valid_arity(self, command: Command, args: Args) -> bool:
        """Return whether the request `args` has a valid number of arguments for `command` in the emulated server version."""
        return (self.describe(command) or command).allows(args)

    def _needs_resolving(self, command: Command) -> bool:
        """Return whether `command` has subcommands, or the emulated server version lacks it or gives it another arity."""
        described = self.describe(command)
        return bool(command.subcommands) or described is None or described.arity != command.arity

    def make_unknown_command_error(self, args: Args) -> CommandError:
        """Return the "unknown command" error for the request `args`, worded as in the emulated server version."""
        name = format_c_string(args[0], 128)
        if self.version.redis >= (8, 6) and len(args) == 1:
            return CommandError(f"ERR unknown command '{name}'")
        if self.version.redis >= REDIS_7:
            return super().make_unknown_command_error(args)
        quoted_args = ""
        for arg in args[1:]:
            if len(quoted_args) >= 128:
                break
            quoted_args += f"`{format_c_string(arg, 128 - len(quoted_args))}`, "
        return CommandError(f"ERR unknown command `{name}`, with args beginning with: {quoted_args}")
