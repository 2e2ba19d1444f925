"""The configuration of one node: the settings of Redis 8.8 and Valkey 9.1, with CONFIG GET and CONFIG SET semantics.

The other modules of this package declare the settings. This one looks them up by name, alias or pattern, changes
several atomically, and notifies listeners. `config_file.py` reads configuration files.

Attribute access is typed and fast: `config.maxclients` is a plain int in the instance's `__dict__`.
"""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Any, overload

from hashslot.node.settings.cluster import ClusterModeSettings, ReplicationSettings
from hashslot.node.settings.data import FileSettings, MemorySettings, TlsSettings
from hashslot.node.settings.descriptions import NO_EFFECT
from hashslot.node.settings.modules import TUNING_SETTINGS, FilterSettings, SearchSettings, TimeSeriesSettings
from hashslot.node.settings.network import CommandSettings, NetworkSettings, ProcessSettings
from hashslot.node.settings.setting_types import AnySetting, Setting, SettingError, to_bytes, to_text
from hashslot.node.text.glob import compile_glob

if TYPE_CHECKING:
    from hashslot.node.settings.target import Target

Listener = Callable[[Any], "str | None"]


class HashslotSettings:
    """A base class of `Config` reserved for settings that are specific to hashslot."""


class ConfigError(Exception):
    """CONFIG SET was rejected. The message is the complete error reply (`ERR CONFIG SET failed ...`)."""


