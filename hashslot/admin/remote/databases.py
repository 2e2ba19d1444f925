"""Find the keys of a node in all its databases. Performs I/O.

Valkey 9 can have several databases in cluster mode. DBSIZE, COUNTKEYSINSLOT, GETKEYSINSLOT and MIGRATE see only the selected
one, whereas a node that loses a slot deletes its keys in all of them.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import count
from typing import Any

from hashslot.admin.remote.connection import AdminConnection, AdminError, ErrorReply, raise_first_error
from hashslot.client.replies import parse_info_fields
from hashslot.gossip.ids import NodeId
from hashslot.health.checks import Problem, Severity
from hashslot.health.observed import ObservedNode

FIELD_TTL_ADVICE = "remove those TTLs with HPERSIST, or use at least Redis 7.4 or Valkey 9"
_EXPIRING_HASHES = re.compile(rb"(subexpiry|keys_with_volatile_items)=[1-9]")
"""How INFO keyspace of Redis and of Valkey shows that some hash fields have a TTL."""


def parse_keyspace(reply: Any) -> dict[int, int]:
    """Return the number of keys in each database that has any, from a `reply` to INFO keyspace."""
    return {
        int(name.removeprefix("db")): int(fields.partition(",")[0].removeprefix("keys="))
        for name, fields in parse_info_fields(reply).items()
    }


def has_database(connection: AdminConnection, database: int) -> bool:
    """Return whether the node has `database`.

    Raises: AdminError if it does not answer, or does not let this user find out.
    """
    try:
        connection.select(database)
    except ErrorReply as error:
        if "out of range" in error.text or "not allowed in cluster mode" in error.text:
            return False
        raise
    return True


def count_databases(connection: AdminConnection) -> int:
    """Return how many databases the node has. Raises: as `has_database` does."""
    return next(database for database in count(1) if not has_database(connection, database))


def list_used_databases(connection: AdminConnection) -> list[int]:
    """Return 0, and the other databases in which the node has keys.

    Raises: AdminError if it does not answer, or refuses both INFO and SELECT.
    """
    (reply,) = connection.execute_many([("INFO", "keyspace")])
    if not isinstance(reply, ErrorReply):
        return sorted({0, *parse_keyspace(reply)})
    try:
        existing = range(1, count_databases(connection))
    except ErrorReply:
        raise AdminError(f"{reply}. Allow that command, which shows the databases that have keys") from None
    return [0, *(database for database in existing if connection.execute("DBSIZE", database=database))]


def count_database_keys(connection: AdminConnection, slots: Sequence[int], database: int) -> list[int]:
    """Return the number of keys that `database` has in each of `slots`.

    Raises: AdminError if the node does not answer or refuses a command.
    """
    counts = connection.execute_many([("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots], database)
    raise_first_error(counts)
    return counts


def count_slot_keys(connection: AdminConnection, slots: Sequence[int]) -> list[int]:
    """Return the number of keys in each of `slots`, in all databases together.

    Raises: AdminError if the node does not answer or refuses a command.
    """
    counts = [count_database_keys(connection, slots, database) for database in list_used_databases(connection)]
    return list(map(sum, zip(*counts, strict=True)))


def list_other_databases(connection: AdminConnection, slots: Sequence[int] | None = None) -> list[int]:
    """Return the databases above 0 in which the node has keys of `slots` or, by default, of any slot.

    Raises: AdminError if it does not answer or refuses a command.
    """
    others = list_used_databases(connection)[1:]
    return [database for database in others if slots is None or any(count_database_keys(connection, slots, database))]


def check_replica_databases(
    primary: ObservedNode, replicas: Iterable[ObservedNode], connect: Callable[[NodeId], AdminConnection]
) -> Iterator[Problem]:
    """Yield an error for each of `replicas` that lacks a database in which `primary` has keys.

    Yield a warning for each that lacks its field TTLs, and one if a query fails. `connect` returns the connection to a node.
    """
    try:
        databases = list_other_databases(connect(primary.id))
        for replica in replicas:
            if missing := [database for database in databases if not has_database(connect(replica.id), database)]:
                yield Problem(
                    "missing-database",
                    f"{replica.name} has no database {missing[0]}, in which its primary {primary.name} has keys",
                    "a failover to it would lose data: empty the databases that it lacks, "
                    "or use a Valkey replica with the primary's cluster-databases",
                    nodes=(replica.id, primary.id),
                )
            if text := describe_lost_field_ttls(connect(primary.id), connect(replica.id)):
                nodes = (replica.id, primary.id)
                yield Problem("field-ttls", f"{text} in a failover", FIELD_TTL_ADVICE, Severity.WARNING, nodes=nodes)
    except AdminError as error:
        text = f"cannot check that the replicas of {primary.name} have all its databases: {error}"
        yield Problem("unchecked-databases", text, "", Severity.WARNING, nodes=(primary.id,))


def describe_lost_field_ttls(primary: AdminConnection, replica: AdminConnection) -> str:
    """Return why a promotion of `replica` would drop the TTLs of hash fields on `primary`, or "" if it would not.

    Raises: NodeUnreachable if a node does not answer.
    """
    (keyspace,) = primary.execute_many([("INFO", "keyspace")])
    if not isinstance(keyspace, bytes) or not _EXPIRING_HASHES.search(keyspace):
        return ""
    server, command = replica.execute_many([("INFO", "server"), ("COMMAND", "INFO", "HPEXPIREAT")])
    # A hashslot node keeps them even while it emulates an older version.
    if command != [None] or (isinstance(server, bytes) and "hashslot_version" in parse_info_fields(server)):
        return ""
    return f"{replica.host} has no expiry for hash fields, so those that have a TTL on {primary.host} would lose it"


def require_databases(holder: str, databases: Sequence[int], receivers: Iterable[AdminConnection]) -> None:
    """Check that every node in `receivers` has all the numbered `databases`, before keys are sent to it.

    `holder` names the node that has the keys now, for the error message.

    Raises: AdminError if a receiver lacks a database or does not answer.
    """
    for receiver in receivers:
        for database in databases:
            if not has_database(receiver, database):
                raise AdminError(
                    f"{receiver.host} has no database {database}, so it cannot take the keys that {holder} has there. "
                    f"Move them to database 0 or delete them, or use Valkey with cluster-databases {databases[-1] + 1}"
                )
