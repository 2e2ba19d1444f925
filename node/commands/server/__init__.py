"""Commands for server management."""
