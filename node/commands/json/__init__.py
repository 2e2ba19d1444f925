"""Commands for JSON documents."""
