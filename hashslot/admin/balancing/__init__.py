"""Measure the load of a running cluster, and balance it."""
