"""Reject configurations that rely on features that hashslot lacks, both at startup and in CONFIG SET.

This covers the settings in `descriptions.UNSUPPORTED` and the `loadmodule` directive.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from functools import partial
from pathlib import PurePath

from hashslot.node.runtime.logs import NOTICE
from hashslot.node.settings.config import BY_NAME, Config
from hashslot.node.settings.descriptions import NO_EFFECT, UNSUPPORTED

log = logging.getLogger("hashslot")

_BUILT_IN_MODULES = ("json", "bloom")
"""`loadmodule` is accepted if the module's file name contains one of these, because its commands are built in."""


def watch_unsupported_settings(config: Config) -> None:
    """Register listeners that make CONFIG SET reject unsupported settings and log those that have no effect."""
    for name in UNSUPPORTED:
        config.on_change(name, partial(_check_unsupported_value, name))
    for name in NO_EFFECT:
        config.on_change(name, partial(_log_no_effect, name))


def _log_no_effect(name: str, _value: object) -> None:
    """Log that CONFIG SET has changed the setting `name`, which has no effect, and why."""
    log.log(NOTICE, "CONFIG SET %s has no effect here: %s", name, NO_EFFECT[name])


def check_line_supported(config: Config, tokens: Sequence[str]) -> str | None:
    """Return why the configuration line split into `tokens` prevents startup, or None if it does not.

    A setting is judged by its final value in `config`, since a later line may override this one.
    """
    name, *args = tokens
    name = name.lower()
    if name == "loadmodule":
        built_in = any(part in PurePath(args[0]).name.lower() for part in _BUILT_IN_MODULES)
        return (
            None
            if built_in
            else "Loadable modules are not supported; JSON and the probabilistic types are built in. Remove this line."
        )
    setting = BY_NAME.get(name)
    return (
        None
        if setting is None or setting.name not in UNSUPPORTED
        else _check_unsupported_value(setting.name, config.get(setting.name))
    )


def _check_unsupported_value(name: str, value: object) -> str | None:
    """Return an error message if `name`, a setting that hashslot does not support, has a non-default `value`, else None."""
    return None if value == BY_NAME[name].default else UNSUPPORTED[name]
