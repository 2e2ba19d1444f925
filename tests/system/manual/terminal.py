"""Runs the commands of a page as a reader would: in order, on a terminal, in an empty directory.

- The programs of Redis and Valkey, jq, curl, wget and nc are not on the PATH.
- A command fails if its status is not 0, or if `hashslot cli` prints an error that the page does not show.
- A command with the comment `# exit status 1` must end with that status.
- In a `console` block, the output must equal the lines below the command, in which `...` stands for any text.
- A command with a comment such as `# after a few seconds` is repeated until it passes.
- A command that ends with `&` runs on its own terminal, until it ends or the page does.
- A question is answered with yes.
- A command that runs until Ctrl-C passes when it has started. A server then keeps running, as if in another terminal,
  until the page starts another one on the same port. Any other such command gets its Ctrl-C at once.
"""

import contextlib
import os
import pty
import re
import shlex
import signal
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.support.closing import ClosedOnExit
from tests.support.manual import REDIS_PROGRAM, SavedFile, ShellBlock
from tests.support.processes.namespaces import NamespaceHosts
from tests.support.processes.polling import GiveUp, until
from tests.support.processes.up import COMMAND, READY
from tests.support.tools import ROOT

TIMEOUT_S = 60
UNTIL_CTRL_C = {
    r"hashslot up(?!.* --(detach|help))": re.escape(READY),
    r"hashslot node(?!.* --(daemonize|help))": r"Ready to accept connections",
    r"hashslot lab .*--terminal": r"Shard|primary",
    r"hashslot lab": r"http://",
    r"hashslot cluster rebalance .*--watch": r"\S",
}
"""Patterns of the commands that run until Ctrl-C, each with a pattern of the output that shows that it has started."""

_DEFAULT_PORTS = {"hashslot up": "7000", "hashslot node": "6379"}
_HIDDEN_VARIABLES = ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER", "CI", "PYTEST_ADDOPTS")
"""The first three would let the lab open a browser, and the others change pytest's output."""
_ESCAPES = re.compile(r"\x1b\[[\d;?]*[a-zA-Z]|\r")


class PrintedCommand(NamedTuple):
    """A command, and the output that the page shows for it, or None."""

    text: str
    output: str | None = None

    @property
    def code(self) -> str:
        """The command on one line if it is continued, without its comment and a final `&`."""
        return re.sub(r"( +&)?( +# .*)?$", "", self.text.replace("\\\n", " "), count=1)

    @property
    def port(self) -> str | None:
        """The first port of the server that the command starts, or None."""
        default = next((port for program, port in _DEFAULT_PORTS.items() if program in self.code), None)
        given = re.search(r"--port (\d+)", self.code)
        return given[1] if default and given else default


