"""Whole nodes in this process, on simulated time and a simulated network. Ordinary tests start with `world.py`."""
