"""Streams, with their consumer groups and idempotent producers."""
