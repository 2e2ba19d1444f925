"""Decides when the pytest plugin resets the servers of a session, and which data survives the resets.

Every running server is reset once before each test, because a test can reach one through a URL without naming a
fixture. What a session, module or class fixture writes becomes a seed layer, which lasts as long as that fixture.
"""

import re
from collections import Counter
from collections.abc import Container, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import pytest

    from hashslot.testing.seeds import SeedLayer
    from hashslot.testing.servers import ManagedServers
    from hashslot.testing.suite_plan.recording import SuiteRecorder

_MISSING_SCRIPT = re.compile("NoScriptError:|No matching script")
_MISSING_SCRIPT_HINT = (
    "The reset before each test empties the script cache, as a restart of Redis does. A client must load a script again\n"
    "after NOSCRIPT. To keep a script for all tests, load it with SCRIPT LOAD in a fixture with the scope `session`."
)


class SessionServers:
    """The servers of one pytest session."""

    def __init__(self, isolates: bool, recorder: SuiteRecorder | None = None) -> None:
        """Create an empty registry of the servers that a pytest session runs.

        If `isolates` is false, servers are reset only for a test with a client fixture, or after an injected failure.
        """
        self.isolates = isolates
        self._recorder = recorder
        self.running: dict[ManagedServers, str] = {}
        """The servers that the plugin's fixtures have started, each with the name of its fixture."""
        self.refusals: Counter[str] = Counter()
        """The number of refused requests by command and reason, for the servers that have stopped."""
        self._clean: list[Any] = []
        """The servers that have been started or reset for the current test."""
        self._requested: list[Any] = []
        """The servers for which the current test has a client fixture."""

    @contextmanager
    def run(self, servers: ManagedServers, fixture: str, *, has_target: bool = False) -> Iterator[None]:
        """Start `servers` and register them under the name of their pytest `fixture`. Stop them when the context ends."""
        with servers, ExitStack() as observers:
            if self._recorder:
                observers.enter_context(self._recorder.record(servers))
            if has_target:
                from hashslot.testing.target_summary import collect_refusals

                observers.enter_context(collect_refusals(servers, self.refusals))
            self.running[servers] = fixture
            if self.isolates:
                self._clean.append(servers)
            try:
                yield
            finally:
                del self.running[servers]

    def reset_all(self) -> None:
        """Reset the running servers that have not been reset for the current test."""
        for servers in self.running:
            if self.isolates:
                self._reset_once(servers)

    def prepare_for_client(self, servers: Any) -> None:
        """Reset `servers` before a client fixture connects to them, unless they were already reset for this test.

        Any fixture may have supplied `servers`.
        """
        self._reset_once(servers)
        self._requested.append(servers)

    def _reset_once(self, servers: Any) -> None:
        """Reset `servers`, unless they are already marked as reset for the current test."""
        if servers not in self._clean:
            servers.reset()
            self._clean.append(servers)

    def end_test(self, is_last: bool) -> None:
        """Mark all servers as needing a reset, because a test has ended.

        If isolation is off and more tests follow, servers with an injected failure are reset at once.
        """
        self._clean.clear()
        self._requested.clear()
        if not self.isolates and not is_last:
            self.reset_disturbed()

    def reset_disturbed(self) -> None:
        """Reset the servers in which a failure has been injected."""
        for servers in self.running:
            if servers._parts.history.is_disturbed:
                servers.reset()

    # Seed data of wider-scoped fixtures -------------------------------------------------------------------------------

    def read_changes(self) -> dict[ManagedServers, SeedLayer | None]:
        """Return the changes that a reset would undo on each running server, or {} if tests are not isolated.

        Called before a fixture with a wider scope than one test is set up.
        """
        return {servers: servers.read_changes() for servers in self.running} if self.isolates else {}

    def keep_changes(self, before: dict[ManagedServers, SeedLayer | None], request: pytest.FixtureRequest) -> None:
        """Make a fixture's changes to the servers survive the resets between tests, until the fixture is torn down.

        `request` identifies the fixture. `before` has the changes that each server already had before the fixture ran.
        """
        for servers in self.running if self.isolates else ():
            if layer := servers.keep_changes(before.get(servers)):
                request.addfinalizer(partial(self._drop_changes, servers, layer))

    def _drop_changes(self, servers: ManagedServers, layer: SeedLayer) -> None:
        """Stop preserving the changes in `layer`, which a wider-scoped fixture made, and mark `servers` as needing a reset.

        A parametrized fixture is torn down during the next test's setup, when `servers` may have been reset already.
        """
        servers.drop_changes(layer)
        if servers in self._clean:
            self._clean.remove(servers)

    # Failure reports --------------------------------------------------------------------------------------------------

    def describe_lost_launcher(self) -> str:
        """Return an error message if the launcher of any running servers has exited, and otherwise ""."""
        from hashslot.local.remote_control.messages import NotStarted

        for servers, fixture in self.running.items():
            try:
                servers._parts.group.refresh_nodes()
            except NotStarted as error:
                return f"The servers of {fixture} are gone. {error}"
        return ""

    def explain_failure(self, traceback: str) -> str:
        """Return a hint if the reset may have caused the failure that has `traceback`, and otherwise ""."""
        is_reset = self.isolates and self.running
        return _MISSING_SCRIPT_HINT if is_reset and _MISSING_SCRIPT.search(traceback) else ""

    def list_report_sections(self, fixture_names: Container[str], replay: str | None) -> Iterator[tuple[str, str]]:
        """Yield a title and a report for each server that a test with `fixture_names` has used or injected a fault into.

        `replay` is the replayed run of an exploration, whose faults the servers' history may lack.
        """
        from hashslot.testing.parts.report import NO_FAULTS

        if reason := self.describe_lost_launcher():
            yield "hashslot", reason
            return
        heading = f"Replay of {replay}." if replay else NO_FAULTS
        for servers, fixture in self.running.items():
            is_requested = fixture in fixture_names or servers in self._requested
            if is_requested or servers._parts.history.events or servers._parts.reporter.has_had_commands():
                yield f"hashslot: {fixture}", servers.report().replace(NO_FAULTS, heading, 1)
