"""Plays random buttons and printed commands in Chromium, and compares the page with the nodes after each.

LAB_SEED and LAB_STEPS choose another sequence.
"""

import os
import random
import re
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import psutil
import pytest

from hashslot.client.blocking import BlockingConnection
from hashslot.client.replies import parse_info_fields
from hashslot.local.launching.children import SECRET_FILE
from hashslot.node.access.launcher_login import CONTROL_USER
from tests.hashslot.lab.pages import open_page, start_lab
from tests.support.processes.polling import until

pytestmark = [pytest.mark.real, pytest.mark.skipif(os.name != "posix", reason="needs SIGSTOP and a shell")]

SEED = int(os.environ.get("LAB_SEED", "1"))
STEPS = int(os.environ.get("LAB_STEPS", "40"))
ACTIONS = ["kill", "pause", "restart", "start", "partition", "cut-link", "lag", "slow", "slow-link", "heal"]
BUTTONS = [*(f"[data-action={name}]" for name in ACTIONS), "[data-switch=sync]", "[data-switch=full-coverage]"]
SWITCHES = {"sync": "sync-eligible", "full-coverage": "cluster-require-full-coverage"}
READ_PAGE = """() => ({
    nodes: [...document.querySelectorAll("#nodes tr")].map((row) => [...row.children].slice(0, 3).map((cell) => cell.textContent)),
    links: [...document.querySelectorAll(".follower")].map((part) => [part.querySelector("b").textContent, part.firstChild.textContent]),
    switches: Object.fromEntries([...document.querySelectorAll("[data-switch]")].map((each) => [each.dataset.switch, each.ariaChecked])),
    canHeal: !document.querySelector("[data-action=heal]").disabled,
})"""  # noqa: E501


class Node:
    """One node as the system and its own replies describe it, without the lab."""

    def __init__(self, port: int) -> None:
        self.port = port
        with closing(BlockingConnection("127.0.0.1", port, timeout_s=30)) as connection:
            node_id, info = connection.execute_all([("CLUSTER", "MYID"), ("INFO", "server")])
        self.id = node_id.decode()
        self.pids = [int(parse_info_fields(info)["process_id"])]
        self._secret = (Path(psutil.Process(self.pids[0]).cwd()).parent / SECRET_FILE).read_text()
        self.refresh()

    def refresh(self) -> None:
        """Set `state` and, for a running node, what it reports."""
        with suppress(psutil.NoSuchProcess):
            if psutil.Process(self.pids[-1]).status() == psutil.STATUS_STOPPED:
                self.state = "paused"
                return
        requests = [("AUTH", CONTROL_USER, self._secret), ("INFO",), ("REHEARSE", "FAULTS")]
        try:
            with closing(BlockingConnection("127.0.0.1", self.port, timeout_s=3)) as connection:
                _, info, faults, settings = connection.execute_all([*requests, ("CONFIG", "GET", *SWITCHES.values())])
        except ConnectionError:
            self.state = "killed"
            return
        except TimeoutError:  # A SIGSTOP was still on its way, or the machine is busy.
            self.refresh()
            return
        self.state = "running"
        self.info = parse_info_fields(info)
        self.pids.append(int(self.info["process_id"]))
        self.faults = dict(zip(faults[::2], faults[1::2], strict=True))
        self.settings = dict(zip(settings[::2], settings[1::2], strict=True))

    def is_cut_from(self, other: Node) -> bool:
        return self.state != "killed" and other.id.encode() in self.faults[b"unreachable"]

    @property
    def has_fault(self) -> bool:
        return self.state != "running" or any(self.faults[name] for name in (b"unreachable", b"delay_ms")) or self.is_lagging

    @property
    def is_lagging(self) -> bool:
        return self.faults[b"lag_ms"] != 0


def list_differences(page: Any, nodes: list[Node]) -> list[str]:
    """Return how the page differs from the nodes."""
    for node in nodes:
        node.refresh()
    shown = page.evaluate(READ_PAGE)
    rows = {int(port): (state, role) for port, state, role in shown["nodes"]}
    links = {int(port): text for port, text in shown["links"]}
    running = [node for node in nodes if node.state == "running"]
    checks = {"Heal is enabled for a fault": shown["canHeal"] or not any(node.has_fault for node in nodes)}
    for node in nodes:
        state, role = rows[node.port]
        for name in ("killed", "paused"):
            checks[f"{node.port} is {node.state}, shown as {state}: {name}"] = (name in state) == (node.state == name)
        if node.state == "running":
            facts = f"{node.port} is {node.info['role']} with {node.faults}, shown as {rows[node.port]}"
            others = [other for other in nodes if other is not node]
            found = compare_running_node(node, others, state, role, links.get(node.port, ""))
            checks |= {f"{facts}: {name}": holds for name, holds in found.items()}
    for switch, setting in SWITCHES.items():
        values = {"true" if node.settings[setting.encode()] == b"yes" else "false" for node in running}
        checks[f"the switch {switch} is one of {values}"] = not values or shown["switches"][switch] in values
    return [text for text, holds in checks.items() if not holds]


