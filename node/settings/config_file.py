"""Load redis.conf files and command-line options into a `Config`.

Programs that start redis-server depend on the format of its configuration errors and on how it joins arguments, so both
are reproduced exactly. Performs I/O: reads files.
"""

import glob
import os
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from typing import BinaryIO

from hashslot.node.settings.config import BY_NAME, Config
from hashslot.node.settings.module_arguments import find_built_in_module, is_bundled_with_stack, translate_arguments
from hashslot.node.settings.setting_types import SettingError, quote, to_bytes, to_text
from hashslot.node.settings.unsupported import check_line_supported
from hashslot.node.text.encodings import explain_invisible_character, normalize_text
from hashslot.node.text.quoting import split_arguments

# Settings of old Redis versions that a file may still contain. They are accepted and ignored.
OBSOLETE_SETTINGS = frozenset(("list-max-ziplist-entries", "list-max-ziplist-value", "lua-replicate-commands"))

PER_NODE_SETTINGS = frozenset((
    "bind", "bind-source-addr", "port", "tls-port", "unixsocket", "dir", "logfile", "pidfile", "daemonize", "supervised",
    "syslog-enabled", "replicaof", "replica-announce-ip", "replica-announce-port", "cluster-enabled",
    "cluster-config-file", "cluster-port", "cluster-announce-ip", "cluster-announce-hostname", "cluster-announce-port",
    "cluster-announce-tls-port", "cluster-announce-bus-port", "cluster-announce-client-ipv4",
    "cluster-announce-client-ipv6", "cluster-announce-client-port", "cluster-announce-client-tls-port",
    "cluster-preferred-endpoint-type",
))  # fmt: skip
"""Where a node listens, is reached, keeps its files and runs. `include-shared` skips them."""
INPUT_PATH = re.compile(r"aclfile|include|tls-[a-z-]+-(file|dir)")
"""Matches the names of the lines whose value is a file or directory that a node only reads."""

_DIRECTIVES = frozenset(("include", "include-shared", "rename-command", "user", "loadmodule", *OBSOLETE_SETTINGS))
"""The names of the lines that are no settings."""

_BAD_DIRECTIVE = "Bad directive or wrong number of arguments"


class ConfigFileError(Exception):
    """The configuration is invalid. The message is what redis-server prints before it exits with status 1."""


class FatalConfigError(ConfigFileError):
    """A configuration file cannot be opened. redis-server logs this as a single warning line."""


def is_node_option(name: str) -> bool:
    """Return whether `name` is a setting or directive of redis.conf."""
    return name in BY_NAME or name in _DIRECTIVES


def split_config_line(line: str) -> list[str] | None:
    """Split a configuration line into arguments, stopping at a NUL byte. Return None if its quotes are unbalanced."""
    tokens = split_arguments(to_bytes(line).partition(b"\0")[0])
    return None if tokens is None else [to_text(token) for token in tokens]


def _split_single_argument(args: list[str]) -> list[str]:
    """Return the arguments `args` of a `user` or `rename-command` line.

    If they were given as one string, as in `--user 'ann on nopass'`, that string is split.
    """
    return (split_config_line(args[0]) or args) if len(args) == 1 else args


def _split_module_line(args: list[str]) -> list[str]:
    """Return the `args` of a `loadmodule` line, split if they are one string, as in `--loadmodule 'search.so NOGC'`."""
    if len(args) == 1 and (match := re.fullmatch(r"(.*?\.(?:so|dylib))\s+(.*)", args[0])):
        return [match[1], *_split_single_argument([match[2]])]
    return args


def split_options(args: Sequence[str], takes_value: Callable[[str], bool] = lambda name: True) -> Iterator[list[str]]:
    """Yield each command-line option in `args` with its values. Arguments before the first option form one more list.

    The rules are those of redis-server:
    - The argument after an option's name is its value, even if it starts with two dashes.
    - `--save` at the end, or followed by another option, has no value.
    - A single argument such as `"--port 7000"` is a complete option.

    `takes_value` says whether the first rule applies to a name. It does not to the flags of a launcher.
    """
    option: list[str] = []
    for arg in args:
        if option and arg.startswith("--") and not _awaits_value(option, takes_value):
            yield option
            option = []
        option.append(arg)
    if option:
        yield option


def _awaits_value(option: Sequence[str], takes_value: Callable[[str], bool]) -> bool:
    """Return whether `option` is only a name so far, so that the next argument is its value."""
    if len(option) > 1 or not option[0].startswith("--") or option[0].lower() == "--save":
        return False
    return len(split_config_line(option[0]) or ()) == 1 and takes_value(option[0][2:].lower())


