"""RDB persistence: the file format, DUMP payloads, value encodings, incremental snapshots, saving and loading."""
