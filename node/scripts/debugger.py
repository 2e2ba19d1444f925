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
from hashslot.node.text.quoting import quoted

Look = tuple[bytes, bytes | int]
"""What to look at, and its name. Or what becomes of the script: `FAIL` and the error by which it ends; `PASS`, and how many
lines may go by before the debugger wants to know of one."""
Found = tuple[Any, ...]

FAIL: Final = b"fail"
PASS: Final = b"pass"
UNSEEN: Final = 1000
"""So many lines go by where the script is to stop at none."""
BREAKPOINTS_MAX: Final = 64
SHORTEST, USUAL_LENGTH = 60, 256
"""To how many bytes values are cut."""
UNREAD_MAX: Final = 1 << 20
_AROUND: Final = 5
_LATE: Final = b"timeout reached, infinite loop?"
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


class Wire(Protocol):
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
        wire: Wire,
        call: Callable[..., Any],
        is_full: Callable[[], bool],
        set_time: Callable[[], object],
        ticks_ns: Callable[[], int],
        patience_ns: int,
    ) -> None:
        text = text.rstrip(b"\r\n")
        self._lines = text.split(b"\n") if text else []
        self._wire = wire
        self._call = call
        self._is_full = is_full
        self._set_time = set_time
        self._ticks_ns = ticks_ns
        self._patience_ns = patience_ns
        self._parser = RequestParser(UNREAD_MAX)
        self._asked: deque[Args] = deque()
        self._out: list[bytes] = []
        self._talk: Generator[Look, Found, bytes]
        self._line = 0
        self._steps = True
        """It stops at the next line, and tells which commands are run before that."""
        self._called = False
        """redis.breakpoint() was."""
        self._breakpoints: list[int] = []
        self._longest = USUAL_LENGTH
        self._knows_lengths = False
        self._heard_ns = ticks_ns()

    # From Lua: see `lua/debugger.lua` -------------------------------------------------------------------------------

    def come(self, line: int) -> Look:
        """The script comes to this line, maybe once more."""
        self._line = line
        if self._is_full():
            return FAIL, b"not enough memory"
        reason = self._reason_to_stop()
        if not reason:
            return self._pass()
        self._steps = self._called = False
        self._say(b"* Stopped at %d, stop reason = %b" % (line, reason))
        self._show(line)
        self._send()
        self._talk = self._listen(late=reason is _LATE)
        return self._go_on(None)

    def found(self, *what: Any) -> Look:
        """This was found."""
        return self._go_on(what)

    def is_late(self) -> bool:
        """Whether the script, or code that is tried out, has had its time since the client spoke last."""
        return self._ticks_ns() - self._heard_ns >= self._patience_ns

    def breakpoint(self) -> None:
        """redis.breakpoint()."""
        self._called = True

    def debug(self, line: int, values: bytes) -> None:
        """redis.debug(). line: 0 in code that is tried out."""
        self._say(b"<debug> line %d: %b" % (line or self._line, values))

    def _go_on(self, found: Any) -> Look:
        try:
            return self._talk.send(found)
        except StopIteration as end:
            self._set_time()
            return (FAIL, end.value) if end.value else self._pass()

    def _pass(self) -> Look:
        return PASS, 0 if self._steps or self._called or self._breakpoints else UNSEEN

    def _reason_to_stop(self) -> bytes:
        if self._called:
            return b"redis.breakpoint() called"
        if self._line in self._breakpoints:
            return b"break point"
        if self._steps:
            return b"step over"
        return _LATE if self.is_late() else b""

    # From redis.call: see `Calls` -----------------------------------------------------------------------------------

    def asked(self, args: Args) -> None:
        """The script wants to run this."""
        if self._steps:
            more = b" ... (%d more)" % (len(args) - 11) if len(args) > 10 else b""
            self._say(b"<redis> " + b" ".join(args[:10]) + more)

    def refused(self, error: CommandError) -> None:
        """It may not."""
        if self._steps:
            text = error.text.encode("utf-8", "surrogateescape")
            self._say(b"<error> " + (text[4:] if text.startswith(b"ERR ") else b"-" + text))

    def answered(self, reply: Reply, protocol: int) -> None:
        """It has run it."""
        if self._steps:
            encoded = (resp.encode3 if protocol == 3 else resp.encode2)(reply)
            if encoded.startswith(b"-"):
                self._say(b"<error> " + encoded[:-2])
            self._say_short(b"<reply> " + readable(encoded, 0)[0])

    # To the client --------------------------------------------------------------------------------------------------

    def end(self) -> None:
        """The script is over."""
        self._say(b"<endsession>")
        self._send()

    def _say(self, text: bytes) -> None:
        self._out.append(b"+%b\r\n" % text.translate(_ONE_LINE))

    def _say_short(self, text: bytes) -> None:
        if not 0 < self._longest < len(text):
            self._say(text)
            return
        self._say(text[: self._longest] + b" ...")
        if not self._knows_lengths:
            self._knows_lengths = True
            self._say(b"<hint> The above reply was trimmed. Use 'maxlen 0' to disable trimming.")

    def _show(self, line: int) -> None:
        text = self._lines[line - 1] if 0 < line <= len(self._lines) else b"<out of range source code line>"
        here, breaks = b"->" if line == self._line else b"  ", b"#" if line in self._breakpoints else b" "
        self._say(b"%b%b%-3d %b" % (here, breaks, line, text))

    def _show_around(self, line: int, around: int) -> None:
        for one in range(1, len(self._lines) + 1):
            if abs(line - one) <= around:
                self._show(one)

    def _send(self) -> None:
        self._wire.send(b"*%d\r\n" % len(self._out) + b"".join(self._out))
        self._out.clear()

    # From the client ------------------------------------------------------------------------------------------------

    def _listen(self, late: bool) -> Generator[Look, Found, bytes]:
        """Do as the client says until the script is to go on. Returns the error by which it is to end, b"" for none.

        late: it has come to no end so far."""
        while True:
            while not self._asked:
                if self._parser.error is not None:
                    return b"protocol error"
                data = self._wire.receive()
                if not data:  # The script has its way from here on, if that leads somewhere.
                    self._steps, self._breakpoints, self._heard_ns = False, [], self._ticks_ns()
                    return b"timeout during Lua debugging with client closing connection" if late else b""
                self._asked += self._parser.feed(data)
                if self._parser.pending_bytes > UNREAD_MAX:
                    return b"max client buffer reached"
            words = self._asked.popleft()
            self._heard_ns = self._ticks_ns()
            word = words[0].lower()
            if word in (b"s", b"step", b"n", b"next"):
                self._steps = True
                return b""
            if word in (b"c", b"continue"):
                return b""
            if word in (b"a", b"abort"):
                return b"script aborted for user request"
            answer = self._answers.get(word)
            if answer is None or (len(words) == 1 and word in (b"r", b"redis")):
                self._say(b"<error> Unknown Redis Lua debugger command or wrong number of arguments.")
            elif look := answer(self, words):
                self._tell(look[0], (yield look))
            self._send()

    def _tell(self, kind: bytes, found: Found) -> None:
        """Say what was found."""
        match kind, found:
            case b"variable", ():
                self._say(b"No such variable.")
            case b"variable", (value,):
                self._say_short(b"<value> " + value)
            case b"variables", ():
                self._say(b"No local variables in the current context.")
            case b"variables", _:
                for name, value in zip(found[::2], found[1::2], strict=True):
                    self._say_short(b"<value> %b = %b" % (name, value))
            case b"calls", _:
                for at in range(0, len(found), 2):
                    self._say(b"%b %b:" % (b"From" if at else b"In", found[at] or b"top level"))
                    self._show(found[at + 1])
            case _, (True, value):
                self._say_short(b"<retval> " + value)
            case _, (_, error):
                self._say(b"<error> " + error)

    # Words: each answers at once, or says what to look at for an answer ---------------------------------------------

    def _help(self, words: Args) -> None:
        for line in HELP.split(b"\n"):
            self._say(line)

    def _list(self, words: Args) -> None:
        line = number(words[1]) if len(words) > 1 else 0
        self._show_around(line if line > 0 else self._line, number(words[2]) if len(words) > 2 else _AROUND)

    def _whole(self, words: Args) -> None:
        self._show_around(1, len(self._lines))

    def _print(self, words: Args) -> Look:
        return (b"variable", words[1]) if len(words) == 2 else (b"variables", b"")

    def _trace(self, words: Args) -> Look:
        return b"calls", b""

    def _eval(self, words: Args) -> Look:
        return b"value", b" ".join(words[1:])

    def _redis(self, words: Args) -> None:
        self._steps = True
        self._call(*words[1:])
        self._steps = False

    def _maxlen(self, words: Args) -> None:
        if len(words) == 2:
            self._knows_lengths = True
            length = number(words[1])
            self._longest = max(length, SHORTEST) if length else 0
        if self._longest:
            self._say(b"<value> replies are truncated at %d bytes." % self._longest)
        else:
            self._say(b"<value> replies are unlimited.")

    def _break(self, words: Args) -> None:
        if len(words) == 1 and self._breakpoints:
            self._say(b"%d breakpoints set:" % len(self._breakpoints))
            for line in self._breakpoints:
                self._show(line)
        elif len(words) == 1:
            self._say(b"No breakpoints set. Use 'b <line>' to add one.")
        for word in words[1:]:
            self._turn_breakpoint(word)

    def _turn_breakpoint(self, word: bytes) -> None:
        line, points = number(word), self._breakpoints
        if b"%d" % line != word:
            self._say(b"Invalid argument:'%b'" % word)
        elif not line:
            points.clear()
            self._say(b"All breakpoints removed.")
        elif line < 0:
            known = -line in points
            if known:
                points.remove(-line)
            self._say(b"Breakpoint removed." if known else b"No breakpoint in the specified line.")
        elif len(points) == BREAKPOINTS_MAX:
            self._say(b"Too many breakpoints set.")
        elif line > len(self._lines) or line in points:
            self._say(b"Wrong line number.")
        else:
            points.append(line)
            self._show_around(line, 1)

    _answers: ClassVar[dict[bytes, Callable[[Debugger, Args], Look | None]]] = {
        b"help": _help, b"list": _list, b"whole": _whole, b"print": _print, b"break": _break, b"trace": _trace,
        b"eval": _eval, b"redis": _redis, b"maxlen": _maxlen,
    }  # fmt: skip
    _answers |= {word[:1]: answer for word, answer in _answers.items()}


def number(word: bytes) -> int:
    """The number with which a word begins; 0 for none."""
    found = _NUMBER.match(word)
    return int(found[0]) if found else 0


def readable(reply: bytes, at: int) -> tuple[bytes, int]:
    """The encoded reply that begins at this place, as people read it, and where the next one does."""
    end = reply.index(b"\r\n", at)
    kind, rest, at = reply[at : at + 1], reply[at + 1 : end], end + 2
    if kind in b"+-":
        return quoted(kind + rest), at
    if kind in b"$=" and rest != b"-1":
        return quoted(reply[at : at + int(rest)]), at + int(rest) + 2
    if kind in b"*~%" and rest != b"-1":
        items = []
        for _ in range(int(rest)):
            item, at = readable(reply, at)
            if kind == b"%":
                value, at = readable(reply, at)
                item += b" => " + value
            items.append(item)
        opening, closing = {b"*": (b"[", b"]"), b"~": (b"~(", b")"), b"%": (b"{", b"}")}[kind]
        return opening + b",".join(items) + closing, at
    named = {b"$": b"NULL", b"*": b"NULL", b"_": b"(null)", b"#": b"#true" if rest == b"t" else b"#false"}
    return named.get(kind, b"(double) " + rest if kind == b"," else rest), at
