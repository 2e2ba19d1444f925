"""Commands for Lua scripts and functions."""
