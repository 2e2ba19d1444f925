"""The manifest of a backup, which names its files and makes it complete. No I/O."""

import json
import re

import msgspec
from msgspec import Struct

from hashslot.cluster.slots import expand_ranges
from hashslot.gossip.messages import SLOT_COUNT

MANIFEST_NAME = "manifest.json"
FORMAT_NAME = "hashslot-backup"
FORMAT_VERSION = 1
"""It rises only if an older reader would restore the wrong data. Readers ignore fields that they do not know."""

_FILE_NAME = re.compile(r"\w[\w.-]*", re.ASCII)


class ShardBackup(Struct, frozen=True, kw_only=True):
    """The snapshot of one primary. `keys` counts the keys of its `slots`, by database."""

    file: str
    size: int
    sha256: str
    slots: list[tuple[int, int]]
    keys: dict[int, int]
    address: str
    server: str
    snapshot_time: str
    replication_id: str
    replication_offset: int


class BackupManifest(Struct, frozen=True, kw_only=True):
    """The contents of `MANIFEST_NAME`. A standalone server is one shard with all slots."""

    format: str = FORMAT_NAME
    version: int = FORMAT_VERSION
    cluster: bool
    shards: list[ShardBackup]


def encode_manifest(manifest: BackupManifest) -> bytes:
    """Return `manifest` as indented JSON."""
    return msgspec.json.format(msgspec.json.encode(manifest)) + b"\n"


def decode_manifest(data: bytes) -> BackupManifest:
    """Parse and check a manifest. Raises: ValueError, with the reason, if it is damaged or of another version."""
    try:
        document = json.loads(data)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"it is not valid JSON ({error})") from None
    if not isinstance(document, dict) or document.get("format") != FORMAT_NAME:
        raise ValueError("it is not the manifest of a hashslot backup")
    if document.get("version") != FORMAT_VERSION:
        raise ValueError(f"its format has version {document.get('version')}, which needs a newer hashslot")
    try:
        manifest = msgspec.convert(document, BackupManifest, str_keys=True)
    except msgspec.ValidationError as error:
        raise ValueError(str(error)) from None
    ranges = [each for shard in manifest.shards for each in shard.slots]
    are_in_range = all(0 <= first <= last < SLOT_COUNT for first, last in ranges)
    if not are_in_range or sorted(expand_ranges(ranges)) != list(range(SLOT_COUNT)):
        raise ValueError("its shards do not have each slot exactly once")
    for shard in manifest.shards:
        if not _FILE_NAME.fullmatch(shard.file):
            raise ValueError(f"{shard.file!r} is not the name of a file in its directory")
    return manifest
