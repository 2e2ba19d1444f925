"""Commands for streams."""
