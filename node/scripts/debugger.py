"""The Lua debugger that `redis-cli --ldb` talks to: its commands and their output.

A Lua hook reports each line that the script reaches. When the script stops, the debugger executes the client's commands
until one resumes it. Anything that needs the Lua state, such as reading variables or evaluating code, is done by
`lua/debugger.lua`: the debugger returns a request to the hook, and continues when the hook passes back the result.
"""

import re
from collections import deque
from collections.abc import Callable, Generator
from typing import Any, ClassVar, Final, Protocol

from hashslot.node.protocol import resp
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.parser import RequestParser
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import Reply
from hashslot.node.text.quoting import quote_bytes

HookRequest = tuple[bytes, bytes | int]
"""A request to the Lua hook: what to inspect and its argument; or `FAIL` and the error that ends the script; or `PASS`
and the number of lines that may run before the hook reports again.
"""
InspectionResult = tuple[Any, ...]

FAIL: Final = b"fail"
PASS: Final = b"pass"
UNCHECKED_LINES: Final = 1000
"""How many lines run between reports when there is no breakpoint and the client is not stepping."""
BREAKPOINTS_MAX: Final = 64
MAXLEN_MIN, MAXLEN_DEFAULT = 60, 256
"""The minimum and default of `maxlen`: the number of bytes to which values are truncated."""
INPUT_BUFFER_MAX: Final = 1 << 20
_CONTEXT_LINES: Final = 5
_TIMEOUT_REASON: Final = b"timeout reached, infinite loop?"
_ONE_LINE: Final = bytes.maketrans(b"\r\n", b"  ")
_NUMBER: Final = re.compile(rb"\s*[+-]?\d+")

HELP: Final = b"""Lua debugger commands (the letter in brackets is an abbreviation):
[h]elp               Show this help.
[s]tep, [n]ext       Run the current line and stop at the next one.
[c]ontinue           Run to the next breakpoint, or to the end.
[l]ist [line] [ctx]  Show the source around the current line or [line], with
                     [ctx] lines (default 5) before and after it.
[w]hole              Show the whole source.
[p]rint [name]       Show all local variables, or the variable [name] from any
                     stack frame. KEYS and ARGV work too.
[b]reak              List the breakpoints.
[b]reak <line> ...   Add a breakpoint. -<line> removes one; 0 removes all.
[t]race              Show a backtrace.
[e]val <code>        Run Lua code. It cannot see the local variables.
[r]edis <command>    Run a Redis command.
[m]axlen [bytes]     Truncate values and replies to this length (0: no limit).
[a]bort              Stop the script. Its writes are kept only with SCRIPT
                     DEBUG SYNC.

Functions that scripts can call:
redis.debug(...)     Print values in the debugger.
redis.breakpoint()   Stop at the next line."""


class DebuggerConnection(Protocol):
    """Blocking access to the connection of the debugging client."""

    def receive(self) -> bytes:
        """Block until the client sends data and return it. Return b"" if the client has disconnected."""

    def send(self, data: bytes) -> None:
        """Send `data` to the client, blocking until it is written."""


