"""One server: networking, commands, data types, persistence and replication."""
