"""Makes every client of redis-py and valkey-py retry at least once, for the option `retry`. Patches their classes.

The libraries' own retry loops do the work, so a transaction under WATCH, for example, behaves as it does in production.
Their settings are replaced where they are read, which includes existing clients and leaves no client changed.
"""

import copy
import inspect
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from importlib import import_module
from typing import Any

from hashslot.testing.client_timers import PatchedView
from hashslot.testing.exploration.clients.client_patches import Method, list_classes, wrap_methods
from hashslot.testing.exploration.clients.client_settings import get_cluster
from hashslot.testing.private_interfaces import require_attributes

_ERROR_HANDLERS = ("_disconnect_raise", "_disconnect_raise_connect", "_disconnect_raise_reset", "_disconnect_reset_raise")
"""In valkey-py, and in redis-py before 6.0, these end the retries unless the connection's `retry_on_error` has the error."""
_CLUSTER_ATTEMPTS = "cluster_error_retry_attempts"


def check_retry_policies() -> None:
    """Check that `force_retries` can change the installed libraries' policies. Raises: RuntimeError if it cannot."""
    if not any(owner.__module__ == "redis.retry" for owner in list_classes("retry")):
        raise RuntimeError("The option `retry` needs redis-py 4 or later. Upgrade redis-py, or remove the option.")
    for owner in list_classes("retry", "asyncio.retry"):
        if owner.__name__ == "Retry":
            library = owner.__module__.partition(".")[0]
            policy = owner(import_module(f"{library}.backoff").NoBackoff(), 0)
            require_attributes(policy, "_retries", "_supported_errors", library=library, feature="The option `retry`")


@contextmanager
def force_retries() -> Iterator[None]:
    """Make clients repeat a command after a connection error or a timeout, inside the context."""
    policies, clusters = list_classes("retry", "asyncio.retry"), list_classes("cluster", "asyncio.cluster")
    with ExitStack() as patches:
        for name in ("call_with_retry", "get_retries"):
            patches.enter_context(wrap_methods(policies, name, partial(_wrap_policy_method, _allow_retry)))
        for name in _ERROR_HANDLERS:
            patches.enter_context(wrap_methods(list_classes("client", "asyncio.client"), name, _wrap_error_handler))
        for name in ("execute_command", "execute"):
            patches.enter_context(wrap_methods(clusters, name, partial(_wrap_cluster_method, patches)))
        yield


@contextmanager
def limit_retries(is_futile: Callable[[], bool]) -> Iterator[None]:
    """Make clients give up after one retry while `is_futile()`, inside the context. One without a limit keeps trying."""

    def limit(owner: type, policy: Any) -> Any:
        """Return `policy`, or a copy with fewer retries."""
        if is_futile() and hasattr(policy, "_retries"):  # Without the limit, the run only takes longer.
            policy = copy.copy(policy)
            policy._retries = min(policy._retries, 1)
        return policy

    policies = list_classes("retry", "asyncio.retry")
    wrap = partial(_wrap_policy_method, limit)
    with wrap_methods(policies, "call_with_retry", wrap), wrap_methods(policies, "get_retries", wrap):
        yield


def _list_retried_errors(owner: type) -> tuple[type[Exception], ...]:
    """Return the connection error and the timeout error of the library that defines `owner`."""
    library = import_module(owner.__module__.partition(".")[0])
    return library.ConnectionError, library.TimeoutError


def _allow_retry(owner: type, policy: Any) -> Any:
    """Return a copy of `policy`, an instance of `owner`, that retries connection errors and timeouts at least once."""
    retrying = copy.copy(policy)
    retrying._retries = policy._retries or 1
    retrying._supported_errors = (*policy._supported_errors, *_list_retried_errors(owner))
    return retrying


def _wrap_policy_method(adjust: Callable[[type, Any], Any], owner: type, original: Method) -> Method:
    """Wrap `original`, a method of a client's `Retry` class, so that it runs on the policy that `adjust` returns."""

    def call(policy: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Call the original method."""
        return original(adjust(owner, policy), *args, **kwargs)

    async def call_async(policy: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Await the original method. redis-py 8.2 warns about an asyncio policy whose method is a plain function."""
        return await original(adjust(owner, policy), *args, **kwargs)

    return call_async if inspect.iscoroutinefunction(original) else call


def _wrap_error_handler(owner: type, original: Method) -> Method:
    """Wrap `original`, an error handler of the client class `owner`, so that connection errors and timeouts are retried."""
    errors = _list_retried_errors(owner)
    connection_error, timeout_error = errors

    def handle(client: object, connection: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Call the client's original error handler with a proxy for `connection` on which retries are enabled."""
        listed = [*(getattr(connection, "retry_on_error", None) or ()), *errors]
        # The handlers of pipelines in redis-py 4 and 5.0 allow a retry only after a timeout.
        args = tuple(timeout_error(*each.args) if isinstance(each, connection_error) else each for each in args)
        return original(client, PatchedView(connection, retry_on_error=listed, retry_on_timeout=True), *args, **kwargs)

    return handle


def _wrap_cluster_method(patches: ExitStack, owner: type, original: Method) -> Method:
    """Wrap `original`, a method with which a cluster client sends commands, so that it retries at least once.

    Closing `patches` restores each client's own number of attempts.
    """

    def call(client: object, /, *args: Any, **kwargs: Any) -> Any:
        """Raise the number of attempts of a cluster client that has no `Retry` object for them, and call the method."""
        cluster = get_cluster(client)
        needed = 1 if cluster is client else 2  # An asyncio pipeline counts its first attempt too.
        attempts = getattr(cluster, _CLUSTER_ATTEMPTS, None)
        if isinstance(attempts, int) and attempts < needed:
            patches.callback(setattr, cluster, _CLUSTER_ATTEMPTS, attempts)
            setattr(cluster, _CLUSTER_ATTEMPTS, needed)
        return original(client, *args, **kwargs)

    return call
