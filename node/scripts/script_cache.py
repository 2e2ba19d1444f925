"""EVAL and SCRIPT: which scripts are known, and how one is run."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import Any

from hashslot.node.engine import errors
from hashslot.node.engine.client import Client
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args
from hashslot.node.engine.resp import Reply
from hashslot.node.engine.stats import Stats
from hashslot.node.scripts.runner import ScriptRunner
from hashslot.node.scripts.source import ScriptFlag, has_only_constant_indexes, is_loop_free, parse_shebang
from hashslot.node.text.numbers import parse_int

NO_SCRIPT = "NOSCRIPT No matching script. Please use EVAL."
EVICTABLE_MAX = 500
"""So many scripts are kept that came with EVAL: some applications write values into them, so that each is a new one."""


@dataclass(slots=True, eq=False)
class Script:
    """A script that was compiled. name: its SHA-1, in hex. flags: None where it has no shebang line."""

    name: bytes
    text: bytes
    body: Any
    flags: ScriptFlag | None
    is_loop_free: bool
    can_run_natively: bool
    """Nothing has to be asked before it runs: the native engine may run it."""
    can_reuse_tables: bool
    """It is usual, and names its few arguments one by one: `Interpreter.run_plain` may run it."""
    recently_used: bool = False
    """It was asked for again since somebody last looked which ones can go. The native engine sets this, too."""


class ScriptCache:
    """The scripts of a node (SCRIPT LOAD, EVAL). Each node has its own, and forgets them when it ends."""

    def __init__(self, runner: ScriptRunner, stats: Stats) -> None:
        self._runner, self._stats = runner, stats
        self.by_name: dict[bytes, Script] = {}
        self._evictable: dict[bytes, Script] = {}
        """Those that nobody has asked to keep, the oldest first."""

    def load(self, text: bytes, *, keep: bool = False) -> Script:
        """The script with this text, compiled if it is new. CommandError when it can not be.

        keep: until SCRIPT FLUSH. Others make room for newer ones when they have not been used for long.
        """
        name = hashlib.sha1(text).hexdigest().encode()
        found = self.by_name.get(name)
        if found is None:
            flags, plain = parse_shebang(text)
            body = self._runner.compile(plain)
            if type(body) is bytes:
                reason = body.decode("utf-8", "surrogateescape")
                raise CommandError(f"ERR Error compiling script (new function): {reason}")
            ends = is_loop_free(plain)
            usual = flags is None and ends
            plainly = usual and has_only_constant_indexes(plain)
            if not keep and len(self._evictable) >= EVICTABLE_MAX:
                self._evict()
            found = self.by_name[name] = Script(name, text, body, flags, ends, usual, plainly)
            if not keep:
                self._evictable[name] = found
        elif keep:
            self._evictable.pop(name, None)
        else:
            found.recently_used = True
        return found

    def _evict(self) -> None:
        """Forget the oldest script by EVAL that was not used since this last came to it."""
        while True:
            name, script = next(iter(self._evictable.items()))
            del self._evictable[name]
            if not script.recently_used:
                break
            script.recently_used, self._evictable[name] = False, script
        del self.by_name[name]
        self._stats.evicted_scripts += 1

    def find_by_sha(self, name: bytes) -> Script:
        """The script with this SHA-1, in any case. CommandError when there is none."""
        found = self.by_name.get(name) or self.by_name.get(name.lower())
        if found is None:
            raise CommandError(NO_SCRIPT)
        found.recently_used = True
        return found

    def flush(self) -> None:
        """SCRIPT FLUSH."""
        self.by_name.clear()
        self._evictable.clear()
        self._runner.collect_garbage()

    def run(self, client: Client, script: Script, args: Args, *, read_only: bool) -> Reply:
        """Run a script. args: the whole request, with the number of keys behind the script."""
        count = parse_numkeys(args)
        return self._runner.run(client, script, count, args, read_only=read_only)


def parse_numkeys(args: Args) -> int:
    """The number of keys that a request declares. CommandError when it is none."""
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
