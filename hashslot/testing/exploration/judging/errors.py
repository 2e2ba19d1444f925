"""Decides whether the exception that has ended a run is the injected error, or a finding. No I/O.

Libraries wrap a client's error in their own, and task groups collect several. So an exception is split into chains: one for
each member of a group, with its causes. A fault explains the exception if it explains every chain.
"""

import asyncio
from collections.abc import Collection, Iterator
from subprocess import CalledProcessError

from hashslot.testing.exploration.faults import Fault

ErrorTypes = tuple[type[BaseException], ...]

_CLIENT_PACKAGES = frozenset(("redis", "valkey", "coredis", "aioredis", "glide", "glide_shared", "glide_sync"))
_CLIENT_ERRORS = frozenset((
    "ConnectionError", "TimeoutError", "ClosingError", "ClusterDownError", "ClusterError", "SlotNotCoveredError",
    "RedisClusterUnreachableError", "PrimaryNotFoundError",
))  # fmt: skip
_STREAM_ERRORS = frozenset((
    "BrokenResourceError", "EndOfStream", "IncompleteReadError", "SSLEOFError",
    "RemoteProtocolError", "ServerDisconnectedError", "WSMessageTypeError",
    "ConnectionClosedError", "ConnectionClosedOK", "WebSocketConnectionClosedException", "WebSocketDisconnect",
))  # fmt: skip
"""The exceptions of anyio, trio, asyncio, ssl, httpx, aiohttp and the WebSocket libraries for a closed connection."""
_MISTAKES = (ArithmeticError, AttributeError, LookupError, NameError, TypeError, ValueError)
"""Python raises these for a mistake in an error handler, whose context is then the handled error."""
_UNAVAILABLE_FAULTS = frozenset((Fault.DOWNTIME, Fault.OUTAGE))


def list_chains(error: BaseException, outer: tuple[BaseException, ...] = ()) -> Iterator[tuple[BaseException, ...]]:
    """Yield each path from `error` through causes, contexts and members of groups, outermost first."""
    inner = error.exceptions if isinstance(error, BaseExceptionGroup) else [error.__cause__ or error.__context__]
    chain = (*outer, error)
    unseen = [cause for cause in inner if cause is not None and not any(cause is seen for seen in chain)]
    if not unseen:
        yield chain
    for cause in unseen:
        yield from list_chains(cause, chain)


def list_causes(chain: tuple[BaseException, ...]) -> list[BaseException]:
    """Return the exceptions in `chain` that may be the reason for the failure, starting with the one to report.

    If the chain has a failed assertion or a hang, only that is returned, even if the cleanup then ran into the fault.
    """
    for error in chain:
        is_unwinding = isinstance(error, Exception | BaseExceptionGroup | GeneratorExit | asyncio.CancelledError)
        is_error_exit = isinstance(error, SystemExit) and bool(error.code)
        if isinstance(error, AssertionError) or not (is_unwinding or is_error_exit or type(error).__module__ == "trio"):
            return [error]
    causes = []
    for error in chain:
        if not isinstance(error, BaseExceptionGroup):
            causes.append(error)
        if _is_mistake(error):
            break
    return causes or [chain[0]]


def _is_mistake(error: BaseException) -> bool:
    """Return whether `error` is one that Python raises for a mistake in the code, and not a wrapper for another error."""
    return isinstance(error, _MISTAKES) and type(error).__module__ == "builtins" and error.__cause__ is None


def is_handler_crash(error: BaseException) -> bool:
    """Return whether `error` is a mistake that has happened while a connection error or a timeout was being handled."""
    handled = tuple(type(each) for chain in list_chains(error) for each in chain[1:])
    return _is_mistake(error) and is_explained(handled, [Fault.CLOSED])


def is_explained(causes: ErrorTypes, faults: Collection[Fault], allow: ErrorTypes = ()) -> bool:
    """Return whether any exception type in `causes` is expected after the injected `faults`.

    A type is expected if clients raise it after one of the faults, or if it is in `allow`. Without faults, none is.
    """
    return any(
        issubclass(kind, Exception) and (issubclass(kind, allow) or _is_injected(kind, fault))
        for kind in causes
        for fault in faults
    )


def _is_injected(kind: type[Exception], fault: Fault) -> bool:
    """Return whether the exception type `kind` is one that a client is expected to raise after the injected `fault`."""
    names = {base.__name__ for base in kind.__mro__ if base.__module__.partition(".")[0] in _CLIENT_PACKAGES}
    if names:  # An exhausted pool is a leak.
        is_refused = fault is Fault.OOM and "OutOfMemoryError" in names
        return is_refused or (not names.isdisjoint(_CLIENT_ERRORS) and "MaxConnectionsError" not in names)
    if issubclass(kind, TimeoutError):  # After any other fault, the code has waited for something that never happens.
        return fault is Fault.LATE_REPLY or fault in _UNAVAILABLE_FAULTS
    if issubclass(kind, CalledProcessError):
        return fault in _UNAVAILABLE_FAULTS
    return kind is OSError or issubclass(kind, ConnectionError) or kind.__name__ in _STREAM_ERRORS
