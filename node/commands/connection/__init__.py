"""Commands for client connections."""
