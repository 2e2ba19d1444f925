"""The script cache behind EVAL, EVALSHA and SCRIPT."""

import hashlib
import re
from dataclasses import dataclass
from typing import Any

from hashslot.node.base.version import Version, is_later
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, Command, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.scripts.libraries import Libraries
from hashslot.node.scripts.runner import ScriptRunner
from hashslot.node.scripts.source import ScriptFlag, parse_shebang, to_command_flags
from hashslot.node.state.client import Client
from hashslot.node.state.stats import Stats
from hashslot.node.text.numbers import parse_int

_DECLARABLE_FLAGS = int(Flag.WRITE | Flag.MAY_REPLICATE | Flag.DENYOOM | Flag.STALE)
NO_SCRIPT = "NOSCRIPT No matching script. Please use EVAL."
EVICTABLE_MAX = 500
"""The maximum number of cached scripts that came from EVAL.

Some applications embed values in their scripts, so that every request adds a new one.
"""

_SHORT_SOURCE_MAX = 8192
_SLOW_CONSTRUCTS = re.compile(rb"(?<![A-Za-z])(?:for|while|repeat|function|load|loadstring|g?find|g?match|gsub|sort)\b")


@dataclass(slots=True, eq=False)
class Script:
    """A compiled script. `name` is its SHA-1 in hexadecimal; `flags` is None if it has no shebang line."""

    name: bytes
    text: bytes
    body: Any
    """Keeps the compiled script alive."""
    index: int
    flags: ScriptFlag | None
    is_short: bool
    """Whether it looks as if it always ends soon, so that the native engine need not be able to suspend it.

    A script can hide slow work from this test. It then gets an error after 5 s, not counting its commands in Python.
    """
    recently_used: bool = False
    """Whether it was used since eviction last considered it. The native engine sets this too."""


class ScriptCache:
    """The cached scripts of a node (SCRIPT LOAD, EVAL). They are neither replicated nor saved."""

    def __init__(self, runner: ScriptRunner, libraries: Libraries, stats: Stats, version: Version | None) -> None:
        """Create an empty cache of compiled scripts by SHA-1. `runner` compiles and runs them, and `stats` counts
        evictions. `version` is the emulated Redis version, if any.
        """
        self._runner, self._libraries, self._stats = runner, libraries, stats
        self._has_shebangs = not is_later("7.0.0", version)
        self.by_name: dict[bytes, Script] = {}
        self.by_text: dict[bytes, Script] = {}
        """The same scripts by source, which saves EVAL the SHA-1. The native engine reads both dicts."""
        self.source_bytes = 0
        self._evictable: dict[bytes, Script] = {}
        """The scripts that came from EVAL and may be evicted, oldest first."""

    def load(self, text: bytes, *, keep: bool = False) -> Script:
        """Return the cached script with the source `text`, compiling and caching it if it is new.

        With `keep` it stays cached until SCRIPT FLUSH; otherwise it may be evicted when it has not been used recently.

        Raises: CommandError if it does not compile.
        """
        script = self.by_text.get(text)
        if script is None:
            flags, source = parse_shebang(text) if self._has_shebangs else (None, text)
            body, index = self._runner.compile(source)
            is_short = len(source) <= _SHORT_SOURCE_MAX and not _SLOW_CONSTRUCTS.search(source)
            script = Script(hashlib.sha1(text).hexdigest().encode(), text, body, index, flags, is_short)
            if not keep and len(self._evictable) >= EVICTABLE_MAX:
                self._evict()
            self.by_name[script.name] = self.by_text[text] = script
            self.source_bytes += len(text)
            if not keep:
                self._evictable[script.name] = script
        elif keep:
            self._evictable.pop(script.name, None)
        else:
            script.recently_used = True
        return script

    def load_if_valid(self, text: bytes) -> Script | None:
        """Like `load`, but return None if `text` does not compile. The native engine then leaves the error to Python."""
        try:
            return self.load(text)
        except CommandError:
            return None

    def _evict(self) -> None:
        """Remove from the cache one script that EVAL added and that has not been used recently.

        Scripts are tried oldest first. A recently used one loses that mark and moves to the back (second-chance
        eviction).
        """
        while True:
            name, script = next(iter(self._evictable.items()))
            del self._evictable[name]
            if not script.recently_used:
                break
            script.recently_used, self._evictable[name] = False, script
        del self.by_name[name], self.by_text[script.text]
        self.source_bytes -= len(script.text)
        self._stats.evicted_scripts += 1

    def find_by_sha(self, name: bytes) -> Script:
        """Return the script whose SHA-1 is `name`, ignoring case, and mark it as recently used.

        Raises: CommandError (NOSCRIPT) if it is not cached.
        """
        script = self.by_name.get(name) or self.by_name.get(name.lower())
        if script is None:
            raise CommandError(NO_SCRIPT)
        script.recently_used = True
        return script

    def get_request_flags(self, command: Command, args: Args) -> int:
        """Return the flags of `command`, such as EVAL, adjusted to those that the script in `args` declares."""
        if command.name in ("eval", "eval_ro"):
            declared = self.find_flags(args[1])
        else:
            known = self._libraries.functions if command.name.startswith("fcall") else self.by_name
            script = known.get(args[1].lower())
            declared = None if script is None else script.flags
        flags = int(command.flags)
        return flags if declared is None else flags & ~_DECLARABLE_FLAGS | to_command_flags(declared)

    def find_flags(self, text: bytes) -> ScriptFlag | None:
        """Return the flags that the source `text` declares, or None if it has no valid shebang line. Compiles nothing."""
        if not text.startswith(b"#!"):
            return None
        try:
            return self.by_text[text].flags if text in self.by_text else parse_shebang(text)[0]
        except CommandError:
            return None

    def flush(self) -> None:
        """Remove all scripts (SCRIPT FLUSH)."""
        self.by_name.clear()
        self.by_text.clear()
        self._evictable.clear()
        self.source_bytes = 0
        self._runner.collect_garbage()

    def run(self, client: Client, script: Script, args: Args, *, read_only: bool) -> Reply:
        """Run `script` for the EVAL or EVALSHA request `args`, and return its reply. With `read_only`, it may not write."""
        count = parse_numkeys(args)
        return self._runner.run(client, script, count, args, read_only=read_only)


def parse_numkeys(args: Args) -> int:
    """Return the `numkeys` argument of an EVAL or EVALSHA request.

    Raises: CommandError if it is not an integer, is negative, or exceeds the number of arguments.
    """
    text = args[2]
    if text == b"1" and len(args) > 3:
        return 1
    count = parse_int(text)
    if count is None:
        raise CommandError(errors.NOT_AN_INTEGER)
    if count > len(args) - 3:
        raise CommandError("ERR Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError("ERR Number of keys can't be negative")
    return count
