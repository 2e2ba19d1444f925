"""Databases: their keys, expiry times, sizes and observers."""