class Config(
    NetworkSettings,
    CommandSettings,
    ProcessSettings,
    ClusterModeSettings,
    ReplicationSettings,
    MemorySettings,
    SearchSettings,
    TimeSeriesSettings,
    FilterSettings,
    FileSettings,
    TlsSettings,
    HashslotSettings,
):
    """The current values of all settings of one node, initially the defaults. `directory` is the initial value of `dir`.

    Directives of the configuration file that are not settings are stored for the subpackages that use them:
    `user_lines`, `module_lines` and `renamed_commands` (pairs of old and new name; an empty new name disables the
    command).
    """

    def __init__(self, directory: str = "") -> None:
        """Create a configuration with every setting at its default, and `dir` set to `directory` or the current one."""
        self._listeners: dict[str, list[Listener]] = {}
        self._callbacks: list[tuple[frozenset[str], Callable[[], None]]] = []
        self.user_lines: list[tuple[str, ...]] = []
        self.renamed_commands: list[tuple[str, str]] = []
        self.module_lines: list[tuple[str, ...]] = []
        self.skipped_settings: dict[str, None] = {}
        """The names of the settings that `include-shared` has skipped."""
        self.ignored_modules: list[str] = []
        """The `loadmodule` lines that were skipped, or those of their arguments that are no settings."""
        self.included_settings: set[str] = set()
        """The names of the settings that an included file has a line for."""
        self.given_names: set[str] = set()
        """The names of the settings that the node's files, command line or CONFIG SET have set, even to their defaults."""
        self.included_users: set[str] = set()
        self.has_relative_options = False
        """Whether the command line has a relative `dir` or `include`, whose meaning depends on the file's `dir`."""
        self.loaded_target: Target | None = None
        """The contents of the file that the setting `target` names."""
        self.starts_with_all_slots = False
        """Whether only the target has turned cluster mode on, so that a new node must be usable by itself."""
        self.file = ""
        for setting in SETTINGS:
            self.__dict__[setting.attribute] = setting.default
        self.__dict__["dir"] = directory or os.getcwd()

    def get(self, name: str) -> Any:
        """Return the value of the setting with this name or alias.

        Raises: KeyError if there is no such setting.
        """
        return self.__dict__[BY_NAME[name.lower()].attribute]

    def format_value(self, name: str) -> str:
        """Return the value of the setting `name` as CONFIG GET prints it.

        Raises: KeyError if there is no such setting.
        """
        setting = BY_NAME[name.lower()]
        return setting.format(self.__dict__[setting.attribute])

    @overload
    def on_change[T](self, setting: Setting[T], listener: Callable[[T], str | None]) -> None:
        """Call `listener` with the new value whenever CONFIG SET changes `setting`. It can veto by returning a reason."""

    @overload
    def on_change(self, setting: str, listener: Listener) -> None:
        """Call `listener` whenever CONFIG SET changes the setting named `setting`. It can veto by returning a reason."""

    def on_change(self, setting: str | AnySetting, listener: Listener) -> None:
        """Register `listener` to be called with the new value whenever CONFIG SET changes `setting`.

        A listener can veto the whole CONFIG SET by returning a reason for the error reply. All values are then
        restored, and the listeners of the settings handled so far are called again with the old values.
        """
        name = BY_NAME[setting.lower()].name if isinstance(setting, str) else setting.name
        self._listeners.setdefault(name, []).append(listener)

    def after_change(self, names: Iterable[str], callback: Callable[[], None]) -> None:
        """Call `callback` once after each CONFIG SET that has changed any of the settings `names`, and was not vetoed."""
        self._callbacks.append((frozenset(BY_NAME[name].attribute for name in names), callback))

    def set_many(self, values: Mapping[str, str] | Sequence[tuple[str, str]], *, local: bool = True) -> None:
        """Set all of `values` or none of them, as CONFIG SET does.

        `local` says whether the client is on this machine, which `enable-protected-configs local` requires.

        Raises: ConfigError with Redis's error reply.
        """
        pairs = list(values.items()) if isinstance(values, Mapping) else list(values)
        resolved = self._resolve_names(pairs, local)
        old_values = {setting.attribute: self.__dict__[setting.attribute] for _, setting, _ in resolved}
        try:
            for name, setting, value in resolved:
                args = (value.split(" ") if value else []) if setting.multi_argument else [value]
                try:
                    self.__dict__[setting.attribute] = setting.parse(args, self.__dict__[setting.attribute])
                except SettingError as error:
                    raise _config_set_error(name, str(error)) from None
            self._notify_listeners([(name, setting) for name, setting, _ in resolved], old_values)
        except ConfigError:
            self.__dict__.update(old_values)
            raise
        self.given_names.update(setting.name for _, setting, _ in resolved)
        changed = [attribute for attribute, old in old_values.items() if self.__dict__[attribute] != old]
        for attributes, callback in self._callbacks:
            if not attributes.isdisjoint(changed):
                callback()
        if self.needs_durable_default:
            self.set_many({"appendfsync": "always"})

    @property
    def retains_aof(self) -> bool:
        """Whether replaced AOF files are kept, so that the cluster's past can be restored."""
        return self.cluster_enabled and self.aof_retention > 0

    @property
    def needs_durable_default(self) -> bool:
        """Whether `appendfsync` must become `always`, without which a synchronous shard needs an operator after a reboot."""
        return self.sync_eligible and self.appendonly and "appendfsync" not in self.given_names

    def _resolve_names(self, pairs: Sequence[tuple[str, str]], local: bool) -> list[tuple[str, AnySetting, str]]:
        """Look up the name in each (name, value) pair and return (lower-case name, setting, value) triples.

        Raises: ConfigError for a setting that is unknown, immutable, protected from this client, or repeated.
        """
        resolved: list[tuple[str, AnySetting, str]] = []
        for given_name, value in pairs:
            name = given_name.lower()
            setting = BY_NAME.get(name)
            if setting is None:
                raise ConfigError(f"ERR Unknown option or number of arguments for CONFIG SET - '{given_name}'")
            if setting.immutable:
                raise _config_set_error(given_name, "can't set immutable config")
            if setting.protected and not self._can_set_protected(local):
                raise _config_set_error(given_name, "can't set protected config")
            if any(name == other for other, _, _ in resolved):
                raise _config_set_error(given_name, "duplicate parameter")
            resolved.append((name, setting, value))
        return resolved

    def _can_set_protected(self, local: bool) -> bool:
        """Return whether `enable-protected-configs` lets a client change protected settings.

        `local` says whether the client is on this machine.
        """
        allowed = self.enable_protected_configs
        return allowed == "yes" or (allowed == "local" and local)

    def _notify_listeners(self, settings: Sequence[tuple[str, AnySetting]], old_values: Mapping[str, Any]) -> None:
        """Call the listeners of each of `settings` whose value differs from `old_values`.

        Raises: ConfigError if a listener vetoes the change, after restoring `old_values` and notifying the listeners of
            that.
        """
        notified: list[AnySetting] = []
        for name, setting in settings:
            unchanged = self.__dict__[setting.attribute] == old_values[setting.attribute] and not setting.always_notify
            if setting in notified or unchanged:
                continue
            notified.append(setting)
            for listener in self._listeners.get(setting.name, ()):
                reason = listener(self.__dict__[setting.attribute])
                if reason is not None:
                    self.__dict__.update(old_values)
                    self._notify_rollback(notified)
                    raise _config_set_error(name, reason)

    def _notify_rollback(self, settings: Sequence[AnySetting]) -> None:
        """Call the listeners of `settings` with the restored values after a vetoed CONFIG SET."""
        for setting in settings:
            for listener in self._listeners.get(setting.name, ()):
                listener(self.__dict__[setting.attribute])

    def set_args(self, args: Sequence[bytes], *, local: bool = True) -> None:
        """Set all or none of the settings in `args`, the raw arguments of CONFIG SET: name, value, name, value, and so on.

        `local` says whether the client is on this machine, which `enable-protected-configs local` requires.

        Raises: ConfigError with Redis's error reply.
        """
        texts = [to_text(arg) for arg in args]
        self.set_many(list(zip(texts[::2], texts[1::2], strict=True)), local=local)

    def get_matching(self, patterns: Iterable[bytes]) -> dict[bytes, bytes]:
        """Return the names, including aliases, and values of the settings that match any of `patterns`, as CONFIG GET does.

        Matching ignores case. A pattern without `*`, `?` or `[` is an exact name: it is the only way to get a hidden
        setting, and the reply repeats its spelling.
        """
        named: dict[bytes, tuple[bytes, AnySetting]] = {}
        for pattern in patterns:
            matches = _find_settings_cached(pattern) if len(pattern) <= _CACHED_PATTERN_MAX else _find_settings(pattern)
            for lower_name, match in matches.items():
                named.setdefault(lower_name, match)
        values = self.__dict__
        return {name: to_bytes(setting.format(values[setting.attribute])) for name, setting in named.values()}

    def load(self, name: str, args: Sequence[str], accumulate: bool = False) -> None:
        """Set one setting from a configuration file line, even if it is immutable. Listeners are not called.

        `accumulate` is true if an earlier line has set the same setting; `save` lines then add up.

        Raises: SettingError for an invalid value, KeyError for an unknown name.
        """
        setting = BY_NAME[name.lower()]
        self.__dict__[setting.attribute] = setting.parse(args, self.__dict__[setting.attribute], accumulate)


