"""The login of the program that launched a node, which must work whatever users the node's configuration defines.

The launcher writes a random secret to a file that only its owner can read, and names it in `launcher-secret-file`. A client
that sends `AUTH hashslot-control SECRET` is no ACL user: it may run every command under its original name, and injected
faults do not affect it. Performs I/O: reads that file.
"""

import hmac
from pathlib import Path

CONTROL_USER = "hashslot-control"
"""The user name for the secret. It is also the CLIENT SETNAME of the launcher's connections."""


def is_launcher_login(secret_file: str, name: bytes, password: bytes) -> bool:
    """Return whether `name` and `password` are the launcher's. They never are if `secret_file` is "" or unreadable."""
    if not secret_file or name != CONTROL_USER.encode():
        return False
    try:
        secret = Path(secret_file).read_bytes()
    except OSError:
        return False
    return bool(secret) and hmac.compare_digest(secret, password)
