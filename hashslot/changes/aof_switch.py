"""Prepares running nodes for another value of `appendonly`. Performs I/O: sockets.

That setting decides which file a node loads, and an outdated file loads without an error. Any node may have to start with
the stored options at any time, for example after an interrupted restart. Every node therefore gets the file of the new
value before that value is stored.
"""

from hashslot.admin.remote.connection import AdminConnection, AdminError
from hashslot.client.replies import parse_info_fields
from hashslot.client.waiting import poll
from hashslot.local.launching.children import ChildNode


def is_aof_on(connection: AdminConnection) -> bool:
    """Return whether the node behind `connection` writes an AOF."""
    return parse_info_fields(connection.execute("INFO", "persistence"))["aof_enabled"] == "1"


def turn_aof_on(connection: AdminConnection, child: ChildNode) -> None:
    """Turn on the AOF of the running `child` if it is off, and wait until it is complete.

    Raises: AdminError if the AOF cannot be written.
    """
    connection.execute("CONFIG", "SET", "appendonly", "yes")
    for _ in poll():
        fields = _wait_while(connection, "aof_rewrite_in_progress")
        if fields["aof_last_bgrewrite_status"] != "ok":
            raise AdminError(f"{child.name} cannot write a new append-only file, and keeps running. See {child.log_path}")
        if fields["aof_rewrite_scheduled"] == "0":
            return


def save_snapshot(connection: AdminConnection, child: ChildNode) -> None:
    """Have the running `child` save a snapshot in the background, and wait for it. Raises: AdminError if that fails."""
    _wait_while(connection, "rdb_bgsave_in_progress")
    connection.execute("BGSAVE")
    if _wait_while(connection, "rdb_bgsave_in_progress")["rdb_last_bgsave_status"] != "ok":
        raise AdminError(f"{child.name} cannot save a snapshot, and keeps running. See {child.log_path}")


def _wait_while(connection: AdminConnection, flag: str) -> dict[str, str]:
    """Wait until the field `flag` of INFO persistence is 0, and return that section's fields."""
    for _ in poll():
        fields = parse_info_fields(connection.execute("INFO", "persistence"))
        if fields[flag] == "0":
            break
    return fields
