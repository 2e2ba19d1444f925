"""Fault exploration: a test runs again for each request of a block, and each fault that applies to that request.

`points.py` and `explorer.py` decide which runs there are, `injection.py` performs one, `judging/`
judges it, and `findings/` describes the result.
"""
