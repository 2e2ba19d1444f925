"""Replies that wait for replicas, the disk or a lease."""