class Debugger:
    """Debugs one script from its first line to its end.

    Args:
        text: the script's source.
        call: the implementation of `redis.call`, for the `redis` command.
        refresh_clock: updates the node's time, which is frozen during a script but advances while the client is idle.
        ticks_ns: a monotonic clock.
        timeout_ns: how long the script may run without a stop before it is suspected of an infinite loop.
    """

    def __init__(
        self,
        text: bytes,
        connection: DebuggerConnection,
        call: Callable[[Args], object],
        refresh_clock: Callable[[], object],
        ticks_ns: Callable[[], int],
        timeout_ns: int,
    ) -> None:
        """Create a debugger for the Lua script `text` that takes commands from `connection` and stops at the first line.

        `call` runs a command for the script. `refresh_clock` updates the node's time after a stop. A script that runs for
        `timeout_ns` on the clock `ticks_ns` is stopped as a suspected infinite loop.
        """
        text = text.rstrip(b"\r\n")
        self._lines = text.split(b"\n") if text else []
        self._connection = connection
        self._call = call
        self._refresh_clock = refresh_clock
        self._ticks_ns = ticks_ns
        self._timeout_ns = timeout_ns
        self._parser = RequestParser(INPUT_BUFFER_MAX)
        self._pending_commands: deque[Args] = deque()
        self._output: list[bytes] = []
        self._command_loop: Generator[HookRequest, InspectionResult, bytes]
        self._line = 0
        self._stepping = True
        """Whether to stop at the next line, and to print the commands that run before it."""
        self._breakpoint_called = False
        """Whether `redis.breakpoint()` was called since the last stop."""
        self._breakpoints: list[int] = []
        self._max_length = MAXLEN_DEFAULT
        self._maxlen_hint_shown = False
        self._last_command_ns = ticks_ns()

    # Called from Lua: see `lua/debugger.lua` --------------------------------------------------------------------------

    def on_line(self, line: int) -> HookRequest:
        """Handle the script reaching `line`: at a breakpoint, step or timeout, stop and run the client's debugger commands.

        Return the next action for the Lua line hook: continue (PASS), end the script (FAIL), or carry out a `print`,
        `trace` or `eval` and pass the result to `on_result`.
        """
        self._line = line
        reason = self._find_stop_reason()
        if not reason:
            return self._continue_script()
        self._stepping = self._breakpoint_called = False
        self._write_line(b"* Stopped at %d, stop reason = %b" % (line, reason))
        self._write_source_line(line)
        self._flush()
        self._command_loop = self._run_command_loop(timed_out=reason is _TIMEOUT_REASON)
        return self._resume_command_loop(None)

    def on_result(self, *result: Any) -> HookRequest:
        """Show the client the `result` of the `print`, `trace` or `eval` that Lua carried out, and run its next commands.

        Return the next action for the Lua line hook: continue (PASS), end the script (FAIL), or carry out another
        `print`, `trace` or `eval`.
        """
        return self._resume_command_loop(result)

    def has_timed_out(self) -> bool:
        """Return whether the script or evaluated code has run for the whole timeout since the client's last command."""
        return self._ticks_ns() - self._last_command_ns >= self._timeout_ns

    def breakpoint(self) -> None:
        """Implement `redis.breakpoint()`: stop at the next line."""
        self._breakpoint_called = True

    def debug(self, line: int, values: bytes) -> None:
        """Implement `redis.debug()`: show the client the already formatted `values`, labelled with the source `line`.

        `line` is 0 for code run by the debugger's `eval` command; the script's current line is shown then.
        """
        self._write_line(b"<debug> line %d: %b" % (line or self._line, values))

    def _resume_command_loop(self, result: Any) -> HookRequest:
        """Run the client's debugger commands until one needs Lua, and return the next action for the Lua line hook.

        The action is to continue (PASS), to end the script (FAIL), or to carry out a `print`, `trace` or `eval`.
        `result` is Lua's answer to the previous such request, or None if the script has just stopped.
        """
        try:
            return self._command_loop.send(result)
        except StopIteration as end:
            self._refresh_clock()
            return (FAIL, end.value) if end.value else self._continue_script()

    def _continue_script(self) -> HookRequest:
        """Return (PASS, n), which tells the Lua line hook to run n lines before it calls the debugger again.

        n is 0 while the client is stepping or has breakpoints, so that every line is reported.
        """
        return PASS, 0 if self._stepping or self._breakpoint_called or self._breakpoints else UNCHECKED_LINES

    def _find_stop_reason(self) -> bytes:
        """Return the reason to stop at the current line, or b"" if the script should continue."""
        if self._breakpoint_called:
            return b"redis.breakpoint() called"
        if self._line in self._breakpoints:
            return b"break point"
        if self._stepping:
            return b"step over"
        return _TIMEOUT_REASON if self.has_timed_out() else b""

    # Called from `redis.call`: see `ScriptCalls` ----------------------------------------------------------------------

    def on_command(self, args: Args) -> None:
        """Print a command that the script is about to run, if the client is stepping."""
        if self._stepping:
            more = b" ... (%d more)" % (len(args) - 11) if len(args) > 10 else b""
            self._write_line(b"<redis> " + b" ".join(args[:10]) + more)

    def on_command_rejected(self, error: CommandError) -> None:
        """Print the error for a command that was rejected, if the client is stepping."""
        if self._stepping:
            text = error.text.encode("utf-8", "surrogateescape")
            self._write_line(b"<error> " + (text[4:] if text.startswith(b"ERR ") else b"-" + text))

    def on_reply(self, reply: Reply, protocol: int) -> None:
        """Show the client the `reply` to a script's `redis.call`, in RESP version `protocol`, if the client is stepping."""
        if self._stepping:
            encoded = (resp.encode3 if protocol == 3 else resp.encode2)(reply)
            if encoded.startswith(b"-"):
                self._write_line(b"<error> " + encoded[:-2])
            self._write_truncated(b"<reply> " + format_reply(encoded, 0)[0])

    # Output to the client ---------------------------------------------------------------------------------------------

    def end(self) -> None:
        """Tell the client that the debugging session has ended."""
        self._write_line(b"<endsession>")
        self._flush()

    def _write_line(self, text: bytes) -> None:
        """Add `text` to the pending output as one status line."""
        self._output.append(b"+%b\r\n" % text.translate(_ONE_LINE))

    def _write_truncated(self, text: bytes) -> None:
        """Add `text` to the pending output, truncated to `maxlen`. The first truncation also prints a hint."""
        if not 0 < self._max_length < len(text):
            self._write_line(text)
            return
        self._write_line(text[: self._max_length] + b" ...")
        if not self._maxlen_hint_shown:
            self._maxlen_hint_shown = True
            self._write_line(b"<hint> The above reply was trimmed. Use 'maxlen 0' to disable trimming.")

    def _write_source_line(self, line: int) -> None:
        """Add source line number `line` to the pending output, with markers for the current line and for a breakpoint."""
        text = self._lines[line - 1] if 0 < line <= len(self._lines) else b"<out of range source code line>"
        here, breaks = b"->" if line == self._line else b"  ", b"#" if line in self._breakpoints else b" "
        self._write_line(b"%b%b%-3d %b" % (here, breaks, line, text))

    def _write_source_context(self, line: int, context: int) -> None:
        """Add source line number `line` and the `context` lines before and after it to the pending output."""
        for number in range(1, len(self._lines) + 1):
            if abs(line - number) <= context:
                self._write_source_line(number)

    def _flush(self) -> None:
        """Send the pending output to the client as one array."""
        self._connection.send(b"*%d\r\n" % len(self._output) + b"".join(self._output))
        self._output.clear()

    # Input from the client --------------------------------------------------------------------------------------------

    def _run_command_loop(self, timed_out: bool) -> Generator[HookRequest, InspectionResult, bytes]:
        """Execute the client's debugger commands until one resumes or aborts the script.

        If the client disconnects, the script continues, unless it was stopped for running too long (`timed_out`).

        Yields: a request for Lua to read variables, get a backtrace or evaluate code; the caller sends its result back
            in.

        Returns: the error with which the script must end, or b"" if it continues.
        """
        while True:
            while not self._pending_commands:
                if self._parser.error is not None:
                    return b"protocol error"
                data = self._connection.receive()
                if not data:  # The client disconnected: let the script run to its end, unless it has timed out.
                    self._stepping, self._breakpoints, self._last_command_ns = False, [], self._ticks_ns()
                    return b"timeout during Lua debugging with client closing connection" if timed_out else b""
                self._pending_commands += self._parser.feed(data)
                if self._parser.pending_bytes > INPUT_BUFFER_MAX:
                    return b"max client buffer reached"
            args = self._pending_commands.popleft()
            self._last_command_ns = self._ticks_ns()
            name = args[0].lower()
            if name in (b"s", b"step", b"n", b"next"):
                self._stepping = True
                return b""
            if name in (b"c", b"continue"):
                return b""
            if name in (b"a", b"abort"):
                return b"script aborted for user request"
            handler = self._handlers.get(name)
            if handler is None or (len(args) == 1 and name in (b"r", b"redis")):
                self._write_line(b"<error> Unknown Redis Lua debugger command or wrong number of arguments.")
            elif request := handler(self, args):
                self._write_inspection_result(request[0], (yield request))
            self._flush()

    def _write_inspection_result(self, kind: bytes, result: InspectionResult) -> None:
        """Format the `result` that Lua returned for a `print`, `trace` or `eval` command, and queue it for the client.

        `kind` is what was requested: b"variable", b"variables", b"calls" (a backtrace) or b"value".
        """
        match kind, result:
            case b"variable", ():
                self._write_line(b"No such variable.")
            case b"variable", (value,):
                self._write_truncated(b"<value> " + value)
            case b"variables", ():
                self._write_line(b"No local variables in the current context.")
            case b"variables", _:
                for name, value in zip(result[::2], result[1::2], strict=True):
                    self._write_truncated(b"<value> %b = %b" % (name, value))
            case b"calls", _:
                for index in range(0, len(result), 2):
                    self._write_line(b"%b %b:" % (b"From" if index else b"In", result[index] or b"top level"))
                    self._write_source_line(result[index + 1])
            case _, (True, value):
                self._write_truncated(b"<retval> " + value)
            case _, (_, error):
                self._write_line(b"<error> " + error)

    # Debugger commands: each writes its output directly, or returns an inspection request -----------------------------

    def _help(self, args: Args) -> None:
        """Handle the `help` command: print the list of commands."""
        for line in HELP.split(b"\n"):
            self._write_line(line)

    def _list(self, args: Args) -> None:
        """Handle `list [line] [ctx]`: print the source around a line, by default the current one."""
        line = parse_leading_int(args[1]) if len(args) > 1 else 0
        self._write_source_context(
            line if line > 0 else self._line, parse_leading_int(args[2]) if len(args) > 2 else _CONTEXT_LINES
        )

    def _whole(self, args: Args) -> None:
        """Handle the `whole` command: print the whole source."""
        self._write_source_context(1, len(self._lines))

    def _print(self, args: Args) -> HookRequest:
        """Handle `print [name]`: return the request that makes Lua look up that variable, or all local variables."""
        return (b"variable", args[1]) if len(args) == 2 else (b"variables", b"")

    def _trace(self, args: Args) -> HookRequest:
        """Handle the `trace` command: return the request that makes Lua produce a backtrace."""
        return b"calls", b""

    def _eval(self, args: Args) -> HookRequest:
        """Handle `eval <code>`: return the request that makes Lua evaluate the code."""
        return b"value", b" ".join(args[1:])

    def _redis(self, args: Args) -> None:
        """Handle `redis <command>`: run a Redis command and print its reply."""
        self._stepping = True
        self._call(args[1:])
        self._stepping = False

    def _maxlen(self, args: Args) -> None:
        """Handle `maxlen [bytes]`: set and print the length at which values are truncated (0 for no limit)."""
        if len(args) == 2:
            self._maxlen_hint_shown = True
            length = parse_leading_int(args[1])
            self._max_length = max(length, MAXLEN_MIN) if length else 0
        if self._max_length:
            self._write_line(b"<value> replies are truncated at %d bytes." % self._max_length)
        else:
            self._write_line(b"<value> replies are unlimited.")

    def _break(self, args: Args) -> None:
        """Handle `break [line ...]`: list the breakpoints, or add and remove them."""
        if len(args) == 1 and self._breakpoints:
            self._write_line(b"%d breakpoints set:" % len(self._breakpoints))
            for line in self._breakpoints:
                self._write_source_line(line)
        elif len(args) == 1:
            self._write_line(b"No breakpoints set. Use 'b <line>' to add one.")
        for arg in args[1:]:
            self._edit_breakpoint(arg)

    def _edit_breakpoint(self, arg: bytes) -> None:
        """Apply one argument of `break`: a line number adds a breakpoint, a negative one removes it, and 0 removes all."""
        line, points = parse_leading_int(arg), self._breakpoints
        if b"%d" % line != arg:
            self._write_line(b"Invalid argument:'%b'" % arg)
        elif not line:
            points.clear()
            self._write_line(b"All breakpoints removed.")
        elif line < 0:
            exists = -line in points
            if exists:
                points.remove(-line)
            self._write_line(b"Breakpoint removed." if exists else b"No breakpoint in the specified line.")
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


