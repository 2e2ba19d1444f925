"""Messages for errors that come from the node's surroundings: the operating system, or an incomplete installation."""

import errno

ADDRESS_IN_USE = "Address already in use"
"""The text for a port that is taken. A launcher looks for it in a node's log, so it is the same on every system."""

_PACKAGES_BY_MODULE = {
    "Stemmer": "pystemmer",
    "cryptography": "cryptography",
    "prompt_toolkit": "prompt-toolkit",
    **{name: name for name in ("click", "greenlet", "hiredis", "lupa", "msgspec", "orjson", "redis", "rich", "xxhash")},
}
"""The dependencies that have no fallback, by the name under which they are imported."""


def describe_listen_error(error: OSError) -> str:
    """Return why a socket could not be bound or listen. musl and Windows have their own words for `ADDRESS_IN_USE`."""
    if error.errno == errno.EADDRINUSE:
        return ADDRESS_IN_USE
    return (error.strerror or str(error)).partition(" (while attempting")[0]  # `socket.create_server` repeats the address.


def describe_missing_package(error: BaseException) -> str | None:
    """Return a message that names the package whose absence has caused `error`, or None if it has another cause."""
    if not isinstance(error, ModuleNotFoundError) or error.name not in _PACKAGES_BY_MODULE:
        return None
    package = _PACKAGES_BY_MODULE[error.name]
    return f"this command needs the Python package {package}: run pip install {package}"
