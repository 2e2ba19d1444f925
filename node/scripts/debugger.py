"""The debugger of scripts, which `redis-cli --ldb` speaks to: its words, and what it answers.

It is asked at each line to which a script comes. Where the script stops, the client has its say until it is to go on. What
that takes of the script itself, its variables and code that is tried out, is for `lua/debugger.lua`: the debugger says what
to look at, and goes on with what was found.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Generator
from typing import Any, ClassVar, Final, Protocol

from hashslot.node.engine import resp
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.protocol import RequestParser
from hashslot.node.engine.registry import Args
from hashslot.node.engine.resp import Reply
from hashslot.node.text.quoting import quote_bytes

HookRequest = tuple[bytes, bytes | int]
"""What to look at, and its name. Or what becomes of the script: `FAIL` and the error by which it ends; `PASS`, and how many
lines may go by before the debugger wants to know of one."""
InspectionResult = tuple[Any, ...]

FAIL: Final = b"fail"
PASS: Final = b"pass"
UNCHECKED_LINES: Final = 1000
"""So many lines go by where the script is to stop at none."""
BREAKPOINTS_MAX: Final = 64
MAXLEN_MIN, MAXLEN_DEFAULT = 60, 256
"""To how many bytes values are cut."""
INPUT_BUFFER_MAX: Final = 1 << 20
_CONTEXT_LINES: Final = 5
_TIMEOUT_REASON: Final = b"timeout reached, infinite loop?"
_ONE_LINE: Final = bytes.maketrans(b"\r\n", b"  ")
_NUMBER: Final = re.compile(rb"\s*[+-]?\d+")

HELP: Final = b"""The debugger of scripts knows these words, and their first letters:
[h]elp               Shows these lines.
[s]tep, [n]ext       Runs this line and stops at the next one.
[c]ontinue           Runs to the next breakpoint, or to the end.
[l]ist [line] [ctx]  Shows the lines around this one, or around [line]: [ctx] of
                     them (5) before and behind it.
[w]hole              Shows all lines.
[p]rint [name]       Shows the local variables, or the one of this name wherever
                     the script has it, or KEYS or ARGV.
[b]reak              Shows the breakpoints.
[b]reak <line> ...   Stops at <line> from now on; no more at -<line>; 0: at none.
[t]race              Shows by which calls the script has come here.
[e]val <code>        Runs some Lua, which does not see the local variables.
[r]edis <command>    Runs a command.
[m]axlen [bytes]     Cuts values and replies to this length; 0: not at all.
[a]bort              Ends the script. What it has written stays after SCRIPT
                     DEBUG SYNC alone.