def parse_leading_int(text: bytes) -> int:
    """Return the integer that `text` starts with, or 0 if there is none, like C's `atoi`."""
    match = _NUMBER.match(text)
    return int(match[0]) if match else 0


def format_reply(reply: bytes, pos: int) -> tuple[bytes, int]:
    """Format the RESP value at offset `pos` of `reply` for the debugger's output. Return the text and the next offset."""
    end = reply.index(b"\r\n", pos)
    kind, rest, pos = reply[pos : pos + 1], reply[pos + 1 : end], end + 2
    if kind in b"+-":
        return quote_bytes(kind + rest), pos
    if kind in b"$=" and rest != b"-1":
        return quote_bytes(reply[pos : pos + int(rest)]), pos + int(rest) + 2
    if kind in b"*~%" and rest != b"-1":
        items = []
        for _ in range(int(rest)):
            item, pos = format_reply(reply, pos)
            if kind == b"%":
                value, pos = format_reply(reply, pos)
                item += b" => " + value
            items.append(item)
        opening, closing = {b"*": (b"[", b"]"), b"~": (b"~(", b")"), b"%": (b"{", b"}")}[kind]
        return opening + b",".join(items) + closing, pos
    named = {b"$": b"NULL", b"*": b"NULL", b"_": b"(null)", b"#": b"#true" if rest == b"t" else b"#false"}
    return named.get(kind, b"(double) " + rest if kind == b"," else rest), pos
