"""Commands for cluster management."""
