"""Load the RDB file or the AOF, and restore the replication position that it holds."""
