"""redis.conf and the command line: from text to a filled ``Config``, and the errors a user sees when that fails.

Programs that start redis-server read its error block and its way of joining arguments; both are kept as they are.
Reads files: I/O.
"""

from __future__ import annotations

import glob
import os
import sys
from collections.abc import Callable, Sequence
from typing import BinaryIO

from hashslot.node.settings.config import BY_NAME, Config
from hashslot.node.settings.setting_types import SettingError, quote, to_bytes, to_text
from hashslot.node.settings.unsupported import check_line_supported
from hashslot.node.text.encodings import normalize_text
from hashslot.node.text.quoting import split_arguments

#: Settings of old versions that a file may still name; they say nothing and are not kept.
OBSOLETE_SETTINGS = frozenset(("list-max-ziplist-entries", "list-max-ziplist-value", "lua-replicate-commands"))

_BAD_DIRECTIVE = "Bad directive or wrong number of arguments"


class ConfigFileError(Exception):
    """A configuration that cannot be used; the text is what redis-server prints before it exits with status 1."""


class FatalConfigError(ConfigFileError):
    """A file that cannot be opened; redis-server logs this as one warning line."""


def split_config_line(line: str) -> list[str] | None:
    """The words of a configuration line; None for unbalanced quotes. A zero byte ends the line."""
    words = split_arguments(to_bytes(line).partition(b"\0")[0])
    return None if words is None else [to_text(word) for word in words]


def _split_user_arguments(words: list[str]) -> list[str]:
    """A user's name and rules, which are one word on a command line: --user 'ann on nopass'."""
    return (split_config_line(words[0]) or words) if len(words) == 1 else words


def format_options_as_config(args: Sequence[str]) -> str:
    """The lines that command-line options stand for: ``--port 7000 --save ''`` becomes two lines, values quoted.

    As redis-server joins them: behind an option's name the next argument is its value even if it begins with two
    dashes; ``--save`` alone, or followed by another option, means no save points; ``"--port 7000"`` in one argument
    is a whole line.
    """
    parts: list[str] = []
    name_is_open = False
    for at, arg in enumerate(args):
        if arg.startswith("--") and not name_is_open:
            parts.append(("\n" if parts else "") + arg[2:])
            words = split_config_line(arg)
            name_is_open = words is not None and len(words) == 1
            follower = args[at + 1] if at + 1 < len(args) else None
            if name_is_open and arg.lower() == "--save" and (follower is None or follower.startswith("--")):
                parts.append(' ""')
                name_is_open = False
        else:
            parts.append(" " + quote(arg))
            name_is_open = False
    return "".join(parts)


