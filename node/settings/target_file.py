"""Reads a target from its file, which has the syntax of redis.conf. Performs I/O: reads that file.

The built-in targets are the files in `targets/`. docs/targets.md describes the directives.
"""

import os
import re
from collections.abc import Callable, Set
from datetime import date
from itertools import pairwise
from pathlib import Path
from typing import Any

from hashslot.node.settings.config import BY_NAME, Config
from hashslot.node.settings.config_file import PER_NODE_SETTINGS, split_config_line
from hashslot.node.settings.setting_types import SettingError, to_bytes, to_text
from hashslot.node.settings.target import Target, TargetEntry, TargetSource
from hashslot.node.text.encodings import explain_invisible_character, normalize_text

_BUILT_IN_DIRECTORY = Path(__file__).with_name("targets")
_COMMAND_NAME = re.compile(r"[\w.-]+(\|[\w.-]+)?", re.ASCII)
_COMMAND_LISTS = ("available", "unavailable", "unavailable-while-watching", "unavailable-in-multi")
_NUMBERS = ("max-arguments", "max-watched-keys", "shards")
_SWITCHES = ("scripts-need-keys", "scripts-single-slot", "watch-single-slot", "cluster-only", "tls")
_VERSION_SETTINGS = frozenset(("redis-version", "valkey-version"))
_DIRECTIVES = ("source", *_COMMAND_LISTS, "setting", *_NUMBERS, *_SWITCHES)


class TargetError(ValueError):
    """A target cannot be found, its file is invalid, or other options contradict it."""


def list_built_in_targets() -> list[str]:
    """Return the sorted names of the managed Redis services whose profiles (targets) come with hashslot."""
    return sorted(path.stem for path in _BUILT_IN_DIRECTORY.glob("*.conf"))


def locate_target(name_or_path: str | os.PathLike[str], directory: str | os.PathLike[str] = "") -> str:
    """Normalize the `target` setting: return a built-in service's name in lower case, or else an absolute file path.

    A relative path starts at `directory`.
    """
    text = os.fspath(name_or_path)
    if text.lower() in list_built_in_targets():
        return text.lower()
    return os.path.abspath(os.path.join(directory, os.path.expanduser(text)))


def load_target(name_or_path: str | os.PathLike[str], command_exists: Callable[[bytes], object] | None = None) -> Target:
    """Return the built-in target with this name, or else the target in the file at this path.

    If given, `command_exists` checks each full name in the file, as `CommandTable.find_by_full_name` does.

    Raises: TargetError if the file cannot be read, or with the line that is invalid.
    """
    location = locate_target(name_or_path)
    path = Path(location) if os.path.isabs(location) else _BUILT_IN_DIRECTORY / f"{location}.conf"
    try:
        data = normalize_text(path.read_bytes())
    except OSError as error:
        raise TargetError(
            f"Cannot read the target '{os.fspath(name_or_path)}': {error.strerror}. "
            f"Choose {', '.join(list_built_in_targets())}, or the path of a target file."
        ) from None
    parser = _TargetParser(command_exists)
    for number, raw in enumerate(to_text(data).split("\n"), 1):
        line = raw.strip(" \t\r")
        try:
            parser.parse_line(line)
        except SettingError as error:
            raise TargetError(f"{path}, line {number}: {line[:120]!r}: {error}{explain_invisible_character(line)}") from None
    if not parser.fields:
        raise TargetError(f"{path} has no restrictions. Add a line such as: unavailable CONFIG CLIENT|LIST")
    return Target(path.stem, str(path), **parser.fields)


def apply_target(config: Config, given: Set[str], command_exists: Callable[[bytes], object]) -> None:
    """Load the profile of the managed Redis service that `config.target` names, and apply its defaults to `config`.

    The settings named in `given`, which the user has set, keep their values.

    Raises: TargetError if the target is invalid, or needs cluster mode and the settings exclude that.
    """
    target = load_target(config.target, command_exists)
    config.load("target", [locate_target(config.target)])
    config.loaded_target = target
    for name, lines in target.settings.items():
        is_other_version = name in _VERSION_SETTINGS and given & _VERSION_SETTINGS
        if name not in given and not is_other_version:
            for index, args in enumerate(lines):
                config.load(name, args, accumulate=index > 0)
    if target.cluster_only and not config.cluster_enabled:
        if "cluster-enabled" in given or config.replicaof is not None:
            raise TargetError(f"{target.name} has only cluster mode. Remove `cluster-enabled no` and `replicaof`.")
        config.load("cluster-enabled", ["yes"])
        config.starts_with_all_slots = True


