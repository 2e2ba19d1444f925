"""The version numbers that a node reports."""

HASHSLOT_VERSION = "0.1.0"

REDIS_VERSION = "7.4.0"
"""The Redis version whose commands are fully implemented, with all their options (INFO redis_version)."""

REPLICA_VERSION = "9.1.0"
"""The Valkey version whose data our replicas can load, sent as `REPLCONF version`.

Valkey 9 cannot send hashes with field TTLs to a replica that reports a lower version, so its full sync would fail.
Redis ignores this value.
"""
