"""The released versions, and where the files that each of them wrote are kept."""

from pathlib import Path

COMMITS = {
    "0.1.0": "7e64a04",
    "0.2.0.dev1": "988fe00",
    "0.2.0.dev2": "bfa17184",
    "0.2.0": "3203ee8d",
    "0.3.0": "a8091a72",
    "0.4.0": "12f997a7",
    "0.5.0": "e76d159a",
    "0.6.0": "d3a90f9b",
    "0.7.0": "76781024",
    "0.8.0": "22374701",
    "0.9.0": "v0.9.0",
}
"""The commit or tag of each version, oldest first. The two development versions report themselves as 0.1.0."""


def get_directory(version: str) -> Path:
    """Return the directory with the files that `version` wrote."""
    return Path(__file__).with_name(f"of_{version.replace('.', '_')}")
