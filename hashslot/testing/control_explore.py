"""REHEARSE EXPLORE on the control port: fault exploration for tests in any language."""

from dataclasses import replace
from typing import Any

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.protocol import resp
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args
from hashslot.testing.durations import parse_seconds
from hashslot.testing.exploration.explorer import Explorer
from hashslot.testing.exploration.faults import ExploreOptions, RunPlan, build_options
from hashslot.testing.exploration.findings.report import format_report
from hashslot.testing.exploration.injection import ExplorationTarget, TracedBlock
from hashslot.testing.exploration.recording import RunError
from hashslot.testing.exploration.runs import NO_REQUESTS, Run
from hashslot.testing.servers import ManagedServers

EXPLORE_HELP = {
    "EXPLORE START [FAULTS names] [ALSO names] [PAIRS] [TIMEOUT duration] [IGNORE pattern] [MAXRUNS count] [REPLAY id]": (
        "Starts to explore the faults of one test. Commas separate the names of faults."
    ),
    "EXPLORE START STRICT [option ...]": "Also lets warnings fail the test: a double write, or a missing TTL.",
    "EXPLORE NEXT": "Resets the servers for the next run of the test and returns 1, or returns 0 after the last.",
    "EXPLORE BEGIN | END": "Encloses the requests that get faults. END heals, and returns the number of injected faults.",
    "EXPLORE FAIL message": "Records that the test has failed in this run.",
    "EXPLORE ERROR message": "Records that the client has raised an error. After a fault, that is not a failure.",
    "EXPLORE RESULT": "Returns the verdict, which is passed, failed or incomplete, and the report.",
}
_UNCHECKED = "The client's error ended every run with a fault. To check the assertions too, make the client retry."


class ExploreCommands:
    """The exploration that a client of the control port has started."""

    def __init__(self, servers: ManagedServers) -> None:
        """Create the handler of the REHEARSE EXPLORE commands for `servers`, with no exploration in progress."""
        self._servers = servers
        self._options = ExploreOptions()
        self._explorer: Explorer | None = None
        self._run: Run | None = None
        self._block: TracedBlock | None = None

    def run(self, args: Args) -> resp.Reply:
        """Run `REHEARSE EXPLORE` with the arguments `args`.

        Raises: CommandError, ValueError or OSError if it is invalid, is out of order or fails.
        """
        explorer = self._explorer
        run = self._run
        match args[0].upper(), args[1:]:
            case b"START", options:
                self.cancel()
                self._options, replayed = _parse_options(options)
                self._explorer = Explorer(replayed)
            case b"NEXT", [] if explorer is not None:
                return int(self._start_next_run(explorer))
            case b"BEGIN", [] if run is not None and self._block is None:
                block = run.create_block(ExplorationTarget.from_servers(self._servers), self._options)
                block.begin()
                self._block = block
            case b"END", [] if run is not None and (open_block := self._block) is not None:
                self._end_block()
                if not open_block.recording.requests and not run.result.plan.injections:
                    self._record_failure(NO_REQUESTS)
                return len(open_block.recording.fired)
            case (b"FAIL" | b"ERROR") as name, [message] if run is not None:
                self._record_failure(message.decode(errors="replace"), is_from_client=name == b"ERROR")
            case b"RESULT", [] if explorer is not None and explorer.plan is None:
                return _describe_result(explorer)
            case _:
                raise CommandError(
                    "ERR Send EXPLORE START; then NEXT, BEGIN, END and perhaps FAIL or ERROR, until NEXT returns 0; "
                    "then RESULT."
                )
        return resp.OK

    def poll(self) -> bool:
        """Inject the next planned fault if its request has reached the breakpoint. Return whether to poll again soon."""
        try:
            return self._block is not None and self._block.poll()
        except Exception as error:  # It must not take the supervisor, and so the cluster, down.
            self._record_failure(f"Cannot inject the fault: {error}")
            return False

    def cancel(self) -> None:
        """Abandon the running REHEARSE EXPLORE session, and undo the faults that it has injected."""
        self._explorer = self._run = None
        self._end_block()

    def _start_next_run(self, explorer: Explorer) -> bool:
        """Report the finished test run to `explorer`, reset the servers, and begin the next run that it plans.

        Returns False if there is no next run.
        """
        self._end_block()
        run, self._run = self._run, None
        if run is not None:
            explorer.add_result(run.result)
        self._servers.reset()
        self._run = None if explorer.plan is None else Run(explorer.plan)
        return self._run is not None

    def _end_block(self) -> None:
        """End the block of requests that is being explored, if any: stop recording it, and undo its faults."""
        block, self._block = self._block, None
        if block is not None:
            block.end()

    def _record_failure(self, message: str, *, is_from_client: bool = False) -> None:
        """Record `message` as the error of the current run, unless the run has already failed.

        `is_from_client` marks an error that the Redis client has raised. A test may continue after such an error if it
        follows a fault, so a later failure replaces it.
        """
        if self._run is None:
            return
        result = self._run.result
        if result.error is None or result.error.is_from_client:
            follows_fault = is_from_client and bool(result.recording.fired)
            result.error = RunError("", message.strip(), is_from_client=follows_fault)


def _describe_result(explorer: Explorer) -> resp.Reply:
    """Return the reply of EXPLORE RESULT: the verdict and the report of the finished `explorer`."""
    findings = explorer.findings
    if findings.raised and not (findings.passed or findings.failures) and _UNCHECKED not in findings.notes:
        findings.notes.append(_UNCHECKED)
    verdict = "passed"
    if findings.has_failed:
        verdict = "failed"
    elif findings.gaps:
        verdict = "incomplete"
    return [verdict, format_report(findings, lambda plan: f"REHEARSE EXPLORE START REPLAY {plan}").encode()]


def _parse_options(args: Args) -> tuple[ExploreOptions, RunPlan | None]:
    """Return the options of EXPLORE START, and the run to replay.

    Raises: CommandError or ValueError if they are invalid.
    """
    given: dict[str, Any] = {"ignore": []}
    rest = iter(args)
    replayed = None
    for name in map(bytes.upper, rest):
        match name, b"" if name in (b"PAIRS", b"STRICT") else next(rest, None):
            case b"PAIRS" | b"STRICT", _:
                given[name.decode().lower()] = True
            case b"FAULTS" | b"ALSO", bytes(value):
                given[name.decode().lower()] = value.decode(errors="replace")
            case b"TIMEOUT", bytes(value):
                given["timeout"] = parse_seconds(value)
            case b"IGNORE", bytes(value):
                given["ignore"].append(value)
            case b"MAXRUNS", bytes(value):
                given["max_runs"] = parse_integer(value)
            case b"REPLAY", bytes(value):
                replayed = RunPlan.parse(value.decode(errors="replace"))
            case _:
                raise CommandError("ERR unknown option or missing value for EXPLORE START. Try REHEARSE HELP.")
    return replace(build_options(**given), knows_errors=False), replayed
