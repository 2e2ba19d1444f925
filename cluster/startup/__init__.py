"""nodes.conf and startup: what a node saves, how it restores that, and what it may assume without the file."""
