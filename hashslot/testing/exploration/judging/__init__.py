"""Decides whether a run with a fault shows a bug, from its errors, its responses and its effects on the data."""
