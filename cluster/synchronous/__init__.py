"""Synchronous replication: in-sync sets and sync epochs."""
