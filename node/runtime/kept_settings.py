"""Keep what CONFIG SET has changed about eviction over a restart (`keep-changes`). Performs I/O: one file.

A node that starts with the limit that its operator has since raised evicts the keys that it has just loaded. Redis leaves
that to CONFIG REWRITE, but the nodes of `hashslot up` and of our containers have no file to rewrite.

A change is stored with the configured value that it has replaced. It lapses once the node is started with another one.
"""

from pathlib import Path

import msgspec

from hashslot.node.base.files import write_atomically
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.settings.config import Config

FILE_NAME = "kept-settings.json"
_NAMES = ("maxmemory", "maxmemory-policy", "replica-ignore-maxmemory")


class _Change(msgspec.Struct):
    """The value that a setting had at the start, and the one that CONFIG SET has given it."""

    configured: str
    value: str


def keep_memory_settings(config: Config) -> None:
    """Apply the stored changes to `config`, and store those that CONFIG SET makes from now on.

    Raises: OSError if the file cannot be read; ValueError if it is damaged.
    """
    path = Path(config.dir, FILE_NAME)
    configured = {name: config.format_value(name) for name in _NAMES}

    def store_changes() -> None:
        """Write the settings that differ from the configured ones. A full disk does not prevent a change."""
        values = {name: config.format_value(name) for name in _NAMES}
        changes = {name: _Change(configured[name], value) for name, value in values.items() if value != configured[name]}
        try:
            write_atomically(path, msgspec.json.encode(changes))
        except OSError as error:
            log.warning("Cannot write %s, so a restart may undo CONFIG SET: %s", path, error.strerror)

    config.after_change(_NAMES, store_changes)
    if not path.exists():
        return
    for name, change in msgspec.json.decode(path.read_bytes(), type=dict[str, _Change]).items():
        if change.configured == configured.get(name):
            config.load(name, [change.value])
            log.log(NOTICE, "%s is %s, as CONFIG SET has left it, instead of %s", name, change.value, change.configured)
    store_changes()
