"""Keep what CONFIG SET has changed about eviction over a restart (`keep-changes`). Performs I/O: one file.

A node that starts with the limit that its operator has since raised evicts the keys that it has just loaded.
`node/settings/decisions.py` decides how long a change lasts.
"""

from pathlib import Path

import msgspec

from hashslot.node.base.files import write_atomically
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.settings.config import Config
from hashslot.node.settings.decisions import Decision, ValueSource, merge

FILE_NAME = "kept-settings.json"
_NAMES = ("maxmemory", "maxmemory-policy", "replica-ignore-maxmemory")


def keep_memory_settings(config: Config) -> None:
    """Apply the stored changes to `config`, and store those that CONFIG SET makes from now on.

    Raises: OSError if the file cannot be read; ValueError if it is damaged.
    """
    path = Path(config.dir, FILE_NAME)
    configured = {name: config.format_value(name) for name in _NAMES}

    def store_changes() -> None:
        """Write the settings that differ from the configured ones. A full disk does not prevent a change."""
        decisions = {name: Decision(configured[name], config.format_value(name)) for name in _NAMES}
        changes = {name: each for name, each in decisions.items() if each.source is ValueSource.CHANGED}
        try:
            write_atomically(path, msgspec.json.encode(changes))
        except OSError as error:
            log.warning("Cannot write %s, so a restart may undo CONFIG SET: %s", path, error.strerror)

    config.after_change(_NAMES, store_changes)
    if not path.exists():
        return
    decisions = merge(msgspec.json.decode(path.read_bytes(), type=dict[str, Decision[str]]), configured)
    for name in _NAMES:
        if (kept := decisions[name]).source is ValueSource.CHANGED:
            config.load(name, [kept.value])
            log.log(NOTICE, "%s is %s, as CONFIG SET has left it, instead of %s", name, kept.value, kept.configured)
    store_changes()