def format_option_line(option: Sequence[str]) -> str:
    """Return the configuration line for one result of `split_options`. `--save` without a value means no save points."""
    first, *values = option
    if not first.startswith("--"):
        return "".join(f" {quote(arg)}" for arg in option)
    if first.lower() == "--save" and not values:
        values = [""]
    return " ".join([first[2:], *map(quote, values)])


def format_options_as_config(args: Sequence[str]) -> str:
    """Convert command-line options to configuration lines with quoted values: `--port 7000 --save ''` becomes two lines."""
    return "\n".join(map(format_option_line, split_options(args)))


class ConfigLoader:
    """Loads configuration lines into a `Config`. Use one loader per node start, because repeated lines can accumulate.

    Args:
        version: The Redis version to name in error messages.
        command_exists: Checks the names in `rename-command`. Without it, every name is accepted.
        validate_user: Given the config, a user's name and its rules, returns why the user is invalid, or None.
    """

    def __init__(
        self,
        config: Config,
        version: str = "7.2.0",
        command_exists: Callable[[str], bool] | None = None,
        validate_user: Callable[[Config, str, Sequence[str]], str | None] | None = None,
    ) -> None:
        """Create a loader that applies redis.conf lines to `config`, modifying it in place.

        `version` is the Redis version to name in error messages. If given, `command_exists` checks the names in
        `rename-command` lines, and `validate_user` returns why a `user` line is invalid, or None.
        """
        self.config = config
        self.version = version
        self.command_exists = command_exists
        self.validate_user = validate_user
        self.loaded_names: set[str] = set()
        self._lines_to_check: dict[str, tuple[int, str]] = {}
        """The numbered lines that `check_loaded_config` validates. For each setting, only its last line is stored."""
        self._including: list[str] = []
        self._is_shared = False
        """Whether the current line comes from an `include-shared`."""
        self._is_option = False
        """Whether the current line is an option of the command line, or comes from a file that one includes."""
        self._declared_users: set[tuple[str, bool]] = set()
        """The name in each `user` line so far, and whether that line is in the main file."""

    def load_text(self, text: str, first_option: int = 0) -> None:
        """Apply each redis.conf line in `text` to the configuration, skipping blank lines and comments.

        If set, `first_option` is the number of the line at which standard input and the options of the command line begin.

        Raises: ConfigFileError with the offending line and the reason.
        """
        for number, raw in enumerate(text.split("\n"), 1):
            self._is_option |= number == first_option
            line = raw.strip(" \t\r\n")
            if not line or line.startswith("#"):
                continue
            name, *args = split_config_line(line) or [""]
            name = name.lower()
            if self._is_shared and name == "loadmodule" and args and is_bundled_with_stack(args[0]):
                self.config.ignored_modules.append(f"loadmodule {os.path.basename(args[0])}")
                continue
            if self._is_shared and name in BY_NAME and BY_NAME[name].name in PER_NODE_SETTINGS:
                self.config.skipped_settings[BY_NAME[name].name] = None
                continue
            try:
                self._load_line(line)
            except SettingError as error:
                raise self._build_line_error(number, line, str(error)) from None
            if name in BY_NAME:
                self._lines_to_check[BY_NAME[name].name] = (number, line)
            elif name in ("user", "loadmodule"):
                self._lines_to_check[line] = (number, line)
        if self.config.cluster_enabled and self.config.replicaof is not None:
            raise ConfigFileError(
                f"\n*** FATAL CONFIG FILE ERROR (Redis {self.version}) ***\nreplicaof directive not allowed in cluster mode"
            )
        if self.config.redis_version and self.config.valkey_version:
            raise ConfigFileError("redis-version and valkey-version are both set. A node emulates one server: remove one.")

    def _build_line_error(self, number: int, line: str, reason: str) -> ConfigFileError:
        """Return, without raising it, redis-server's FATAL CONFIG FILE ERROR that quotes `line`, its
        `number` and `reason`.
        """
        return ConfigFileError(
            f"\n*** FATAL CONFIG FILE ERROR (Redis {self.version}) ***\n"
            f"Reading the configuration file, at line {number}\n>>> '{line}'\n{reason}{explain_invisible_character(line)}"
        )

    def check_loaded_config(self) -> None:
        """Validate the configuration after all lines have been loaded.

        Raises: ConfigFileError for a line that requires an unsupported feature or declares an invalid user.
        """
        for number, line in self._lines_to_check.values():
            tokens = split_config_line(line) or []
            if tokens[0].lower() == "loadmodule":
                tokens[1:] = _split_module_line(tokens[1:])
            if tokens[0].lower() != "user":
                reason = check_line_supported(self.config, tokens)
            else:
                name, *rules = _split_single_argument(tokens[1:])
                reason = self.validate_user and self.validate_user(self.config, name, rules)
            if reason is not None:
                raise self._build_line_error(number, line, reason)

    def load_file(self, path: str, extra: str = "", stdin: BinaryIO | None = None) -> None:
        """Apply the configuration file at `path` ("" for none), then the lines from `stdin` if given, then those in
        `extra`.

        Raises: ConfigFileError if a line is invalid or the file cannot be opened.
        """
        text = self._read_file(path) if path else ""
        first_option = text.count("\n") + (2 if stdin is None else 1)
        if stdin is not None:
            try:
                text += to_text(normalize_text(stdin.read()))
            except OSError as error:
                raise FatalConfigError(f"Fatal error, can't read config from stdin: {error.strerror}") from None
        self.load_text(f"{text}\n{extra}" if extra else text, first_option)

    def _read_file(self, path: str) -> str:
        """Return the text of the file at `path`, which is relative to `dir`.

        Raises: FatalConfigError if the file cannot be opened.
        """
        try:
            with open(os.path.join(self.config.dir, path), "rb") as file:
                return to_text(normalize_text(file.read()))
        except OSError as error:
            raise FatalConfigError(f"Fatal error, can't open config file '{path}': {error.strerror}") from None

    def _load_line(self, line: str) -> None:
        """Apply one configuration line.

        Raises: SettingError if the line is invalid.
        """
        tokens = split_config_line(line)
        if tokens is None:
            raise SettingError("Unbalanced quotes in configuration line")
        if not tokens:
            return
        name, *args = tokens
        name = name.lower()
        if self._is_shared and INPUT_PATH.fullmatch(name):
            args = [path and _locate_beside(self._including[-1], path) for path in args]
        if self._is_option and name in ("dir", "include", "include-shared") and not all(map(os.path.isabs, args)):
            self.config.has_relative_options = True
        if name in BY_NAME:
            self._load_setting(name, args)
        elif name in OBSOLETE_SETTINGS and len(args) == 1:
            return
        elif not self._load_directive(name, args):
            raise SettingError(_BAD_DIRECTIVE)

    def _load_setting(self, name: str, args: list[str]) -> None:
        """Set the setting `name` from `args`, the rest of its line. Several values quoted as one string are split first.

        Raises: SettingError if the value is invalid.
        """
        setting = BY_NAME[name]
        if setting.multi_argument and len(args) == 1 and args[0]:
            split = split_config_line(args[0])
            if split is None:
                raise SettingError("Unbalanced quotes in configuration line")
            args = split
        self.config.load(name, args, setting.name in self.loaded_names)
        self.loaded_names.add(setting.name)
        if self._including and not self._is_option:
            self.config.included_settings.add(setting.name)

    def _load_directive(self, name: str, args: list[str]) -> bool:
        """Apply a line that is not a setting: `include`, `include-shared`, `rename-command`, `user` or `loadmodule`.

        `include-shared` is for a file that was written for another server, or that several nodes use. It skips
        `PER_NODE_SETTINGS` and RedisGears, and finds the files that it names with `_locate_beside`.

        Returns: True if it was applied, False if `name` is unknown or has the wrong number of `args`.

        Raises: SettingError if the line is invalid, or is a `sentinel` directive.
        """
        if name == "include" and len(args) == 1:
            self._load_include(args[0])
        elif name == "include-shared" and len(args) == 1:
            was_shared, self._is_shared = self._is_shared, True
            self._load_include(args[0])
            self._is_shared = was_shared
        elif name == "rename-command" and len(names := _split_single_argument(args)) == 2:
            self._load_rename_command(names[0].lower(), names[1].lower())
        elif name == "user" and len(args) == 1 and split_config_line(args[0]) is None:
            raise SettingError("Unbalanced quotes in the rules of a user. Put double quotes around a rule that has a quote")
        elif name == "user" and args:
            self._load_user(*_split_single_argument(args))
        elif name == "loadmodule" and args:
            self._load_module(*_split_module_line(args))
        elif name == "sentinel":
            raise SettingError("sentinel directive while not in sentinel mode")
        else:
            return False
        return True

    def _load_user(self, name: str, *rules: str) -> None:
        """Record the `user` directive for the ACL user `name`, replacing any earlier one.

        A user may be declared once in the main file, and once more in an included file or on the command line. That is
        allowed because CONFIG REWRITE writes all users to the main file.

        Raises: SettingError for any other repeated declaration.
        """
        config, declaration = self.config, (name, not (self._including or self._is_option))
        if declaration in self._declared_users:
            reason = "Duplicate user found. A user can only be defined once in config files"
            raise SettingError(f"Error in user declaration '{name}': {reason}")
        self._declared_users.add(declaration)
        config.user_lines = [*(line for line in config.user_lines if line[0] != name), (name, *rules)]
        if self._including and not self._is_option:
            config.included_users.add(name)

    def _load_module(self, path: str, *args: str) -> None:
        """Apply the `args` of the module at `path` as settings, if it is built in.

        Raises: SettingError if a value is invalid.
        """
        self.config.module_lines.append((path, *args))
        module, ignored = find_built_in_module(path), []
        for setting, value in translate_arguments(module, args) if module else ():
            if setting is None:
                ignored.append(value)
                continue
            try:
                self._load_setting(setting.name, [value])
            except SettingError as error:
                raise SettingError(f"{setting.name}: {error}") from None
        if ignored:
            self.config.ignored_modules.append(f"{' '.join(ignored)} of {os.path.basename(path)}")

    def _load_rename_command(self, old: str, new: str) -> None:
        """Record in the configuration that the command `old` is renamed to `new`, or disabled if `new` is empty.

        Renames apply in order, so a name that an earlier line has freed can be reused.

        Raises: SettingError if `old` does not exist or `new` already does.
        """
        if not self._is_command(old):
            raise SettingError("No such command in rename-command")
        if new and new != old and self.command_exists is not None and self._is_command(new):
            raise SettingError("Target command name already exists")
        self.config.renamed_commands.append((old, new))

    def _is_command(self, name: str) -> bool:
        """Return whether a command called `name` exists after the `rename-command` lines so far."""
        for old, new in reversed(self.config.renamed_commands):
            if name in (new, old):
                return name == new
        return self.command_exists is None or ("|" not in name and self.command_exists(name))

    def _load_include(self, pattern: str) -> None:
        """Load the files that an `include` path or glob `pattern` names.

        Raises: SettingError if the includes form a cycle.
        """
        directory = self.config.dir
        paths = [os.path.join(directory, pattern)]
        if any(special in pattern for special in "*?[") and not os.path.isfile(paths[0]):
            paths = sorted(glob.glob(os.path.join(glob.escape(directory), pattern)))
        for path in paths:
            if path in self._including:
                raise SettingError(f"include of '{pattern}' forms a cycle: the file includes itself")
            self._including.append(path)
            if not (self._is_shared and path.lower().endswith(".acl")):
                self.load_file(path)
            elif path != self.config.aclfile:
                self.load_text(_quote_acl_file(self._read_file(path)))
            self._including.pop()