def _find_settings(pattern: bytes) -> dict[bytes, tuple[bytes, AnySetting]]:
    """Return the settings that match the CONFIG GET `pattern`, as {lower-case name: (name for the reply, setting)}."""
    if not any(special in pattern for special in b"*?["):
        setting = BY_NAME.get(to_text(pattern).lower())
        return {} if setting is None else {pattern.lower(): (pattern, setting)}
    matches = compile_glob(pattern, True)
    return {name: (name, setting) for name, setting in _VISIBLE if matches(name)}


_find_settings_cached = lru_cache(maxsize=16)(_find_settings)
_CACHED_PATTERN_MAX = 64


def _config_set_error(name: str, reason: str) -> ConfigError:
    """Return, without raising it, the "CONFIG SET failed" error that names the setting `name` and gives `reason`."""
    return ConfigError(f"ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")


def _collect_settings() -> list[AnySetting]:
    """Return every setting that the base classes of `Config` declare."""
    tables = [table for table in Config.__mro__ if table is not Config]
    return [member for table in tables for member in vars(table).values() if isinstance(member, Setting)]


SETTINGS: tuple[AnySetting, ...] = (*_collect_settings(), *TUNING_SETTINGS)
BY_NAME: dict[str, AnySetting] = {name: setting for setting in SETTINGS for name in (setting.name, *setting.aliases)}
_VISIBLE: tuple[tuple[bytes, AnySetting], ...] = tuple(
    (name.encode(), setting) for setting in SETTINGS if not setting.hidden for name in (setting.name, *setting.aliases)
)


def list_ineffective_settings(config: Config) -> list[str]:
    """Return the sorted names of the settings that have a non-default value but no effect in hashslot.

    `descriptions.NO_EFFECT` gives the reason for each. The list ends with any ignored `loadmodule` lines and arguments.
    """
    return sorted(name for name in NO_EFFECT if config.get(name) != BY_NAME[name].default) + config.ignored_modules


def describe_ineffective_settings(config: Config) -> str | None:
    """Return the warning that names the settings of `config` without effect, or None if there are none."""
    names = ", ".join(list_ineffective_settings(config))
    return f"Settings without effect in hashslot (see hashslot node --help-settings): {names}" if names else None
