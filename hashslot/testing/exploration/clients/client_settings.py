"""Reads the timeout and the number of retries from a client of redis-py or valkey-py. No I/O.

They come from the client that receives a command, and not from the connection that sends next: pipelines and tasks send
their commands later, and in another order. A test may have replaced any attribute, so an unexpected value means "unknown".
"""

import functools
import inspect
import sys
from collections.abc import Mapping
from contextlib import suppress
from importlib import import_module
from math import inf
from typing import Any

_UNEXPECTED = (AttributeError, LookupError, TypeError)


def read_timeout_s(client: Any, module: str) -> float | None:
    """Return the timeout of `client`, whose library class is in `module`: infinite if it has none, and None if unknown.

    For asyncio, no timeout counts as unknown, because the caller can impose one with `asyncio.timeout`.
    """
    with suppress(*_UNEXPECTED):
        if module.endswith(".cluster"):
            options = get_cluster(client).nodes_manager.connection_kwargs
            connection_class = import_module(module.removesuffix("cluster") + "connection").Connection
        else:
            options, connection_class = client.connection_pool.connection_kwargs, client.connection_pool.connection_class
        timeout_s = options["socket_timeout"] if "socket_timeout" in options else _find_default_timeout(connection_class)
        if timeout_s is None:
            return None if ".asyncio." in module else inf
        if isinstance(timeout_s, int | float):
            return timeout_s or inf
    return None


def read_retries(client: Any, module: str, command_options: Mapping[str, object]) -> int | None:
    """Return how often `client`, whose library class is in `module`, repeats a command after a connection error.

    Returns: `sys.maxsize` if there is no limit, and None if the number is unknown.
    """
    with suppress(*_UNEXPECTED):
        if module.endswith(".cluster"):
            retries = _read_cluster_retries(client, command_options)
        else:
            retries = _read_standalone_retries(client, import_module(module.partition(".")[0]).ConnectionError)
        if isinstance(retries, int):
            return retries if retries >= 0 else sys.maxsize
    return None


def _read_standalone_retries(client: Any, error: type[Exception]) -> object:
    """Return how often a standalone `client` repeats a command after `error`."""
    if getattr(client, "watching", False):
        return None  # The error becomes a WatchError, after which `transaction()` or the application may start again.
    options = client.connection_pool.connection_kwargs
    if not isinstance(options, dict):
        return None
    retry, listed = options.get("retry"), tuple(options.get("retry_on_error") or ())
    if hasattr(client, "_disconnect_raise") and not issubclass(error, listed):
        return 0  # valkey-py, and redis-py before 6.0, repeat a command only after the errors in `retry_on_error`.
    if retry is None:
        return 1 if listed or options.get("retry_on_timeout") else 0
    return retry._retries if issubclass(error, (*retry._supported_errors, *listed)) else 0


def _read_cluster_retries(client: Any, command_options: Mapping[str, object]) -> object:
    """Return how often a cluster `client` repeats a command with `command_options`."""
    if not isinstance(command_options.get("target_nodes") or "", str):
        return None  # The cluster client does not retry on given nodes, but in some versions their connections do.
    cluster = get_cluster(client)
    if hasattr(cluster, "cluster_error_retry_attempts"):  # valkey-py, and redis-py before 6.0.
        return cluster.cluster_error_retry_attempts or None  # With 0, the nodes' connections may still retry.
    return cluster.retry._retries


def get_cluster(client: Any) -> Any:
    """If `client` is an asyncio pipeline, return the cluster client that created it. Otherwise return `client`."""
    return next((getattr(client, name) for name in ("cluster_client", "_client") if hasattr(client, name)), client)


@functools.cache
def _find_default_timeout(connection_class: type) -> object:
    """Return the default `socket_timeout` of `connection_class`. Raises: LookupError if it has no such parameter."""
    for base in connection_class.__mro__:
        if "__init__" in vars(base) and (
            found := inspect.signature(vars(base)["__init__"]).parameters.get("socket_timeout")
        ):
            return found.default
    raise LookupError(connection_class)