def _locate_beside(config_path: str, path: str) -> str:
    """Resolve `path`, which is named in the configuration file `config_path` (loaded with `include-shared`).

    A relative path starts in that file's directory. If the path does not exist, but that directory has another file of the
    same name, that one is returned: it may have been copied along with the configuration.
    """
    directory = os.path.dirname(config_path)
    beside = os.path.join(directory, os.path.basename(path))
    path = os.path.join(directory, path)
    return beside if not os.path.exists(path) and os.path.exists(beside) and beside != config_path else path


def _quote_acl_file(text: str) -> str:
    """Return the ACL file `text` as configuration lines. In an ACL file, a quote is an ordinary character of a password."""
    return re.sub(r"""\S*["']\S*""", lambda token: quote(token[0]), text)


def load_command_line(
    argv: Sequence[str], config: Config, loader: ConfigLoader | None = None, stdin: BinaryIO | None = None
) -> None:
    """Load the program's arguments `argv` into `config`, as redis-server does.

    The first argument is a configuration file unless it starts with a dash; `config.file` is set to its absolute path.
    `-` as the first or last argument reads `stdin` (by default the process's standard input). Options are applied last
    and take precedence.

    Raises: ConfigFileError if the configuration is invalid.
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
    options = format_options_as_config(args)
    if any(line.partition(" ")[0].lower() == "sentinel" for line in options.split("\n")):
        raise ConfigFileError("Sentinel is not supported. For automatic failover, run a cluster: hashslot up")
    (loader or ConfigLoader(config)).load_file(path, options, source)
