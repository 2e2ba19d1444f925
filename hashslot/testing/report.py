"""What test servers report about a failed test: its faults and commands, and the nodes' roles and log lines."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from operator import itemgetter

from hashslot.local.messages import NodeHandle
from hashslot.node.net.clock import ticks_ns
from hashslot.testing.processes import NodeProcesses

NO_FAULTS = "No faults were injected."
_EVENTS_MAX = 30
_COMMANDS_MAX = 20
_LOG_LINES_MAX = 8
_LOG_TAIL_BYTES = 8192
_LOG_WARNING = re.compile(r"\d # |^(?!\d+:[A-Z] )")
"""Matches all log lines but those that have Redis's format and a level below warning."""


class ReportingServers(NodeProcesses):
    """Test servers that remember what has happened to them since the last reset."""

    def __init__(self, plan: Mapping[str, object], settings: Mapping[str, str]) -> None:
        """Configure test servers that keep a history of faults and requests for reports. Nothing runs until `start`."""
        super().__init__(plan, settings)
        self.is_disturbed = False
        """True if a failure has been injected since the nodes were last started, so `reset` must restart them."""
        self.history: list[object] = []
        """The faults and clock changes since the last reset."""
        self._event_times_ns: list[int] = []
        """When each of them happened, by the clock that the nodes use for their requests."""
        self._saved_requests: set[tuple[int, int, str]] = set()
        """The time, node number and description of the last requests of nodes that have been killed or paused since."""
        self._saved_roles: dict[int, str] = {}
        """The role of each node that has been asked for it since the last reset, or the error that it gave instead."""
        self._log_starts: dict[str, int] = {}
        """The size of each log file at the last reset."""

    def _add_event(self, event: object) -> None:
        """Add a fault or a clock change, which is about to happen, to the history."""
        self.history.append(event)
        self._event_times_ns.append(ticks_ns())

    def _clear_history(self) -> None:
        """Forget the recorded faults, requests and log lines, so that later failure reports do not show them."""
        self.history, self._event_times_ns, self._saved_requests, self._saved_roles = [], [], set(), {}
        for path in self._details.logs:
            with suppress(OSError):
                self._log_starts[path] = os.stat(path).st_size

    def _start_recording(self, nodes: Iterable[NodeHandle]) -> None:
        """Make `nodes`, which have just started, record their last requests, and continue any trace of commands."""
        is_traced = self._shared_directory.commands_path.exists()
        self._execute(nodes, ["REHEARSE", "RECORD"], *([["REHEARSE", "TRACE", "COMMANDS"]] if is_traced else []))

    def _save_for_report(self, node: NodeHandle) -> None:
        """Fetch the role and the latest requests of `node`, and keep them for the report of a failed test.

        A node that is busy with a script returns only its requests.
        """
        try:
            for time_ns, request, reply in self._execute([node], ["REHEARSE", "RECENT"])[0][0]:
                self._saved_requests.add((time_ns, node.number, f"{request.decode()} -> {reply.decode()}"))
            self._saved_roles[node.number] = self._describe_role(node)
        except ConnectionError:
            self._saved_roles.pop(node.number, None)
        except OSError as error:
            self._saved_roles[node.number] = f"does not answer: {error}"

    def _describe_role(self, node: NodeHandle) -> str:
        """Return the role of the running `node` in its own view, such as "replica of node 0"."""
        info = self._fetch_info(node, "replication")
        if info["role"] == "master":
            return "primary"
        port = int(info["master_port"])
        return f"replica of node {self.node(port).number}" if port in self.ports else f"replica of port {port}"

    def report(self) -> str:
        """Describe what has happened since the last reset, to explain a failed test.

        The text has the faults and clock changes, the last commands with their nodes and replies, and each node's role,
        state and new log lines. Of a healthy node that has had no command, only warnings are shown. It shows no password.
        """
        self.refresh_nodes()
        for node in self._running_nodes:
            self._save_for_report(node)
        lines = ["Injected faults:" if self.history else NO_FAULTS]
        if len(self.history) > _EVENTS_MAX:
            lines.append(f"  ({len(self.history) - _EVENTS_MAX} earlier ones)")
        lines += [f"  {event}" for event in self.history[-_EVENTS_MAX:]]
        lines += [*self._list_last_commands(), *self._list_hints()]
        for node in self.nodes:
            role = self._saved_roles.get(node.number, "has exited by itself, so its last commands are unknown")
            zone = f", {node.zone}" if node.zone else ""
            lines.append(f"Node {node.number} at {node.host}:{node.port} ({self.describe_state(node)}): {role}{zone}")
            lines += [f"  {line}" for line in self._read_new_log_lines(node)]
        return "\n".join(lines).replace(self._details.secret, "(redacted)")

    def has_had_commands(self) -> bool:
        """Return whether a client has sent a command since the last reset."""
        used_ports = self._shared_directory.list_used_ports() if self._launcher is not None else ()
        for node in self._running_nodes:
            if node.port in used_ports:
                self._save_for_report(node)
        return bool(self._saved_requests)

    def _list_hints(self) -> list[str]:
        """Return the report's lines about likely causes of a failure."""
        return []

    def _list_last_commands(self) -> list[str]:
        """Return the report's lines with the last commands of all nodes, and the events among them, in order."""
        last = sorted(self._saved_requests)[-_COMMANDS_MAX:]
        requests = [(time_ns, f"node {number}: {text}") for time_ns, number, text in last]
        if not requests:
            return ["No commands were recorded."]
        events = zip(self._event_times_ns, self.history, strict=False)
        later = [(time_ns, f"-- {event}") for time_ns, event in events if time_ns > requests[0][0]][-_EVENTS_MAX:]
        return ["Last commands:", *(f"  {text}" for _, text in sorted([*requests, *later], key=itemgetter(0)))]

    def _read_new_log_lines(self, node: NodeHandle) -> list[str]:
        """Return the last relevant lines that `node` has logged since the last reset, or none if it logs elsewhere."""
        path = self._details.logs[node.number]
        try:
            with open(path, "rb") as file:
                file.seek(max(self._log_starts.get(path, 0), file.seek(0, os.SEEK_END) - _LOG_TAIL_BYTES))
                lines = file.read().decode(errors="replace").splitlines()
        except OSError:
            return []
        is_involved = self.describe_state(node) != "up" or any(
            number == node.number for _, number, _ in self._saved_requests
        )
        return [line for line in lines if is_involved or _LOG_WARNING.search(line)][-_LOG_LINES_MAX:]
