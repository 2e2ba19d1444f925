"""Translate `loadmodule` lines and the options of FT.CONFIG to settings. No I/O.

Before Redis 8, a module took its settings as arguments, under names such as MINPREFIX for `search-min-prefix`.
"""

from collections.abc import Iterator, Sequence
from functools import cache
from pathlib import PurePath

from hashslot.node.settings.config import SETTINGS, Config
from hashslot.node.settings.setting_types import AnySetting, Bool

_PREFIXES = {"search": ("search-",), "timeseries": ("ts-",), "bloom": ("bf-", "cf-"), "json": (), "rediscompat": ()}
"""For a part of the file name of each module that is built in or adds no command, the prefixes of its settings."""
_RENAMED = {"maxexpansions": "maxprefixexpansions", "chunktype": "encoding"}
_WITHOUT_VALUE = ("search-no-gc", "search-no-mem-pools")
_BOOLEANS = {"true": "yes", "1": "yes", "false": "no", "0": "no"}


def find_built_in_module(path: str) -> str | None:
    """Return the name of the built-in module that the file at `path` stands for, if any."""
    return next((module for module in _PREFIXES if module in PurePath(path).name.lower()), None)


def is_bundled_with_stack(path: str) -> bool:
    """Return whether `path` names the RedisGears module, which Redis Stack's files list even if no application uses it."""
    return "redisgears" in PurePath(path).name.lower()


def _normalize(name: str) -> str:
    """Return the canonical form of a module argument's or setting's `name`: in lower case, without `-` and `_`.

    Names in `_RENAMED` are translated too, so that an argument and its setting get the same form.
    """
    name = name.lower().replace("-", "").replace("_", "")
    return _RENAMED.get(name, name)


@cache
def _index_settings(module: str) -> dict[str, AnySetting]:
    """Return a dict for looking up the settings of the built-in `module` by normalized name.

    Each setting is listed under its full name, and under its name without the module's first prefix in `_PREFIXES`.
    """
    prefixes = _PREFIXES[module]
    own = [setting for setting in SETTINGS if setting.name.startswith(prefixes)]
    return {_normalize(name): each for each in own for name in (each.name, each.name.removeprefix(prefixes[0]))}


def translate_arguments(
    module: str, args: Sequence[str], *, has_flags: bool = True
) -> Iterator[tuple[AnySetting | None, str]]:
    """Yield each setting that the `args` of `module` name, with its value.

    An argument that belongs to no setting is yielded with None, unless it is a password. With `has_flags`, options such as
    NOGC take no value.
    """
    remaining = iter(args)
    for arg in remaining:
        setting = _index_settings(module).get(_normalize(arg))
        if setting is None:
            yield None, arg
            if "password" in arg.lower():
                next(remaining, None)
        else:
            value = "yes" if has_flags and setting.name in _WITHOUT_VALUE else next(remaining, "")
            yield setting, _BOOLEANS.get(value.lower(), value) if isinstance(setting, Bool) else value


def list_argument_settings(config: Config) -> set[str]:
    """Return the names of the settings that the arguments of the `loadmodule` lines in `config` have set."""
    return {
        setting.name
        for path, *args in config.module_lines
        if (module := find_built_in_module(path))
        for setting, _ in translate_arguments(module, args)
        if setting is not None
    }


def format_search_option(config: Config, name: str) -> str | None:
    """Return the value of the option `name` as FT.CONFIG GET prints it, or None if there is no such option."""
    setting = _index_settings("search").get(_normalize(name))
    if setting is None:
        return None
    value = config.get(setting.name)
    is_unlimited = setting.name.endswith("-results") and not 0 <= value < 1 << 31
    return "unlimited" if is_unlimited else str(value).lower() if isinstance(value, bool) else str(value)
