"""Add up a workload by key, pattern, problem and shard."""
