"""Command lines and environments for subprocesses that run this installation of hashslot."""

import gc
import os
import site
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from hashslot.node.base.hidden_passwords import hide_passwords

IMPORT_ROOT = str(Path(__file__).absolute().parents[3])
"""The directory that contains the `hashslot` package. In a checkout, resolving links would give the wrong one."""
_SCRIPTS = ("/bin/hashslot", "/bin/hashslot-server", "/bin/redis-server")


def build_node_command(arguments: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return the command line and environment that run `hashslot node` with `arguments` in a new process."""
    return build_hashslot_command(["node", *arguments])


def build_hashslot_command(args: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return the command line and environment that run `hashslot` with `args` in a new process."""
    masked, variables = hide_passwords(args)
    command, environment = build_python_command(["-m", "hashslot", *masked])
    return command, environment | variables


def build_python_command(args: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return the command line and environment that run Python with `args`, such that it imports this copy of hashslot.

    Every Python subprocess is started this way. The working directory is not searched (`-P`), because it may hold another
    copy of hashslot, or a module with the name of a standard one. The user's PYTHONPATH is preserved, because dependencies
    may be installed there (`pip install --target`). A site-packages directory is not added to it unless `args` start with
    `-S`, because old backports in there would hide the standard library.
    """
    site_directories = [*site.getsitepackages(), site.USER_SITE if site.ENABLE_USER_SITE else None]
    is_found_anyway = args[0] != "-S" and IMPORT_ROOT in site_directories
    path = filter(None, ["" if is_found_anyway else IMPORT_ROOT, os.environ.get("PYTHONPATH")])
    return [sys.executable, "-P", *args], {**os.environ, "PYTHONPATH": os.pathsep.join(path)}


def can_fork_without_exec() -> bool:
    """Return whether a forked copy of this process can safely run a node.

    Windows has no fork. On macOS, system libraries, including the one that looks up host names, can crash in the copy.
    """
    return hasattr(os, "fork") and sys.platform != "darwin"


def restart_if_passwords_are_visible() -> None:
    """If the command line shows a password, replace this process with one that has the same arguments, but hidden.

    Call this before the process has done anything that must not happen twice.
    """
    masked, variables = hide_passwords(sys.argv[1:])
    # On Windows, exec starts another process. A program that has set `sys.argv` itself must not be run again.
    if not variables or os.name != "posix" or sys.orig_argv[-len(masked) :] != sys.argv[1:]:
        return
    script, interpreter_args = sys.argv[0], sys.orig_argv[1 : -len(masked)]
    # The installed script is run as such, so that the process keeps its name.
    is_installed_script = interpreter_args == [script] and script.endswith(_SCRIPTS) and os.access(script, os.X_OK)
    program = [script] if is_installed_script else [sys.executable, *interpreter_args]
    with suppress(OSError):  # A large value for `hashslot cli` may fit in an argument, but not in a variable.
        os.execve(program[0], [*program, *masked], os.environ | variables)


def raise_gc_thresholds() -> None:
    """Raise the garbage collector's thresholds at startup, so that it runs less often.

    Imports create no garbage, and scanning for it takes 5 % of their time.
    """
    gc.set_threshold(100_000, 20, 100)
