"""The interactive prompt, and the only module that imports prompt_toolkit. Performs I/O: the terminal and the history."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from prompt_toolkit import PromptSession
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.history import History
from prompt_toolkit.layout.processors import AfterInput
from prompt_toolkit.output import create_output

from hashslot.cli.console.arguments import ConsoleError
from hashslot.cli.console.command_docs import CommandDocs, fetch_command_docs
from hashslot.cli.console.connection import format_endpoint
from hashslot.cli.console.lines import run_line
from hashslot.cli.console.session import ConsoleSession
from hashslot.cli.console.streams import print_note
from hashslot.node.base.files import open_descriptor
from hashslot.node.text.quoting import split_arguments

_HISTORY_LINES = 1000
_WITH_PASSWORD = re.compile(
    r"(\d+ )?(auth |acl setuser |(hello|migrate) (.* )?auth2? |(config|sentinel) .*(pass|auth|user))",
    re.IGNORECASE | re.DOTALL,
)


def _split_line(text: str) -> list[str] | None:
    """Return the arguments in `text`, or None if a quote is open."""
    arguments = split_arguments(text.encode(errors="replace"))
    return None if arguments is None else [argument.decode(errors="replace") for argument in arguments]


def _may_have_password(line: str) -> bool:
    """Return whether `line` is a command that can hold a password, even if its quotes are wrong."""
    return _WITH_PASSWORD.match(" ".join(_split_line(line) or line.split())) is not None


class PrivateHistory(History):
    """The history, in a file that only its owner can read and that has no passwords. Failures to use it are ignored."""

    def __init__(self) -> None:
        """Create the prompt's command history, in the file that HASHSLOT_HISTFILE names or else in `~/.hashslot_history`."""
        super().__init__()
        self._path = os.environ.get("HASHSLOT_HISTFILE", os.path.expanduser("~/.hashslot_history"))

    def load_history_strings(self) -> list[str]:
        """Return the latest lines of the history file, newest first.

        A file with more than twice `_HISTORY_LINES` lines is also cut down to the returned lines.
        """
        lines = []
        with suppress(OSError):
            with open(self._path, encoding="utf-8", errors="replace") as file:
                lines = [line.rstrip("\n") for line in file]
            if len(lines) > 2 * _HISTORY_LINES:
                self._write_lines(lines[-_HISTORY_LINES:], "w")
        return lines[-_HISTORY_LINES:][::-1]

    def store_string(self, string: str) -> None:
        """Append the lines of `string` to the file."""
        with suppress(OSError):
            self._write_lines([line for line in string.split("\n") if line.strip() and not _may_have_password(line)], "a")

    def _write_lines(self, lines: list[str], mode: str) -> None:
        """Write `lines` to the file, which is opened with `mode`. Raises: OSError if that fails."""
        with open(self._path, mode, encoding="utf-8", errors="replace", opener=partial(open_descriptor, mode=0o600)) as file:
            file.writelines(f"{line}\n" for line in lines)


class CommandCompleter(Completer):
    """Completions and hints from `docs`."""

    def __init__(self) -> None:
        """Create the prompt's command completer, which knows no commands until `docs` is set."""
        self.docs = CommandDocs()

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterator[Completion]:
        """Yield the completions of the argument before the cursor."""
        before, _, prefix = document.current_line_before_cursor.rpartition(" ")
        if (typed := _split_line(before)) is not None:
            yield from (Completion(each, -len(prefix)) for each in self.docs.list_completions(typed, prefix))

    def format_hint(self, text: str) -> str:
        """Return the syntax hint to display after the partly typed command `text`."""
        hint = self.docs.format_hint(_split_line(text) or [])
        return f" {hint}" if hint and not text.endswith(" ") else hint


def format_prompt(session: ConsoleSession) -> str:
    """Return the prompt, which shows the node, any database other than 0, and an open transaction."""
    if not session.is_connected:
        return "not connected> "
    database = f"[{session.database}]" if session.database else ""
    return f"{format_endpoint(session.endpoint)}{database}{'' if session.queued is None else '(TX)'}> "


def run_prompt(session: ConsoleSession) -> None:
    """Read and run commands until `quit`, Ctrl-D, or Ctrl-C on an empty line.

    Raises: ConsoleError if `hashslot cli` cannot connect at first.
    """
    session.options.fails_on_error = False
    try:
        session.connect()
    except ConsoleError as error:
        if not session.options.is_redis_cli:
            raise
        print_note(str(error))
    completer = CommandCompleter()

    def format_hint() -> str:
        """Return the syntax hint for the command being typed, or "" once the user has submitted the line."""
        return "" if editor.app.is_done else completer.format_hint(editor.default_buffer.text)

    editor: PromptSession[str] = PromptSession(
        history=PrivateHistory(),
        completer=completer,
        complete_while_typing=False,
        input_processors=[AfterInput(format_hint, "fg:ansibrightblack")],
        output=create_output(always_prefer_tty=True),
    )
    docs_may_change = True
    while True:
        if docs_may_change and session.is_connected:
            with suppress(ConsoleError):
                completer.docs = fetch_command_docs(session)
        try:
            text = editor.prompt(format_prompt(session))
        except EOFError, KeyboardInterrupt:
            if editor.default_buffer.text:
                continue
            return
        docs_may_change = not session.is_connected or text.lower().lstrip().startswith(("auth", "hello", "connect"))
        if not _run_text(session, text):
            return


def _run_text(session: ConsoleSession, text: str) -> bool:
    """Run the lines of `text`, of which a paste may have several, up to the first failure. Return False for `quit`."""
    try:
        return all(run_line(session, line.encode(errors="surrogateescape")) for line in text.split("\n"))
    except ConsoleError as error:
        print_note(str(error))
    except KeyboardInterrupt:
        print_note("")
        with suppress(ConsoleError, KeyboardInterrupt):
            session.connect()
    return True