class _TargetParser:
    """Collects the `fields` of a `Target` from the lines of its file."""

    def __init__(self, command_exists: Callable[[bytes], object] | None) -> None:
        """Create a parser for a target file, which lists the restrictions of a managed Redis service."""
        self.fields: dict[str, Any] = {}
        self._source: TargetSource | None = None
        self._command_exists = command_exists

    def parse_line(self, line: str) -> None:
        """Parse one `line` of a managed service's target file, and record its directive.

        Raises: SettingError if the line is invalid.
        """
        if not line or line.startswith("#"):
            return
        tokens = split_config_line(line)
        if not tokens:
            raise SettingError("the quotes are unbalanced" if tokens is None else "this is not text")
        directive, args = tokens[0].lower(), tokens[1:]
        attribute, entry = directive.replace("-", "_"), TargetEntry(self._source)
        if directive not in _DIRECTIVES:
            raise SettingError(f"unknown directive. Use one of {', '.join(_DIRECTIVES)}")
        if not args:
            raise SettingError(f"{directive} needs a value")
        if directive == "source":
            self._source = _parse_source(args)
        elif directive == "setting":
            settings = self.fields.setdefault("settings", {})
            settings.setdefault(_check_setting(args[0], args[1:]), []).append(args[1:])
        elif directive in _COMMAND_LISTS:
            self._reject_split_subcommand(args)
            self.fields.setdefault(attribute, {}).update({self._parse_command_name(name): entry for name in args})
        else:
            value = " ".join(args).lower()
            self.fields[attribute] = _parse_number(value) if directive in _NUMBERS else _parse_switch(value)
            self.fields.setdefault("entries", {})[directive] = entry

    def _reject_split_subcommand(self, names: list[str]) -> None:
        """Raise SettingError if two adjacent command `names` could also mean one subcommand, such as CLIENT INFO.

        The line would otherwise refuse both CLIENT and INFO. The subcommand must be written as `client|info`.
        """
        for full_name in map("|".join, pairwise(names)):
            if self._command_exists is not None and self._command_exists(to_bytes(full_name)):
                raise SettingError(f"ambiguous names. Write {full_name} for the subcommand, or use two lines")

    def _parse_command_name(self, name: str) -> bytes:
        """Return the full `name` of a command in lower case. Raises: SettingError if there is no such command."""
        if _COMMAND_NAME.fullmatch(name):
            full_name = name.lower().encode()
            if self._command_exists is None or self._command_exists(full_name):
                return full_name
        raise SettingError(f"hashslot has no command {name!r}. Separate names by spaces, and write a subcommand as ACL|LOG")


def _parse_source(args: list[str]) -> TargetSource:
    """Parse the `args` of a line `source vendor|users DATE ADDRESS`, which cites where a service's limits are stated.

    Raises: SettingError if they are invalid.
    """
    if len(args) < 3 or args[0].lower() not in ("vendor", "users"):
        raise SettingError("expected vendor or users, the date of reading, and an address")
    try:
        return TargetSource(args[0].lower() == "vendor", date.fromisoformat(args[1]).isoformat(), " ".join(args[2:]))
    except ValueError:
        raise SettingError(f"{args[1]!r} is not a date. Write it as YYYY-MM-DD") from None


def _check_setting(name: str, args: list[str]) -> str:
    """Validate the line `setting <name> <args>` of a target file, and return the setting's canonical name.

    Raises: SettingError if the setting is unknown, may not be set in such a file, or does not accept `args`.
    """
    setting = BY_NAME.get(name.lower())
    if setting is None:
        raise SettingError(f"unknown setting {name!r}. See hashslot node --help-settings")
    if setting.name in PER_NODE_SETTINGS or setting.name == "target":
        raise SettingError(f"a target cannot set {setting.name}. Pass it as an option")
    setting.parse(args, setting.default)
    return setting.name


def _parse_number(value: str) -> int:
    """Parse a positive number. Raises: SettingError if `value` is something else."""
    if not re.fullmatch(r"[1-9][0-9]{0,17}", value):
        raise SettingError("expected a positive number, in digits only")
    return int(value)


def _parse_switch(value: str) -> bool:
    """Parse yes or no. Raises: SettingError if `value` is something else."""
    if value not in ("yes", "no"):
        raise SettingError("expected yes or no")
    return value == "yes"
