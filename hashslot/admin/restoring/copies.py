"""Wait until restored keys would survive the failure of their primary. Performs I/O.

A server acknowledges RESTORE before its asynchronous replicas have the key, and usually before its AOF is fsynced.
"""

import time
from collections.abc import Collection

from hashslot.admin import display
from hashslot.admin.remote.connection import AdminConnection, AdminError, CommandArg, ErrorReply, raise_first_error
from hashslot.admin.remote.primaries import Primaries
from hashslot.admin.restoring.payloads import build_slot_key
from hashslot.client.replies import parse_info_fields

_WAIT_S = 0.5
"""The longest wait of one request, unless the connection's timeout is shorter."""


def wait_for_copies(primaries: Primaries, receivers: Collection[AdminConnection]) -> None:
    """Wait until all writes so far on the `receivers` of keys have reached their replicas, and their AOFs if they have any.

    Raises: AdminError if that takes longer than the connection's timeout, or a server fails.
    """
    timeout_s = primaries.connect_options.timeout_s
    owners = primaries.list_owners()
    # If a receiver has lost its slots meanwhile, any primary may have its keys.
    for owner in receivers if set(receivers) <= set(owners) else owners:
        # WAIT and WAITAOF cover the stream up to this connection's last write, and a resumed restore may have made none.
        key = build_slot_key(primaries.owners.index(owner))
        raise_first_error(owner.execute_many([("SET", key, "", "PX", 60_000), ("DEL", key)]))
        replicas = _count_awaited_replicas(primaries, owner)
        if replicas and not _wait_for_count(owner, ("WAIT", replicas), replicas, timeout_s):
            raise AdminError(
                f"a replica of {owner.host} has not confirmed the restored keys within {timeout_s:g} s, so a failover "
                "could lose them. Let it catch up, start it, or `forget` it if it is gone for good"
            )
        if _syncs_aof(owner) and not _wait_for_count(owner, ("WAITAOF", 1, 0), 1, timeout_s):
            raise AdminError(
                f"{owner.host} has not fsynced the restored keys within {timeout_s:g} s. See its log, or raise --timeout"
            )


def _count_awaited_replicas(primaries: Primaries, owner: AdminConnection) -> int:
    """Return how many replicas could replace `owner` without having its acknowledged writes."""
    if primaries.cluster is None:
        return int(parse_info_fields(owner.execute("INFO", "replication")).get("connected_slaves", 0))
    observed = primaries.cluster.observed
    primary = next(member for member in observed.primaries if member.host == owner.host)
    return 0 if primary.sync_state == "active" else len(observed.replicas_of(primary.id))


def _syncs_aof(owner: AdminConnection) -> bool:
    """Return whether `owner` has an AOF, and is not known to leave that unsynced."""
    if parse_info_fields(owner.execute("INFO", "persistence")).get("aof_enabled") != "1":
        return False
    return owner.execute_many([("CONFIG", "GET", "appendfsync")]) != [[b"appendfsync", b"no"]]


def _wait_for_count(owner: AdminConnection, request: tuple[CommandArg, ...], count: int, timeout_s: float) -> bool:
    """Repeat the `request` WAIT or WAITAOF until the first number in its reply reaches `count`. False after `timeout_s`.

    A server that lacks the command, as Redis before 7.2 lacks WAITAOF, causes only a warning.
    """
    deadline_s = time.monotonic() + timeout_s
    wait_ms = max(1, int(1000 * min(_WAIT_S, timeout_s / 2)))
    while time.monotonic() < deadline_s:
        (reply,) = owner.execute_many([(*request, wait_ms)])
        if isinstance(reply, ErrorReply):
            if not reply.text.startswith(("unknown command", "NOPERM")):
                raise reply
            display.print_line(
                f"Warning: {owner.host} refuses {request[0]!s}, so it has not confirmed that the keys are safe."
            )
            return True
        if (reply[0] if isinstance(reply, list) else reply) >= count:
            return True
    return False


def read_run_ids(primaries: Primaries) -> dict[AdminConnection, str]:
    """Return the ID that each owner of slots has chosen at its start. Raises: AdminError."""
    return {owner: read_run_id(owner) for owner in primaries.list_owners()}


def require_same_primaries(primaries: Primaries, run_ids: dict[AdminConnection, str]) -> None:
    """Raise AdminError unless each server in `run_ids` is still one of `primaries`, with the same run ID.

    The counts do not show a lost write if it has replaced a value, or if the target has other keys.
    """
    hosts = {server.host for server in primaries.connections}
    for server, run_id in run_ids.items():
        if server.host not in hosts or read_run_id(server) != run_id:
            raise AdminError(f"{server.host} has restarted or is no longer a primary, so restored keys may have been lost")


def read_run_id(server: AdminConnection) -> str:
    """Return the ID that `server` has chosen at its start. Raises: AdminError."""
    return parse_info_fields(server.execute("INFO", "server")).get("run_id", "")
