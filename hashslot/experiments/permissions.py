"""Checks that the login of a running cluster may do all that a run needs, before the run fills it. Performs I/O: the lab.

A node checks the ACL before it routes a request or reads its arguments. So each probe is a request that has no effect,
and any reply but a refusal passes.
"""

from collections.abc import Iterator

from hashslot.client.replies import NodeReplyError, Request
from hashslot.experiments.existing import KEY_PREFIX, choose_key_prefix, list_shards
from hashslot.experiments.run_plan import ExperimentPlan
from hashslot.lab.session import LabParts
from hashslot.simulation.values import ScenarioError, normalize_name

_PROBE_TIMEOUT_S = 5.0
_INVALID = "probe"
_REDIS_MIGRATION: list[Request] = [("CLUSTER", "MIGRATION", "STATUS", "ALL")]
_VALKEY_MIGRATION: list[Request] = [("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", _INVALID), ("CLUSTER", "GETSLOTMIGRATIONS")]


async def check_permissions(lab: LabParts, plan: ExperimentPlan) -> None:
    """Raise ScenarioError if a primary refuses a command that `plan` needs. A step `command` is not checked."""
    for primary, *_ in list_shards(lab.monitor):
        connection = lab.connections.get_connection(lab.monitor.get_address(primary))
        for requests, remedy in _list_probes(plan):
            for reply in await connection.execute_all(requests, _PROBE_TIMEOUT_S):
                if not isinstance(reply, NodeReplyError):
                    continue
                # A managed service hides what it refuses. Without atomic migration, a move falls back to the classic one.
                is_hidden = str(reply).startswith("ERR unknown") and requests not in (_REDIS_MIGRATION, _VALKEY_MIGRATION)
                if is_hidden or str(reply).startswith("NOPERM"):
                    raise ScenarioError(f"{str(reply).rstrip('. ')}. {remedy}")


def _list_probes(plan: ExperimentPlan) -> Iterator[tuple[list[Request], str]]:
    """Yield the probes for each part of `plan`, with the remedy for a refusal. DEL comes before the write that needs it."""
    key = choose_key_prefix()
    remedy = f"Use a login that may GET, SET and DEL the keys {KEY_PREFIX}*."
    yield [("GET", key), ("SET", key, "", "XX"), ("DEL", key)], remedy
    if plan.parameters["writes"]:
        remedy = "Counting lost writes needs RPUSH, EXPIRE and LRANGE. Allow those, or add writes=0."
        yield [("RPUSH", key, ""), ("EXPIRE", key, 1), ("LRANGE", key, 0, 0), ("DEL", key)], remedy
        if plan.parameters["wait"]:
            yield [("WAIT", _INVALID, 0)], "Allow WAIT, or leave out wait."
    if any(load.replica_reads for load in plan.loads):
        yield [("READONLY",), ("READWRITE",)], "Reads from replicas need READONLY. Allow it, or leave out replica-reads."
    actions = {step.action for step in plan.steps}
    if "failover" in actions:
        yield [("CLUSTER", "FAILOVER", _INVALID)], "The step failover needs a login and a service that allow it."
    if "move_slot" in actions:
        remedy = "The step move-slot needs a login and a service that allow it."
        yield _list_migration_probes(plan, key), remedy


def _list_migration_probes(plan: ExperimentPlan, key: str) -> list[Request]:
    """Return the probes for moving slots by the method of `plan`. `key` does not exist."""
    if plan.server.has_atomic_migration and normalize_name(plan.parameters["method"]) != "classic":
        return _REDIS_MIGRATION if plan.server.name == "Redis" else _VALKEY_MIGRATION
    return [
        ("CLUSTER", "SETSLOT", _INVALID, "STABLE"),
        ("CLUSTER", "GETKEYSINSLOT", 0, 0),
        ("MIGRATE", "", 0, key, _INVALID, 0),
    ]
