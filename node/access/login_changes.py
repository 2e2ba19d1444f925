"""The file in which a node keeps what commands have changed about its logins. Performs I/O: that file.

`node/runtime/kept_logins.py` applies and updates it, and the tools of a local cluster read it.
"""

from collections.abc import Mapping
from pathlib import Path

import msgspec

from hashslot.node.base.files import write_atomically
from hashslot.node.settings.decisions import Decision, ValueSource, merge
from hashslot.node.settings.setting_types import to_bytes, to_text

FILE_NAME = "kept-logins.json"
USER_PREFIX = "user "
"""Begins the name of a user's entry. The other entries are `SETTINGS`."""
SETTINGS = ("requirepass", "masteruser", "masterauth")
MAX_UNDONE_CHANGES = 1000
"""How many entries stay although they are back at the configured value. They overrule a node that has missed that."""

LoginChanges = dict[str, Decision[bytes]]
"""The value of a setting or the rules of a user, by the name of the entry. A missing user has no rules."""


def encode_changes(changes: LoginChanges) -> bytes:
    """Return `changes` in the format of the file."""
    return msgspec.json.encode([(to_bytes(name), change) for name, change in sorted(changes.items())])


def decode_changes(data: bytes) -> LoginChanges:
    """Return the changes that `encode_changes` has encoded as `data`. Raises: ValueError if that is damaged."""
    return {to_text(name): change for name, change in msgspec.json.decode(data, type=list[tuple[bytes, Decision[bytes]]])}


def read_changes(directory: Path) -> LoginChanges:
    """Return the changes that the node in `directory` has kept. Raises: OSError, or ValueError if the file is damaged."""
    path = directory / FILE_NAME
    return decode_changes(path.read_bytes()) if path.exists() else {}


def write_changes(directory: Path, changes: LoginChanges) -> None:
    """Replace the changes that the node in `directory` has kept. Raises: OSError."""
    undone = [name for name, change in changes.items() if change.source is ValueSource.CONFIGURED]
    dropped = set(sorted(undone, key=lambda name: changes[name].changed_ms)[:-MAX_UNDONE_CHANGES])
    kept = {name: change for name, change in changes.items() if name not in dropped}
    write_atomically(directory / FILE_NAME, encode_changes(kept), 0o600)


def select_lasting(changes: LoginChanges, configured: Mapping[str, bytes]) -> LoginChanges:
    """Return the `changes` that last on a node whose entries have the `configured` values."""
    decisions = merge(changes, {name: configured.get(name, b"") for name in changes})
    return {name: change for name, change in changes.items() if decisions[name] is change}
