"""Real servers, clusters and tools, run as processes."""
