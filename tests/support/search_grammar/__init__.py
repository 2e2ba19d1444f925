"""Generated search queries, and their comparison with Redis Stack."""
