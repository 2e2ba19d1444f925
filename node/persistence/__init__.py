"""The RDB format: files, DUMP payloads, value encodings and incremental snapshots."""
