"""Tests that run the real cluster state machines on a simulated clock, network and disk, reproducibly from a seed."""
