"""Describe a node's replication state for INFO. No I/O."""

from hashslot.node.replication.state import Replication
from hashslot.node.state.core import NodeCore


def build_info_fields(replication: Replication, core: NodeCore) -> dict[str, str | int]:
    """Return the fields of INFO replication, in Redis 7.2's order."""
    now_ms = core.io.monotonic_ms()
    fields: dict[str, str | int] = {"role": "slave" if replication.replica_side else "master"}
    if replication.replica_side is not None:
        fields |= replication.replica_side.info(now_ms)
    replicas = replication.primary_side.replicas
    fields |= {"connected_slaves": len(replicas), "replicas_waiting_psync": 0}  # A full sync uses a single connection.
    if core.config.min_replicas_to_write and core.config.min_replicas_max_lag:
        fields["min_slaves_good_slaves"] = replication.primary_side.count_good_replicas(now_ms)
    for number, replica in enumerate(replicas.values()):
        ip, port = replica.address
        phase = replica.phase.value
        lag_s = replica.lag_s(now_ms) if phase == "online" else 0
        status = f"state={phase},offset={replica.acked_offset},lag={lag_s}"
        fields[f"slave{number}"] = f"ip={ip},port={port},{status}"
    backlog = replication.backlog
    fields |= {
        "master_failover_state": replication.failover.state,
        "master_replid": replication.id,
        "master_replid2": replication.second_id,
        "master_repl_offset": replication.offset,
        "second_repl_offset": replication.second_offset,
        "repl_backlog_active": int(backlog is not None),
        "repl_backlog_size": core.config.repl_backlog_size,
        "repl_backlog_first_byte_offset": backlog.first_offset if backlog else 0,
        "repl_backlog_histlen": backlog.length + replication.offset - backlog.end_offset if backlog else 0,
    }
    return fields if replication.synchronous is None else fields | replication.synchronous.info()
