"""Help, completions and syntax hints from the server's COMMAND DOCS. Performs I/O: one request."""

from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import NamedTuple

from hashslot.cli.console.session import ConsoleSession
from hashslot.cli.console.typed_replies import TypedReply

_NOTHING = TypedReply("")
_GENERAL_HELP = """\
Type a command, with "double" or 'single' quotes around an argument that has spaces. Tab completes it.

  help COMMAND        its syntax and summary
  help @GROUP         the commands of a group, such as @list
  5 COMMAND           send it five times
  connect HOST PORT   switch to another server
  clear               clear the screen
  quit                exit, as does Ctrl-D"""


class DocumentedArgument(NamedTuple):
    """An argument of a command. `kind` is its type, such as "key", "pure-token", "oneof" or "block"."""

    name: str
    kind: str
    token: str
    flags: frozenset[str]
    parts: tuple[DocumentedArgument, ...]

    def format_syntax(self) -> str:
        """Return the argument as Redis's documentation writes it, such as `[EX seconds|KEEPTTL]`."""
        value = ("|" if self.kind == "oneof" else " ").join(part.format_syntax() for part in self.parts) or self.name
        text = self.token if self.kind == "pure-token" else f"{self.token} {value}".lstrip()
        if "multiple" in self.flags:
            text += f" [{text if 'multiple_token' in self.flags else value} ...]"
        return f"[{text}]" if "optional" in self.flags else text

    def list_tokens(self) -> Iterator[str]:
        """Yield the literal keywords, such as EX or NX, of this command argument and of its nested arguments."""
        if self.token:
            yield self.token.upper()
        for part in self.parts:
            yield from part.list_tokens()

    def count_values(self, typed: Sequence[str]) -> int:
        """Return how many tokens at the start of `typed` belong to this argument, or 0 if they do not match it.

        The result exceeds `len(typed)` if the user has not finished typing the argument.
        """
        if self.token and typed and typed[0].upper() != self.token.upper():
            return 0
        count = int(bool(self.token))
        if self.kind == "oneof":
            matches = [part.count_values(typed[count:]) for part in sorted(self.parts, key=lambda part: not part.token)]
            return count + next(filter(None, matches), 0)
        for part in self.parts:
            is_optional = "optional" in part.flags
            taken = part.count_values(typed[count:]) if typed[count:] or not is_optional else 0
            if not taken and not is_optional:
                return 0
            count += taken
        return count + (not self.parts and self.kind != "pure-token")


class DocumentedCommand(NamedTuple):
    """A command or subcommand, with its `name` in capitals."""

    name: str
    summary: str
    since: str
    group: str
    arguments: tuple[DocumentedArgument, ...]

    def format_help(self) -> str:
        """Return the command's syntax and description."""
        syntax = " ".join([self.name, *(argument.format_syntax() for argument in self.arguments)])
        return f"\n  {syntax}\n  summary: {self.summary}\n  since: {self.since}\n  group: {self.group}\n"

    def list_remaining(self, typed: Sequence[str]) -> list[DocumentedArgument]:
        """Return the arguments that may still follow the `typed` ones."""
        remaining = list(self.arguments)
        while typed and remaining:
            # Optional arguments may come in any order, up to the next required one.
            reach = next((index for index, each in enumerate(remaining) if "optional" not in each.flags), len(remaining))
            reachable = sorted(
                remaining[: reach + 1], key=lambda each: (not any(each.list_tokens()), "optional" in each.flags)
            )
            argument = next((each for each in reachable if each.count_values(typed)), None)
            if argument is None:
                return []
            count, index = argument.count_values(typed), remaining.index(argument)
            if count > len(typed):
                return [argument, *remaining[:index], *remaining[index + 1 :]]
            again = [argument._replace(flags=argument.flags | {"optional"})] if "multiple" in argument.flags else []
            if again and "multiple_token" not in argument.flags:
                again = [again[0]._replace(token="")]
            remaining[index if "optional" in argument.flags else 0 : index + 1] = again
            typed = typed[count:]
        return remaining


