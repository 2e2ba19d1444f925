"""Filters, sketches and HyperLogLog."""
