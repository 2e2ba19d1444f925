"""The version numbers that a node reports, and the Redis and Valkey versions that it can emulate."""

import re
from functools import cache
from typing import NamedTuple

HASHSLOT_VERSION = "0.9.0"
"""The only statement of the version. The packages and the image's tag take it from this line."""

REDIS_VERSION = "7.4.0"
"""The Redis version whose commands are fully implemented, with all their options (INFO redis_version by default)."""

REPLICA_VERSION = "9.1.0"
"""The Valkey version whose data our replicas can load, sent as `REPLCONF version`.

Valkey 9 cannot send hashes with field TTLs to a replica that reports a lower version, so its full sync would fail.
Redis ignores this value.
"""

VersionNumber = tuple[int, int]
"""A major and a minor number. Patch releases are not told apart."""


class Version(NamedTuple):
    """An emulated server. Valkey has all of the `redis` version that it was forked from, and its own additions."""

    redis: VersionNumber
    valkey: VersionNumber | None = None
    added_commands: frozenset[bytes] = frozenset()
    """The commands that a managed service has beyond those of that server, in lower case."""


class Releases(NamedTuple):
    """The first release of each server that has a feature. `valkey` is empty unless Valkey has added it after the fork."""

    redis: str
    valkey: str = ""


Since = str | Releases
"""When a feature was added. A string is short for `Releases(redis=...)`."""

VALKEY_FORK_RELEASE = "7.2.4"
"""The Redis release that Valkey was forked from, and which every Valkey reports as `redis_version`."""
REDIS_7: VersionNumber = (7, 0)
"""The version that gave subcommands their own metadata, and reworded the errors of command lookup."""
MODULES_SINCE = "8.0.0"
"""The first Redis version that includes JSON, vector sets and the probabilistic types."""
NOT_IN_REDIS = "never"
"""In place of a version number, marks what only Valkey or hashslot has."""

EMULATED_RELEASES = {
    "6.2": "6.2.6", "7.0": "7.0.15", "7.1": "7.1.0", "7.2": "7.2.11", "7.4": "7.4.7",
    "8.0": "8.0.0", "8.2": "8.2.0", "8.4": "8.4.0", "8.6": "8.6.2", "8.8": "8.8.0",
}  # fmt: skip
"""The values of `redis-version`, oldest first, each with the release that it reports unless it names a patch release.

7.1 exists only at AWS, and has the commands of 7.0.
"""
EMULATED_VALKEY_RELEASES = {
    "7.2": "7.2.6", "7.3": "7.3.0", "8.0": "8.0.1", "8.1": "8.1.0", "8.2": "8.2.0", "9.0": "9.0.3", "9.1": "9.1.0",
}  # fmt: skip
"""The same for `valkey-version`. 7.3 and 8.2 exist only at AWS, and have the commands of 7.2 and 8.1."""
_NEWEST_VALKEY_MINORS = {"7": "2", "8": "1"}
"""A major version alone never means one of AWS's."""

_VERSION_SPELLING = re.compile(r"v?([0-9]{1,3})(?:\.([0-9]{1,3}))?(?:\.(?:x|([0-9]{1,2})))?", re.IGNORECASE)


def choose_release(text: str, releases: dict[str, str] = EMULATED_RELEASES) -> str | None:
    """Return the release that `text`, such as "7.2" or "7.2.4", names. Return None if `releases` lacks its version.

    A major version alone means its newest minor version, as in the tags of Redis's container image.
    """
    match = _VERSION_SPELLING.fullmatch(text.strip())
    if match is None:
        return None
    major, minor, patch = match.groups()
    if not minor and releases is EMULATED_VALKEY_RELEASES:
        minor = _NEWEST_VALKEY_MINORS.get(major)
    prefix = f"{major}.{minor}." if minor else f"{major}."
    release = next((release for release in reversed(releases.values()) if release.startswith(prefix)), None)
    return f"{prefix}{int(patch)}" if release and patch else release


@cache
def parse_version(release: str) -> VersionNumber:
    """Return the major and minor number of `release`, such as "7.2.4"."""
    major, minor = release.split(".")[:2]
    return int(major), int(minor)


def choose_version(redis_release: str, valkey_release: str) -> Version | None:
    """Return the server to emulate for these values of `redis-version` and `valkey-version`, or None if both are empty."""
    if valkey_release:
        return Version(parse_version(VALKEY_FORK_RELEASE), parse_version(valkey_release))
    return Version(parse_version(redis_release)) if redis_release else None


def only_in_valkey(release: str) -> Releases:
    """Return the version requirement (`since`) for a feature that Valkey added in `release`, and that Redis lacks."""
    return Releases(NOT_IN_REDIS, release)


@cache
def expand_since(since: Since) -> Releases:
    """Convert `since` to a `Releases` object. A plain string is the Redis release that introduced a feature."""
    return Releases(since) if isinstance(since, str) else since


def is_later(since: Since, version: Version | None) -> bool:
    """Return whether a feature introduced in the release `since` is too new for the emulated server `version`.

    Always False if `version` is None, which means that no version is emulated.
    """
    if version is None:
        return False
    first = expand_since(since)
    if version.valkey and first.valkey:
        return parse_version(first.valkey) > version.valkey
    return first.redis == NOT_IN_REDIS or parse_version(first.redis) > version.redis


def is_valkey_since(release: str, version: Version | None) -> bool:
    """Return whether the emulated `version` is Valkey's `release` or a later one."""
    return version is not None and not is_later(only_in_valkey(release), version)
