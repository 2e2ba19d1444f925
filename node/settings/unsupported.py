"""Reject configurations that rely on features that hashslot lacks, both at startup and in CONFIG SET.

This covers the settings in `descriptions.UNSUPPORTED` and the `loadmodule` directive. It also covers settings of synchronous
replication where they would promise copies that nothing keeps.
"""

from collections.abc import Sequence
from functools import partial

from hashslot.node.settings.config import BY_NAME, Config
from hashslot.node.settings.descriptions import NO_EFFECT, UNSUPPORTED
from hashslot.node.settings.module_arguments import find_built_in_module, translate_arguments

_SYNC_SETTINGS = ("sync-eligible", "target-sync-replicas", "min-sync-replicas")


def watch_unsupported_settings(config: Config) -> None:
    """Register listeners that make CONFIG SET reject unsupported settings and log those that have no effect."""
    for name in UNSUPPORTED:
        config.on_change(name, partial(_check_unsupported_value, name))
    for name in NO_EFFECT:
        config.on_change(name, partial(_log_no_effect, name))
    for name in _SYNC_SETTINGS:
        config.on_change(name, lambda _: _check_sync_settings(config))


def _log_no_effect(name: str, _value: object) -> None:
    """Log that CONFIG SET has changed the setting `name`, which has no effect, and why."""
    from hashslot.node.base.logs import NOTICE, log  # Opening the ports should not wait for `logging`.

    log.log(NOTICE, "CONFIG SET %s has no effect here: %s", name, NO_EFFECT[name])


def check_line_supported(config: Config, tokens: Sequence[str]) -> str | None:
    """Return why the configuration line split into `tokens` prevents startup, or None if it does not.

    A setting is judged by its final value in `config`, since a later line may override this one.
    """
    name, *args = tokens
    name = name.lower()
    if name == "loadmodule":
        return _check_module(config, args[0], args[1:])
    setting = BY_NAME.get(name)
    if setting is not None and name in _SYNC_SETTINGS and config.get(name) != setting.default:
        return _check_sync_settings(config)
    return (
        None
        if setting is None or setting.name not in UNSUPPORTED
        else _check_unsupported_value(setting.name, config.get(setting.name))
    )


def _check_module(config: Config, path: str, args: Sequence[str]) -> str | None:
    """Return an error message if the module at `path` is not built in, or one of its `args` is unsupported, else None."""
    module = find_built_in_module(path)
    if module is None:
        return (
            "Loadable modules are not supported; JSON, search, time series and the probabilistic types are built in. "
            "Remove this line."
        )
    for setting, _ in translate_arguments(module, args):
        if setting is not None and (reason := check_line_supported(config, [setting.name])):
            return f"{setting.name}: {reason}"
    return None


def _check_sync_settings(config: Config) -> str | None:
    """Return an error message if `config` asks for synchronous copies that this node would not keep, else None."""
    if not config.cluster_enabled and (config.sync_eligible or config.min_sync_replicas):
        return "Synchronous replication needs cluster-enabled yes. Outside a cluster, use WAIT or min-replicas-to-write."
    if config.min_sync_replicas and not (config.sync_eligible and config.target_sync_replicas):
        return "min-sync-replicas must be 0 while sync-eligible is no or target-sync-replicas is 0."
    return None


def _check_unsupported_value(name: str, value: object) -> str | None:
    """Return an error message if `name`, a setting that hashslot does not support, has a non-default `value`, else None."""
    return None if value == BY_NAME[name].default else UNSUPPORTED[name]
