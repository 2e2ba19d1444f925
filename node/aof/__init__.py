"""The append-only file (AOF): a base snapshot, followed by the replication stream since that snapshot."""
