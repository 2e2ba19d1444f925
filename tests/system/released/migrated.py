"""Check the keys of a stored cluster whose slots have migrated."""

from tests.support.processes.polling import GiveUp
from tests.system.released.contents import MIGRATED_STREAM, MIGRATED_STREAM_IDS


def has_values(client, strings):
    """Return True if all keys are served. An error may pass with time, but a wrong or missing value ends the test."""
    wrong = {key: found for key, value in strings.items() if (found := client.get(key)) != value}
    entries = client.xrange(MIGRATED_STREAM)
    if wrong or entries != [(entry_id, {"f": "1"}) for entry_id in MIGRATED_STREAM_IDS]:
        raise GiveUp(f"wrong values: {wrong}; the stream has {len(entries)} of {len(MIGRATED_STREAM_IDS)} entries")
    return True


def has_one_copy_per_shard(cluster, key_count):
    """Assert that the primaries together hold `key_count` keys, and that the replicas do."""
    counts = {"master": 0, "slave": 0}
    for port in cluster.ports:
        with cluster.connect(port) as client:
            counts[client.info("replication")["role"]] += client.dbsize()
    assert counts == {"master": key_count, "slave": key_count}
    return True
