"""Lua scripting: EVAL and functions.

`interpreter.py` embeds Lua, `runner.py` runs one script from admission to reply, and `calls.py` implements
`redis.call`.
"""
