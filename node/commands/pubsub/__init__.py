"""Commands for pub/sub."""
