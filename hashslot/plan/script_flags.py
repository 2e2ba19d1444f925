"""Recognize the scripts and functions that declare the flag `no-cluster`, which a cluster refuses to run. No I/O."""

import re
from hashlib import sha1

from hashslot.node.protocol.errors import CommandError
from hashslot.node.scripts.source import ScriptFlag, parse_shebang

_FUNCTION_NAME = re.compile(rb"""function_name\s*=\s*["'](\w+)["']|^\s*\(\s*["'](\w+)["']""")
_FUNCTION_FLAG = re.compile(rb"""flags\s*=\s*\{[^{}]*["']no-cluster["']""")


class NoClusterScripts:
    """The scripts and functions with that flag whose code has been seen so far."""

    def __init__(self) -> None:
        """Create an empty record of the scripts and functions that have the `no-cluster` flag."""
        self._shas: set[bytes] = set()
        self._functions: set[bytes] = set()

    def add_script(self, source: bytes) -> bool:
        """Return whether the script `source` has the flag `no-cluster`, and if so remember it for EVALSHA."""
        try:
            flags = parse_shebang(source)[0]
        except CommandError:  # No server has run it.
            return False
        if has_flag := flags is not None and ScriptFlag.NO_CLUSTER in flags:
            self._shas.add(sha1(source, usedforsecurity=False).hexdigest().encode())
        return has_flag

    def add_library(self, code: bytes) -> None:
        """Remember the flagged functions in the library `code`. It is not run, so only literal names and flags count."""
        for registration in code.split(b"register_function")[1:]:
            if match := _FUNCTION_NAME.search(registration):
                update = self._functions.add if _FUNCTION_FLAG.search(registration) else self._functions.discard
                update((match[1] or match[2]).lower())

    def is_run_by(self, command: str, script: bytes) -> bool:
        """Return whether `command`, such as "evalsha", with the first argument `script` runs `no-cluster` code."""
        if command in ("eval", "eval_ro"):
            return self.add_script(script)
        return script.lower() in (self._functions if command.startswith("fcall") else self._shas)
