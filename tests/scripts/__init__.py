"""Lua scripts: what they can do, what they cannot reach, and how long they may run."""