class ConfigLoader:
    """Reads lines into a ``Config``. One loader is one start of a node: what its lines say adds up.

    ``known_command``: says whether a command exists, for ``rename-command``; every name passes without it.
    ``wrong_user``: says why there can be no such user, given the whole configuration, its name and its rules.
    ``version``: the version named in the error block.
    """

    def __init__(
        self,
        config: Config,
        version: str = "7.2.0",
        command_exists: Callable[[str], bool] | None = None,
        validate_user: Callable[[Config, str, Sequence[str]], str | None] | None = None,
    ) -> None:
        self.config = config
        self.version = version
        self.command_exists = command_exists
        self.validate_user = validate_user
        self._loaded: set[str] = set()
        self._lines_to_check: dict[str, tuple[int, str]] = {}
        """Lines that may rely on something that is not here, with their numbers: of a setting, the last one counts."""
        self._including: list[str] = []

    def load_text(self, text: str) -> None:
        """Takes all lines of ``text``; raises ConfigFileError that names the line and the reason."""
        for number, raw in enumerate(text.split("\n"), 1):
            line = raw.strip(" \t\r\n")
            if not line or line.startswith("#"):
                continue
            try:
                self._load_line(line)
            except SettingError as error:
                raise self._build_line_error(number, line, str(error)) from None
            name = (split_config_line(line) or [""])[0].lower()
            if name in BY_NAME:
                self._lines_to_check[BY_NAME[name].name] = (number, line)
            elif name in ("user", "loadmodule"):
                self._lines_to_check[line] = (number, line)
        if self.config.cluster_enabled and self.config.replicaof is not None:
            raise ConfigFileError(
                f"\n*** FATAL CONFIG FILE ERROR (Redis {self.version}) ***\nreplicaof directive not allowed in cluster mode"
            )

    def _build_line_error(self, number: int, line: str, reason: str) -> ConfigFileError:
        return ConfigFileError(
            f"\n*** FATAL CONFIG FILE ERROR (Redis {self.version}) ***\n"
            f"Reading the configuration file, at line {number}\n>>> '{line}'\n{reason}"
        )

    def check_loaded_config(self) -> None:
        """All is loaded: ConfigFileError with the line that relies on something that is not here, or on a wrong user."""
        for number, line in self._lines_to_check.values():
            words = split_config_line(line) or []
            if words[0].lower() != "user":
                reason = check_line_supported(self.config, words)
            else:
                name, *rules = _split_user_arguments(words[1:])
                reason = self.validate_user and self.validate_user(self.config, name, rules)
            if reason is not None:
                raise self._build_line_error(number, line, reason)

    def load_file(self, path: str, extra: str = "", stdin: BinaryIO | None = None) -> None:
        """Takes a file (none if ``path`` is empty), then standard input if given, then the lines of ``extra``."""
        text = self._read_file(path) if path else ""
        if stdin is not None:
            text += to_text(normalize_text(stdin.read()))
        self.load_text(f"{text}\n{extra}" if extra else text)

    def _read_file(self, path: str) -> str:
        try:
            with open(os.path.join(self.config.dir, path), "rb") as file:
                return to_text(normalize_text(file.read()))
        except OSError as error:
            raise FatalConfigError(f"Fatal error, can't open config file '{path}': {error.strerror}") from None

    def _load_line(self, line: str) -> None:
        words = split_config_line(line)
        if words is None:
            raise SettingError("Unbalanced quotes in configuration line")
        if not words:
            return
        name, *args = words
        name = name.lower()
        if name in BY_NAME:
            self._load_setting(name, args)
        elif name in OBSOLETE_SETTINGS and len(args) == 1:
            return
        elif not self._load_directive(name, args):
            raise SettingError(_BAD_DIRECTIVE)

    def _load_setting(self, name: str, args: list[str]) -> None:
        setting = BY_NAME[name]
        if setting.multi_argument and len(args) == 1 and args[0]:
            split = split_config_line(args[0])
            if split is None:
                raise SettingError("Unbalanced quotes in configuration line")
            args = split
        self.config.load(name, args, setting.name in self._loaded)
        self._loaded.add(setting.name)

    def _load_directive(self, name: str, args: list[str]) -> bool:
        """Lines that are no settings; False when the line is none of them either."""
        if name == "include" and len(args) == 1:
            self._load_include(args[0])
        elif name == "rename-command" and len(args) == 2:
            self._load_rename_command(args[0].lower(), args[1].lower())
        elif name == "user" and args:
            args = _split_user_arguments(args)
            if any(known[0] == args[0] for known in self.config.user_lines):
                reason = "Duplicate user found. A user can only be defined once in config files"
                raise SettingError(f"Error in user declaration '{args[0]}': {reason}")
            self.config.user_lines.append(tuple(args))
        elif name == "loadmodule" and args:
            self.config.module_lines.append(tuple(args))
        elif name == "sentinel":
            raise SettingError("sentinel directive while not in sentinel mode")
        else:
            return False
        return True

    def _load_rename_command(self, old: str, new: str) -> None:
        """`rename-command`, which takes effect line by line: a name that is free by now can be taken."""
        if not self._is_command(old):
            raise SettingError("No such command in rename-command")
        if new and new != old and self.command_exists is not None and self._is_command(new):
            raise SettingError("Target command name already exists")
        self.config.renamed_commands.append((old, new))

    def _is_command(self, name: str) -> bool:
        """Whether there is a command of that name after the lines so far."""
        for old, new in reversed(self.config.renamed_commands):
            if name in (new, old):
                return name == new
        return self.command_exists is None or ("|" not in name and self.command_exists(name))

    def _load_include(self, pattern: str) -> None:
        directory = self.config.dir
        if any(special in pattern for special in "*?["):
            paths = sorted(glob.glob(os.path.join(directory, pattern)))
        else:
            paths = [os.path.join(directory, pattern)]
        for path in paths:
            if path in self._including:
                raise SettingError(f"include of '{pattern}' leads back to itself")
            self._including.append(path)
            self.load_file(path)
            self._including.pop()


def load_command_line(
    argv: Sequence[str], config: Config, loader: ConfigLoader | None = None, stdin: BinaryIO | None = None
) -> None:
    """Fills ``config`` from the arguments behind the program's name, as redis-server takes them.

    The first argument is a file unless it begins with a dash; ``-`` as the first or the last one reads standard input
    (``stdin``, or the process's own); options come last and win. ``config.file`` becomes the file's absolute path.
    Raises ConfigFileError.
    """
    args = list(argv)
    path = ""
    if args and not args[0].startswith("-"):
        path = os.path.abspath(args.pop(0))
    source: BinaryIO | None = None
    if args and "-" in (args[0], args[-1]):
        args.pop(0 if args[0] == "-" else -1)
        source = stdin if stdin is not None else sys.stdin.buffer
    config.file = path
    (loader or ConfigLoader(config)).load_file(path, format_options_as_config(args), source)
