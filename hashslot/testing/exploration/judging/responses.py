"""Observes the results that a test gets from a web application or a child process. Patches HTTP clients, and `os`.

No exception crosses those boundaries. A status of 500 or more, or an exit status above 0, passes an error on instead.
"""

import inspect
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import Any, NamedTuple

from hashslot.testing.exploration.clients.client_patches import Method, find_imported_module, wrap_methods

_FIRST_HTTP_ERROR = 500


class _ResponseHook(NamedTuple):
    """A method after which a response has its status: the `attribute` of the argument at `position`.

    A status from `first_error` on reports an error.
    """

    module: str
    owner: str
    method: str
    attribute: str
    position: int = 0
    first_error: int = _FIRST_HTTP_ERROR


_HOOKS = (
    _ResponseHook("http.client", "HTTPResponse", "begin", "status"),
    _ResponseHook("httpx", "Response", "__init__", "status_code"),
    _ResponseHook("httpx2", "Response", "__init__", "status_code"),
    _ResponseHook("aiohttp", "ClientResponse", "start", "status"),
    _ResponseHook("werkzeug.test", "TestResponse", "__init__", "status_code"),
    _ResponseHook("django.test.client", "ClientMixin", "check_exception", "status_code", position=1),
    _ResponseHook("click.testing", "Result", "__init__", "exit_code", first_error=1),
    _ResponseHook("typer.testing", "Result", "__init__", "exit_code", first_error=1),
    _ResponseHook("asyncio.subprocess", "Process", "wait", "returncode", first_error=1),
    _ResponseHook("aiohttp", "ClientWebSocketResponse", "receive", "close_code", first_error=1001),
    _ResponseHook("websockets.http11", "Response", "__init__", "status_code"),
    _ResponseHook("websocket", "WebSocketBadStatusException", "__init__", "status_code"),
)
"""requests and urllib use `http.client`, Starlette's test client uses httpx, and Flask's uses Werkzeug.

uvloop collects its children without `os.waitpid`, but they have asyncio's `Process` class.
"""

ResponseHandler = Callable[[int], None]
"""Receives the status of a response that reports an error, and 0 for any other response."""


@contextmanager
def observe_responses(on_response: ResponseHandler) -> Iterator[None]:
    """Call `on_response` for each HTTP response and each exit of a child process inside the context.

    Only imported clients are observed. One that a test imports in its body is there from the test's second run on.
    """
    with ExitStack() as patches:
        for hook in _HOOKS:
            if isinstance(owner := getattr(find_imported_module(hook.module), hook.owner, None), type):
                patches.enter_context(wrap_methods([owner], hook.method, partial(_wrap_response, hook, on_response)))
        patches.enter_context(wrap_methods([subprocess.Popen], "poll", partial(_wrap_poll, on_response)))
        patches.enter_context(_wrap_os_function("waitpid", partial(_wrap_waitpid, on_response)))
        patches.enter_context(_wrap_os_function("system", partial(_wrap_system, on_response)))
        if multiprocessing := find_imported_module("multiprocessing"):
            if "forkserver" in multiprocessing.get_all_start_methods():  # Its children's statuses arrive through a pipe.
                from multiprocessing.popen_forkserver import Popen

                patches.enter_context(wrap_methods([Popen], "poll", partial(_wrap_poll, on_response)))
            patches.callback(multiprocessing.active_children)  # Collects the children that a failed test has not joined.
        yield


def _wrap_response(hook: _ResponseHook, on_response: ResponseHandler, owner: type, original: Method) -> Method:
    """Wrap `original`, the method that `hook` names, so that it reports its response."""

    def report(args: tuple[Any, ...]) -> None:
        """Call `on_response` for the response among the method's arguments `args`."""
        status = getattr(args[hook.position], hook.attribute, None) if hook.position < len(args) else None
        if isinstance(status, int):
            on_response(status if status >= hook.first_error else 0)

    def call(*args: Any, **kwargs: Any) -> Any:
        """Call the original method, and then report the response."""
        result = original(*args, **kwargs)
        report(args)
        return result

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        """Await the original method, and then report the response."""
        result = await original(*args, **kwargs)
        report(args)
        return result

    return call_async if inspect.iscoroutinefunction(original) else call


def _wrap_poll(on_response: ResponseHandler, owner: type, original: Method) -> Method:
    """Wrap a `Popen.poll` that does not look up `os.waitpid`, so that it reports a process that has just exited."""

    def poll(process: Any, *args: int) -> Any:
        """Call the original method, and then `on_response` if that has found the exit."""
        was_running = process.returncode is None
        status = original(process, *args)
        if was_running and status is not None:
            on_response(max(status, 0))
        return status

    return poll


def _wrap_waitpid(on_response: ResponseHandler, original: Method) -> Method:
    """Wrap `os.waitpid`, which subprocess and multiprocessing call, so that it reports each child that it collects."""

    def waitpid(pid: int, options: int, /) -> tuple[int, int]:
        """Call the original function, and then `on_response` if a child has exited."""
        child, status = original(pid, options)
        if child:
            with suppress(ValueError):  # The child has only been stopped or continued.
                on_response(max(os.waitstatus_to_exitcode(status), 0))
        return child, status

    return waitpid


def _wrap_system(on_response: ResponseHandler, original: Method) -> Method:
    """Wrap `os.system`, so that it reports the exit status of its command."""

    def system(command: str | bytes) -> Any:
        """Call the original function, and then `on_response`."""
        status = original(command)
        with suppress(ValueError):  # The shell has not started.
            on_response(max(status if os.name == "nt" else os.waitstatus_to_exitcode(status), 0))
        return status

    return system


@contextmanager
def _wrap_os_function(name: str, wrap: Callable[[Method], Method]) -> Iterator[None]:
    """Replace the function `name` of `os` with the result of `wrap`, inside the context. A mock is left alone."""
    original = getattr(os, name)
    wrapper = wrap(original) if inspect.isroutine(original) else original
    setattr(os, name, wrapper)
    try:
        yield
    finally:
        if getattr(os, name) is wrapper:
            setattr(os, name, original)
