"""A cluster as observed from outside, and the one decision of its health. No I/O.

`observed.py` is the model, and `readiness.py` has the conditions that tools wait for. `checks.py` finds the problems,
`verdict.py` decides, and `remedies.py` advises.
"""
