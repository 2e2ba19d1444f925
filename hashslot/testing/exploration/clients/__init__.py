"""Reads the settings of redis-py and valkey-py, and patches their errors, retries and waits for an exploration."""
