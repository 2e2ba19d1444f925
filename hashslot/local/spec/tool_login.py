"""Finds the login with which a tool reaches the nodes of a running local cluster. Performs I/O: files.

The stored password comes first, because members that the user has started know no other. If that may not work, a tool uses
the launcher's secret, which the nodes accept whatever their users (`node/access/launcher_login.py`).
"""

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from hashslot.local.launching.children import SECRET_FILE
from hashslot.local.launching.node_options import may_restrict_default_user, needs_launcher_login
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.access.login_changes import FILE_NAME, USER_PREFIX, read_changes
from hashslot.node.access.user import DEFAULT_USER

if TYPE_CHECKING:
    from hashslot.node.settings.config import Config


def find_tool_login(directory: Path, config: Config | None, *, is_launcher: bool = False) -> tuple[str, str]:
    """Return the user and password for the cluster in `directory`, whose stored options result in `config`, if known.

    "" means the default user, or no password. Only a tool that `is_launcher` evades renamed commands, targets and faults.
    """
    if config is None:
        needs_secret = is_launcher
    else:
        needs_secret = needs_launcher_login(config) if is_launcher else may_restrict_default_user(config)
    if needs_secret or _has_changed_default_user(directory):
        with suppress(OSError):
            return CONTROL_USER, (directory / SECRET_FILE).read_text(encoding="utf-8")
    return "", "" if config is None else config.requirepass


def _has_changed_default_user(directory: Path) -> bool:
    """Return whether CONFIG SET or ACL SETUSER has changed the default user on a node of the cluster in `directory`."""
    for path in directory.glob(f"*/{FILE_NAME}"):
        with suppress(OSError, ValueError):
            if USER_PREFIX + DEFAULT_USER in read_changes(path.parent):
                return True
    return False