def compare_running_node(node: Node, others: list[Node], state: str, role: str, link: str) -> dict[str, bool]:
    """Return for each aspect whether the `state`, `role` and `link` that the page shows are those of `node`."""
    cut = [other for other in others if node.is_cut_from(other) or other.is_cut_from(node)]
    serves_clients = node.faults[b"scope"] == b"BUS"
    if not serves_clients or len(cut) == len(others):
        return {"partitioned": "partitioned" in state, "replies": ("no reply" in state) != serves_clients}
    delay = re.fullmatch(r"slow(?: link)? \+(\d+)\sms|up", state)  # A problem hides the delay.
    checks = {
        "replies": "no reply" not in state,
        "role": ("replica" in role) == (node.info["role"] == "slave"),
        "delay": delay is None or int(delay[1] or 0) == node.faults[b"delay_ms"],
    }
    if all(other.state == "running" and other.faults[b"scope"] == b"BUS" for other in others):
        checks["not partitioned"] = bool(cut) or "partitioned" not in state
        if node.info["role"] == "slave" and "partitioned" not in state:
            is_link_cut = int(node.info["master_port"]) in [other.port for other in cut]
            checks["link"] = ("link cut" in link) == is_link_cut
            checks["lag"] = link.startswith(("link cut", "link down")) or ("lagging" in link) == node.is_lagging
    return checks


class Player:
    """Presses the page's buttons, and runs the commands that the page has printed for earlier ones."""

    def __init__(self, page: Any, nodes: list[Node]) -> None:
        self._page, self._nodes = page, nodes
        self._source = random.Random(SEED)
        self._printed: list[list[str]] = []

    def play_step(self) -> None:
        if self._printed and self._source.random() < 0.5:
            for line in self._source.choice(self._printed):
                self._run_line(line)
            return
        index = self._source.randrange(len(self._nodes))
        self._page.select_option("#chosen", self._nodes[index].id)
        self._page.set_checked("#clients", self._source.random() < 0.3)
        for button in self._source.sample(BUTTONS, len(BUTTONS)):
            if self.press(button):
                print(f"pressed {button} for {self._nodes[index].port}")
                return

    def press(self, button: str) -> bool:
        """Press `button` and wait for the lab's reply, unless it is disabled. Return whether it was pressed."""
        if not self._page.locator(button).first.evaluate("(button) => !button.disabled && !button.click()"):
            return False
        self._page.locator(f"{button}[aria-busy=false]").wait_for()
        assert self._page.is_hidden("#alert") or "not a replica" in self._page.inner_text("#alert")
        self._printed.append(self._page.inner_text("#command").splitlines())
        return True

    def _run_line(self, line: str) -> None:
        """Run the printed `line` in a shell, for the node's present process. Skip it if it would fail or hang."""
        if not (found := re.search(r"(?:^kill -\w+|-p|--port) (\d+)", line)):
            return
        node = next(node for node in self._nodes if int(found[1]) in (node.pids if line[:4] == "kill" else [node.port]))
        node.refresh()
        is_start = line.startswith("hashslot node")
        if line.startswith("kill"):
            can_run = node.state != "killed"
            line = line.replace(found[1], str(node.pids[-1]))
        elif is_start:
            can_run = node.state == "killed"
        else:
            can_run = node.state == "running" and (node.faults[b"scope"] == b"BUS" or CONTROL_USER in line)
        if not can_run:
            return
        print(f"$ {line}")
        script = f'hashslot() {{ "{sys.executable}" -m hashslot "$@"; }}; {line}'
        subprocess.run(["bash", "-c", script], check=True, timeout=60, stdout=subprocess.DEVNULL)
        if is_start or line.startswith("kill"):
            expected = {"-9": "killed", "-STOP": "paused"}.get(line.split()[1], "running")
            until(lambda: node.refresh() or node.state == expected, f"{node.port} is {expected}")


def test_page_agrees_with_the_nodes_after_each_random_action_or_printed_command(browser: Any) -> None:
    print(f"LAB_SEED={SEED}")
    with start_lab("--load", "rate=50") as url, open_page(browser, url) as page:
        nodes = [Node(int(port)) for port, _, _ in page.evaluate(READ_PAGE)["nodes"]]
        player = Player(page, nodes)

        def wait_for_agreement() -> None:
            try:
                until(lambda: not list_differences(page, nodes), "the page agrees with the nodes")
            finally:
                print(*list_differences(page, nodes), sep="\n", end="")

        for _ in range(STEPS):
            player.play_step()
            wait_for_agreement()
        player.press("[data-action=heal]")
        page.locator("#state.good", has_text="All slots served · 6 of 6 nodes up").wait_for()
        wait_for_agreement()
        assert not any(node.has_fault for node in nodes)
    for node in nodes:
        node.refresh()
        assert node.state == "killed", "the lab also stops the nodes that a shell has started"
