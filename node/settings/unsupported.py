"""What a configuration relies on and this node does not have: a start with it is refused, and so is CONFIG SET.

The settings are `meanings.MISSING`. `loadmodule`, a line that is no setting, asks for more.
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
"""Parts of the names of modules whose commands are here without them."""


def watch_unsupported_settings(config: Config) -> None:
    """From now on CONFIG SET refuses what is missing here, with the reason, and the log says what has no effect."""
    for name in UNSUPPORTED:
        config.on_change(name, partial(_check_unsupported_value, name))
    for name in NO_EFFECT:
        config.on_change(name, partial(_log_no_effect, name))


def _log_no_effect(name: str, _value: object) -> None:
    log.log(NOTICE, "CONFIG SET %s has no effect here: %s", name, NO_EFFECT[name])


def check_line_supported(config: Config, words: Sequence[str]) -> str | None:
    """Why a node can not start with this line, given all the others; None when it can. words: of the line."""
    name, *args = words
    name = name.lower()
    if name == "loadmodule":
        built_in = any(part in PurePath(args[0]).name.lower() for part in _BUILT_IN_MODULES)
        return None if built_in else "There are no modules: JSON and the probabilistic types are built in"
    setting = BY_NAME.get(name)
    return (
        None
        if setting is None or setting.name not in UNSUPPORTED
        else _check_unsupported_value(setting.name, config.get(setting.name))
    )


def _check_unsupported_value(name: str, value: object) -> str | None:
    """Why this value can not be had; None for the default, which asks for nothing."""
    return None if value == BY_NAME[name].default else UNSUPPORTED[name]
