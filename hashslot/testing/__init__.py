"""Clusters and servers for tests, and the faults that tests can inject into them."""
