"""Replication: the stream and its backlog, the primary's side and the replica's side."""
