"""Two processes that play the same scripts (`player.py`), one on the Python engine and one on the native engine."""

import os
import pickle
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import takewhile
from tempfile import TemporaryDirectory

from tests.support.engines.random_scripts import Script, Step
from tests.support.tools import ROOT

PlayResult = tuple[list[str], list[str]]
"""The output of each step, and the errors that the node logged."""

_DIFF_CONTEXT = 300
"""The number of characters shown on each side of the first difference."""


class PlayerProcess:
    """A process that plays scripts on one engine. `native` is the value of HASHSLOT_NATIVE: "0" or "1"."""

    def __init__(self, native: str) -> None:
        self._native = native
        self._start()

    def _start(self) -> None:
        environment = {**os.environ, "HASHSLOT_NATIVE": self._native, "PYTHONHASHSEED": "0", "PYTHONPATH": str(ROOT)}
        command = [sys.executable, "-m", "tests.node.native.player"]
        self._temp_dir = TemporaryDirectory()  # A corrupted LASTSAVE may be a SAVE.
        self._process = subprocess.Popen(
            command, cwd=self._temp_dir.name, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )

    def send_script(self, script: Script, *, verbose: bool = False) -> None:
        """Start playing `script`. If `verbose`, the result holds each step's output instead of a digest."""
        assert self._process.stdin is not None
        self._process.stdin.write(pickle.dumps((script, verbose)))
        self._process.stdin.flush()

    def read_result(self) -> PlayResult:
        """Return the result of the last script. Restart the process if it has died."""
        assert self._process.stdout is not None
        try:
            result: PlayResult = pickle.load(self._process.stdout)
            return result
        except EOFError:
            self.close()
            ended = self._process.returncode
            self._start()
            return [], [f"the process ended with status {ended}"]

    def close(self) -> None:
        """End the process."""
        assert self._process.stdin is not None and self._process.stdout is not None
        self._process.stdin.close()
        self._process.stdout.close()
        self._process.wait(timeout=60)
        self._temp_dir.cleanup()


class EnginePair:
    """One player process per engine."""

    def __init__(self) -> None:
        self.players = PlayerProcess("0"), PlayerProcess("1")

    def play(self, script: Script, *, verbose: bool = False) -> tuple[PlayResult, PlayResult]:
        """Play `script` and return the results of the Python engine and the native engine."""
        for player in self.players:
            player.send_script(script, verbose=verbose)
        return self.players[0].read_result(), self.players[1].read_result()

    def is_failing(self, script: Script) -> bool:
        """Return whether the engines differ on `script`, or both log an error."""
        plain, native = self.play(script)
        return plain != native or bool(plain[1])

    def describe_failure(self, script: Script) -> str:
        """Return a report with the shortest script on which the engines still differ, and the difference."""
        script = self._minimize_script(script)
        plain, native = self.play(script, verbose=True)
        lines = [f"  {name} {number} {b''.join(data)!r}" for name, number, data in script]
        for one, other in zip(plain[0], native[0], strict=False):
            if one != other:
                at = next((at for at, (a, b) in enumerate(zip(one, other, strict=False)) if a != b), 0)
                around = slice(max(0, at - _DIFF_CONTEXT), at + _DIFF_CONTEXT)
                lines += [f"plain:  {one[around]}", f"native: {other[around]}"]
                break
        return "\n".join([*lines, *plain[1], *native[1]])

    def _minimize_script(self, script: Script) -> Script:
        (plain, _), (native, _) = self.play(script)
        agreeing = len(list(takewhile(lambda pair: pair[0] == pair[1], zip(plain, native, strict=False))))
        # A process that has died reports no steps at all.
        start, *steps = script[: agreeing + 1] if self.is_failing(script[: agreeing + 1]) else script
        script = [start, *self._minimize_parts(steps, lambda rest: [start, *rest])]
        for at in range(1, len(script)):
            script[at] = self._minimize_step(script, at)
        return script

    def _minimize_step(self, script: Script, at: int) -> Step:
        name, number, data = script[at]
        data = self._minimize_parts(data, lambda rest: [*script[:at], (name, number, rest), *script[at + 1 :]])
        return name, number, data

    def _minimize_parts[Part](self, parts: list[Part], build_script: Callable[[list[Part]], Script]) -> list[Part]:
        """Remove halves, quarters and so on from `parts` for as long as the script that `build_script` makes of them
        still fails.
        """
        size = len(parts)
        while size:
            at = 0
            while at < len(parts):
                rest = parts[:at] + parts[at + size :]
                if self.is_failing(build_script(rest)):
                    parts = rest
                else:
                    at += size
            size //= 2
        return parts


@contextmanager
def engine_pair() -> Iterator[EnginePair]:
    """Run both player processes for the duration of the block."""
    engines = EnginePair()
    try:
        yield engines
    finally:
        for player in engines.players:
            player.close()


REQUESTS = int(os.environ.get("HASHSLOT_ENGINE_REQUESTS", "30000"))
