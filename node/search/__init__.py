"""Search: index definitions, the indexes, and queries. A node without an index imports only what holds its state."""
