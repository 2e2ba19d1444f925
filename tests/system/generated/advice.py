"""An operator who does what `hashslot cluster check --json` advises, and nothing else."""

import json
from collections import Counter
from random import Random
from typing import Any

from hashslot.cluster.slots import key_slot
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.system.generated.administration import RECOVERY_S, Operator
from tests.system.generated.copy_watcher import CopyWatcher
from tests.system.generated.deployment import Deployment
from tests.system.generated.recorded_clients import KEYS
from tests.system.generated.world import World

Json = dict[str, Any]
PROGRESS_TIMEOUTS = 10
"""The number of node timeouts within which a cluster that needs no operator serves again."""
_MAX_REPETITIONS = 2
_MAX_STEPS = 30


class AdviceFollower:
    """Takes the first of the check's remedies that is possible, and checks again."""

    def __init__(self, world: World, operator: Operator, deployment: Deployment, copies: CopyWatcher) -> None:
        self._world = world
        self._operator = operator
        self._deployment = deployment
        self._copies = copies

    def check(self, entry: Host) -> Json:
        """Return the report of `check` through `entry`."""
        result = self._operator.try_tool("check", entry, "--json")
        if not result.stdout.startswith("{"):
            raise Finding("check failed", result.output)
        return json.loads(result.stdout)

    def follow_advice(self, random: Random) -> Json:
        """Follow the advice until there is no more, and return the last report."""
        entry = self._choose_entry(random)
        repetitions: Counter[str] = Counter()
        report = self.check(entry)
        for _ in range(_MAX_STEPS):
            if not report["remedies"]:
                return self.follow_advice(random) if self._retire_if_unknown(entry, report) else report
            taken = next((remedy for remedy in report["remedies"] if self._take(remedy, report, entry, random)), None)
            if taken is None:
                raise Finding("no advice that helps", describe_report(self.check(entry)))
            self._world.counts[f"advice to {taken['action']}"] += 1
            if taken["action"] != "wait":
                repetitions[taken["text"]] += 1
            if repetitions[taken["text"]] > _MAX_REPETITIONS:
                break
            report = self.check(entry)
        raise Finding("advice does not work", describe_report(report))

    def _choose_entry(self, random: Random) -> Host:
        """Return a member that has kept its files, after starting one if necessary."""
        deployment = self._deployment
        members = [host for host in self._world.hosts if host.is_member and host not in deployment.forgotten]
        intact = [host for host in members if host not in deployment.damaged] or members
        entry = random.choice([host for host in intact if host.is_running] or intact)
        if not entry.is_running:
            deployment.start(entry)
        return entry if entry.is_member else self._choose_entry(random)  # A wiped node starts with a new ID.

    def _retire_if_unknown(self, entry: Host, report: Json) -> bool:
        """Give up `entry`, as its `report` advises, if the nodes that knew it have lost their files. Return whether so."""
        unknown = [each["nodes"] for each in report["problems"] if each["text"].startswith("no other node knows")]
        if [entry.node_id] not in unknown or not self._deployment.damaged:
            return False
        self._deployment.on_forgotten(entry)
        self._deployment.retire(entry)
        return True

    def _take(self, remedy: Json, report: Json, entry: Host, random: Random) -> bool:
        """Take one `remedy` of the `report`. Return False if that is impossible, or if waiting has changed nothing."""
        world = self._world
        if remedy["action"] == "start":
            hosts = [host for host in self._deployment.list_stopped() if host.node_id in remedy["nodes"]]
            self._deployment.start_in_any_order(hosts, random)
            return bool(hosts)
        if remedy["action"] == "wait":
            timeout_s = RECOVERY_S if remedy is report["remedies"][-1] else PROGRESS_TIMEOUTS * world.node_timeout_s
            return world.actors.poll(lambda: self.check(entry)["remedies"] != report["remedies"], timeout_s, 1.5)
        world.note(f"advice: {remedy['text']}")
        if remedy["gives_up_data"] != ("gives up" in remedy["text"]):
            raise Finding("misleading advice", str(remedy))
        if remedy["gives_up_data"]:
            self._give_up_data(remedy, report)
        self._run(remedy["command"])
        return True

    def _give_up_data(self, remedy: Json, report: Json) -> None:
        if not self._deployment.damaged:
            raise Finding("needless override", f"All nodes run with their files.\n{describe_report(report)}")
        keys = [key for key in KEYS for first, last in remedy["slots"] if first <= key_slot(key.encode()) <= last]
        self._deployment.promises.on_data_given_up(keys, self._world.now_s)
        self._copies.give_up(keys)
        self._world.counts["advice that gives up data"] += 1

    def _run(self, command: list[str]) -> None:
        match command:
            case ["hashslot", "cluster", *arguments]:
                self._operator.try_tool(*arguments)  # `fix` exits with status 1 while other problems remain.
            case ["hashslot", "cli", "-h", name, "-p", port, *request]:
                self._world.call(self._world.find_host(name, int(port)), *request)
            case _:
                raise Finding("unknown advice", str(command))


def describe_report(report: Json) -> str:
    """Return the nodes, problems and remedies of a report of `check`, one on each line."""
    fields = ("host", "role", "slot_count", "config_epoch", "cluster_state", "sync_state", "link", "offset", "trouble")
    nodes = [" ".join([node["id"][:8], *(str(node[name]) for name in fields)]) for node in report["nodes"]]
    return "\n".join([*nodes, *(entry["text"] for entry in (*report["problems"], *report["remedies"]))])
