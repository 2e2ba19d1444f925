"""Replay a log on a cluster."""
