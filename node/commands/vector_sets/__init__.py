"""Commands for vector sets."""
