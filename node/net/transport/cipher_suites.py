"""Set the TLS 1.3 cipher suites of an SSL context, for which Python's `ssl` has a method only from version 3.15 on.

On CPython 3.14, OpenSSL's own function is called through ctypes. In that version, the first field of an
`SSLContext` after the object header is its `SSL_CTX *`. Performs I/O: looks the function up in the loaded `_ssl` module.
"""

import _ssl
import ssl
import sys
from collections.abc import Callable


def set_cipher_suites(context: ssl.SSLContext, text: str) -> bool:
    """Make `context` use only the TLS 1.3 suites in `text`, which are separated by colons. Return whether it now does.

    If this Python cannot change the suites, that is still so if `text` lists all that OpenSSL offers, or TLS 1.3 is off.

    Raises: ValueError if OpenSSL rejects `text`.
    """
    if (method := getattr(context, "set_ciphersuites", None)) is not None:
        try:
            method(text)
        except ssl.SSLError:
            raise ValueError(text) from None
        return True
    if (function := _find_openssl_function()) is not None and not function(id(context), text.encode()):
        raise ValueError(text)
    offered = {suite["name"] for suite in context.get_ciphers() if suite["protocol"] == "TLSv1.3"}
    return offered <= set(map(str.strip, text.split(":"))) or context.maximum_version < ssl.TLSVersion.TLSv1_3


def _find_openssl_function() -> Callable[[int, bytes], int] | None:
    """Return `SSL_CTX_set_ciphersuites` as a function of an `SSLContext`'s `id`, or None if it is unavailable.

    It is unavailable on Windows, and if OpenSSL is linked into the interpreter.
    """
    if sys.implementation.name != "cpython" or sys.version_info >= (3, 15):
        return None
    try:
        import ctypes

        function = ctypes.CDLL(_ssl.__file__).SSL_CTX_set_ciphersuites
    except ImportError, AttributeError, OSError:
        return None
    function.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
    return lambda address, text: function(ctypes.c_void_p.from_address(address + object.__basicsize__), text)