def split_commands(block: ShellBlock) -> Iterator[PrintedCommand]:
    """Yield the commands of `block`. A loop or a here-document is one command."""
    if block.language == "console":
        for text, output in re.findall(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", block.text, re.M):
            yield PrintedCommand(text, output)
        return
    text = ""
    for line in block.text.splitlines(keepends=True):
        text += line
        parsed = subprocess.run(["bash", "-n"], input=text, capture_output=True, text=True, check=False)
        if not line.endswith("\\\n") and not parsed.stderr:
            if text.strip() and not text.startswith("#"):
                yield PrintedCommand(text.strip())
            text = ""
    assert not text, f"incomplete command: {text}"


def matches_shown_output(output: str, shown: str) -> bool:
    """Return whether `output` equals `shown`, apart from white space. In `shown`, `...` stands for any text."""
    parts = (re.escape(" ".join(part.split())) for part in shown.split("..."))
    return re.fullmatch(".*".join(parts), " ".join(output.split())) is not None


def link_common_programs(directory: Path) -> Path:
    """Fill `directory` with links to the programs on PATH, apart from those that readers may lack, and return it."""
    folders = [Path(folder).absolute() for folder in reversed(os.get_exec_path()) if os.path.isdir(folder)]
    for name, program in {program.name: program for folder in folders for program in folder.iterdir()}.items():
        if not re.match(REDIS_PROGRAM, name) and name not in ("jq", "curl", "wget", "nc"):
            (directory / name).symlink_to(program)
    return directory


class _Job:
    """A command that runs on its own pseudo-terminal, in its own process group."""

    def __init__(self, args: list[str], environment: dict[str, str]) -> None:
        self._data = b""
        screen, device = pty.openpty()
        self.process = subprocess.Popen(
            args, stdin=device, stdout=device, stderr=device, env=environment, start_new_session=True
        )
        os.close(device)
        self.reader = threading.Thread(target=self._read, args=(screen,), daemon=True)
        self.reader.start()

    def _read(self, screen: int) -> None:
        """Collect the output and answer questions, until no process has the terminal open."""
        with contextlib.suppress(OSError):
            while data := os.read(screen, 65536):
                self._data += data
                if re.search(rb"\[y/n\]:? *$", self._data[-20:], re.I):
                    os.write(screen, b"y\n")
        os.close(screen)

    def read_output(self) -> str:
        """Return the output so far, without colours."""
        return _ESCAPES.sub("", self._data.decode(errors="replace"))

    def has_printed(self, pattern: str) -> bool:
        """Return whether the output so far has `pattern`.

        Raises: GiveUp if the command has ended.
        """
        if self.process.poll() is not None:
            raise GiveUp(f"it ended with status {self.process.returncode}")
        return re.search(pattern, self.read_output(), re.M) is not None

    def interrupt(self) -> None:
        """Press Ctrl-C, and wait for the command to end."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGINT)
        self.process.wait(TIMEOUT_S)
        self.reader.join(TIMEOUT_S)
        assert "Traceback" not in self.read_output(), self.read_output()


class Terminal(ClosedOnExit):
    """A shell on `host` of `hosts`, in `directory`. Its PATH has `hashslot`, in `.venv/bin`, and `system_programs`."""

    def __init__(self, hosts: NamespaceHosts, directory: Path, system_programs: Path, host: int = 0) -> None:
        self._namespace = hosts.name(host)
        self._servers: dict[str, _Job] = {}
        self._background_jobs: list[_Job] = []
        programs = directory / ".venv" / "bin"
        programs.mkdir(parents=True)
        (programs / "hashslot").write_text(f'#!/bin/sh\nexec {shlex.join(COMMAND)} "$@"\n')
        (programs / "hashslot").chmod(0o755)
        self._state = programs / "shell-state"  # The variables and the directory, from one command to the next.
        self._state.write_text(f"cd {shlex.quote(str(directory))}\n")
        path = [programs, Path(COMMAND[0]).parent, system_programs]
        self._environment = {
            **{name: value for name, value in os.environ.items() if name not in _HIDDEN_VARIABLES},
            "PATH": os.pathsep.join(map(str, path)),
            "PYTHONPATH": str(ROOT),
            "TMPDIR": str(directory),
            "HASHSLOT_RUN_DIR": str(directory / ".run"),
            "COLUMNS": "125",
        }

    def run_block(self, block: ShellBlock) -> None:
        """Run the commands of `block`.

        Raises: AssertionError for the first one that fails.
        """
        for command in split_commands(block):
            print(f"$ {command.text}")
            if command.port in self._servers:
                self._servers.pop(command.port).interrupt()
            started = next((output for pattern, output in UNTIL_CTRL_C.items() if re.search(pattern, command.code)), None)
            if started:
                self._start(command, started)
            elif command.text.endswith(" &"):
                self._background_jobs.append(self._spawn(command.code))
            elif " # after " in command.text:
                until(lambda command=command: self._run(command), f"passing: {command.text}", TIMEOUT_S, interval_s=0.2)
            else:
                self._run(command)

    def save_file(self, file: SavedFile) -> None:
        """Write `file` into the shell's current directory."""
        self._run(PrintedCommand(f"printf %s {shlex.quote(file.text)} > {shlex.quote(file.name)}"))

    def _spawn(self, script: str) -> _Job:
        """Start the shell script `script` with the variables and directory that earlier commands have left."""
        shell = ["bash", "-eo", "pipefail", "-c", f"set -a\n. {shlex.quote(str(self._state))}\n{script}"]
        # A test run in the background of a script ignores SIGINT. Commands would inherit that, and never get their Ctrl-C.
        return _Job(["ip", "netns", "exec", self._namespace, "env", "--default-signal=INT", *shell], self._environment)

    def _start(self, command: PrintedCommand, started: str) -> None:
        """Start `command`, and wait until its output has the pattern `started`."""
        job = self._spawn(command.code)
        until(lambda: job.has_printed(started), f"started: {command.text}", TIMEOUT_S, details=job.read_output)
        if command.port:
            self._servers[command.port] = job
        else:
            job.interrupt()

    def _run(self, command: PrintedCommand) -> bool:
        """Run `command` to its end, check the result, and return True."""
        save_state = f"{{ export -p; printf 'cd %q\\n' \"$PWD\"; }} > {shlex.quote(str(self._state))}"
        job = self._spawn(f"{command.text}\n[ $? = 0 ]\n{save_state}")
        with contextlib.suppress(subprocess.TimeoutExpired):
            job.process.wait(TIMEOUT_S)
        job.reader.join(2)  # A process in the background may keep the terminal open.
        output = job.read_output()
        failure = f"$ {command.text}\n{output}"
        expected_status = 1 if command.text.endswith("# exit status 1") else 0
        assert job.process.returncode == expected_status, f"status {job.process.returncode}: {failure}"
        if command.output is not None:
            assert matches_shown_output(output, command.output), f"{failure}\nThe page shows:\n{command.output}"
        else:
            assert all(code in command.text for code in re.findall(r"^\(error\) (\S+)", output, re.M)), failure
        return True

    def close(self) -> None:
        """Kill all that the commands have left running. Nothing else is in this network namespace."""
        until(self._kill_processes, "rid of the page's processes")
        for job in (*self._servers.values(), *self._background_jobs):
            job.process.wait()

    def _kill_processes(self) -> bool:
        """Kill the processes in the namespace, and return whether there were none."""
        pids = subprocess.run(["ip", "netns", "pids", self._namespace], capture_output=True, check=True).stdout.split()
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)
        return not pids
