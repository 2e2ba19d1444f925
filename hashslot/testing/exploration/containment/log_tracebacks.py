"""Makes structlog print plain tracebacks, as it does where rich is not installed. Patches its formatter.

hashslot installs rich. structlog then takes seconds to log an injected error, which wastes a budget and looks like a hang.
"""

from contextlib import AbstractContextManager, nullcontext

from hashslot.testing.exploration.clients.client_patches import find_imported_module, wrap_methods


def log_plain_tracebacks() -> AbstractContextManager[None]:
    """Return a context in which structlog, if the application has imported it, does not use rich."""
    module = find_imported_module("structlog.dev")
    if module is None or not hasattr(module, "RichTracebackFormatter"):
        return nullcontext()

    def write_traceback(formatter: object, /, *args: object, **kwargs: object) -> None:
        """Write a traceback as Python does."""
        module.plain_traceback(*args, **kwargs)

    return wrap_methods([module.RichTracebackFormatter], "__call__", lambda owner, original: write_traceback)