Scripts can call:
redis.debug(...)     Shows these values here.
redis.breakpoint()   Stops at the next line."""


class DebuggerConnection(Protocol):
    """The client that debugs, with nothing between."""

    def receive(self) -> bytes:
        """Wait for what it sends; b"" when it is gone."""

    def send(self, data: bytes) -> None: ...


class Debugger:
    """Goes with one script, from its first line to its end.

    call: redis.call. is_full: whether scripts hold too much memory. set_time: time stands still for a script, but not while
    its client thinks. patience_ns: after so long a script stops where no stop was ordered, since it may never end.
    """

    def __init__(
        self,
        text: bytes,
        wire: DebuggerConnection,
        call: Callable[..., Any],
        is_full: Callable[[], bool],
        set_time: Callable[[], object],
        ticks_ns: Callable[[], int],
        patience_ns: int,
    ) -> None:
        text = text.rstrip(b"\r\n")
        self._lines = text.split(b"\n") if text else []
        self._connection = wire
        self._call = call
        self._is_out_of_memory = is_full
        self._refresh_clock = set_time
        self._ticks_ns = ticks_ns
        self._timeout_ns = patience_ns
        self._parser = RequestParser(INPUT_BUFFER_MAX)
        self._pending_commands: deque[Args] = deque()
        self._output: list[bytes] = []
        self._command_loop: Generator[HookRequest, InspectionResult, bytes]
        self._line = 0
        self._stepping = True
        """It stops at the next line, and tells which commands are run before that."""
        self._breakpoint_called = False
        """redis.breakpoint() was."""
        self._breakpoints: list[int] = []
        self._max_length = MAXLEN_DEFAULT
        self._maxlen_hint_shown = False
        self._last_command_ns = ticks_ns()

    # From Lua: see `lua/debugger.lua` -------------------------------------------------------------------------------

    def come(self, line: int) -> HookRequest:
        """The script comes to this line, maybe once more."""
        self._line = line
        if self._is_out_of_memory():
            return FAIL, b"not enough memory"
        reason = self._find_stop_reason()
        if not reason:
            return self._continue_script()
        self._stepping = self._breakpoint_called = False
        self._write_line(b"* Stopped at %d, stop reason = %b" % (line, reason))
        self._write_source_line(line)
        self._flush()
        self._command_loop = self._run_command_loop(timed_out=reason is _TIMEOUT_REASON)
        return self._resume_command_loop(None)

    def found(self, *what: Any) -> HookRequest:
        """This was found."""
        return self._resume_command_loop(what)

    def is_late(self) -> bool:
        """Whether the script, or code that is tried out, has had its time since the client spoke last."""
        return self._ticks_ns() - self._last_command_ns >= self._timeout_ns

    def breakpoint(self) -> None:
        """redis.breakpoint()."""
        self._breakpoint_called = True

    def debug(self, line: int, values: bytes) -> None:
        """redis.debug(). line: 0 in code that is tried out."""
        self._write_line(b"<debug> line %d: %b" % (line or self._line, values))

    def _resume_command_loop(self, found: Any) -> HookRequest:
        try:
            return self._command_loop.send(found)
        except StopIteration as end:
            self._refresh_clock()
            return (FAIL, end.value) if end.value else self._continue_script()

    def _continue_script(self) -> HookRequest:
        return PASS, 0 if self._stepping or self._breakpoint_called or self._breakpoints else UNCHECKED_LINES

    def _find_stop_reason(self) -> bytes:
        if self._breakpoint_called:
            return b"redis.breakpoint() called"
        if self._line in self._breakpoints:
            return b"break point"
        if self._stepping:
            return b"step over"
        return _TIMEOUT_REASON if self.is_late() else b""

    # From redis.call: see `Calls` -----------------------------------------------------------------------------------

    def on_command(self, args: Args) -> None:
        """The script wants to run this."""
        if self._stepping:
            more = b" ... (%d more)" % (len(args) - 11) if len(args) > 10 else b""
            self._write_line(b"<redis> " + b" ".join(args[:10]) + more)

    def on_command_rejected(self, error: CommandError) -> None:
        """It may not."""
        if self._stepping:
            text = error.text.encode("utf-8", "surrogateescape")
            self._write_line(b"<error> " + (text[4:] if text.startswith(b"ERR ") else b"-" + text))

    def on_reply(self, reply: Reply, protocol: int) -> None:
        """It has run it."""
        if self._stepping:
            encoded = (resp.encode3 if protocol == 3 else resp.encode2)(reply)
            if encoded.startswith(b"-"):
                self._write_line(b"<error> " + encoded[:-2])
            self._write_truncated(b"<reply> " + format_reply(encoded, 0)[0])

    # To the client --------------------------------------------------------------------------------------------------

    def end(self) -> None:
        """The script is over."""
        self._write_line(b"<endsession>")
        self._flush()

    def _write_line(self, text: bytes) -> None:
        self._output.append(b"+%b\r\n" % text.translate(_ONE_LINE))

    def _write_truncated(self, text: bytes) -> None:
        if not 0 < self._max_length < len(text):
            self._write_line(text)
            return
        self._write_line(text[: self._max_length] + b" ...")
        if not self._maxlen_hint_shown:
            self._maxlen_hint_shown = True
            self._write_line(b"<hint> The above reply was trimmed. Use 'maxlen 0' to disable trimming.")

    def _write_source_line(self, line: int) -> None:
        text = self._lines[line - 1] if 0 < line <= len(self._lines) else b"<out of range source code line>"
        here, breaks = b"->" if line == self._line else b"  ", b"#" if line in self._breakpoints else b" "
        self._write_line(b"%b%b%-3d %b" % (here, breaks, line, text))

    def _write_source_context(self, line: int, around: int) -> None:
        for one in range(1, len(self._lines) + 1):
            if abs(line - one) <= around:
                self._write_source_line(one)

    def _flush(self) -> None:
        self._connection.send(b"*%d\r\n" % len(self._output) + b"".join(self._output))
        self._output.clear()

    # From the client ------------------------------------------------------------------------------------------------

    def _run_command_loop(self, timed_out: bool) -> Generator[HookRequest, InspectionResult, bytes]:
        """Do as the client says until the script is to go on. Returns the error by which it is to end, b"" for none.

        late: it has come to no end so far."""
        while True:
            while not self._pending_commands:
                if self._parser.error is not None:
                    return b"protocol error"
                data = self._connection.receive()
                if not data:  # The script has its way from here on, if that leads somewhere.
                    self._stepping, self._breakpoints, self._last_command_ns = False, [], self._ticks_ns()
                    return b"timeout during Lua debugging with client closing connection" if timed_out else b""
                self._pending_commands += self._parser.feed(data)
                if self._parser.pending_bytes > INPUT_BUFFER_MAX:
                    return b"max client buffer reached"
            words = self._pending_commands.popleft()
            self._last_command_ns = self._ticks_ns()
            word = words[0].lower()
            if word in (b"s", b"step", b"n", b"next"):
                self._stepping = True
                return b""
            if word in (b"c", b"continue"):
                return b""
            if word in (b"a", b"abort"):
                return b"script aborted for user request"
            answer = self._handlers.get(word)
            if answer is None or (len(words) == 1 and word in (b"r", b"redis")):
                self._write_line(b"<error> Unknown Redis Lua debugger command or wrong number of arguments.")
            elif look := answer(self, words):
                self._write_inspection_result(look[0], (yield look))
            self._flush()

    def _write_inspection_result(self, kind: bytes, found: InspectionResult) -> None:
        """Say what was found."""
        match kind, found:
            case b"variable", ():
                self._write_line(b"No such variable.")
            case b"variable", (value,):
                self._write_truncated(b"<value> " + value)
            case b"variables", ():
                self._write_line(b"No local variables in the current context.")
            case b"variables", _:
                for name, value in zip(found[::2], found[1::2], strict=True):
                    self._write_truncated(b"<value> %b = %b" % (name, value))
            case b"calls", _:
                for at in range(0, len(found), 2):
                    self._write_line(b"%b %b:" % (b"From" if at else b"In", found[at] or b"top level"))
                    self._write_source_line(found[at + 1])
            case _, (True, value):
                self._write_truncated(b"<retval> " + value)
            case _, (_, error):
                self._write_line(b"<error> " + error)

    # Words: each answers at once, or says what to look at for an answer ---------------------------------------------

    def _help(self, words: Args) -> None:
        for line in HELP.split(b"\n"):
            self._write_line(line)

    def _list(self, words: Args) -> None:
        line = parse_leading_int(words[1]) if len(words) > 1 else 0
        self._write_source_context(
            line if line > 0 else self._line, parse_leading_int(words[2]) if len(words) > 2 else _CONTEXT_LINES
        )

    def _whole(self, words: Args) -> None:
        self._write_source_context(1, len(self._lines))

    def _print(self, words: Args) -> HookRequest:
        return (b"variable", words[1]) if len(words) == 2 else (b"variables", b"")

    def _trace(self, words: Args) -> HookRequest:
        return b"calls", b""

    def _eval(self, words: Args) -> HookRequest:
        return b"value", b" ".join(words[1:])

    def _redis(self, words: Args) -> None:
        self._stepping = True
        self._call(*words[1:])
        self._stepping = False

    def _maxlen(self, words: Args) -> None:
        if len(words) == 2:
            self._maxlen_hint_shown = True
            length = parse_leading_int(words[1])
            self._max_length = max(length, MAXLEN_MIN) if length else 0
        if self._max_length:
            self._write_line(b"<value> replies are truncated at %d bytes." % self._max_length)
        else:
            self._write_line(b"<value> replies are unlimited.")

    def _break(self, words: Args) -> None:
        if len(words) == 1 and self._breakpoints:
            self._write_line(b"%d breakpoints set:" % len(self._breakpoints))
            for line in self._breakpoints:
                self._write_source_line(line)
        elif len(words) == 1:
            self._write_line(b"No breakpoints set. Use 'b <line>' to add one.")
        for word in words[1:]:
            self._edit_breakpoint(word)

    def _edit_breakpoint(self, word: bytes) -> None:
        line, points = parse_leading_int(word), self._breakpoints
        if b"%d" % line != word:
            self._write_line(b"Invalid argument:'%b'" % word)
        elif not line:
            points.clear()
            self._write_line(b"All breakpoints removed.")
        elif line < 0:
            known = -line in points
            if known:
                points.remove(-line)
            self._write_line(b"Breakpoint removed." if known else b"No breakpoint in the specified line.")
        elif len(points) == BREAKPOINTS_MAX:
            self._write_line(b"Too many breakpoints set.")
        elif line > len(self._lines) or line in points:
            self._write_line(b"Wrong line number.")
        else:
            points.append(line)
            self._write_source_context(line, 1)

    _handlers: ClassVar[dict[bytes, Callable[[Debugger, Args], HookRequest | None]]] = {
        b"help": _help, b"list": _list, b"whole": _whole, b"print": _print, b"break": _break, b"trace": _trace,
        b"eval": _eval, b"redis": _redis, b"maxlen": _maxlen,
    }  # fmt: skip
    _handlers |= {word[:1]: answer for word, answer in _handlers.items()}


def parse_leading_int(word: bytes) -> int:
    """The number with which a word begins; 0 for none."""
    found = _NUMBER.match(word)
    return int(found[0]) if found else 0


def format_reply(reply: bytes, at: int) -> tuple[bytes, int]:
    """The encoded reply that begins at this place, as people read it, and where the next one does."""
    end = reply.index(b"\r\n", at)
    kind, rest, at = reply[at : at + 1], reply[at + 1 : end], end + 2
    if kind in b"+-":
        return quote_bytes(kind + rest), at
    if kind in b"$=" and rest != b"-1":
        return quote_bytes(reply[at : at + int(rest)]), at + int(rest) + 2
    if kind in b"*~%" and rest != b"-1":
        items = []
        for _ in range(int(rest)):
            item, at = format_reply(reply, at)
            if kind == b"%":
                value, at = format_reply(reply, at)
                item += b" => " + value
            items.append(item)
        opening, closing = {b"*": (b"[", b"]"), b"~": (b"~(", b")"), b"%": (b"{", b"}")}[kind]
        return opening + b",".join(items) + closing, at
    named = {b"$": b"NULL", b"*": b"NULL", b"_": b"(null)", b"#": b"#true" if rest == b"t" else b"#false"}
    return named.get(kind, b"(double) " + rest if kind == b"," else rest), at
