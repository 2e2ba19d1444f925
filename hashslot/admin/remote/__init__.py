"""Connect to the nodes of a running cluster, and query them."""
