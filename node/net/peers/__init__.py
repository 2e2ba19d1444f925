"""Connections to the client ports of other nodes, for replication, migration and queries."""