class CommandDocs:
    """The commands that a server has documented, by name."""

    def __init__(self, reply: TypedReply = _NOTHING) -> None:
        """Build a table of command documentation from the `reply` to COMMAND DOCS. An error reply gives an empty table."""
        self.commands = {command.name: command for command in _parse_commands(reply)}
        self._refusal = str(reply)

    def _find_command(self, typed: Sequence[str]) -> tuple[DocumentedCommand | None, Sequence[str]]:
        """Return the command or subcommand that `typed` starts with, and the arguments after its name."""
        for length in (2, 1):
            if len(typed) >= length and (command := self.commands.get(" ".join(typed[:length]).upper())):
                return command, typed[length:]
        return None, ()

    def format_hint(self, typed: Sequence[str]) -> str:
        """Return the syntax of what may follow the `typed` arguments."""
        command, arguments = self._find_command(typed)
        return " ".join(each.format_syntax() for each in command.list_remaining(arguments)) if command else ""

    def list_completions(self, typed: Sequence[str], prefix: str) -> list[str]:
        """Return the commands, subcommands or keywords that start with `prefix` and may follow the `typed` arguments."""
        found = set() if typed else {"HELP", "QUIT", "EXIT", "CLEAR", "CONNECT"}
        if typed and typed[0].lower() in ("help", "?"):
            typed = typed[1:]
            found = set() if typed else {f"@{command.group.upper()}" for command in self.commands.values()}
        before = [argument.upper() for argument in typed]
        found |= {parts[-1] for parts in map(str.split, self.commands) if parts[:-1] == before}
        command, arguments = self._find_command(typed)
        for argument in command.list_remaining(arguments) if command else ():
            found.update(argument.list_tokens())
            if "optional" not in argument.flags:
                break
        matching = sorted(each for each in found if each.startswith(prefix.upper()))
        return [each.lower() for each in matching] if prefix.islower() else matching

    def format_help(self, topic: str) -> str:
        """Return the help on `topic`, which is a command, an @group or empty."""
        if not topic:
            return _GENERAL_HELP
        if not self.commands:
            return f"There is no help, because the server has refused COMMAND DOCS: {self._refusal}"
        matching = [
            command.format_help()
            for name, command in sorted(self.commands.items())
            if f"{name} ".startswith(f"{topic.upper()} ") or f"@{command.group}" == topic.lower()
        ]
        return "".join(matching) or f"The server has no command or group {topic!r}."


def fetch_command_docs(session: ConsoleSession) -> CommandDocs:
    """Fetch COMMAND DOCS from the current node. This uses a new connection, because `session` may be in a transaction.

    Raises: ConsoleError if connecting fails.
    """
    with closing(session.open_connection(session.connect().endpoint)) as connection:
        return CommandDocs(connection.execute(b"COMMAND", b"DOCS"))


def _parse_commands(reply: TypedReply) -> Iterator[DocumentedCommand]:
    """Yield the commands and subcommands in the map `reply`."""
    for name, entry in reply.to_dict().items():
        fields = entry.to_dict()
        summary, since, group = (str(fields.get(field, _NOTHING)) for field in ("summary", "since", "group"))
        yield DocumentedCommand(name.upper().replace("|", " "), summary, since, group, _parse_arguments(fields))
        yield from _parse_commands(fields.get("subcommands", _NOTHING))


def _parse_arguments(parent: dict[str, TypedReply]) -> tuple[DocumentedArgument, ...]:
    """Parse the "arguments" field of `parent`, which is the COMMAND DOCS entry of a command or of an argument."""
    return tuple(
        DocumentedArgument(
            str(fields.get("display_text") or fields.get("name", _NOTHING)),
            str(fields.get("type", _NOTHING)),
            str(fields.get("token", _NOTHING)),
            frozenset(map(str, fields.get("flags", _NOTHING).items)),
            _parse_arguments(fields),
        )
        for fields in map(TypedReply.to_dict, parent.get("arguments", _NOTHING).items)
    )
