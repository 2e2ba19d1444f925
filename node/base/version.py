"""The version numbers that a node reports, and the Redis versions that it can emulate."""

from __future__ import annotations

import re
from functools import cache

HASHSLOT_VERSION = "0.4.0"
"""The only statement of the version. The packages and the image's tag take it from this line."""

REDIS_VERSION = "7.4.0"
"""The Redis version whose commands are fully implemented, with all their options (INFO redis_version by default)."""

REPLICA_VERSION = "9.1.0"
"""The Valkey version whose data our replicas can load, sent as `REPLCONF version`.

Valkey 9 cannot send hashes with field TTLs to a replica that reports a lower version, so its full sync would fail.
Redis ignores this value.
"""

Version = tuple[int, int]
"""The major and minor number of a Redis version. Patch releases are not told apart."""

REDIS_7: Version = (7, 0)
"""The version that gave subcommands their own metadata, and reworded the errors of command lookup."""
MODULES_SINCE = "8.0.0"
"""The first Redis version that includes JSON, vector sets and the probabilistic types."""
NOT_IN_REDIS = "never"
"""In place of a version number, marks what only Valkey or hashslot has."""

EMULATED_RELEASES = {
    "6.2": "6.2.6", "7.0": "7.0.15", "7.2": "7.2.11", "7.4": "7.4.7",
    "8.0": "8.0.0", "8.2": "8.2.0", "8.4": "8.4.0", "8.6": "8.6.2", "8.8": "8.8.0",
}  # fmt: skip
"""The values of `redis-version`, oldest first, each with the release that it reports unless it names a patch release."""

_VERSION_SPELLING = re.compile(r"v?([0-9]{1,3})(?:\.([0-9]{1,3}))?(?:\.(?:x|([0-9]{1,2})))?", re.IGNORECASE)


def choose_release(text: str) -> str | None:
    """Return the release that `text`, such as "7.2" or "7.2.4", names. Return None if it cannot be emulated.

    A major version alone means its newest minor version, as in the tags of Redis's container image.
    """
    match = _VERSION_SPELLING.fullmatch(text.strip())
    if match is None:
        return None
    major, minor, patch = match.groups()
    prefix = f"{major}.{minor}." if minor else f"{major}."
    release = next((release for release in reversed(EMULATED_RELEASES.values()) if release.startswith(prefix)), None)
    return f"{prefix}{int(patch)}" if release and patch else release


@cache
def parse_version(release: str) -> Version:
    """Return the major and minor number of `release`, such as "7.2.4"."""
    major, minor = release.split(".")[:2]
    return int(major), int(minor)


def is_later(since: str, version: Version | None) -> bool:
    """Return whether the emulated `version` lacks what the release `since` has added. None, no emulation, lacks nothing."""
    return version is not None and (since == NOT_IN_REDIS or parse_version(since) > version)
