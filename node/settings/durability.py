"""The definition of durable storage, for nodes, launchers and health checks. No I/O.

With it, a synchronous node knows after any restart that its files have all acknowledged writes. Such a node ignores
`no-appendfsync-on-rewrite`, so that setting does not count.
"""

from collections.abc import Mapping

DURABLE_STORAGE = {"appendonly": "yes", "appendfsync": "always"}
"""The settings with which a synchronous node restarts unaided, also after a power loss."""


def list_weaker_storage(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the part of `DURABLE_STORAGE` from which `settings` are known to differ."""
    return {name: value for name, value in DURABLE_STORAGE.items() if settings.get(name, value) != value}
